//! Warnings for operators. The cluster report, `portolan cluster status`, `portolan top`, the log and the metric
//! `portolan_warnings` all use this enum.
//!
//! To add a warning, add a variant with its name and severity here, its text in `text`, the command that solves it in
//! `remedy`, and its detection in `assessment`.

mod remedy;
pub(crate) mod text;

use portolan_consensus::TimingProfile;
use portolan_meta::placement::AckShortfall;
use portolan_units::time;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display};
use std::time::{Duration, SystemTime};

/// The two voters with the longest round trip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DistantVoters {
    pub names: [String; 2],
    pub round_trip: Duration,
    pub profile: TimingProfile,
    /// The fastest profile that suits them.
    pub fitting: Option<TimingProfile>,
}

/// Severity of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// No action is necessary. A healthy cluster may have it forever.
    Notice,
    /// Act within a working day: nothing fails yet, or only one node is affected.
    Warning,
    /// Act now: something fails.
    Critical,
}

impl Severity {
    /// The severity in responses and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// How nodes join the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinMethod {
    Token,
    /// With an entry in `cluster.members` of every node.
    MemberList,
}

/// A node in a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedNode {
    pub name: String,
    /// Its peer address; empty if unknown.
    pub address: String,
}

impl Display for NamedNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.address.is_empty() { f.write_str(&self.name) } else { write!(f, "{} ({})", self.name, self.address) }
    }
}

/// A node that does not answer this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentNode {
    pub node: NamedNode,
    /// Time of its last answer; if it has never answered, of the first ping.
    pub since: Option<SystemTime>,
    /// Reason why its last ping failed.
    pub reason: Option<String>,
    /// Whether it has been silent for so long that the cluster replaces it.
    pub is_out: bool,
}

impl SilentNode {
    /// The time of the last answer and the reason, for example ` since 02:14 UTC, connection refused`.
    fn details(&self) -> String {
        let since = self.since.map(|at| format!(" since {}", time::moment(at, SystemTime::now())));
        let reason = self.reason.as_ref().map(|reason| format!(", {reason}"));
        since.into_iter().chain(reason).collect()
    }
}

impl Display for SilentNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.node, self.details())
    }
}

/// A fault that a node reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFault {
    pub node: NamedNode,
    pub reason: String,
}

/// A node that gives away its copies and its vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDeparture {
    pub node: NamedNode,
    /// Number of copies that the node still has, if they are counted.
    pub copies_left: Option<u64>,
    /// Whether the node still votes.
    pub is_voter: bool,
}

