//! Caches of other registries, and migrations from them. The cluster fetches each digest once for all regions.
//!
//! ```text
//!  client ──► any node ──manifests, lists──► resolver of the prefix ──► upstream
//!                 └─────blobs──► relay of its region ──► fetcher of the digest ──► upstream
//! ```
//!
//! The client for the upstream is in `registry/remote`.
//!
//! Reading order: `upstream` with `flights` and `questions`; `resolver`; `gated`, which moves tags; `downloads` with
//! `download_task` and `feed`; `lists`; `barred`; `requests`, which the API calls; `import_list`, `import_plan`,
//! `import_repo` and `import`; `follow`, which makes a cache a site, and `delta_download`; `upkeep` with `chores` and
//! `eviction`; `table`; `admin` with `exposure`, `site_settings` and `report`.

mod admin;
mod barred;
mod chores;
mod delta_download;
mod download_task;
mod downloads;
mod eviction;
mod exposure;
mod feed;
mod flights;
mod follow;
mod gated;
mod import;
mod import_list;
mod import_plan;
mod import_repo;
mod lists;
mod questions;
mod report;
mod requests;
mod resolver;
mod site_settings;
mod table;
mod telemetry;
mod upkeep;
mod upstream;
mod whole;

pub use gated::PreviewedImage;
pub use report::{
    DeselectedTags, ImportFailure, ImportReport, ImportRequest, ImportWait, TagComparison, UpstreamReport,
    UpstreamSettings, UpstreamState, UpstreamsReport,
};
pub use table::Upstreams;
pub use upstream::Upstream;
