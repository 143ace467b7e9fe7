//! The committed level: the version of the rules of apply, independent of the software version of each node.
//!
//! During a rolling upgrade, nodes of two versions apply the same log and must hold the same state. So apply depends on
//! the level, never on the binary: a command, row, limit or placement rule that the previous version does not know
//! requires the level that introduces it. The leader raises the level when all members support it. After that, older
//! versions are refused. Levels 1 to 5 are released, so their rules never change: new rules belong to level 6.
//!
//! | level | introduces |
//! |---|---|
//! | 1 | the rules of the first release; a state without a level row has this level |
//! | 2 | [`crate::command::Command::RaiseLevel`], [`crate::row::StartRow`], [`crate::query::replica_digest`] |
//! | 2 | manifests with any number of children, in groups: [`crate::command::Command::PutManifestChildren`] |
//! | 2 | incomplete manifests: [`crate::row::PartialManifestRow`], [`crate::command::Command::SweepManifest`] |
//! | 2 | a put adds edges that its manifest lacks |
//! | 2 | repair of edges that the first release omitted: [`crate::command::Command::RepairEdges`] |
//! | 2 | protection of layers that are pushed after their manifest: [`crate::command::PutManifest::absent`] |
//! | 2 | conditional puts: [`crate::command::PutManifest::condition`] |
//! | 2 | a default of two copies for pushes through regions without full nodes: [`crate::placement::ack_policy`] |
//! | 2 | members and the intents of operators: [`crate::row::MemberRow`], [`crate::command::MembershipCommand`] |
//! | 2 | join tokens and the keys of nodes: [`crate::row::TokenRow`], [`crate::command::JoinCommand`] |
//! | 2 | planned stops, one at a time: [`crate::row::MaintenanceRow`], [`crate::command::MaintenanceCommand`] |
//! | 2 | the CAs of the cluster and their replacement: [`crate::row::TrustRow`], [`crate::command::AuthorityCommand`] |
//! | 2 | principals and their rights: [`crate::row::PrincipalRow`], [`crate::command::AccessCommand`] |
//! | 2 | the trash, retention, holds, and the collection of blobs: [`crate::command::DeletionCommand`] |
//! | 2 | recoveries from a lost majority: [`crate::row::RecoveryRow`] |
//! | 2 | drills, and the scrub: [`crate::command::RecoveryCommand`] |
//! | 3 | retention rules that judge whole images: [`crate::row::RetentionRule::WholeImages`] |
//! | 3 | the record of [`crate::decisions`] and of backups; purges during the wait after a recovery, and its early end |
//! | 3 | encrypted credentials: [`mod@crate::keyring`] |
//! | 3 | caches and migrations: [`crate::upstream`] |
//! | 3 | [`crate::events`] and [`mod@crate::webhook`] |
//! | 3 | signers, gates and quarantines: [`mod@crate::gate`]; releases: [`crate::command::Command::MoveTags`] |
//! | 3 | vulnerability scans, and the regions of pulls: [`mod@crate::scan`] |
//! | 3 | buckets: [`mod@crate::storage`]; usage statistics: [`mod@crate::stats`] |
//! | 3 | write intents for leased tags: [`crate::lease`]; [`crate::policy::BlobChecks`] |
//! | 4 | claims on buckets: [`crate::storage::OwnerRow`]; their addressing and server-side encryption |
//! | 4 | acks and new copies skip nodes that cannot store: [`crate::command::Command::SetUnwritable`] |
//! | 4 | large uploads have mirrors, and disks count for a push whose objects are late |
//! | 4 | migrations: a repeated push makes a tag local; the lines of all imports; the counts of the last pass |
//! | 4 | caches: credential helpers; [`crate::command::DeletionCommand::EmptyTrash`]; the cause of their deletions |
//! | 4 | webhooks keep rejected events: [`crate::webhook::RejectedEvents`] |
//! | 4 | hubs and their sites: [`mod@crate::site`] |
//! | 4 | each removal from the trash continues a purge: [`crate::deletion::is_being_purged`] |
//! | 5 | a further reason to refuse a transfer of the leadership |
//! | 5 | the import of an operator's CA, unless its key [is stolen](crate::trust::is_stolen) |
//! | 5 | only a write [ranks](crate::deletion::written_ms) an image; attestations [belong](crate::deletion::owning_subject) to indexes |
//! | 5 | a disabled account loses its tokens, and the state records whether a settings file has disabled it |
//! | 5 | conditional changes of upstreams and providers; a shorter prefix guards its `never-outside` |
//! | 5 | no limit of a scan changes a result: [`COMPLETE_SCANS`]; the index of [`mod@crate::recent`] images; the count of lifecycle settings |
//! | 5 | deletions by age wait after a [downtime](crate::deletion::downtime_wait); the [lead](crate::time_lead) of the cluster time |
//! | 5 | sites: [`FLEETS`] |
//! | 5 | mirrors of all blobs, with one round trip for each call: [`QUICK_MIRRORS`] |
//! | 5 | regions that are out of the [`mod@crate::routing`] |
//! | 5 | gates on caches: [`crate::cache_gate`] |
//! | 5 | pushes into other registries: [`crate::downstream`] |
//! | 6 | without an ack policy, a push waits for two regions: [`crate::placement::ack_across_regions`] |
//! | 6 | a restore notices narrower downstreams and caches: [`SELECTION_DECISIONS`] |
//! | 6 | neither of two concurrent changes of a setting is lost: [`EXCLUSIVE_CHANGES`] |
//! | 6 | access: [`LIMITED_DELEGATION`], [`CONSOLE_SESSIONS`], [`CONFIGURED_ACCESS`], [`PRIMARY_SECRETS`], [`EXPIRED_ROLES`] |
//! | 6 | a logout revokes its token: [`REVOKED_LOGINS`] |
//! | 6 | sites keep the orders that their hub has lost: [`crate::site::LostOrder`] |
//! | 6 | sites respect the `never-outside` of their hub: [`crate::site::residency`] |
//! | 6 | a hub records the purged layers that its sites keep: [`KEPT_LAYERS`] |
//! | 6 | deletion waits for the comparison with members that return after a recovery: [`COMPARED_FOLDERS`] |
//! | 6 | conditional changes of policies: [`crate::command::Command::ReplacePolicy`] |
//! | 6 | roles for the end of inherited protections and for the deletion of immutable tags: [`GUARDED_PROTECTIONS`] |
//! | 6 | the trash keeps a blob that a client deletes: [`HIDDEN_BLOBS`] |

