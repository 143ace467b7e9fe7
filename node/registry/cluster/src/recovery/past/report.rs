//! Reports about the tags of a moment in the past.

use portolan_oci::Digest;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The tags of some repositories at a moment, or those that a rollback to this moment changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PastTags")]
pub struct PastTagsReport {
    /// The moment, by the cluster's clock in UTC, in the format of RFC 3339. A later one than now stands for now.
    #[schemars(extend("format" = "date-time"))]
    pub at: String,
    /// The tags, ordered by repository and name.
    pub tags: Vec<PastTagReport>,
    /// Tags that did not exist at the moment, such as `team/app:v2`. A rollback keeps them. Lists leave them out.
    pub newer: Vec<String>,
    /// Pass this as `after` for the next page; `null` on the last one.
    pub next: Option<String>,
}

/// A tag at a moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PastTag")]
pub struct PastTagReport {
    /// Name of the repository.
    pub repository: String,
    /// Name of the tag.
    pub tag: String,
    /// Digest of its manifest at the moment; `null` if the changes of that time are no longer stored.
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
    /// Digest of its manifest now, before a rollback; `null` if the tag was removed since.
    #[schemars(with = "Option<String>")]
    pub now: Option<Digest>,
    /// Whether the manifest of the moment still exists, perhaps in the trash.
    pub exists: bool,
    /// Whether that manifest is in the trash.
    pub in_trash: bool,
    /// Why a rollback does not change the tag; `null` if it does, and in lists.
    pub error: Option<String>,
    /// The gates that a rollback has only rehearsed, or has overridden.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl PastTagsReport {
    /// Formats a moment, in milliseconds since the Unix epoch, for the query parameter `at`.
    #[must_use]
    pub fn moment(at_ms: u64) -> String {
        rfc3339(at_ms)
    }
}
