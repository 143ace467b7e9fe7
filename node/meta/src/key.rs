//! Keys of all rows.
//!
//! ```text
//! family            key                                              value
//! sys               "meta.clock"                                     u64
//!                   "meta.cluster"                                   ClusterRow
//!                   "meta.bandwidth"                                 BandwidthRow
//!                   "meta.level"                                     u32, MessagePack
//!                   "meta.start" node:8                              StartRow
//!                   "meta.partial" repo:8 digest                     PartialManifestRow
//!                   "meta.arrived" digest repo:8   (still awaited)   -
//!                   "meta.edge_repair"                               EdgeRepairRow
//!                   "meta.replica"                                   SHA-256
//!                   "meta.member" node:8                             MemberRow
//!                   "meta.removed" node:8                            RemovedNodeRow
//!                   "meta.voters"                                    VoterSettingsRow
//!                   "meta.token" id                                  TokenRow
//!                   "meta.key" node:8                                NodeKeyRow
//!                   "meta.fingerprint" SHA-256                       NodeId
//!                   "meta.next_node"                                 NodeId
//!                   "meta.replacement" node:8                        ReplacementRow
//!                   "meta.maintenance"                               MaintenanceRow
//!                   "meta.time_lead"                                 TimeLead
//!                   "meta.continuation" index:8                      Continuation
//!                   "meta.unwritable"                                list of NodeId
//!                   "meta.unrouted"                                  list of regions
//!                   "meta.trust"                                     TrustRow
//!                   "meta.stolen_authority" SHA-256                  NodeId
//!                   "meta.recovery"                                  RecoveryRow
//!                   "meta.recovered_log"                             EpochLogEnd
//!                   "meta.uncompared"                                set of GivenUpFolder
//!                   "meta.decision" hash                             DecisionRow
//!                   "meta.undone" hash                               DecisionRow
//!                   "meta.backup" target                             BackupRow
//!                   "meta.drill"                                     DrillRow
//!                   "meta.scrub"                                     ScrubRow
//!                   "meta.access.settings"                           AccessRow
//!                   "meta.access.principal" id:8                     PrincipalRow
//!                   "meta.access.name" name                          PrincipalId
//!                   "meta.access.external" 'g'|'p' provider 0 subject PrincipalId
//!                   "meta.access.grant" principal:8 prefix           GrantRow
//!                   "meta.access.admin" principal:8                  -
//!                   "meta.access.count"                              AccessCountRow
//!                   "meta.access.provider" name                      ProviderRow
//!                   "meta.access.key" node:8                         TokenKeysRow
//!                   "meta.access.disabled" principal:8               -
//!                   "meta.access.session" principal:8                u64
//!                   "meta.access.revoked" token id                   u64
//!                   "meta.access.primary" principal:8                SecretRow
//!                   "meta.access.chosen"                             -
//!                   "meta.activity" principal:8                      PrincipalActivityRow
//!                   "meta.audit.head" node:8                         AuditHeadRow
//!                   "meta.gc"                                        GcRow
//!                   "meta.downtime"                                  DowntimeRow
//!                   "meta.lifecycle_count"                           u64, MessagePack
//!                   "meta.freed" hour:8                              u64, MessagePack
//!                   "meta.pull_report" node:8                        u64, MessagePack
//!                   "meta.trash" repo:8 digest [tag]                 TrashRow
//!                   "meta.hidden" digest repo:8    (deleted blob)    -
//!                   "meta.purge" 'i' repo:8 digest                   PurgeRow
//!                   "meta.purge" 'b' repo:8 digest part:2            blobs with their sizes
//! nodes             node:8                                           NodeRow
//! stores            store:8                                          StoreRow
//! repos             'n' name                                         RepoRow
//!                   'l' name            (has a manifest)             -
//!                   'i' repo:8                                       name
//!                   'p' prefix                                       PolicyRow
//!                   'd' prefix                                       LifecycleRow
//! manifests         repo:8 'r' digest                                ManifestRow
//!                   repo:8 'b' digest part:2                         bytes
//!                   repo:8 's' digest   (staged parts)               StagedRow
//!                   repo:8 'c' digest group:2                        children
//!                   repo:8 'a' digest [group:2]                      digests of awaited blobs
//!                   repo:8 'd' digest   (in the trash)               ManifestRow
//!                   repo:8 'u' digest                                ManifestUseRow
//!                   repo:8 'w' digest                                time of the last repeated write
//!                   repo:8 't' ~time:8 digest     (newest first)     -
//!                   repo:8 'h' digest name                           HoldRow
//! tags              repo:8 tag                                       TagRow
//! tags_by_manifest  repo:8 digest tag                                -
//! tag_history       repo:8 tag 0 ~revision:8    (newest first)       TagHistoryRow
//! referrers         repo:8 subject referrer                          ReferrerRow
//! blobs             digest                                           BlobRow
//! edges             'b'|'m' child repo:8 parent (blob, manifest)     -
//!                   'a' blob repo:8 parent      (awaited)            AwaitedRow
//! pins              digest repo:8                                    PinRow
//! loc               digest store:8 file:16                           LocationRow
//! loc_by_store      store:8 digest file:16                           LocationRow
//! reclaim           store:8 file:16                                  ReclaimRow
//! dedupe            node:8                                           DedupeRow
//!                   node:8 incarnation:8 sequence:8                  Outcome
//! ```
//!
//! Numbers are big-endian, so that keys sort by number. A digest is one byte for the algorithm, which determines the
//! length, and the raw bytes. A name or tag is at the end of the key or followed by a zero byte, which sorts before
//! every byte of a name: so keys sort in the order of the names. Consensus also stores rows in `sys`; their keys do not
//! begin with `meta.`. The modules of level 3, such as [`mod@crate::keyring`], show their keys themselves.

