//! Settings of repositories in requests and responses. They belong to prefixes, and longer prefixes inherit them.

use crate::open_enum::OpenEnum;
use crate::protections::EndedProtection;
use portolan_meta::codec::encode;
use portolan_meta::limits::{POLICY_BOUND_MS, POLICY_COPIES, POLICY_REGIONS};
use portolan_meta::policies::Policies;
use portolan_meta::policy::{self, BlobChecks, PartitionContract, PolicyRow, Regions, RepoPrefix};
use portolan_meta::row::AckPolicy;
use portolan_oci::{Digest, RepoName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// Settings of a prefix, or the effective settings of a repository. Settings of a prefix that are absent or `null` are
/// inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(
    rename = "Settings",
    extend("example" = {
        "regions": { "only": ["eu-west", "us-east"] }, "copies": 1, "ack": { "regions": 2, "copies": 1 }
    })
)]
pub struct RepoSettings {
    /// Regions that store copies.
    #[schemars(with = "Option<RegionsSchema>")]
    pub regions: Option<Regions>,
    /// Copies in each of these regions. A region with fewer nodes has one copy per node.
    #[schemars(range(min = 1, max = POLICY_COPIES))]
    pub copies: Option<u32>,
    /// Copies that a push waits for.
    pub ack: Option<AckSetting>,
    /// Freshness of reads of tags and lists.
    pub tag_reads: Option<TagReadsSetting>,
    /// Response to reads of tags and lists without a leader. `serve-stale`: the last known state, marked as stale.
    /// `fail`: 503.
    #[schemars(with = "Option<OpenEnum<PartitionContract>>")]
    pub partition: Option<PartitionContract>,
    /// `regional`: a HEAD request may miss a blob that another region has acknowledged in the last 4 s, and pushes
    /// need fewer round trips. Absent means `linearizable`, unless it is inherited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<BlobChecksSchema>")]
    pub blob_checks: Option<BlobChecks>,
}

impl RepoSettings {
    /// Identifies these settings in the condition of a change.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::sha256_of(&encode(self))
    }

    /// These settings with the keys and spellings of the settings file.
    #[must_use]
    pub fn values(&self) -> Value {
        let Self { regions, copies, ack, tag_reads, partition, blob_checks } = self;
        let mut values = json!({
            "copies": copies,
            "ack_regions": ack.map(|ack| ack.regions),
            "ack_copies": ack.map(|ack| ack.copies),
            "tag_reads": tag_reads.map(|reads| reads.to_string()),
            "without_leader": partition,
            "blob_checks": blob_checks,
        });
        match regions {
            Some(Regions::All) => values["regions"] = json!("all"),
            Some(Regions::Only(regions)) => values["regions"] = json!(regions),
            Some(Regions::NeverOutside(regions)) => values["never_outside"] = json!(regions),
            None => {}
        }
        values
    }
}

// The schema of `Regions`, whose crate has no schemas.
/// Regions that store copies.
#[derive(JsonSchema)]
#[schemars(rename = "Placement", rename_all = "snake_case")]
#[expect(dead_code, reason = "only the schema is used")]
enum RegionsSchema {
    /// All regions.
    All,
    /// These regions. The other regions stream blobs and cache them for a while.
    Only(#[schemars(length(min = 1, max = POLICY_REGIONS))] Vec<String>),
    /// These regions. No other region stores any byte of a blob.
    NeverOutside(#[schemars(length(min = 1, max = POLICY_REGIONS))] Vec<String>),
}

/// Copies that a push waits for: the number of regions, and the number of nodes in each of them on which the blobs must
/// be durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Ack")]
pub struct AckSetting {
    /// Number of regions.
    #[schemars(range(min = 1, max = POLICY_REGIONS))]
    pub regions: u32,
    /// Number of copies in each of these regions.
    #[schemars(range(min = 1, max = POLICY_COPIES))]
    pub copies: u32,
}

/// Freshness of reads of tags and lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "TagReads")]
pub enum TagReadsSetting {
    /// The leader confirms each read.
    Linearizable,
    /// The leader confirmed the state at most this many milliseconds before the read.
    BoundedMs(#[schemars(range(min = 1, max = POLICY_BOUND_MS))] u64),
    /// Linearizable without a round trip. Moving or deleting a tag takes two more.
    Local,
}

impl fmt::Display for TagReadsSetting {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => formatter.write_str("linearizable"),
            Self::Local => formatter.write_str("local"),
            Self::BoundedMs(ms) if ms.is_multiple_of(1_000) => write!(formatter, "bounded:{}s", ms / 1_000),
            Self::BoundedMs(ms) => write!(formatter, "bounded:{ms}ms"),
        }
    }
}

/// The prefix that each setting of a repository comes from; `null` if the default applies. The empty prefix covers all
/// repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingsFrom")]
pub struct SettingsOrigin {
    /// Prefix of the setting `regions`.
    #[schemars(with = "Option<String>")]
    pub regions: Option<RepoPrefix>,
    /// Prefix of the setting `copies`.
    #[schemars(with = "Option<String>")]
    pub copies: Option<RepoPrefix>,
    /// Prefix of the setting `ack`.
    #[schemars(with = "Option<String>")]
    pub ack: Option<RepoPrefix>,
    /// Prefix of the setting `tag_reads`.
    #[schemars(with = "Option<String>")]
    pub tag_reads: Option<RepoPrefix>,
    /// Prefix of the setting `partition`.
    #[schemars(with = "Option<String>")]
    pub partition: Option<RepoPrefix>,
    /// Prefix of the setting `blob_checks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub blob_checks: Option<RepoPrefix>,
}

/// Prefixes with settings, and repositories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Repos")]
pub struct ReposReport {
    /// Prefixes that have their own settings, in lexical order: all, or the requested ones.
    pub prefixes: Vec<PrefixReport>,
    /// A page of repositories in lexical order, or the requested repository.
    pub repositories: Vec<RepoReport>,
    /// Last repository of the page, if there are more: the value of `last` for the next page.
    pub next: Option<String>,
}

/// Settings of a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PrefixSettings")]
pub struct PrefixReport {
    /// The prefix. The empty prefix covers all repositories.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Its own settings, without inherited ones.
    pub settings: RepoSettings,
}

/// Effective settings of a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Repo")]
pub struct RepoReport {
    /// Name of the repository.
    #[schemars(with = "String")]
    pub name: RepoName,
    /// Whether the repository has ever had content. Settings also apply to later pushes.
    pub known: bool,
    /// The effective settings. `null` for `ack` means two copies in one region if two full nodes of it are up, else
    /// one; `null` for `partition` means the configuration of this node.
    pub settings: RepoSettings,
    /// The prefix that each setting comes from.
    pub from: SettingsOrigin,
}

/// A change of the settings of a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingsChange {
    /// The prefix.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// The previous settings.
    pub before: RepoSettings,
    /// The new settings.
    pub settings: RepoSettings,
    /// The own settings of the shorter prefixes, from which this one inherits.
    #[serde(default)]
    pub inherited: BTreeMap<String, RepoSettings>,
    /// The protections of shorter prefixes that the change ends for this prefix.
    #[serde(default)]
    pub ended_protections: Vec<EndedProtection>,
    /// Warnings about the change: it weakens a protection, a region has fewer nodes than copies, or some nodes have not
    /// confirmed the change.
    pub warnings: Vec<String>,
}