use crate::command::RecoveryCommand;
use crate::family::Family;
use crate::key;
use crate::policy::{PolicyRow, TagReads};
use crate::row::{LifecycleRow, RetentionRule};
use crate::site::HubCommand;
use crate::storage::{BucketOptions, StorageCommand};
use crate::view::{View, ViewError};

/// Level of the first release, and of a state without a level row.
pub const RELEASED: u32 = 1;

/// The highest level that this software supports. It also supports all earlier ones.
pub const NEWEST: u32 = 6;

/// Introduces [`crate::row::RetentionRule::WholeImages`].
pub const WHOLE_IMAGES: u32 = 3;

/// Introduces the record of [`crate::decisions`], and the other commands of level 3 for recoveries and backups.
pub const DECISIONS: u32 = 3;

/// Claims that people must have. An older node would ignore them, and sign everybody in.
pub const REQUIRED_CLAIMS: u32 = 3;
/// Introduces encrypted credentials.
pub const KEYRING: u32 = 3;
/// Introduces caches of other registries, and migrations from them.
pub const UPSTREAMS: u32 = 3;
/// Introduces the feed of events, and webhooks.
pub const EVENTS: u32 = 3;

/// Introduces signers, gates, quarantines and promotions.
pub const SIGNING: u32 = 3;