use crate::id::{FileId, NodeId, RepoId, StoreId};
use crate::policy::RepoPrefix;
use crate::row::{ChildKind, ManifestPlace};
use builder::KeyBuilder;
pub use builder::{split_digest, split_file, split_number};
use portolan_oci::{Digest, RepoName, Tag};

pub mod access;
mod builder;
pub mod deletion;

/// Key of the state's clock, in `sys`.
pub const CLOCK: &[u8] = b"meta.clock";

/// Key of the cluster's id and epoch, in `sys`.
pub const CLUSTER: &[u8] = b"meta.cluster";

/// Key of the lead of the cluster time, in `sys`.
pub const TIME_LEAD: &[u8] = b"meta.time_lead";

/// Prefix of the work that applies have left, in `sys`.
pub const CONTINUATIONS: &[u8] = b"meta.continuation";

/// Key of the bandwidth limits between regions, in `sys`.
pub const BANDWIDTH: &[u8] = b"meta.bandwidth";

/// Key of the committed level, in `sys`; see [`crate::level`].
pub const LEVEL: &[u8] = b"meta.level";

/// Prefix of the latest start of each node, in `sys`.
pub const STARTS: &[u8] = b"meta.start";

/// Prefix of the incomplete manifests, in `sys`.
pub const PARTIAL: &[u8] = b"meta.partial";

/// Prefix of the pushed blobs that more manifests await than one apply can update, in `sys`.
pub const ARRIVED: &[u8] = b"meta.arrived";

/// Key of the progress of [`crate::command::Command::RepairEdges`], in `sys`.
pub const EDGE_REPAIR: &[u8] = b"meta.edge_repair";

/// Key of the digest over all changes, in `sys`; see [`crate::query::replica_digest`].
pub const REPLICA_DIGEST: &[u8] = b"meta.replica";

/// Prefix of the members, in `sys`.
pub const MEMBERS: &[u8] = b"meta.member";

/// Prefix of the removed nodes, in `sys`.
pub const REMOVED: &[u8] = b"meta.removed";

/// Key of the settings for voters, in `sys`.
pub const VOTERS: &[u8] = b"meta.voters";

/// Prefix of the join tokens, in `sys`.
pub const TOKENS: &[u8] = b"meta.token";

/// Prefix of the keys of the nodes, in `sys`.
pub const NODE_KEYS: &[u8] = b"meta.key";

/// Prefix of the nodes by the fingerprint of their key, in `sys`. Has the removed nodes too.
pub const KEY_OWNERS: &[u8] = b"meta.fingerprint";

/// Key of the id that the next node with a join token gets, in `sys`. Absent before the first one.
pub const NEXT_NODE: &[u8] = b"meta.next_node";

/// Prefix of the members that leave as soon as their replacement is up, in `sys`.
pub const REPLACEMENTS: &[u8] = b"meta.replacement";

/// Key of the planned stop that is in progress, in `sys`.
pub const MAINTENANCE: &[u8] = b"meta.maintenance";

/// Key of the full nodes that cannot store blobs.
pub const UNWRITABLE: &[u8] = b"meta.unwritable";

/// Key of the regions that are out of the routing, in `sys`.
pub const UNROUTED: &[u8] = b"meta.unrouted";

