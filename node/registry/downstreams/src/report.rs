//! Requests and reports about downstreams.

use portolan_meta::policy::RepoPrefix;
use portolan_oci::Digest;
use portolan_registry_base::credentials::SecretChanges;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A registry to which the cluster pushes the tags of a prefix.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DownstreamSettings {
    /// Its URL. The path is a namespace, which replaces the prefix in the names of repositories.
    pub url: String,
    /// `USER:PASSWORD`, or empty for none. If absent, the stored ones are kept, unless the origin changes.
    pub credentials: Option<String>,
    /// Instead of `credentials`: the nodes get the login from `docker-credential-NAME`, which their
    /// `upstreams.credential_helpers` has to list. It is kept like the credentials.
    pub credential_helper: Option<String>,
    /// CA certificates in PEM, instead of those of the system.
    pub ca: Option<String>,
    /// `HOST:PORT` of private or plain HTTP servers to which it may refer for tokens and uploads.
    #[serde(default)]
    pub allow_hosts: Vec<String>,
    /// Regions whose nodes connect to it; empty for all.
    #[serde(default)]
    pub via: Vec<String>,
    /// Globs for the names below the prefix that are sent; empty for all. One that begins with `!` excludes names.
    #[serde(default)]
    pub only: Vec<String>,
    /// Globs for the tags that are sent, separated by commas. The default is all.
    pub tags: Option<String>,
    /// Limit of all uploads to it together; at least 1,000.
    pub bytes_per_second: Option<u64>,
    /// Whether to replace tags that somebody else has written there.
    #[serde(default)]
    pub overwrite: bool,
    /// Whether to omit signatures, SBOMs and other referrers.
    #[serde(default)]
    pub no_attachments: bool,
    /// Whether to send repositories that `never-outside` restricts. Otherwise their tags fail.
    #[serde(default)]
    pub ignore_never_outside: bool,
}

/// Some downstreams.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DownstreamsReport {
    /// In the order of their prefixes and names.
    pub downstreams: Vec<DownstreamReport>,
    /// The digest of the requested image.
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
    /// The secrets that this request changes, by the names of their options.
    #[serde(default)]
    pub changed: SecretChanges,
    /// After the dry run of new settings: the repositories with a selected tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repositories: Option<Vec<SelectedRepository>>,
    /// After the start of a full pass: the number of images that are not sent, because they have no tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untagged: Option<u64>,
}

/// How far a downstream follows the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DownstreamState {
    Current,
    Behind,
    Failing,
    Paused,
}

/// One downstream, without its credentials.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[allow(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct DownstreamReport {
    /// The repositories that it gets.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// Its name, which is unique for the prefix.
    pub name: String,
    /// Changes with its settings. Give it in `If-Match`, in quotation marks.
    pub revision: u64,
    /// Its URL and namespace.
    pub url: String,
    /// Origin of its token service, which also gets the credentials.
    pub realm: Option<String>,
    /// Whether it has stored credentials.
    pub has_credentials: bool,
    /// The name of its credential helper.
    pub credential_helper: Option<String>,
    /// Its CA certificates in PEM; `null` for those of the system.
    pub ca: Option<String>,
    /// The private or plain HTTP servers to which it may refer.
    pub allow_hosts: Vec<String>,
    /// Regions whose nodes connect to it; empty for all.
    pub via: Vec<String>,
    /// Globs for the names below the prefix that are sent; empty for all. Only readers of the whole prefix see them.
    pub only: Vec<String>,
    /// Globs for the tags that are sent; `null` for all.
    pub tags: Option<String>,
    /// Limit of all uploads to it together.
    pub bytes_per_second: Option<u64>,
    /// Whether tags that somebody else has written there are replaced.
    pub overwrite: bool,
    /// Whether signatures, SBOMs and other referrers are omitted.
    pub no_attachments: bool,
    /// Whether repositories that `never-outside` restricts are sent.
    pub ignore_never_outside: bool,
    /// `current`: all selected tags were sent. `paused`: nothing is sent after a restore or a recovery, until a sync.
    pub state: OpenEnum<DownstreamState>,
    /// When it last had all changes, in RFC 3339.
    pub current_as_of: Option<String>,
    /// Why nothing can be sent to it.
    pub error: Option<String>,
    /// Since when it or one of its tags has been failing, in RFC 3339.
    pub failing_since: Option<String>,
    /// The node that sends to it.
    pub sender: Option<String>,
    /// The progress of a full pass, which compares all selected tags; `null` while none is running.
    pub pass: Option<DownstreamPass>,
    /// Number of tags that cannot be sent.
    pub failed: u64,
    /// The first 200 of them in the requested prefix or repository.
    pub failures: Vec<DownstreamFailure>,
    /// The first 200 quarantined or purged images of the requested prefix or repository that it still has, as
    /// `REPO@DIGEST`.
    pub withdrawn: Vec<String>,
    /// Whether it selects any existing tag in the requested prefix; `null` with a requested image.
    pub selects_tags: Option<bool>,
    /// Whether it has the requested image with all platforms and attachments; `null` without a requested image, or if
    /// the downstream does not select it.
    pub has_image: Option<bool>,
    /// What it lacks of the requested image, or why that is unknown.
    pub missing: Option<String>,
}

/// A full pass that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DownstreamPass {
    /// Number of tags that it has handled.
    pub done: u64,
    /// Number of selected tags at its start; `null` until they are counted.
    pub total: Option<u64>,
}

/// A tag that cannot be sent, or that a downstream lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DownstreamFailure {
    /// `REPO:TAG` in this cluster; `REPO@DIGEST` for a held image without a tag, or if it is unknown whether a
    /// withdrawn image is still there.
    pub image: String,
    /// The reason.
    pub error: String,
}

/// A repository that a downstream would get.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SelectedRepository {
    /// Its name in this cluster.
    pub name: String,
    /// Its name there, with the host.
    pub destination: String,
    /// Number of selected tags.
    pub tags: u64,
    /// Size of their blobs, including those that the downstream has already.
    pub bytes: u64,
    /// Why its tags would fail.
    pub error: Option<String>,
}

/// One page of a comparison between the selected tags and a downstream.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DownstreamComparison {
    /// Number of tags that this page has compared.
    pub compared: u64,
    /// Those that the downstream lacks, has with another image, or has without a platform or an attachment. Unless
    /// the downstream selects only some tags, the first page also lists the held images without a tag that it lacks.
    pub missing: Vec<DownstreamFailure>,
    /// Number of those that are not sent, because their image is quarantined.
    pub quarantined: u64,
    /// Only on the first page: the number of all selected tags.
    pub total: Option<u64>,
    /// Only on the first page: the number of images that are not sent, because they have no tag.
    pub untagged: Option<u64>,
    /// The parameter `after` for the next page; `null` on the last one.
    pub next: Option<String>,
}

impl DownstreamsReport {
    /// Whether a downstream lacks the requested image, or without one, any change.
    #[must_use]
    pub fn lags(&self, downstream: &DownstreamReport) -> bool {
        match self.digest {
            Some(_) => downstream.has_image == Some(false),
            None => downstream.state != DownstreamState::Current,
        }
    }

    /// Whether no downstream lags. If none selects the requested image, or without one any tag, nothing has arrived.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let is_selected = self.downstreams.iter().any(|one| one.has_image.is_some() || one.selects_tags == Some(true));
        is_selected && !self.downstreams.iter().any(|one| self.lags(one))
    }
}
