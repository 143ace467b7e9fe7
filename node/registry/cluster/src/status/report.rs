//! The response with the status of the cluster.

use super::warnings::Severity;
use portolan_meta::row::{MemberIntent, NodeRole, NodeState};
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

// Nodes send all fields. Those with a default are missing in reports of older nodes, which the command line reads too.

/// Status of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cluster")]
pub struct ClusterReport {
    /// Id of the cluster, generated at its creation.
    #[serde(default, deserialize_with = "null_or_text")]
    pub cluster_id: String,
    /// Changes with each recovery from a lost majority; 0 until there is one.
    pub epoch: u64,
    /// Newest Raft term that this node knows.
    pub term: u64,
    /// Id of the leader; `null` if this node knows no leader that a majority of the voters answers.
    #[schemars(range(min = 1))]
    pub leader: Option<u64>,
    /// Id of the node that answered the request. It knows the other nodes by their last pings.
    #[serde(default)]
    #[schemars(range(min = 1))]
    pub asked: u64,
    /// Members, ordered by id.
    pub nodes: Vec<NodeReport>,
    /// Replication lag between each pair of regions, as this node knows it.
    #[serde(default)]
    pub lags: Vec<LagReport>,
    /// Round-trip time between each pair of members, once per direction.
    #[serde(default)]
    pub links: Vec<LinkReport>,
    /// Round-trip time between each pair of regions, once per direction: the median over their nodes.
    #[serde(default)]
    pub region_links: Vec<RegionLinkReport>,
    /// For each region that stores blobs: the order in which a reader there tries the nodes, if all of them hold the
    /// blob.
    #[serde(default)]
    pub orders: Vec<OrderReport>,
    /// Messages for the operator.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Highest severity of the issues; `ok` if all of them are notices. `portolan cluster status` exits with 0 for
    /// `ok`, and with 1 otherwise.
    #[serde(default)]
    pub health: OpenEnum<ClusterHealth>,
    /// Status of the cluster in one sentence.
    #[serde(default)]
    pub summary: String,
    /// Whether the cluster accepts pushes. `ok`: there is a leader with a majority of the voters. `waiting`: pushes
    /// wait for a leader, or until this node has joined and caught up. `failing`: no majority answers. `issues`
    /// names single nodes and prefixes whose pushes fail.
    #[serde(default)]
    pub pushes: OpenEnum<PushStatus>,
    /// Whether a leader confirms tags. `stale`: reads by digest work; tags may be out of date, or fail if the settings
    /// of their repository require it.
    #[serde(default)]
    pub pulls: OpenEnum<PullStatus>,
    /// Number of voters.
    #[serde(default)]
    pub voters: usize,
    /// Number of voters that answer this node, including itself.
    #[serde(default)]
    pub voters_answering: usize,
    /// Number of further voters that may fail before pushes fail.
    #[serde(default)]
    pub failures_tolerated: usize,
    /// The warnings in structured form, the most severe first.
    #[serde(default)]
    pub issues: Vec<IssueReport>,
    /// Failures that the cluster survives now.
    #[serde(default)]
    pub tolerance: ToleranceReport,
    /// Changes of the cluster that are in progress.
    #[serde(default)]
    pub operations: Vec<OperationReport>,
    /// Regions that an operator has taken out of the routing, in lexical order.
    #[serde(default)]
    pub unrouted_regions: Vec<String>,
}

/// Failures that the cluster survives now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tolerance")]
pub struct ToleranceReport {
    /// Failures after which pushes continue, and which do not lose the next push, for example `any one region, or any
    /// one node`.
    pub summary: String,
    /// All regions, in lexical order.
    pub regions: Vec<RegionFailureReport>,
}

/// Effect of the failure of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegionFailure")]
pub struct RegionFailureReport {
    /// Name of the region.
    pub region: String,
    /// Whether pushes fail without the region.
    pub stops_pushes: bool,
    /// Prefixes whose pushes work now, but would lack their copies without the region. The empty one stands for all
    /// repositories without other settings.
    #[serde(default)]
    pub stops_prefixes: Vec<String>,
    /// Number of blobs that only this region has, as far as this node knows.
    pub lost_blobs: u64,
}

