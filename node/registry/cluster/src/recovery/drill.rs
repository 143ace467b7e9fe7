//! Drills: the nodes of a region behave for a while as if it had failed.
//!
//! Every node applies the row of the drill. Those of the region then end like crashed processes, and start again after
//! the duration of the drill. So clients and other nodes notice exactly what a real failure causes, and the drill ends
//! by the clock of each machine, whatever happens to the client that began it. A restart in between ends the drill for
//! its node.

use super::restart::{NodeRestart, RestartRequests};
use portolan_consensus::{AppliedChange, Consensus, ConsensusStatus};
use portolan_meta::command::{Command, RecoveryCommand};
use portolan_meta::id::NodeId;
use portolan_meta::membership::maintenance;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::recovery::{drill, is_settled, latest_drill};
use portolan_meta::row::{DrillRow, NodeRow, NodeState};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{StateWriter, refused};
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Time between the commit of a drill and its beginning. Without it, the leader could fail before any other node knows
/// that the drill is committed.
const NOTICE: Duration = Duration::from_secs(1);

/// Begins drills, and takes part in them.
pub struct DrillAdmin {
    consensus: Arc<Consensus>,
    writer: StateWriter,
    restarts: Arc<RestartRequests>,
}

impl DrillAdmin {
    pub(crate) fn new(consensus: &Arc<Consensus>, writer: &StateWriter, restarts: &Arc<RestartRequests>) -> Arc<Self> {
        let (consensus, restarts) = (Arc::clone(consensus), Arc::clone(restarts));
        Arc::new(Self { consensus, writer: writer.clone(), restarts })
    }

    /// Returns the latest drill.
    ///
    /// # Errors
    /// `View`.
    pub fn latest(&self) -> Result<DrillReport, RegistryError> {
        let row = self.consensus.local().read(latest_drill)?;
        Ok(row.map_or_else(DrillReport::default, |row| report(&row, self.consensus.time().at_ms)))
    }

    /// Begins a drill.
    ///
    /// # Errors
    /// `Recovery` if the rest of the cluster could not continue without the region; `NoQuorum`.
    pub async fn start(&self, wanted: &DrillRequest, by: &str) -> Result<DrillReport, RegistryError> {
        let now_ms = self.consensus.time().at_ms;
        let (nodes, obstacle) =
            self.consensus.local().read(|view| Ok::<_, ViewError>((query::nodes(view)?, obstacle(view, now_ms)?)))?;
        if let Some(reason) = obstacle.or_else(|| refusal(&self.consensus.status(), &nodes, &wanted.region)) {
            return Err(RegistryError::Recovery(reason));
        }
        let (region, by) = (wanted.region.clone(), by.to_owned());
        let command = Command::Recovery(RecoveryCommand::StartDrill { region, for_ms: wanted.for_ms, by });
        match self.writer.propose(command).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => self.latest(),
        }
    }

    /// Waits for drills in the region of this node, until `stop` is cancelled.
    pub async fn run_until(self: Arc<Self>, stop: CancellationToken) {
        let (mut changes, mut watch) = (self.consensus.changes(), DrillWatch::default());
        loop {
            match self.own_silence(&mut watch) {
                Ok(Some(silence)) => {
                    tracing::warn!(
                        silence_ms = silence.as_millis() as u64,
                        "a drill begins: this node stops responding"
                    );
                    if stop.run_until_cancelled(sleep(NOTICE)).await.is_some() {
                        let silence = silence.saturating_sub(NOTICE);
                        self.restarts.request(NodeRestart { is_abrupt: true, silence });
                    }
                    return;
                }
                Ok(None) => {}
                Err(error) => tracing::error!(%error, "cannot read the drill from the state"),
            }
            loop {
                match stop.run_until_cancelled(changes.recv()).await {
                    None => return,
                    Some(Ok(AppliedChange::Blobs(_))) => {}
                    Some(Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_))) => break,
                    Some(Err(RecvError::Closed)) => return stop.cancelled().await,
                }
            }
        }
    }

    fn own_silence(&self, watch: &mut DrillWatch) -> Result<Option<Duration>, ViewError> {
        let (node, incarnation) = (self.consensus.node(), self.consensus.incarnation());
        let now_ms = self.consensus.time().at_ms;
        self.consensus.local().read(|view| watch.silence(view, (node, incarnation), now_ms))
    }
}

