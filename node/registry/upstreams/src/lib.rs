//! Caches of other registries, and migrations from them. The cluster fetches each digest once for all regions.
//!
//! ```text
//!  client ──► any node ──manifests, lists──► resolver of the prefix ──► upstream
//!                 └─────blobs──► relay of its region ──► fetcher of the digest ──► upstream
//! ```
//!
//! Reading order: `client` with `backoff`; `upstream` with `flights` and `questions`; `resolver`; `downloads` with
//! `feed`; `lists`; `requests`, which the API calls; `import`; `upkeep` with `eviction`; `table`; `admin` with `report`.

mod admin;
mod backoff;
mod client;
mod downloads;
mod eviction;
mod feed;
mod flights;
mod import;
mod lists;
mod questions;
mod report;
mod requests;
mod resolver;
mod table;
mod telemetry;
mod upkeep;
mod upstream;
mod whole;

pub use report::{
    ImportFailure, ImportReport, ImportRequest, UpstreamReport, UpstreamSettings, UpstreamState, UpstreamsReport,
};
pub use table::Upstreams;
pub use upstream::Upstream;