/// Introduces vulnerability scans, and the regions of pulls.
pub const SCANNING: u32 = 3;
/// Introduces usage statistics.
pub const STATS: u32 = 3;
/// Introduces buckets as stores.
pub const BUCKETS: u32 = 3;
/// Introduces read leases, regional blob checks, and the calls with which any node reads in one round trip.
pub const GEO_READS: u32 = 3;
/// Introduces claims on buckets, virtual-hosted addresses and server-side encryption.
pub const BUCKET_OWNERS: u32 = 4;
/// Introduces the record of nodes that cannot store, and other targets for the copies that they lack.
pub const UNWRITABLE: u32 = 4;
/// Introduces the mirrors of uploads, and acks without the objects of a slow bucket.
pub const LARGE_BLOBS: u32 = 4;
/// Introduces the further records of migrations, credential helpers, and the rules for deletions in caches.
pub const UPSTREAM_RECORDS: u32 = 4;
/// Introduces the record of the events that a receiver has rejected.
pub const REJECTED_EVENTS: u32 = 4;
/// Introduces the stored analysis of layers, unchecked operating systems, and databases that pass gates.
pub const SCAN_COVERAGE: u32 = 4;
/// Introduces signers with certificates, and legacy attestations as evidence.
pub const FURTHER_SIGNATURES: u32 = 4;
/// Introduces more prefixes with settings. No node at this level takes a dry run for a change.
pub const SETTINGS_FILES: u32 = 4;
/// Introduces sites, and the revisions that they follow.
pub const SITES: u32 = 4;
/// Introduces purges that last although the garbage collection takes one of their steps.
pub const RESUMED_PURGES: u32 = 4;
/// Introduces the answer between nodes that a voter cannot become the leader because of its disk.
pub const UNWRITABLE_SUCCESSORS: u32 = 5;
/// Introduces the replacement of the CA by one of the operator, and the record of stolen keys.
pub const IMPORTED_AUTHORITIES: u32 = 5;
/// Introduces ranks of images that no lookup before a push changes.
pub const WRITTEN_RANKS: u32 = 5;
/// Introduces attestations of BuildKit that belong to their indexes, and not to their subject.
pub const LISTED_ATTESTATIONS: u32 = 5;
/// Introduces the revocation of the tokens of a disabled account, and the record that a settings file has disabled it.
pub const DISABLED_ACCOUNTS: u32 = 5;
/// Introduces changes of upstreams and providers that name the revision that they replace.
pub const CONDITIONAL_SETTINGS: u32 = 5;
/// Introduces the expected revision 0 for a gate, a signer and the scan settings, which means that they must not exist.
/// Also introduces [`crate::command::Command::ReplaceBandwidth`].
pub const EXCLUSIVE_CHANGES: u32 = 6;
/// Introduces the role that a longer prefix needs to widen an inherited `never-outside`.
pub const GUARDED_RESIDENCY: u32 = 5;
/// Introduces that role for the other inherited protections, and the role that deletes an immutable tag.
pub const GUARDED_PROTECTIONS: u32 = 6;
/// Introduces changes of a policy that name the policy that they replace.
pub const CONDITIONAL_POLICIES: u32 = 6;
/// Introduces deleted blobs that a repository hides, but keeps for the images in its trash.
pub const HIDDEN_BLOBS: u32 = 6;

/// Introduces results that depend on all rows, however many there are: the placement of a blob, the repositories of a
/// scanned image, the indexes that await a platform, the attachments of a removed image, and quarantined platforms. No
/// purge displaces an unfinished one.
pub const COMPLETE_SCANS: u32 = 5;

/// Introduces rows that replace long scans: the index of recent images, and the count of lifecycle settings.
pub const SUMMARY_ROWS: u32 = 5;

/// Introduces the records of the latest downtime of the cluster, and of the lead of its time.
pub const DOWNTIME: u32 = 5;

/// Introduces, at a hub, the log of changes, purged blobs, and the followers in reports; a purge of the trash is no order
/// to sites. At a site, it introduces platforms, former selections, and the ages of its sources.
pub const FLEETS: u32 = 5;

/// Introduces calls to mirrors that take one round trip, and mirrors of small blobs if a push waits for several regions.
pub const QUICK_MIRRORS: u32 = 5;

/// Introduces the list of the regions that are out of the routing.
pub const ROUTING: u32 = 5;

/// Introduces gates that check the images of caches.
pub const CACHE_GATES: u32 = 5;

/// Introduces pushes into other registries.
pub const DOWNSTREAMS: u32 = 5;

/// Introduces the default that a push waits for a copy in each of two regions.
pub const TWO_REGION_ACKS: u32 = 6;

/// Introduces decisions about what a downstream receives, and about what a cache fetches.
pub const SELECTION_DECISIONS: u32 = 6;

/// Introduces the refusal of changes that give access for longer than the role of their author lasts.
pub const LIMITED_DELEGATION: u32 = 6;

/// Introduces the revocation of an account's sessions in the console.
pub const CONSOLE_SESSIONS: u32 = 6;

/// Introduces the revocation of a single sign-in token.
pub const REVOKED_LOGINS: u32 = 6;

/// Introduces the mode `enforce` for a cluster whose nodes enforce roles by their configuration.
pub const CONFIGURED_ACCESS: u32 = 6;