/// Finds out when a node has to take part in a drill.
///
/// A drill that was committed before the latest start of the node is over for it: the node has taken part, or somebody
/// has restarted it. The order of the log decides that, not time. Otherwise a node that lost its last writes would
/// apply the drill again after its return, and fail again.
#[derive(Debug, Default)]
struct DrillWatch {
    /// Whether the node has applied the record of its latest start.
    has_started: bool,
    /// Begin of the latest drill before that record.
    known_ms: Option<u64>,
}

impl DrillWatch {
    /// Returns how long the node has to be silent from now on, if a drill in its region has begun.
    fn silence(
        &mut self,
        view: &dyn View,
        (node, incarnation): (NodeId, u64),
        now_ms: u64,
    ) -> Result<Option<Duration>, ViewError> {
        let Some(own) = query::node(view, node)? else { return Ok(None) };
        if !self.has_started {
            self.has_started = own.incarnation >= incarnation;
            self.known_ms = latest_drill(view)?.map(|row| row.started_ms);
            return Ok(None);
        }
        let new = drill(view, now_ms)?.filter(|row| Some(row.started_ms) != self.known_ms && row.region == own.region);
        Ok(new.map(|row| {
            let rest_ms = row.started_ms.saturating_add(row.for_ms).saturating_sub(now_ms);
            // The clock of the leader may be ahead of that of this node.
            Duration::from_millis(rest_ms.min(row.for_ms))
        }))
    }
}

/// Why no drill can begin anywhere; `None` if one can.
fn obstacle(view: &dyn View, now_ms: u64) -> Result<Option<String>, ViewError> {
    if let Some(row) = drill(view, now_ms)? {
        let ends_at = rfc3339(row.started_ms.saturating_add(row.for_ms));
        return Ok(Some(format!("a drill in {} is in progress until {ends_at}", row.region)));
    }
    // Such a node still answers for a moment. The region and this node together may be a majority.
    if let Some(row) = maintenance(view)?.filter(|row| row.ends_ms > now_ms) {
        let name = query::node(view, row.node)?.map_or_else(|| format!("node {}", row.node), |node| node.name);
        return Ok(Some(format!("{name} is in maintenance; a drill needs it to be ready again")));
    }
    let is_settled = is_settled(view, now_ms)?;
    let reason = "the cluster was recovered, and waits for members; `portolan cluster status` shows them";
    Ok((!is_settled).then(|| reason.to_owned()))
}

/// Why the rest of the cluster could not continue without a region; `None` if it could.
fn refusal(status: &ConsensusStatus, nodes: &[NodeRow], region: &str) -> Option<String> {
    if !nodes.iter().any(|node| node.region == region) {
        let known: BTreeSet<&str> = nodes.iter().map(|node| node.region.as_str()).collect();
        let known = known.into_iter().collect::<Vec<_>>().join(", ");
        return Some(format!("no node is in region {region:?}; known regions: {known}"));
    }
    if status.leader.is_none() {
        return Some("the cluster has no leader".to_owned());
    }
    let others = || nodes.iter().filter(|node| node.region != region);
    for node in others() {
        match status.state_of(node) {
            NodeState::Up => {}
            NodeState::Draining => return Some(format!("{} drains; finish or cancel that first", node.name)),
            NodeState::Down | NodeState::Out => {
                return Some(format!("{} does not answer; a drill needs all nodes outside the region", node.name));
            }
        }
    }
    let running = nodes.iter().filter(|node| status.state_of(node) == NodeState::Up);
    if running.map(|node| node.version.as_str()).collect::<BTreeSet<_>>().len() > 1 {
        return Some("the nodes run different versions; complete the upgrade before the drill".to_owned());
    }
    let left = others().filter(|node| status.voters.contains(&node.id)).count();
    (left < status.majority())
        .then(|| format!("without {region}, {left} of {} voters are left, which is no majority", status.voters.len()))
}