/// Key of the CAs of the cluster, in `sys`.
pub const TRUST: &[u8] = b"meta.trust";

/// Key of the latest recovery from a lost majority, in `sys`.
pub const RECOVERY: &[u8] = b"meta.recovery";

/// Key of the latest drill, in `sys`.
pub const DRILL: &[u8] = b"meta.drill";

/// Key of the latest request for a scrub, in `sys`.
pub const SCRUB: &[u8] = b"meta.scrub";

/// Prefix of the latest [`crate::row::DecisionRow`] about each subject. The hash of the subject follows.
pub const DECISIONS: &[u8] = b"meta.decision";

/// The same for the decisions that a restore has undone.
pub const UNDONE: &[u8] = b"meta.undone";

/// Prefix of the [`crate::row::BackupRow`] of each target. Its place follows.
pub const BACKUPS: &[u8] = b"meta.backup";

const REPO_NAME: u8 = b'n';
const REPO_LISTED: u8 = b'l';
const REPO_ID: u8 = b'i';
const REPO_POLICY: u8 = b'p';
const MANIFEST_ROW: u8 = b'r';
const MANIFEST_BYTES: u8 = b'b';
const MANIFEST_STAGED: u8 = b's';
const MANIFEST_CHILDREN: u8 = b'c';
const MANIFEST_AWAITED: u8 = b'a';
const MANIFEST_RECENT: u8 = b't';
const AWAITED: u8 = b'a';

/// Key of a node.
#[must_use]
pub fn node(id: NodeId) -> Vec<u8> {
    KeyBuilder::new().number(id.0).0
}

/// Key of the latest start of a node.
#[must_use]
pub fn start(id: NodeId) -> Vec<u8> {
    let mut key = STARTS.to_vec();
    key.extend_from_slice(&id.0.to_be_bytes());
    key
}

/// Key of a member.
#[must_use]
pub fn member(id: NodeId) -> Vec<u8> {
    [MEMBERS, &id.0.to_be_bytes()].concat()
}

/// Key of a removed node.
#[must_use]
pub fn removed(id: NodeId) -> Vec<u8> {
    [REMOVED, &id.0.to_be_bytes()].concat()
}

/// Key of a join token.
#[must_use]
pub fn token(id: &str) -> Vec<u8> {
    [TOKENS, id.as_bytes()].concat()
}

/// Key of the row with a node's key.
#[must_use]
pub fn node_key(id: NodeId) -> Vec<u8> {
    [NODE_KEYS, &id.0.to_be_bytes()].concat()
}

/// Key of the node with this fingerprint.
#[must_use]
pub fn key_owner(fingerprint: &[u8; 32]) -> Vec<u8> {
    [KEY_OWNERS, fingerprint].concat()
}

/// Key of the row that marks a CA as stolen. The row names the compromised node, and survives a restore.
#[must_use]
pub fn stolen_authority(fingerprint: &[u8; 32]) -> Vec<u8> {
    [b"meta.stolen_authority".as_slice(), fingerprint].concat()
}

/// Key of the pending replacement of a member.
#[must_use]
pub fn replacement(id: NodeId) -> Vec<u8> {
    [REPLACEMENTS, &id.0.to_be_bytes()].concat()
}

/// Key of a store.
#[must_use]
pub fn store(id: StoreId) -> Vec<u8> {
    KeyBuilder::new().number(id.0).0
}

/// Key of a repository.
#[must_use]
pub fn repo(name: &RepoName) -> Vec<u8> {
    KeyBuilder::new().byte(REPO_NAME).text(name.as_str()).0
}

/// Prefix of all repositories.
#[must_use]
pub fn repos() -> Vec<u8> {
    vec![REPO_NAME]
}

/// Key that marks a repository with at least one manifest.
#[must_use]
pub fn repo_listed(name: &RepoName) -> Vec<u8> {
    KeyBuilder::new().byte(REPO_LISTED).text(name.as_str()).0
}

/// Prefix of the marks of [`repo_listed`].
#[must_use]
pub fn repos_listed() -> Vec<u8> {
    vec![REPO_LISTED]
}

/// Key of a repository's name, by id.
#[must_use]
pub fn repo_by_id(id: RepoId) -> Vec<u8> {
    KeyBuilder::new().byte(REPO_ID).number(id.0).0
}

/// Prefix of the keys of [`repo_by_id`].
#[must_use]
pub fn repos_by_id() -> Vec<u8> {
    vec![REPO_ID]
}