/// The own settings of a prefix, without inherited ones.
pub(crate) fn own_settings(policies: &Policies, prefix: &RepoPrefix) -> Option<RepoSettings> {
    policies.iter().find(|(found, _)| *found == prefix).map(|(_, row)| RepoSettings::from(row.clone()))
}

/// The prefixes that `wanted` accepts, with their own settings.
pub(crate) fn prefixes(policies: &Policies, wanted: impl Fn(&RepoPrefix) -> bool) -> Vec<PrefixReport> {
    let found = policies.iter().filter(|(prefix, _)| wanted(prefix));
    found.map(|(prefix, row)| PrefixReport { prefix: prefix.clone(), settings: row.clone().into() }).collect()
}

/// The effective settings of a repository, and the prefixes that they come from.
pub(crate) fn repo_report(policies: &Policies, name: RepoName, known: bool) -> RepoReport {
    let policy = policies.of(&name);
    let mut from = SettingsOrigin::default();
    // The prefixes of one repository are ordered by length, and the longest one with a setting decides.
    for (prefix, row) in policies.iter().filter(|(prefix, _)| prefix.covers(&name)) {
        let set = |is_set: bool, from: &mut Option<RepoPrefix>| {
            if is_set {
                *from = Some(prefix.clone());
            }
        };
        set(row.regions.is_some(), &mut from.regions);
        set(row.copies.is_some(), &mut from.copies);
        set(row.ack.is_some(), &mut from.ack);
        set(row.tag_reads.is_some(), &mut from.tag_reads);
        set(row.partition.is_some(), &mut from.partition);
        set(row.blob_checks.is_some(), &mut from.blob_checks);
    }
    let settings = RepoSettings {
        regions: Some(policy.regions),
        copies: Some(policy.copies),
        ack: policy.ack.map(AckSetting::from),
        tag_reads: Some(policy.tag_reads.into()),
        partition: policy.partition,
        blob_checks: policy.blob_checks,
    };
    RepoReport { name, known, settings, from }
}

impl From<AckPolicy> for AckSetting {
    fn from(AckPolicy { regions, copies }: AckPolicy) -> Self {
        Self { regions, copies }
    }
}

impl From<AckSetting> for AckPolicy {
    fn from(AckSetting { regions, copies }: AckSetting) -> Self {
        Self { regions, copies }
    }
}

impl From<policy::TagReads> for TagReadsSetting {
    fn from(reads: policy::TagReads) -> Self {
        match reads {
            policy::TagReads::Linearizable => Self::Linearizable,
            policy::TagReads::Bounded { ms } => Self::BoundedMs(ms),
            policy::TagReads::Local => Self::Local,
        }
    }
}

impl From<TagReadsSetting> for policy::TagReads {
    fn from(reads: TagReadsSetting) -> Self {
        match reads {
            TagReadsSetting::Linearizable => Self::Linearizable,
            TagReadsSetting::BoundedMs(ms) => Self::Bounded { ms },
            TagReadsSetting::Local => Self::Local,
        }
    }
}

impl From<PolicyRow> for RepoSettings {
    fn from(row: PolicyRow) -> Self {
        let PolicyRow { regions, copies, ack, tag_reads, partition, blob_checks } = row;
        Self {
            regions,
            copies,
            ack: ack.map(AckSetting::from),
            tag_reads: tag_reads.map(TagReadsSetting::from),
            partition,
            blob_checks,
        }
    }
}

impl From<RepoSettings> for PolicyRow {
    fn from(settings: RepoSettings) -> Self {
        let RepoSettings { regions, copies, ack, tag_reads, partition, blob_checks } = settings;
        Self {
            regions,
            copies,
            ack: ack.map(AckPolicy::from),
            tag_reads: tag_reads.map(Into::into),
            partition,
            blob_checks,
        }
    }
}

/// Which nodes confirm that a blob is missing.
#[derive(JsonSchema)]
#[schemars(rename = "BlobChecks", rename_all = "snake_case")]
#[expect(dead_code, reason = "only the schema is used")]
enum BlobChecksSchema {
    Linearizable,
    Regional,
}
