//! Runs Trivy as a child process, and reads its formats. It knows nothing about the cluster.
//!
//! ```text
//! layers ──"sbom"──▶ cache of Trivy ──"match"──▶ row of findings
//!             │                          ▲
//!             ▼                       database
//!         CycloneDX ──▶ row of packages
//! ```
//!
//! Trivy parses files that any client may push, so its output is as untrusted as they are.
//!
//! - `error`: why a scan fails. `rows`: packages and findings as the state stores them. `output`: the JSON of Trivy.
//! - `database`: unpacks a database. `sandbox`: confines a process. `child`: runs it within limits.
//! - `job`: the folder of one scan, and its two steps. `layer_cache`: what the first leaves for the second.
//! - `sources`: the operating systems that a database covers.

mod child;
mod database;
mod error;
mod job;
mod layer_cache;
mod output;
mod rows;
mod sandbox;
mod sources;

pub use child::{JobLimits, TrivyOutput, free_bytes};
pub use database::{DatabaseKind, database_date, database_sources, unpack_database};
pub use error::TrivyError;
pub use job::{JobFolder, ListedPackages, Trivy};
pub use layer_cache::{LAYER_CACHE_TYPE, PACKED_CACHE};
pub use output::{MatchOutput, SbomOutput};
pub use rows::{Finding, Package, RowText};
pub use sandbox::{SANDBOX_COMMAND, has_landlock, run_confined};
pub use sources::AdvisorySources;

#[cfg(test)]
mod replay;
