//! Requests and responses.

use portolan_meta::policy::RepoPrefix;
use portolan_registry_access::access::Readable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The repositories and the days of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatsSelection {
    pub prefix: RepoPrefix,
    /// Whether to select only the repository whose name is the prefix.
    pub is_exact: bool,
    pub readable: Readable,
    /// The first day, in days since the Unix epoch.
    pub since: u64,
}

/// The meaning of the keys of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatsGrouping {
    Repo,
    Tag,
    Region,
    Day,
}

/// Pulls, pushes and bytes served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Stats")]
pub struct StatsReport {
    /// The groups that were used, the most pulled first. Days are in the order of time.
    pub rows: Vec<StatsEntry>,
    /// Present and `true` if there are further rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncated: bool,
}

/// The counts of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatsEntry {
    /// A repository, `repository:tag`, a region, a day such as `2026-12-24`, or a month such as `2026-06`. Among tags,
    /// the name of a repository stands for its counts without a tag.
    pub key: String,
    /// Number of pulls of images.
    pub pulls: u64,
    /// Number of pushes of tags.
    pub pushes: u64,
    /// Bytes of manifests and blobs that the nodes sent to clients.
    pub bytes: u64,
}

/// Pulls per day and region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Trend")]
pub struct TrendReport {
    /// Each day up to today in UTC, such as `2026-12-24`; at most 90.
    pub days: Vec<String>,
    /// The regions with a pull, in lexical order.
    pub regions: Vec<RegionTrend>,
}

/// The pulls through the nodes of one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionTrend {
    /// Name of the region.
    pub region: String,
    /// Number of pulls on each of the days.
    pub pulls: Vec<u64>,
}

/// Stored sizes, as the leader measured them last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Sizes")]
pub struct SizesReport {
    /// The largest repositories, the largest first. Each blob counts once per repository, and the trash does not count.
    pub repositories: Vec<SizeTrend>,
    /// The prefixes with a quota, in lexical order.
    pub quotas: Vec<SizeTrend>,
    /// All copies in each region, in lexical order. Empty unless the client is an auditor, an operator or an admin.
    pub regions: Vec<SizeTrend>,
}

/// A stored size and its growth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SizeTrend {
    /// The repository, the prefix or the region.
    pub name: String,
    /// The latest size.
    pub bytes: u64,
    /// The quota, or the size of a region plus the free space of its disks. `null` for a repository, for a region with
    /// a bucket, and while the free space of a node is unknown.
    pub limit_bytes: Option<u64>,
    /// Days until the size reaches the limit at the growth of the last 30 days; 0 if it has. `null` without a limit or
    /// without growth.
    pub full_in_days: Option<u64>,
    /// The last size of each day, from the first measurement to today; at most 90.
    pub daily_bytes: Vec<u64>,
}

/// Whether the client may read all repositories below a prefix.
pub(super) fn may_read(readable: &Readable, name: &str) -> bool {
    let Readable::Below(prefixes) = readable else { return true };
    RepoPrefix::parse(name).is_ok_and(|name| prefixes.iter().any(|prefix| prefix.contains(&name)))
}
