//! Requests and reports about upstreams.

use portolan_registry_base::credentials::SecretChanges;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The registry behind a prefix.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UpstreamSettings {
    /// Its URL, with an optional namespace as the path.
    pub url: String,
    /// `USER:PASSWORD`, or empty for none. If absent, the stored ones stay, unless the origin changes.
    pub credentials: Option<String>,
    /// Instead of `credentials`: the nodes get the login from `docker-credential-NAME`, which their
    /// `upstreams.credential_helpers` has to list. It stays like those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential_helper: Option<String>,
    /// CA certificates in PEM, instead of those of the system. Other hosts may have either.
    pub ca: Option<String>,
    /// `HOST:PORT` of private or plain HTTP servers to which it may refer for tokens and blobs.
    #[serde(default)]
    pub allow_hosts: Vec<String>,
    /// Interval at which a pulled tag is checked. The default is 5 minutes.
    pub check_ms: Option<u64>,
    /// Time after its last pull at which a cached image is evicted. The default is 30 days.
    pub keep_ms: Option<u64>,
    /// Whether the prefix accepts pushes and keeps everything, instead of being a cache.
    #[serde(default)]
    pub migrate: bool,
    /// Regions whose nodes connect to it; empty for all.
    #[serde(default)]
    pub via: Vec<String>,
    /// Globs for the names below the prefix that are fetched; empty for all. One that begins with `!` excludes names.
    #[serde(default)]
    pub only: Vec<String>,
    /// Its name in the parameter `ns` of containerd, such as `docker.io`.
    pub mirror_of: Option<String>,
    /// A second host name of the cluster, under which docker reads this prefix as a mirror.
    pub mirror_host: Option<String>,
    /// Makes the cache a site of another Portolan cluster: it fetches new images without a pull, and takes over
    /// deletions, quarantines and purges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<bool>,
    /// Globs for the tags that a site fetches ahead, separated by commas. The default is all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tags: Option<String>,
    /// Limit of these fetches for each node; at least 1,000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Up to 16 platforms that a site fetches ahead, such as `linux/arm64`; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<String>,
    /// Lets a site store images that `never-outside` at its hub forbids in its regions. If absent, an existing site keeps
    /// its value, and a new site skips these images.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignore_never_outside: Option<bool>,
    /// Lets a site follow an older or narrower source. That may undo quarantines and purges, and delete tags. It is not stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_older: bool,
}

/// What to import.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportRequest {
    /// Lines `REPO`, `REPO:GLOB` or `REPO@DIGEST`, named as at the upstream or here; empty for its catalog.
    pub from: Vec<String>,
    /// Interval at which the import is repeated.
    pub every_ms: Option<u64>,
}

/// All upstreams.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamsReport {
    /// In the order of their prefixes.
    pub upstreams: Vec<UpstreamReport>,
    /// The secrets that this request changes, by the names of their options.
    #[serde(default)]
    pub changed: SecretChanges,
    /// The stored tags that a site no longer selects after this request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deselected: Option<DeselectedTags>,
    /// After a forced removal, the first 1,000 images that lack blobs or platforms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// After a forced removal, the first tags of the old registry that are missing here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_behind: Vec<ImportFailure>,
    /// The last passes of the latest 16 finished migrations, by their prefixes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub finished: BTreeMap<String, ImportReport>,
}

/// Tags that stay for `keep_ms`, and then only while clients pull them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeselectedTags {
    /// Their number.
    pub count: usize,
    /// The first 1,000 as `REPO:TAG`.
    pub names: Vec<String>,
}

/// Whether an upstream answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UpstreamState {
    Ok,
    RateLimited,
    Failing,
}