/// Key of the policy of a repository prefix.
#[must_use]
pub fn policy(prefix: &RepoPrefix) -> Vec<u8> {
    KeyBuilder::new().byte(REPO_POLICY).text(prefix.as_str()).0
}

/// Prefix of all policies.
#[must_use]
pub fn policies() -> Vec<u8> {
    vec![REPO_POLICY]
}

/// Whether a key of `repos` is that of a policy.
#[must_use]
pub fn is_policy(key: &[u8]) -> bool {
    key.first() == Some(&REPO_POLICY)
}

/// Key of a manifest.
#[must_use]
pub fn manifest(repo: RepoId, digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_ROW).digest(digest).0
}

/// Prefix of the manifests of a repository.
#[must_use]
pub fn manifests(repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_ROW).0
}

/// Key of one part of a manifest's bytes.
#[must_use]
pub fn manifest_part(repo: RepoId, digest: &Digest, part: u16) -> Vec<u8> {
    let mut key = manifest_parts(repo, digest);
    key.extend_from_slice(&part.to_be_bytes());
    key
}

/// Prefix of the parts of a manifest.
#[must_use]
pub fn manifest_parts(repo: RepoId, digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_BYTES).digest(digest).0
}

/// Key of one group of a manifest's children.
#[must_use]
pub fn manifest_group(repo: RepoId, digest: &Digest, group: u16) -> Vec<u8> {
    let mut key = manifest_groups(repo, digest);
    key.extend_from_slice(&group.to_be_bytes());
    key
}

/// Prefix of the groups of a manifest.
#[must_use]
pub fn manifest_groups(repo: RepoId, digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_CHILDREN).digest(digest).0
}

/// Key of the list of blobs that a manifest, or one group of its children, awaits.
#[must_use]
pub fn manifest_awaited(place: &ManifestPlace, group: Option<u16>) -> Vec<u8> {
    let mut key = KeyBuilder::new().number(place.repo.0).byte(MANIFEST_AWAITED).digest(&place.digest).0;
    key.extend(group.map(u16::to_be_bytes).into_iter().flatten());
    key
}

/// Key of the edge from an awaited blob to a manifest that awaits it.
#[must_use]
pub fn awaited(blob: &Digest, repo: RepoId, parent: &Digest) -> Vec<u8> {
    KeyBuilder::new().byte(AWAITED).digest(blob).number(repo.0).digest(parent).0
}

/// Prefix of the manifests of all repositories that await a blob.
#[must_use]
pub fn all_awaited(blob: &Digest) -> Vec<u8> {
    KeyBuilder::new().byte(AWAITED).digest(blob).0
}

/// Prefix of the manifests of a repository that await a blob.
#[must_use]
pub fn awaited_in(blob: &Digest, repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().byte(AWAITED).digest(blob).number(repo.0).0
}

/// Key that marks a pushed blob that more manifests await than one apply can update.
#[must_use]
pub fn arrived(repo: RepoId, blob: &Digest) -> Vec<u8> {
    [ARRIVED, &KeyBuilder::new().digest(blob).number(repo.0).0].concat()
}

/// Key of an incomplete manifest.
#[must_use]
pub fn partial_manifest(repo: RepoId, digest: &Digest) -> Vec<u8> {
    [PARTIAL, &KeyBuilder::new().number(repo.0).digest(digest).0].concat()
}

/// Key that marks staged parts, whose manifest has not been put yet.
#[must_use]
pub fn manifest_staged(repo: RepoId, digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_STAGED).digest(digest).0
}

/// Prefix of the recent images of a repository.
#[must_use]
pub fn recent_images(repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_RECENT).0
}

/// Key of a recent image, with the time of its first push.
#[must_use]
pub fn recent_image(place: &ManifestPlace, at_ms: u64) -> Vec<u8> {
    KeyBuilder(recent_images(place.repo)).number(!at_ms).digest(&place.digest).0
}

/// Prefix of the staged parts of a repository.
#[must_use]
pub fn manifests_staged(repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).byte(MANIFEST_STAGED).0
}

/// Key of a tag.
#[must_use]
pub fn tag(repo: RepoId, tag: &Tag) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).text(tag.as_str()).0
}

/// Prefix of the tags of a repository.
#[must_use]
pub fn tags(repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).0
}

/// Key of a tag in the index from manifests to tags.
#[must_use]
pub fn tag_of_manifest(repo: RepoId, digest: &Digest, tag: &Tag) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).digest(digest).text(tag.as_str()).0
}

/// Prefix of the tags of a manifest.
#[must_use]
pub fn tags_of_manifest(repo: RepoId, digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).digest(digest).0
}

