//! Runs Trivy as a child process, and reads its formats. It knows nothing about the cluster.
//!
//! ```text
//! layers ──"sbom"──▶ CycloneDX ──"match"──▶ findings
//!                        │         ▲            │
//!                        ▼      database        ▼
//!                  row of packages        row of findings
//! ```
//!
//! Trivy parses files that any client may push, so its output is as untrusted as they are.
//!
//! - `error`: why a scan fails. `rows`: packages and findings as the state stores them. `output`: the JSON of Trivy.
//! - `database`: unpacks a database. `sandbox`: confines a process. `child`: runs it within limits.
//! - `job`: the folder of one scan, and its two steps.

mod child;
mod database;
mod error;
mod job;
mod output;
mod rows;
mod sandbox;

pub use child::{JobLimits, free_bytes};
pub use database::{DatabaseKind, database_date, unpack_database};
pub use error::TrivyError;
pub use job::{JobFolder, Trivy};
pub use output::{MatchOutput, SbomOutput};
pub use rows::{Finding, Package, RowText};
pub use sandbox::{SANDBOX_COMMAND, has_landlock, run_confined};

#[cfg(test)]
mod replay;