/// A change of the cluster that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Operation")]
pub struct OperationReport {
    /// Kind of the operation, and value of the label `operation` of the metric `portolan_operations`. `drill`: a region
    /// fails on purpose. `drain`: a node gives away its copies and its vote. `removal`: the same, and then it leaves
    /// the cluster. `replacement`: a new node takes over from another one. `join`: a new node loads its data.
    /// `maintenance`: a node restarts as planned. `vote_change`: votes move. `ca_rotation`: a new CA replaces the one
    /// that signs the certificates of the nodes. `upgrade`: nodes of two versions run, or the upgrade is not finished.
    pub kind: OpenEnum<OperationKind>,
    /// Name of the node; `null` if the operation affects the cluster.
    pub node: Option<String>,
    /// Progress of the operation.
    pub text: String,
    /// Milliseconds until the end of the operation, or until it ends at the latest; `null` if unknown.
    pub eta_ms: Option<u64>,
    /// The same as a time of the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
    /// Command that cancels or finishes the operation, or shows its details; `null` if there is none.
    pub command: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// A node gives away its copies and its vote, and stays.
    Drain,
    /// A node gives away its copies and its vote, and leaves the cluster.
    Removal,
    /// A new node takes over from another one.
    Replacement,
    /// A new node loads its data.
    Join,
    /// A node restarts as planned.
    Maintenance,
    /// Votes move, or have to wait for a node.
    VoteChange,
    /// A new CA replaces the one that signs the certificates of the nodes.
    CaRotation,
    /// Nodes of two versions run, or the upgrade is not finished.
    Upgrade,
    /// The nodes of a region behave as if it had failed.
    Drill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterHealth {
    /// There are no warnings, but possibly notices.
    Ok,
    /// A warning needs attention, but pushes and pulls work.
    Warning,
    /// Something fails.
    Critical,
}

/// Whether the cluster accepts pushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushStatus {
    /// The leader has a majority of the voters.
    Ok,
    /// Pushes wait: an election is running, or this node does not reach the leader, has not joined yet, or lags behind.
    Waiting,
    /// No majority of the voters answers.
    Failing,
}

/// Whether a leader confirms tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PullStatus {
    /// A leader confirms them.
    Ok,
    /// Reads by digest work. Tags may be out of date, or fail if the settings of their repository require it.
    Stale,
}

/// A problem or a notice for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Issue")]
pub struct IssueReport {
    /// Name of the issue, and value of the label `warning` of the metric `portolan_warnings`.
    pub name: String,
    /// Severity of the issue. `notice`: no action is necessary. `warning`: act within a working day. `critical`:
    /// something fails now.
    pub severity: OpenEnum<Severity>,
    /// Name of the affected node; `null` if the issue affects the cluster.
    pub node: Option<String>,
    /// The message, as in `warnings`.
    pub text: String,
    /// Command that solves the problem, or its first step; `null` if there is none.
    pub command: Option<String>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Node")]
pub struct NodeReport {
    /// Id of the node. Ids are never reused.
    #[schemars(range(min = 1))]
    pub id: u64,
    /// Name of the node.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Zone within the region; empty if there is none.
    #[serde(default)]
    pub zone: String,
    /// Role of the node. `full`: it stores blobs. `witness`: it votes and stores only metadata. `edge`: it caches
    /// blobs.
    pub role: OpenEnum<NodeRole>,
    /// Whether the node is a voter.
    pub voter: bool,
    /// State of the node. `up`: its copies count. `down`: its copies do not count. `out`: other nodes create its copies
    /// again. `draining`: the same, while it continues to serve. Without a leader: whether the node answers this node.
    pub state: OpenEnum<NodeState>,
    /// What an operator has requested for the node. `member`: it stays. `draining`: it gives away its copies and its
    /// vote, and stays. `removing`: the same, and then it leaves the cluster. `lost`: it will not return; its copies
    /// are written off, and then it leaves the cluster.
    #[serde(default)]
    pub intent: OpenEnum<MemberIntent>,
    /// Number of copies of blobs that the node still has; `null` if it stays, or if they are not counted yet.
    pub copies_left: Option<u64>,
    /// Newest log entry that the node has applied, as far as this node knows; `null` if it has never answered this
    /// node.
    pub applied: Option<u64>,
    /// Number of committed log entries that the node had not applied at its last answer.
    pub lag: Option<u64>,
    /// Milliseconds since the last answer of the node; 0 for this node.
    pub last_seen_ms: Option<u64>,
    /// Version of Portolan on the node.
    pub version: String,
    /// Recent load of the node; `null` if the node is silent or has no data yet.
    pub load: Option<LoadReport>,
    /// Health of the node as a source of reads, as this node sees it.
    #[serde(default)]
    pub health: HealthReport,
    /// Peer address at which this node calls the node.
    #[serde(default)]
    pub address: String,
    /// Whether the node answers this node.
    #[serde(default = "assumed")]
    pub answers: bool,
    /// Reason why the last ping failed; `null` if the node answered it.
    pub last_error: Option<String>,
    /// Certificates of the node, as it last reported them.
    #[serde(default)]
    pub certificates: Vec<CertificateReport>,
    /// Why the node votes or does not vote.
    #[serde(default)]
    pub vote_reason: String,
    /// URL of the registry port of the node, for clients that look for another node; `null` if unknown.
    pub registry: Option<String>,
    /// What the node can do for clients; `null` if it does not answer.
    pub checks: Option<NodeChecks>,
    /// Whether each client needs a role there; `null` if the node has not reported it.
    pub enforces_roles: Option<bool>,
}

/// The facts behind the health checks of a node. Those of other nodes are a few seconds late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeChecks {
    /// Whether the node serves pulls.
    pub serves: bool,
    /// Whether its tags are current.
    pub fresh: bool,
    /// Whether its disk takes new blobs.
    pub stores: bool,
}