fn report(row: &DrillRow, now_ms: u64) -> DrillReport {
    let ends_ms = row.started_ms.saturating_add(row.for_ms);
    DrillReport {
        running: ends_ms > now_ms,
        region: Some(row.region.clone()),
        started_at: Some(rfc3339(row.started_ms)),
        ends_at: Some(rfc3339(ends_ms)),
        by: Some(row.by.clone()),
    }
}

/// The latest drill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Drill")]
pub struct DrillReport {
    /// Whether the drill is in progress.
    pub running: bool,
    /// The region; `null` if there was no drill.
    pub region: Option<String>,
    /// Begin of the drill by the cluster's clock, in UTC, in the format of RFC 3339.
    #[schemars(extend("format" = "date-time"))]
    pub started_at: Option<String>,
    /// Time at which the last node of the region starts again.
    #[schemars(extend("format" = "date-time"))]
    pub ends_at: Option<String>,
    /// Identity that started the drill.
    pub by: Option<String>,
}

/// A request for a drill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "region": "eu-west", "for_ms": 300000 }))]
pub struct DrillRequest {
    /// The region.
    pub region: String,
    /// Duration in milliseconds; at most an hour.
    #[schemars(range(min = 1, max = 3600000))]
    pub for_ms: u64,
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{DrillRow, DrillWatch, Duration, NodeId, NodeRow, NodeState, obstacle, refusal};
    use portolan_consensus::ConsensusStatus;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::MaintenanceRow;
    use portolan_registry_base::fixtures::{cluster_status, node_row};

    const NODE: NodeId = NodeId(2);
    const HOUR_MS: u64 = 3_600_000;

    fn begin(state: &mut MemoryState, region: &str, started_ms: u64) {
        let row = DrillRow { region: region.to_owned(), started_ms, for_ms: 60_000, by: "admin".to_owned() };
        state.put(Family::Sys, key::DRILL.to_vec(), encode(&row));
    }

    fn start(state: &mut MemoryState, incarnation: u64) {
        let row = NodeRow { incarnation, ..node_row(NODE.0, "eu") };
        state.put(Family::Nodes, key::node(NODE), encode(&row));
    }

    #[test]
    fn a_node_takes_part_in_each_drill_once_and_only_for_the_rest_of_its_time() {
        let (mut state, mut watch) = (MemoryState::new(), DrillWatch::default());
        start(&mut state, 1);
        let mut silence = |state: &MemoryState, now_ms| watch.silence(state, (NODE, 1), now_ms).unwrap();
        assert_eq!(silence(&state, HOUR_MS), None);
        begin(&mut state, "us", HOUR_MS);
        assert_eq!(silence(&state, HOUR_MS), None, "another region");
        begin(&mut state, "eu", 2 * HOUR_MS);
        assert_eq!(silence(&state, 2 * HOUR_MS), Some(Duration::from_secs(60)));
        assert_eq!(silence(&state, 2 * HOUR_MS + 45_000), Some(Duration::from_secs(15)), "a node that lags");
        assert_eq!(silence(&state, 2 * HOUR_MS - 9_000), Some(Duration::from_secs(60)), "a clock that lags");
        assert_eq!(silence(&state, 2 * HOUR_MS + 60_000), None, "the drill is over");
    }