/// One upstream, without its credentials.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamReport {
    /// The repositories that it serves.
    pub prefix: String,
    /// Changes with its settings. Give it in `If-Match`, in quotation marks. Version 0.4 omits it.
    pub revision: Option<u64>,
    /// Its URL and namespace.
    pub url: String,
    /// Origin of its token service, which also gets the credentials.
    pub realm: Option<String>,
    /// Whether it has stored credentials.
    #[serde(default)]
    pub has_credentials: bool,
    /// The name of its credential helper.
    pub credential_helper: Option<String>,
    /// Whether it is a migration instead of a cache.
    pub migrate: bool,
    /// Its CA certificates in PEM; `null` for those of the system.
    pub ca: Option<String>,
    /// The private or plain HTTP servers to which it may refer.
    #[serde(default)]
    pub allow_hosts: Vec<String>,
    /// Interval at which a pulled tag is checked.
    pub check_ms: Option<u64>,
    /// Time after its last pull at which a cached image is evicted.
    pub keep_ms: Option<u64>,
    /// Regions whose nodes connect to it; empty for all.
    #[serde(default)]
    pub via: Vec<String>,
    /// Globs for the names below the prefix that are fetched; empty for all.
    #[serde(default)]
    pub only: Vec<String>,
    /// Its name in the parameter `ns` of containerd.
    pub mirror_of: Option<String>,
    /// The host name under which docker reads this prefix as a mirror.
    pub mirror_host: Option<String>,
    /// Whether the cache is a site of its upstream.
    #[serde(default)]
    pub follow: bool,
    /// Globs for the tags that a site fetches ahead; `null` for all.
    pub tags: Option<String>,
    /// Limit of these fetches for each node.
    pub bytes_per_second: Option<u64>,
    /// The platforms that it fetches ahead; empty for all.
    #[serde(default)]
    pub platforms: Vec<String>,
    /// Whether a site stores images that `never-outside` at its hub forbids in its regions. `null` until the upgrade to
    /// version 0.6 is finished; until then, each site stores them.
    pub ignore_never_outside: Option<bool>,
    /// The prefixes whose images a site skips for that reason.
    #[serde(default)]
    pub restricted: Vec<String>,
    /// Whether a site has all changes of its hub.
    #[serde(default)]
    pub current: bool,
    /// When it last had them, in RFC 3339.
    pub current_as_of: Option<String>,
    /// Size of the blobs that it still has to fetch. An image whose manifest has not arrived counts in full.
    pub pending_bytes: Option<u64>,
    /// Up to 128 tags that it has not moved, because the hub has quarantined an image of their release.
    #[serde(default)]
    pub withheld: Vec<String>,
    /// Up to 128 tags whose images have none of its platforms.
    #[serde(default)]
    pub without_platform: Vec<String>,
    /// Its globs that have matched nothing at the hub since its last full comparison, each after its option.
    #[serde(default)]
    pub unmatched: Vec<String>,
    /// Bytes that it did not have to fetch because of deltas.
    #[serde(default)]
    pub delta_saved_bytes: u64,
    /// Whether its removal has been requested.
    pub ending: bool,
    /// Whether it answers.
    pub state: OpenEnum<UpstreamState>,
    /// Why it is not ok.
    pub error: Option<String>,
    /// Pulls that remain of its rate limit, if it reports them.
    pub pulls_left: Option<u64>,
    /// When its present resolver last fetched a manifest, in RFC 3339.
    pub last_miss_at: Option<String>,
    /// What a cache imports.
    pub import_settings: Option<ImportRequest>,
    /// The revision of `import_settings`, for the `If-Match` of the next import; 0 without an import, `null` for a
    /// migration.
    pub import_revision: Option<u64>,
    /// The current or last pass of its import.
    pub import: Option<ImportReport>,
    /// The last image that could not be fetched within an hour, with the reason.
    pub last_failure: Option<String>,
    /// A tag whose unpulled platforms the cache should store because of a gate, and why it has not done so yet.
    #[serde(default)]
    pub platforms_wait: Option<String>,
    /// The current or last dry run of its removal, while its resolver and its settings stay the same.
    pub comparison: Option<ImportReport>,
}

impl UpstreamReport {
    /// `cache`, `migration` or `site`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        kind_name(self.migrate, self.follow)
    }
}

pub(crate) const fn kind_name(migrates: bool, follows: bool) -> &'static str {
    match (migrates, follows) {
        (true, _) => "migration",
        (false, true) => "site",
        (false, false) => "cache",
    }
}

/// One pass of an import.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportReport {
    /// `running` or `done`.
    pub state: String,
    /// Estimate of the finished part.
    pub percent: u64,
    /// Its end, or an estimate of it, in RFC 3339.
    pub ends_at: Option<String>,
    /// Number of finished repositories.
    pub repositories: u64,
    /// Number of tags and listed digests that are complete here.
    pub tags: u64,
    /// Number of further ones that are stored, but that a gate withholds until they are old enough or scanned.
    #[serde(default)]
    pub withheld: u64,
    /// Size of the blobs that these lacked.
    pub bytes: u64,
    /// The first 1,000 images that could not be copied.
    pub failed: Vec<ImportFailure>,
    /// The first 1,000 images that clients have replaced or deleted here. They stay so.
    pub conflicts: Vec<String>,
    /// Present while a running pass is paused.
    pub waiting: Option<ImportWait>,
    /// Present in the last pass of a migration, and in its dry run.
    pub compared: Option<TagComparison>,
}

/// Why an import is paused.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportWait {
    /// The cause.
    pub reason: String,
    /// The start of the pause, in RFC 3339.
    pub since: String,
}

/// The tags of the old registry and the listed digests, compared with the cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TagComparison {
    /// Number of those that have the same, complete image here.
    pub equal: u64,
    /// Number of those that clients have replaced or deleted here, or that are immutable here.
    pub changed_here: u64,
    /// Number of all others. A list that cannot be read counts as one.
    pub missing: u64,
    /// Whether the old registry has no catalog for this login, so that only listed and used repositories are compared.
    pub without_catalog: bool,
}

impl std::fmt::Display for ImportReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { state, percent, repositories, tags, failed, .. } = self;
        write!(f, "{state}, {percent} %; repositories: {repositories}, ")?;
        match self.compared {
            Some(TagComparison { equal, changed_here, missing, .. }) => {
                write!(f, "equal: {equal}, changed here: {changed_here}, missing: {missing}")?;
            }
            None => write!(f, "tags: {tags}, failed: {}", failed.len())?,
        }
        if self.withheld > 0 {
            write!(f, ", withheld: {}", self.withheld)?;
        }
        self.waiting.as_ref().map_or(Ok(()), |wait| write!(f, "; paused, because {}", wait.reason))
    }
}

/// An image or a list that could not be copied.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportFailure {
    /// Its name here.
    pub reference: String,
    /// The last error.
    pub error: String,
}