/// A certificate of a node. For a chain, the one that expires first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Certificate")]
pub struct CertificateReport {
    /// Purpose of the certificate. `peer`: connections between nodes. `peer_ca`: verification of these connections.
    /// `public`: connections of clients.
    #[schemars(extend("enum" = ["peer", "peer_ca", "public"]))]
    pub purpose: String,
    /// Last day of validity in UTC, for example `2026-12-31`.
    #[schemars(extend("format" = "date"))]
    pub ends: String,
}

/// Health of a node as a source of reads, as this node sees it. Readers try a node last unless its state is `ok`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Health")]
pub struct HealthReport {
    /// State of the node. `suspect`: silent for longer than expected. `gone`: it refused the last ping or was not
    /// reachable. `not_ready`: it reports that it cannot serve pulls. `returning`: it answers again, but not for long
    /// enough yet. `ejected`: reads from it failed.
    pub state: OpenEnum<HealthState>,
    /// Suspicion level of the phi accrual failure detector: minus the decimal logarithm of the probability of this
    /// silence. `null` unless the state is `suspect`.
    pub phi: Option<f64>,
    /// Milliseconds until the ejection ends; `null` unless the state is `ejected`.
    pub ejected_ms: Option<u64>,
}

/// Whether reads of a node are likely to succeed, and the reason if not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthState {
    /// The node is healthy.
    Ok,
    /// The node has been silent for longer than expected.
    Suspect,
    /// The node refused the last ping, or was not reachable.
    Gone,
    /// The node reports that it cannot serve pulls.
    NotReady,
    /// The node answers again, but not for long enough yet.
    Returning,
    /// Reads from the node failed or returned wrong bytes.
    Ejected,
}

/// Load of a node. Totals count from its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Load")]
pub struct LoadReport {
    /// Uptime in milliseconds when the load was measured. To get rates, divide the growth of a total by the growth of
    /// this value.
    #[serde(default)]
    pub up_ms: u64,
    /// Completed requests.
    pub requests: u64,
    /// Requests that failed with an error of the node (5xx).
    pub faults: u64,
    /// Bytes of request bodies from clients.
    pub received_bytes: u64,
    /// Bytes of response bodies to clients.
    pub sent_bytes: u64,
    /// Blobs that the node should store and does not fetch yet.
    pub queue: u64,
    /// Total size of these blobs in bytes.
    pub queue_bytes: u64,
    /// Blobs that the node is fetching.
    pub fetches: u64,
    /// Open upload sessions.
    pub uploads: u64,
    /// Free disk space in bytes; `null` if unknown.
    pub disk_free_bytes: Option<u64>,
    /// Bytes that it did not have to receive because of deltas.
    #[serde(default)]
    pub delta_saved_bytes: u64,
}

/// Blobs that the region `from` holds and that the region `to` should have and lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Lag")]
pub struct LagReport {
    /// The region that has the blobs.
    pub from: String,
    /// The region that lacks the blobs.
    pub to: String,
    /// Number of blobs.
    pub blobs: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Milliseconds since the oldest of these blobs was committed.
    pub age_ms: u64,
}

/// Connection from one node to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Link")]
pub struct LinkReport {
    /// Id of the node that sends the pings.
    #[schemars(range(min = 1))]
    pub from: u64,
    /// Id of the node that answers.
    #[schemars(range(min = 1))]
    pub to: u64,
    /// Smoothed round-trip time in milliseconds; `null` without a recent answer, or if the node `from` is silent.
    #[schemars(range(min = 0))]
    pub rtt_ms: Option<f64>,
}

/// Connection from one region to another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RegionLink")]
pub struct RegionLinkReport {
    /// Region of the nodes that send the pings.
    pub from: String,
    /// Region of the nodes that answer.
    pub to: String,
    /// Median of the smoothed round-trip times in milliseconds; `null` if none is known.
    #[schemars(range(min = 0))]
    pub rtt_ms: Option<f64>,
}

/// The order in which a reader tries the nodes for a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Order")]
pub struct OrderReport {
    /// Region of the reader.
    pub region: String,
    /// Ids of the nodes, in the order of the attempts.
    #[schemars(inner(range(min = 1)))]
    pub nodes: Vec<u64>,
}

/// Reads a text, and `null` as an empty one.
fn null_or_text<'de, D: Deserializer<'de>>(value: D) -> Result<String, D::Error> {
    Ok(Option::deserialize(value)?.unwrap_or_default())
}

/// Whether a node answers, if an older node does not report it.
const fn assumed() -> bool {
    true
}
