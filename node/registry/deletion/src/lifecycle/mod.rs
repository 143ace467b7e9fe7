//! The lifecycle of images: retention rules, immutable tags, quotas, and the uses that decide about them.
//!
//! `rules`: retention rules as text; `import`: those of other registries. `admin`: the settings, and what their rules
//! would delete. `pulls`: the pulls through this node. `usage`: the size of repositories, and quotas. `report`:
//! requests and responses. `counter`: the counts that `pulls` reports for the usage statistics. `shards`: the maps in
//! which both record requests.

mod admin;
mod counter;
mod import;
mod pulls;
mod report;
mod rules;
mod shards;
pub mod usage;

pub use admin::LifecycleAdmin;
pub(crate) use admin::{repo_retention, tags_retention};
pub use counter::{ManifestRequest, UseCounter};
pub use import::{ImportedRules, import_rules};
pub use pulls::PullTimes;
pub use report::{
    LifecycleChange, LifecycleOrigin, LifecyclePrefixes, LifecycleReport, LifecycleSettings, RepoUsage,
    RetentionReport, TagRetention, UsageReport,
};
pub use rules::{parse_rule, rule_text};
pub use usage::UsageReports;
#[doc(hidden)]
pub use usage::fixtures;
