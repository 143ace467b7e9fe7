//! What nodes ask the resolver and the fetchers of an upstream.

use crate::gated::Withholding;
use crate::report::ImportWait;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::upstream::{ImportRow, UpstreamRow};
use portolan_oci::{Descriptor, Digest, RepoName, Tag};
use portolan_peer::PeerQuestion;
use portolan_registry_base::error::UpstreamError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A question with the upstream that it is about.
#[derive(Serialize, Deserialize)]
pub(crate) struct AboutUpstream<Q>(pub(crate) RepoPrefix, pub(crate) Q);

impl<Q: PeerQuestion> PeerQuestion for AboutUpstream<Q> {
    const TOPIC: &'static str = Q::TOPIC;
    type Answer = Result<Q::Answer, UpstreamError>;
}

/// Asks the resolver to store a manifest, or to bring a tag up to date.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum ResolveQuestion {
    Tag(RepoName, Tag),
    Manifest(RepoName, Digest),
    /// Asks it to end the mark of a withheld manifest. Marks exist from level 5 on.
    FirstPull(RepoName, Digest),
}

impl PeerQuestion for ResolveQuestion {
    const TOPIC: &'static str = "upstream_manifest";
    type Answer = Resolution;
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Resolution {
    pub(crate) exists: bool,
    /// Whether the manifest was purged or deleted here, and must not be fetched again.
    #[serde(default)]
    pub(crate) is_barred: bool,
    /// The state has the result from this log index on.
    pub(crate) index: u64,
    pub(crate) valid: Duration,
    /// Why a gate withholds the manifest, or the current image of the tag. A tag may exist with an older image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) withheld: Option<Box<Withholding>>,
}

impl Resolution {
    /// Why a gate leaves nothing to serve.
    pub(crate) fn refusal(&self) -> Option<&Withholding> {
        self.withheld.as_deref().filter(|_| !self.exists)
    }
}

/// Asks the resolver for the digest that a tag or digest has at the upstream, without storing anything. Only gates for
/// caches ask it, so all nodes have level 5.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LookupQuestion(pub(crate) RepoName, pub(crate) String);

impl PeerQuestion for LookupQuestion {
    const TOPIC: &'static str = "upstream_lookup";
    type Answer = Option<Digest>;
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ForeignBlob {
    pub(crate) repo: RepoName,
    pub(crate) digest: Digest,
    /// As a manifest states it, or 0. The response of the upstream decides.
    pub(crate) size: u64,
}

/// Asks the resolver whether a blob may be part of a purged or quarantined image.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BarredBlobQuestion(pub(crate) ForeignBlob);

impl PeerQuestion for BarredBlobQuestion {
    const TOPIC: &'static str = "upstream_barred_blob";
    type Answer = bool;
}

/// Tells the resolver of a site how many bytes a delta has saved.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedBytesQuestion(pub(crate) u64);

impl PeerQuestion for SavedBytesQuestion {
    const TOPIC: &'static str = "upstream_saved_bytes";
    type Answer = ();
}

/// Asks a node to receive a blob, from the upstream or as the relay of its region.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BlobQuestion {
    pub(crate) blob: ForeignBlob,
    pub(crate) is_fetcher: bool,
    /// Whether to delay the answer for a while, if the blob is not stored yet.
    pub(crate) waits: bool,
    /// Whether a site fetches it before any pull: within its rate, and only while it keeps asking.
    #[serde(default)]
    pub(crate) is_ahead: bool,
}

impl PeerQuestion for BlobQuestion {
    const TOPIC: &'static str = "upstream_blob";
    type Answer = DownloadState;
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DownloadState {
    Queued,
    /// The node serves the bytes under this key.
    Arriving(Digest),
    /// The repository shows the blob from this log index on.
    Stored(u64),
}

/// Asks for a page of the tags, or of the referrers of a subject.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListQuestion {
    pub(crate) repo: RepoName,
    pub(crate) subject: Option<Digest>,
    pub(crate) artifact_type: Option<String>,
    pub(crate) after: String,
    pub(crate) limit: usize,
    /// Whether a remembered list does not suffice, because the client may just have signed the image.
    #[serde(default)]
    pub(crate) is_fresh: bool,
}

/// Tags, or the digests of referrers with their descriptors.
pub(crate) type ForeignList = BTreeMap<String, Option<Box<Descriptor>>>;

impl PeerQuestion for ListQuestion {
    const TOPIC: &'static str = "upstream_list";
    type Answer = ForeignList;
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HealthQuestion {}

impl PeerQuestion for HealthQuestion {
    const TOPIC: &'static str = "upstream_health";
    type Answer = ResolverHealth;
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ResolverHealth {
    pub(crate) trouble: Option<UpstreamError>,
    pub(crate) pulls_left: Option<u64>,
    pub(crate) last_miss_ms: Option<u64>,
    pub(crate) last_failure: Option<String>,
    pub(crate) import_wait: Option<ImportWait>,
    pub(crate) comparison: Option<ImportRow>,
    #[serde(default)]
    pub(crate) platforms_wait: Option<String>,
    #[serde(default)]
    pub(crate) following: FollowStatus,
}

/// The state of the follower of a site.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FollowStatus {
    /// Why it gets no inventory. Nothing is evicted meanwhile.
    pub(crate) outage: Option<String>,
    /// Why it cannot carry out the last one.
    pub(crate) failure: Option<String>,
    pub(crate) is_current: bool,
    pub(crate) withheld: Vec<String>,
    pub(crate) current_ms: Option<u64>,
    /// `None` before the first inventory.
    pub(crate) pending_bytes: Option<u64>,
    #[serde(default)]
    pub(crate) without_platform: Vec<String>,
    /// Options whose glob matches nothing at the hub.
    #[serde(default)]
    pub(crate) unmatched: Vec<String>,
}

/// Asks the resolver to begin a comparison of all tags, unless one runs.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CompareQuestion {}

impl PeerQuestion for CompareQuestion {
    const TOPIC: &'static str = "upstream_compare";
    type Answer = ();
}

/// Asks a node to try new settings, because only nodes in `--via` may reach the upstream. The answer is the realm.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SignInQuestion {
    pub(crate) row: UpstreamRow,
    pub(crate) credentials: Option<Vec<u8>>,
    /// Whether these are stored credentials, which may go only to the realm in the row.
    pub(crate) are_kept: bool,
}

impl PeerQuestion for SignInQuestion {
    const TOPIC: &'static str = "upstream_sign_in";
    type Answer = Option<String>;
}