/// Key of one move of a tag.
#[must_use]
pub fn tag_move(repo: RepoId, tag: &Tag, revision: u64) -> Vec<u8> {
    let mut key = tag_moves(repo, tag);
    key.extend_from_slice(&(!revision).to_be_bytes());
    key
}

/// Prefix of the moves of a tag, latest first.
#[must_use]
pub fn tag_moves(repo: RepoId, tag: &Tag) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).text(tag.as_str()).byte(0).0
}

/// Returns the repository and the tag in a key of [`tag_move`]; `None` if the key is invalid.
#[must_use]
pub fn split_tag_move(key: &[u8]) -> Option<(RepoId, Tag)> {
    let (repo, rest) = split_number(key)?;
    let tag = rest.split(|byte| *byte == 0).next()?;
    Some((RepoId(repo), std::str::from_utf8(tag).ok()?.parse().ok()?))
}

/// Key of a referrer.
#[must_use]
pub fn referrer(repo: RepoId, subject: &Digest, referrer: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).digest(subject).digest(referrer).0
}

/// Prefix of the referrers of a subject.
#[must_use]
pub fn referrers(repo: RepoId, subject: &Digest) -> Vec<u8> {
    KeyBuilder::new().number(repo.0).digest(subject).0
}

/// Key of a blob.
#[must_use]
pub fn blob(digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().digest(digest).0
}

/// Key of the edge from a child to a manifest that lists it.
#[must_use]
pub fn edge(kind: ChildKind, child: &Digest, repo: RepoId, parent: &Digest) -> Vec<u8> {
    KeyBuilder::new().kind(kind).digest(child).number(repo.0).digest(parent).0
}

/// Prefix of the edges of all children of one kind.
#[must_use]
pub fn all_edges(kind: ChildKind) -> Vec<u8> {
    KeyBuilder::new().kind(kind).0
}

/// Prefix of the edges of a child in all repositories.
#[must_use]
pub fn edges(kind: ChildKind, child: &Digest) -> Vec<u8> {
    KeyBuilder::new().kind(kind).digest(child).0
}

/// Prefix of the edges of a child in one repository.
#[must_use]
pub fn edges_in(kind: ChildKind, child: &Digest, repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().kind(kind).digest(child).number(repo.0).0
}

/// Key of a pin.
#[must_use]
pub fn pin(digest: &Digest, repo: RepoId) -> Vec<u8> {
    KeyBuilder::new().digest(digest).number(repo.0).0
}

/// Prefix of the pins of a blob in all repositories.
#[must_use]
pub fn pins(digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().digest(digest).0
}

/// Key of a location of a blob.
#[must_use]
pub fn location(digest: &Digest, store: StoreId, file: FileId) -> Vec<u8> {
    KeyBuilder::new().digest(digest).number(store.0).file(file).0
}

/// Prefix of the locations of a blob in one store.
#[must_use]
pub fn locations_in(digest: &Digest, store: StoreId) -> Vec<u8> {
    KeyBuilder::new().digest(digest).number(store.0).0
}

/// Prefix of all locations of a blob.
#[must_use]
pub fn locations(digest: &Digest) -> Vec<u8> {
    KeyBuilder::new().digest(digest).0
}

/// Key of a location in the index by store.
#[must_use]
pub fn location_by_store(store: StoreId, digest: &Digest, file: FileId) -> Vec<u8> {
    KeyBuilder::new().number(store.0).digest(digest).file(file).0
}

/// Prefix of the locations in a store.
#[must_use]
pub fn locations_by_store(store: StoreId) -> Vec<u8> {
    KeyBuilder::new().number(store.0).0
}

/// Key of a file that its node has to unlink.
#[must_use]
pub fn reclaim(store: StoreId, file: FileId) -> Vec<u8> {
    KeyBuilder::new().number(store.0).file(file).0
}

/// Prefix of the files of a store that its node has to unlink.
#[must_use]
pub fn reclaims(store: StoreId) -> Vec<u8> {
    KeyBuilder::new().number(store.0).0
}

/// Key of a node's dedupe window, and prefix of its stored outcomes.
#[must_use]
pub fn dedupe_window(node: NodeId) -> Vec<u8> {
    KeyBuilder::new().number(node.0).0
}

/// Key of the stored outcome of a proposal.
#[must_use]
pub fn dedupe_outcome(node: NodeId, incarnation: u64, sequence: u64) -> Vec<u8> {
    KeyBuilder::new().number(node.0).number(incarnation).number(sequence).0
}
