//! Lifecycle settings, verdicts of retention rules, and sizes of repositories in requests and responses.

use portolan_meta::codec::encode;
use portolan_meta::limits::{LIFECYCLE_MS, RETENTION_RULES, TAG_PATTERN_BYTES};
use portolan_meta::policy::RepoPrefix;
use portolan_oci::Digest;
use portolan_registry_base::protections::{EndedProtection, duration_text, size_text, spell_minutes};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Lifecycle settings of a prefix, or effective ones. Settings of a prefix that are absent or `null` are inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("example" = {
    "retention": ["expire pr-* older 14d", "keep main-* newest 10"], "immutable": "v*", "quota_bytes": 2000000000000_u64
}))]
pub struct LifecycleSettings {
    /// Rules that delete images and tags, such as `expire pr-* older 14d`. An empty list ends the inherited rules.
    #[schemars(length(max = RETENTION_RULES))]
    pub retention: Option<Vec<String>>,
    /// Tags that can never point to another image, such as `v*,!v*-rc*`. `!*` ends the inherited setting.
    #[schemars(length(max = TAG_PATTERN_BYTES))]
    pub immutable: Option<String>,
    /// Maximum total size of all blobs below the prefix in bytes, each counted once. Images in the trash do not count.
    pub quota_bytes: Option<u64>,
    /// How long deleted images and tags can be restored, in milliseconds.
    #[schemars(range(max = LIFECYCLE_MS))]
    pub restore_ms: Option<u64>,
}

/// The prefixes with lifecycle settings of their own.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LifecyclePrefixes {
    /// The settings by their prefixes.
    pub prefixes: BTreeMap<String, LifecycleSettings>,
}

impl LifecycleSettings {
    /// Identifies these settings in the condition of a change. Clients compute it too, so it is the same for the units
    /// `m` and `min`.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut settings = self.clone();
        for rule in settings.retention.iter_mut().flatten().filter(|rule| rule.ends_with("min")) {
            rule.truncate(rule.len() - "in".len());
        }
        Digest::sha256_of(&encode(&settings))
    }

    /// These settings with the keys and spellings of the settings file.
    #[must_use]
    pub fn values(&self) -> Value {
        let Self { retention, immutable, quota_bytes, restore_ms } = self;
        json!({
            "retention": retention,
            "immutable": immutable,
            "quota": quota_bytes.map(size_text),
            "restore": restore_ms.map(|ms| spell_minutes(&duration_text(ms))),
        })
    }
}

/// The prefix that each lifecycle setting comes from; `null` if the default applies. The empty prefix covers all
/// repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LifecycleFrom")]
pub struct LifecycleOrigin {
    /// Prefix of the setting `retention`.
    #[schemars(with = "Option<String>")]
    pub retention: Option<RepoPrefix>,
    /// Prefix of the setting `immutable`.
    #[schemars(with = "Option<String>")]
    pub immutable: Option<RepoPrefix>,
    /// Prefix of the setting `quota_bytes`, to which the quota applies.
    #[schemars(with = "Option<String>")]
    pub quota_bytes: Option<RepoPrefix>,
    /// Prefix of the setting `restore_ms`.
    #[schemars(with = "Option<String>")]
    pub restore_ms: Option<RepoPrefix>,
}

/// Lifecycle settings of a prefix. A repository is a prefix too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lifecycle")]
pub struct LifecycleReport {
    /// The prefix. The empty prefix covers all repositories.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Its own settings, without inherited ones.
    pub settings: LifecycleSettings,
    /// The settings that apply to the repository, or to repositories directly below the prefix.
    pub effective: LifecycleSettings,
    /// The prefix that each effective setting comes from.
    pub from: LifecycleOrigin,
}

/// A change of lifecycle settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LifecycleChange {
    /// The changed prefix.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Its own settings before the change.
    pub before: LifecycleSettings,
    /// Its own settings after the change.
    pub settings: LifecycleSettings,
    /// The own settings of the shorter prefixes, from which this one inherits.
    #[serde(default)]
    pub inherited: BTreeMap<String, LifecycleSettings>,
    /// The protections of shorter prefixes that the change ends for this prefix.
    #[serde(default)]
    pub ended_protections: Vec<EndedProtection>,
    /// Whether rules can delete further immutable tags afterwards. `warnings` names them. Such a change needs the
    /// parameter `expire_immutable`.
    #[serde(default)]
    pub expires_immutable: bool,
    /// What the new retention rules delete; `null` if the rules stay the same.
    pub plan: Option<RetentionReport>,
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// Consequences that the operator should know about.
    pub warnings: Vec<String>,
}

/// What retention rules delete and keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Retention")]
pub struct RetentionReport {
    /// The tags, by repository and name.
    pub tags: Vec<TagRetention>,
    /// Number of tags that the next round deletes.
    pub expiring_tags: u64,
    /// Number of images that the next round deletes, also those without a tag.
    pub expiring_images: u64,
    /// Number of these images that have no tag.
    pub untagged_images: u64,
    /// Total size in bytes of the blobs that only these images reference, each counted once.
    pub expiring_bytes: u64,
    /// Repositories that lose all images.
    pub emptied_repositories: Vec<String>,
    /// Whether the list of tags is incomplete. The numbers count all.
    pub truncated: bool,
}

/// What retention rules decide about a tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagRetention {
    /// Name of the repository.
    pub repository: String,
    /// The tag.
    pub tag: String,
    /// Digest of its image.
    #[schemars(with = "String")]
    pub digest: Digest,
    /// Time of the last push by the cluster's clock, in UTC, in the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub pushed_at: String,
    /// Time of the last known pull, accurate to a day; `null` if none is known.
    #[schemars(extend("format" = "date-time"))]
    pub pulled_at: Option<String>,
    /// Whether the next round deletes the tag.
    pub due: bool,
    /// Time at which the tag expires if nothing changes; `null` if it does not expire.
    #[schemars(extend("format" = "date-time"))]
    pub expires_at: Option<String>,
    /// The rule or the hold that decides.
    pub reason: String,
    /// Whether the tag is immutable. That does not keep a rule from deleting it.
    #[serde(default)]
    pub immutable: bool,
}

/// Sizes of repositories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Usage")]
pub struct UsageReport {
    /// The requested prefix, then the largest repositories below it.
    pub repositories: Vec<RepoUsage>,
    /// Whether there are further repositories.
    pub truncated: bool,
}

/// Size of a repository, or of all repositories below a prefix. Each blob counts once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RepoUsage {
    /// Name of the repository, or the prefix.
    pub name: String,
    /// Number of images. The platforms of an index do not count.
    pub images: u64,
    /// Total size in bytes, without the trash.
    pub bytes: u64,
    /// Size in bytes of the blobs that no other repository references.
    pub unique_bytes: u64,
    /// Size in bytes of the blobs that only images without a tag reference.
    pub untagged_bytes: u64,
    /// Size in bytes of the blobs that only images in the trash reference.
    pub trash_bytes: u64,
    /// Time of the last known pull, accurate to a day; `null` if none is known.
    #[schemars(extend("format" = "date-time"))]
    pub pulled_at: Option<String>,
    /// The quota of the prefix in bytes; `null` if it has none.
    pub quota_bytes: Option<u64>,
    /// Size in bytes that counts for this quota: that of the repositories without a quota of a longer prefix; `null` if
    /// the prefix has no quota.
    pub quota_used_bytes: Option<u64>,
    /// Whether the sizes are estimated from a sample of the blobs, with an error of about 2 %.
    pub estimated: bool,
}