/// Introduces the record of an account's [primary secret](crate::access::primary_secret), whose limits a rotation keeps.
pub const PRIMARY_SECRETS: u32 = 6;

/// Introduces expired roles that are kept until a limit needs their room.
pub const EXPIRED_ROLES: u32 = 6;

/// Introduces the record of the quarantines, purges and restrictions that a site keeps although its hub has lost them.
pub const LOST_ORDERS: u32 = 6;

/// Introduces sites that skip the images which `never-outside` at their hub forbids in their regions.
pub const SITE_RESIDENCY: u32 = 6;

/// Introduces the record of the purged layers that the sites of a hub still store.
pub const KEPT_LAYERS: u32 = 6;

/// Introduces the record of the [folders](crate::recovery::uncompared) that returned members have given up.
pub const COMPARED_FOLDERS: u32 = 6;

impl StorageCommand {
    /// The committed level that the command requires.
    #[must_use]
    pub const fn level(&self) -> u32 {
        match self {
            Self::Claim { .. } => BUCKET_OWNERS,
            Self::SetBucket { options, .. } => options.level(),
            _ => BUCKETS,
        }
    }
}

impl HubCommand {
    /// The committed level that the command requires.
    #[must_use]
    pub const fn level(&self) -> u32 {
        match self {
            Self::Record(_) | Self::Remove(_) => SITES,
            Self::PurgeAbsent { .. } | Self::PurgeBlobs { .. } => FLEETS,
        }
    }
}

impl BucketOptions {
    /// The committed level that these options require.
    #[must_use]
    pub const fn level(&self) -> u32 {
        if self.is_virtual_hosted || self.server_encryption.is_some() { BUCKET_OWNERS } else { BUCKETS }
    }
}

impl PolicyRow {
    /// The committed level that these settings require.
    #[must_use]
    pub fn level(&self) -> u32 {
        if self.tag_reads == Some(TagReads::Local) || self.blob_checks.is_some() { GEO_READS } else { RELEASED }
    }
}

impl LifecycleRow {
    /// The committed level that these settings require.
    #[must_use]
    pub fn level(&self) -> u32 {
        if self.retention.iter().flatten().any(|rule| *rule == RetentionRule::WholeImages) {
            WHOLE_IMAGES
        } else {
            DELETION
        }
    }
}

impl RecoveryCommand {
    /// The committed level that the command requires. Below it, nodes of earlier versions cannot even decode it.
    #[must_use]
    pub const fn level(&self) -> u32 {
        match self {
            Self::StartDrill { .. } | Self::RequestScrub { .. } => RECOVERY,
            Self::EndWait
            | Self::RecordBackup { .. }
            | Self::EndBackups { .. }
            | Self::RepeatDecision(_)
            | Self::DismissDecisions => DECISIONS,
            Self::RecordComparison(_) => COMPARED_FOLDERS,
        }
    }
}

/// Introduces manifests with any number of children, and conditional puts.
pub const LARGE_MANIFESTS: u32 = 2;

/// Introduces the row with the latest start of each node.
pub const STARTS: u32 = 2;

/// Introduces the digest over all changes of the state.
pub const REPLICA_DIGEST: u32 = 2;

/// Introduces the rows of members, and with them drains and removals.
pub const MEMBERS: u32 = 2;

/// Introduces join tokens and the keys of nodes.
pub const JOIN_TOKENS: u32 = 2;

/// Introduces the row of the node in maintenance.
pub const MAINTENANCE: u32 = 2;

/// Introduces the row with the CAs of the cluster.
pub const TRUST: u32 = 2;

/// Introduces principals, their grants and the keys of their tokens.
pub const ACCESS: u32 = 2;

/// Introduces the trash, and the collection of blobs.
pub const DELETION: u32 = 2;

/// Introduces recoveries from a lost majority, drills, and the scrub.
pub const RECOVERY: u32 = 2;

/// Returns the limit at which a scan of the apply ends: this one below [`COMPLETE_SCANS`], and none from then on.
///
/// # Errors
/// See [`level`].
pub fn early_limit(view: &dyn View, limit: usize) -> Result<usize, ViewError> {
    Ok(if level(view)? >= COMPLETE_SCANS { usize::MAX } else { limit })
}

/// Returns the committed level.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn level(view: &dyn View) -> Result<u32, ViewError> {
    Ok(crate::codec::read(view, Family::Sys, key::LEVEL)?.unwrap_or(RELEASED))
}