    #[test]
    fn a_drill_ends_with_a_restart_even_if_the_node_has_lost_its_last_writes() {
        let (mut state, mut watch) = (MemoryState::new(), DrillWatch::default());
        start(&mut state, 1);
        let mut silence = |state: &MemoryState| watch.silence(state, (NODE, 2), HOUR_MS).unwrap();
        // The state is older than the drill, which the log repeats.
        assert_eq!(silence(&state), None);
        begin(&mut state, "eu", HOUR_MS);
        assert_eq!(silence(&state), None, "it was committed before the second start");
        start(&mut state, 2);
        assert_eq!(silence(&state), None);
        assert_eq!(silence(&state), None);
        begin(&mut state, "eu", HOUR_MS + 1);
        assert!(silence(&state).is_some(), "the next drill");
    }

    /// A cluster of `n1` in eu, `n2` in us and `n3` in ap.
    fn cluster() -> (ConsensusStatus, Vec<NodeRow>) {
        (cluster_status(3, 3), vec![node_row(1, "eu"), node_row(2, "us"), node_row(3, "ap")])
    }

    #[test]
    fn a_drill_is_refused_if_the_other_regions_could_not_continue() {
        let check = |name: &str, (status, nodes): &(ConsensusStatus, Vec<NodeRow>), expected: Option<&str>| {
            let reason = refusal(status, nodes, "eu");
            let is_expected = match (&reason, expected) {
                (Some(reason), Some(words)) => reason.contains(words),
                (reason, words) => reason.is_none() && words.is_none(),
            };
            assert!(is_expected, "{name}: {reason:?}");
        };
        check("a healthy cluster", &cluster(), None);
        for (state, words) in [
            (NodeState::Draining, "n3 drains"),
            (NodeState::Down, "n3 does not answer"),
            (NodeState::Out, "n3 does not answer"),
        ] {
            let mut unwell = cluster();
            unwell.1[2].state = state;
            check("a node of another region", &unwell, Some(words));
            unwell.1[2].region = "eu".to_owned();
            unwell.0.voters = vec![NodeId(2)];
            check("a node of the same region", &unwell, None);
        }
        let mut leaderless = cluster();
        leaderless.0.leader = None;
        check("an election", &leaderless, Some("no leader"));
        let mut mixed = cluster();
        mixed.1[0].version = "0.3.0".to_owned();
        check("an upgrade", &mixed, Some("different versions"));
        mixed.1[0].state = NodeState::Out;
        check("a lost node of an earlier version", &mixed, None);
        let mut critical = cluster();
        critical.1[1].region = "eu".to_owned();
        check("most votes are in the region", &critical, Some("without eu, 1 of 3 voters are left"));
        let unknown = refusal(&cluster().0, &cluster().1, "mars").unwrap();
        assert_eq!(unknown, "no node is in region \"mars\"; known regions: ap, eu, us");
    }

    #[test]
    fn only_one_drill_is_in_progress() {
        let mut state = MemoryState::new();
        assert_eq!(obstacle(&state, HOUR_MS).unwrap(), None);
        begin(&mut state, "eu", HOUR_MS);
        let reason = obstacle(&state, HOUR_MS + 59_999).unwrap().unwrap();
        assert_eq!(reason, "a drill in eu is in progress until 1970-01-01T01:01:00.000Z");
        assert_eq!(obstacle(&state, HOUR_MS + 60_000).unwrap(), None);
    }

    #[test]
    fn no_drill_begins_while_a_node_restarts() {
        let mut state = MemoryState::new();
        start(&mut state, 1);
        let row = MaintenanceRow { node: NODE, incarnation: 1, ends_ms: HOUR_MS };
        state.put(Family::Sys, key::MAINTENANCE.to_vec(), encode(&row));
        let reason = obstacle(&state, HOUR_MS - 1).unwrap().unwrap();
        assert!(reason.starts_with("n2 is in maintenance"), "{reason}");
        assert_eq!(obstacle(&state, HOUR_MS).unwrap(), None);
    }
}