impl NodeDeparture {
    /// Whether the node has neither copies nor a vote.
    pub(crate) const fn is_complete(&self) -> bool {
        matches!(self.copies_left, Some(0)) && !self.is_voter
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate {
    pub node: NamedNode,
    /// `peer`, `peer_ca` or `public`.
    pub purpose: String,
    /// Time of its expiry, in seconds since 1970.
    pub ends: i64,
    /// The start of its validity, if that is in the future.
    pub begins: Option<i64>,
    /// Whether the cluster has created it. Otherwise an operator replaces its file.
    pub is_of_cluster: bool,
}

/// A secret that programs still use, and that ends soon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndingSecret {
    /// Name of the user or robot.
    pub owner: String,
    /// Whether it belongs to a robot.
    pub is_of_robot: bool,
    /// Its end, in milliseconds since the Unix epoch.
    pub ends_ms: u64,
}

/// A problem or a notice for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// Nodes that have applied the same entries hold different metadata.
    StatesDiffer {
        /// Nodes whose metadata differ from those of this node.
        nodes: Vec<NamedNode>,
        /// Log index at which they differ.
        index: u64,
    },
    /// Too few voters answer: pushes fail.
    NoMajority {
        /// Number of voters that answer, including this node.
        answering: usize,
        /// Number of all voters.
        voters: usize,
        /// The voters that do not answer.
        missing: Vec<SilentNode>,
    },
    /// A majority of the voters answers, but there is no leader: an election is running, or fails repeatedly.
    NoLeader {
        /// Number of voters that answer.
        answering: usize,
        /// Number of all voters.
        voters: usize,
    },
    /// Other nodes have a leader that does not answer this node.
    LeaderUnreached(SilentNode),
    /// This node is not a member yet, because the other nodes do not list it or have not added it.
    NotAdmitted {
        /// This node.
        node: NamedNode,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// Another part of the cluster was recovered without this node, and this part still has a leader.
    LaterEpoch {
        /// A member of the recovered part.
        node: NamedNode,
    },
    /// Some blobs have no copy left.
    BlobsLost(String),
    /// Some blobs cannot be read until a node with a copy is back.
    BlobsUnreachable(String),
    /// The free space of a node's disk is below the reserve.
    DiskFull {
        node: NamedNode,
        /// Free space, if known.
        free_bytes: Option<u64>,
        /// Space that is reserved for metadata, if known.
        reserve_bytes: Option<u64>,
        /// Whether the node stores blobs, and refuses uploads now.
        stores_blobs: bool,
    },
    /// A certificate has expired.
    CertificateEnded(NodeCertificate),
    /// The audit log of this node cannot be written or exported.
    AuditFailing {
        /// This node.
        node: NamedNode,
        /// The reason, with the folder or the server.
        reason: String,
    },
    /// Background work has panicked, or keeps failing.
    WorkerFailing {
        /// The node of the workers.
        node: NamedNode,
        /// The workers, each with its last error.
        reason: String,
    },
    /// No node of a region can use its bucket.
    BucketDown { url: String, reason: String },
    /// Some nodes of a region cannot use its bucket.
    BucketUnreached { url: String, reason: String },
    /// Reads or background work keep failing in a bucket that passes its probes.
    BucketFailing(String),
    /// A directory does not find most of its users. The text names both.
    UsersMissing(String),
    /// A webhook fails, is far behind, or has lost or rejected events.
    WebhookFailing(String),
    /// An upstream has failed for 15 minutes, or its import has failures.
    UpstreamFailing(String),
    /// Gates have kept cached tags behind their upstream for twice the minimum age and a week.
    TagsWithheld(String),
    /// The gates of these prefixes refuse no first pull since a restore or a recovery.
    GateSuspended(String),
    /// A site has reported errors for 15 minutes, or shares its robot.
    SiteFailing(String),
    /// A downstream has been failing, paused, or behind without progress for 15 minutes.
    DownstreamFailing(String),
    /// A downstream still has images that were quarantined or purged in this cluster.
    DownstreamWithdrawn(String),
    /// These nodes are up, but do not confirm write intents in time.
    IntentsExpiring(String),
    /// No node that answers has the keys of these credentials.
    CredentialsUnreadable(String),
    /// A node lacks a key, or cannot encrypt its files as it should.
    EncryptionFailing(String),
    /// A certificate expires soon.
    CertificateEnds(NodeCertificate),
    /// Secrets that were used recently end soon; the first one first.
    SecretsEnd(Vec<EndingSecret>),
    /// Just enough voters answer for a majority.
    OneMoreFailure {
        /// Number of voters that answer.
        answering: usize,
        /// Number of all voters.
        voters: usize,
        /// The voters that do not answer.
        missing: Vec<SilentNode>,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// The clock of a node is wrong.
    ClockOff {
        node: NamedNode,
        /// Difference to the median of all clocks, in milliseconds; positive if the clock is ahead.
        offset_ms: i64,
    },
    /// The clocks were once ahead by this many milliseconds, and the cluster time cannot go back.
    TimeAhead(u64),
    /// Nothing is deleted by age, because the cluster was off for long.
    DeletionWaits { since_ms: u64, until_ms: u64 },
    /// Most clocks leapt ahead at the same time, and the cluster time follows slowly.
    ClocksLeapt {
        /// Milliseconds by which the clocks are ahead of the cluster time.
        ahead_ms: u64,
    },
    /// The timing profile of a node is not that of the leader.
    ProfileDiffers {
        node: NamedNode,
        profile: String,
        /// Profile of the leader.
        expected: String,
    },
    /// Two voters are too far apart for the timing profile.
    ProfileTooTight(DistantVoters),
    /// An operator has taken this region out of the routing.
    RegionUnrouted(String),
    /// The cluster has enough nodes to survive a failure, but too few of them are voters.
    FewVoters {
        /// Number of voters.
        voters: usize,
        /// Number of nodes.
        nodes: usize,
    },
    /// A node does not answer.
    NodeDown(SilentNode),
    /// A node has been silent for long. If it stores blobs, other nodes create its copies again.
    NodeOut {
        /// The node.
        silent: SilentNode,
        /// Whether it stores blobs.
        stores_blobs: bool,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// A node that this node does not know as a member sends pings.
    Unlisted {
        node: NamedNode,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// A node that this node knows as a member is not in the Raft group, because the leader does not list it or has not
    /// added it.
    NotInGroup {
        node: NamedNode,
        leader: NamedNode,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// The static member list of this node has an old name or an old address of a member. The node works until its next
    /// start.
    MemberListOutdated {
        /// The member, with its current name and address.
        node: NamedNode,
        /// Its entry in the list.
        listed: NamedNode,
    },
    /// A node drains, and stays until an operator decides.
    NodeDraining(NodeDeparture),
    /// A node drains, and then leaves the cluster.
    NodeLeaving(NodeDeparture),
    /// A node was stopped, and is not ready again yet.
    NodeInMaintenance {
        node: NamedNode,
        /// Latest end of the maintenance, if the node does not return.
        until: SystemTime,
        /// This node, if it waits for that one before it stops.
        waiting: Option<NamedNode>,
    },
    /// After a recovery from a lost majority: the nodes delete no files yet.
    RecoveryUnsettled {
        /// Members that have neither returned nor left.
        awaited: Vec<NamedNode>,
        /// End of the wait once no member is awaited any more.
        until: SystemTime,
    },
    /// A member has returned after the recovery that began this epoch, and may have changes that the cluster lacks.
    RecoveryUncompared { node: NamedNode, epoch: u64 },
    /// The cluster has one or two voters and too few nodes for more.
    NoSpareVoter {
        /// Number of voters.
        voters: usize,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// The number of voters is even.
    EvenVoters(usize),
    /// A majority of the votes is in one region.
    CriticalRegion {
        region: String,
        /// Number of voters in the region.
        votes: usize,
        /// Number of all voters.
        voters: usize,
        /// Whether the votes could be in three regions.
        is_avoidable: bool,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// Regions with a single full node.
    OneFullNode {
        /// Names of the regions.
        regions: Vec<String>,
        /// How nodes join the cluster.
        joins: JoinMethod,
    },
    /// Regions with several full nodes, of which only one is up.
    OneFullNodeLeft(Vec<String>),
    /// An operator has created the certificates of the nodes, and these name no node.
    UnboundCertificates,
    /// A node still belongs to the part of the cluster that a recovery has given up, and that part has a leader.
    EarlierEpoch { node: NamedNode },
    /// A restore has undone protective decisions.
    DecisionsUndone,
    /// Images below a prefix are stored, although no node is in their permitted regions.
    OutsideRegions { prefix: String, regions: Vec<String> },
    /// Two intervals have passed without a complete backup.
    BackupOverdue { target: String, last_ms: u64, every_ms: u64 },
    /// The cluster has images, but knows no recent backup.
    NoBackup,
    /// These nodes admit clients without a role.
    OpenAccess(Vec<String>),
    /// A node answers, but serves no pulls.
    NodeNotReady(NodeFault),
    /// A node answers, but the leader does not confirm its state.
    NodeStale(NodeFault),
    /// Writes to a disk fail or stall, although it has space.
    DiskFailing(NodeFault),
    /// A node passes its checks, but requests keep failing. The reason has their share.
    RequestsFailing(NodeFault),
    /// A node has lost files, and fetches them again. The reason has their number.
    CopiesMissing(NodeFault),
    /// A node keeps its previous certificate, because the changed files cannot be used.
    CertificateRefused(NodeFault),
    /// Too few nodes can store for the ack policy of a prefix. `small_fit`: enough of them are only nearly full.
    PushesBlocked { prefix: String, shortfall: AckShortfall, small_fit: bool },
}

/// Defines [`KINDS`] and [`Warning::kind`] from one list, so that no warning escapes the tests of alerts and docs.
macro_rules! kinds {
    ($($variant:ident $name:literal $severity:ident,)*) => {
        /// Name and severity of every kind of warning.
        pub(crate) const KINDS: [(&str, Severity); [$($name),*].len()] = [$(($name, Severity::$severity)),*];

        impl Warning {
            /// The name of the warning in metrics and reports, and its severity.
            #[must_use]
            pub const fn kind(&self) -> (&'static str, Severity) {
                match self {
                    $(Self::$variant { .. } => ($name, Severity::$severity),)*
                }
            }
        }
    };
}

kinds! {
    StatesDiffer "states_differ" Critical,
    NoMajority "no_majority" Critical,
    NoLeader "no_leader" Critical,
    LeaderUnreached "leader_unreached" Critical,
    NotAdmitted "not_admitted" Critical,
    LaterEpoch "later_epoch" Critical,
    BlobsLost "blobs_lost" Critical,
    BlobsUnreachable "blobs_unreachable" Critical,
    DiskFull "disk_full" Critical,
    CertificateEnded "certificate_ended" Critical,
    AuditFailing "audit_failing" Critical,
    WorkerFailing "worker_failing" Critical,
    BucketDown "bucket_down" Critical,
    BucketUnreached "bucket_unreached" Warning,
    BucketFailing "bucket_failing" Warning,
    CertificateEnds "certificate_ends" Warning,
    UsersMissing "users_missing" Warning,
    WebhookFailing "webhook_failing" Warning,
    UpstreamFailing "upstream_failing" Warning,
    TagsWithheld "tags_withheld" Warning,
    GateSuspended "gate_suspended" Warning,
    SiteFailing "site_failing" Warning,
    DownstreamFailing "downstream_failing" Warning,
    DownstreamWithdrawn "downstream_withdrawn" Notice,
    IntentsExpiring "intents_expiring" Warning,
    CredentialsUnreadable "credentials_unreadable" Warning,
    EncryptionFailing "encryption_failing" Warning,
    SecretsEnd "secrets_end" Warning,
    OneMoreFailure "one_more_failure" Warning,
    ClockOff "clock_off" Warning,
    ClocksLeapt "clocks_leapt" Warning,
    TimeAhead "time_ahead" Notice,
    DeletionWaits "deletion_waits" Warning,
    ProfileDiffers "profile_differs" Warning,
    ProfileTooTight "profile_too_tight" Notice,
    RegionUnrouted "region_unrouted" Notice,
    FewVoters "few_voters" Warning,
    NodeDown "node_down" Warning,
    NodeOut "node_out" Warning,
    Unlisted "unlisted_node" Warning,
    NotInGroup "not_in_group" Warning,
    MemberListOutdated "member_list_outdated" Warning,
    NodeDraining "node_draining" Notice,
    NodeLeaving "node_leaving" Notice,
    NodeInMaintenance "node_in_maintenance" Notice,
    RecoveryUnsettled "recovery_unsettled" Notice,
    RecoveryUncompared "recovery_uncompared" Warning,
    NoSpareVoter "no_spare_voter" Notice,
    EvenVoters "even_voters" Notice,
    CriticalRegion "critical_region" Notice,
    OneFullNode "one_full_node" Notice,
    OneFullNodeLeft "one_full_node_left" Notice,
    UnboundCertificates "unbound_certificates" Notice,
    EarlierEpoch "earlier_epoch" Critical,
    DecisionsUndone "decisions_undone" Warning,
    OutsideRegions "outside_regions" Warning,
    BackupOverdue "backup_overdue" Warning,
    NoBackup "no_backup" Notice,
    OpenAccess "open_access" Notice,
    NodeNotReady "node_not_ready" Critical,
    NodeStale "node_stale" Critical,
    DiskFailing "disk_failing" Critical,
    RequestsFailing "requests_failing" Warning,
    CopiesMissing "copies_missing" Warning,
    CertificateRefused "certificate_refused" Warning,
    PushesBlocked "pushes_blocked" Critical,
}

impl Warning {
    /// Severity of the warning.
    #[must_use]
    pub const fn severity(&self) -> Severity {
        self.kind().1
    }

    /// The affected node; `None` if the warning is about the cluster.
    #[must_use]
    pub fn node(&self) -> Option<&NamedNode> {
        match self {
            Self::NotAdmitted { node, .. }
            | Self::AuditFailing { node, .. }
            | Self::WorkerFailing { node, .. }
            | Self::DiskFull { node, .. }
            | Self::ClockOff { node, .. }
            | Self::ProfileDiffers { node, .. }
            | Self::Unlisted { node, .. }
            | Self::NodeInMaintenance { node, .. }
            | Self::RecoveryUncompared { node, .. }
            | Self::NotInGroup { node, .. }
            | Self::MemberListOutdated { node, .. } => Some(node),
            Self::NodeNotReady(fault)
            | Self::NodeStale(fault)
            | Self::DiskFailing(fault)
            | Self::RequestsFailing(fault)
            | Self::CertificateRefused(fault)
            | Self::CopiesMissing(fault) => Some(&fault.node),
            Self::NodeDraining(departure) | Self::NodeLeaving(departure) => Some(&departure.node),
            Self::CertificateEnded(certificate) | Self::CertificateEnds(certificate) => Some(&certificate.node),
            Self::LeaderUnreached(silent) | Self::NodeDown(silent) | Self::NodeOut { silent, .. } => Some(&silent.node),
            Self::StatesDiffer { .. }
            | Self::ClocksLeapt { .. }
            | Self::TimeAhead(_)
            | Self::DeletionWaits { .. }
            | Self::NoMajority { .. }
            | Self::NoLeader { .. }
            | Self::LaterEpoch { .. }
            | Self::BlobsLost(_)
            | Self::BlobsUnreachable(_)
            | Self::BucketDown { .. }
            | Self::BucketUnreached { .. }
            | Self::BucketFailing(_)
            | Self::SecretsEnd(_)
            | Self::UsersMissing(_)
            | Self::WebhookFailing(_)
            | Self::UpstreamFailing(_)
            | Self::TagsWithheld(_)
            | Self::GateSuspended(_)
            | Self::SiteFailing(_)
            | Self::DownstreamFailing(_)
            | Self::DownstreamWithdrawn(_)
            | Self::IntentsExpiring(_)
            | Self::CredentialsUnreadable(_)
            | Self::EncryptionFailing(_)
            | Self::OneMoreFailure { .. }
            | Self::ProfileTooTight(_)
            | Self::RegionUnrouted(_)
            | Self::FewVoters { .. }
            | Self::RecoveryUnsettled { .. }
            | Self::NoSpareVoter { .. }
            | Self::EvenVoters(_)
            | Self::CriticalRegion { .. }
            | Self::OneFullNode { .. }
            | Self::OneFullNodeLeft(_)
            | Self::EarlierEpoch { .. }
            | Self::DecisionsUndone
            | Self::OutsideRegions { .. }
            | Self::BackupOverdue { .. }
            | Self::NoBackup
            | Self::OpenAccess(_)
            | Self::PushesBlocked { .. }
            | Self::UnboundCertificates => None,
        }
    }

    /// Identifies the warning while it lasts. The numbers in its text may change meanwhile.
    pub(crate) fn key(&self) -> (&'static str, String) {
        let node = self.node().map_or_else(String::new, |node| node.name.clone());
        match self {
            Self::CertificateEnded(certificate) | Self::CertificateEnds(certificate) => {
                (self.kind().0, format!("{node} {}", certificate.purpose))
            }
            Self::BackupOverdue { target: name, .. }
            | Self::RegionUnrouted(name)
            | Self::OutsideRegions { prefix: name, .. }
            | Self::PushesBlocked { prefix: name, .. } => (self.kind().0, name.clone()),
            Self::BucketDown { url, .. } | Self::BucketUnreached { url, .. } => (self.kind().0, url.clone()),
            _ => (self.kind().0, node),
        }
    }
}

#[cfg(test)]
mod alerts;
#[cfg(test)]
mod tests;
