//! Administration of the cluster: leadership transfer, and the end of an upgrade. From then on the cluster refuses the
//! previous version, and uses the features that need the new one.

use crate::configured_access::ConfiguredAccess;
use portolan_consensus::{Consensus, IncompatibleNode, LeadershipTransferError};
use portolan_meta::id::NodeId;
use portolan_meta::level::NEWEST;
use portolan_meta::query;
use portolan_meta::row::NodeRow;
use portolan_registry_base::error::{LeaderChangeError, RegistryError};
use portolan_registry_base::state::{StateReader, StateServices, StateWriter};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The leader of the cluster, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Leader")]
pub struct LeaderReport {
    /// Name of the leader; `null` if this node knows none.
    pub leader: Option<String>,
    /// The newest Raft term that this node knows.
    pub term: u64,
}

/// The requested leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "node": "us-east-1" }))]
pub struct LeaderChangeRequest {
    /// Name or id of a node. Absent or `null`: a voter that answers the leader, in a preferred region if possible.
    #[serde(default)]
    pub node: Option<String>,
}

/// The previous and the current leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaderChange {
    /// Name of the previous leader.
    pub before: String,
    /// Name of the current leader. It is the previous one if the requested node was the leader already.
    pub leader: String,
}

/// Progress of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Upgrade")]
pub struct UpgradeReport {
    /// Whether every node runs a version that supports the newest level, and the cluster refuses the previous version.
    pub finished: bool,
    /// The committed level. It determines the rules that apply.
    pub level: u32,
    /// Newest level that this node supports.
    pub newest_level: u32,
    /// Nodes that must be upgraded or started first.
    pub waiting_for: Vec<UpgradeBlocker>,
    /// Nodes that have not confirmed the level yet. Do not start an older version on them. Empty until the upgrade is
    /// finished.
    pub unconfirmed: Vec<String>,
}

/// A node that blocks the end of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeBlocker {
    /// Name of the node.
    pub node: String,
    /// Version of Portolan on the node; `null` if the node does not answer.
    pub version: Option<String>,
}

/// A request to finish an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "finished": true }))]
pub struct UpgradeRequest {
    /// `true` finishes the upgrade. This cannot be undone.
    pub finished: bool,
}

/// Administration of the cluster, through any node.
pub struct ClusterAdmin {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    writer: StateWriter,
    access: Arc<ConfiguredAccess>,
}

impl ClusterAdmin {
    pub fn new(consensus: Arc<Consensus>, state: &StateServices, access: Arc<ConfiguredAccess>) -> Self {
        Self { consensus, reader: Arc::clone(&state.reader), writer: state.writer.clone(), access }
    }

    /// The leader and the term, as far as this node knows.
    ///
    /// # Errors
    /// `View`.
    pub fn leader(&self) -> Result<LeaderReport, RegistryError> {
        let status = self.consensus.status();
        let rows = self.reader.local().read(query::nodes)?;
        Ok(LeaderReport { leader: status.leader.map(|leader| name_of(&rows, leader)), term: status.term })
    }

    /// The number of voters that do not answer this node, and the number of all voters, if too few answer to elect a
    /// leader.
    #[must_use]
    pub fn lost_majority(&self) -> Option<(usize, usize)> {
        let status = self.consensus.status();
        let (voters, answering) = (status.voters.len(), status.voters_answering());
        (status.leader.is_none() && answering < status.majority() && voters > 0).then_some((voters - answering, voters))
    }

    /// Transfers the leadership to another node, and returns when that node is the leader. Any node accepts this
    /// request.
    ///
    /// # Errors
    /// See [`LeaderChangeError`]; `Stopping`.
    pub async fn set_leader(&self, wanted: &LeaderChangeRequest) -> Result<LeaderChange, RegistryError> {
        let rows = self.reader.local().read(query::nodes)?;
        let target = wanted.node.as_deref().map(|node| find(&rows, node)).transpose()?;
        let done =
            self.consensus.transfer_leadership(target, self.writer.deadline()).await.map_err(|error| match error {
                LeadershipTransferError::NoLeader => LeaderChangeError::NoLeader.into(),
                LeadershipTransferError::Ineligible { node, why } => {
                    LeaderChangeError::Unfit { node: name_of(&rows, node), why }.into()
                }
                LeadershipTransferError::NoCandidate => LeaderChangeError::NoCandidate.into(),
                LeadershipTransferError::Unconfirmed => LeaderChangeError::NotTaken.into(),
                LeadershipTransferError::Unsupported { node } => {
                    LeaderChangeError::NotUnderstood { leader: name_of(&rows, node) }.into()
                }
                LeadershipTransferError::Stopped => RegistryError::Stopping,
            })?;
        let change = LeaderChange { before: name_of(&rows, done.before), leader: name_of(&rows, done.leader) };
        if change.before != change.leader {
            tracing::info!(before = change.before, leader = change.leader, "leadership transferred");
        }
        Ok(change)
    }

    /// The progress of the upgrade.
    ///
    /// # Errors
    /// `Upgrade`, if the metadata cannot be read.
    pub fn upgrade(&self) -> Result<UpgradeReport, RegistryError> {
        let (level, blockers) = self.consensus.upgrade()?;
        let finished = level == NEWEST;
        let unconfirmed = if finished { self.unconfirmed()? } else { Vec::new() };
        let waiting_for =
            blockers.into_iter().map(|IncompatibleNode { node, version }| UpgradeBlocker { node, version });
        Ok(UpgradeReport { finished, level, newest_level: NEWEST, waiting_for: waiting_for.collect(), unconfirmed })
    }

    /// Finishes the upgrade. Any node accepts this request, and repeating it is safe.
    ///
    /// # Errors
    /// `Upgrade`: a node runs the previous version or does not answer, or no majority confirmed the end in time.
    pub async fn finish_upgrade(&self) -> Result<UpgradeReport, RegistryError> {
        self.consensus.finish_upgrade(self.writer.deadline()).await?;
        // The next command of the operator may be a backup, which must have the new mode.
        self.access.step().await?;
        self.upgrade()
    }

    /// Names of the nodes that have not confirmed the committed level.
    fn unconfirmed(&self) -> Result<Vec<String>, RegistryError> {
        let nodes = self.consensus.unconfirmed_nodes()?;
        let rows = self.reader.local().read(query::nodes)?;
        Ok(nodes.iter().map(|node| name_of(&rows, *node)).collect())
    }
}

/// Finds a node by its name, or else by its id.
fn find(rows: &[NodeRow], wanted: &str) -> Result<NodeId, LeaderChangeError> {
    let by_id = || rows.iter().find(|row| wanted.parse() == Ok(row.id.0));
    let found = rows.iter().find(|row| row.name == wanted).or_else(by_id);
    found.map(|row| row.id).ok_or_else(|| LeaderChangeError::Unknown {
        node: wanted.to_owned(),
        known: rows.iter().map(|row| row.name.clone()).collect(),
    })
}

/// The name of a node, or its id if the cluster has not recorded a start of the node yet.
fn name_of(rows: &[NodeRow], node: NodeId) -> String {
    rows.iter().find(|row| row.id == node).map_or_else(|| node.to_string(), |row| row.name.clone())
}
