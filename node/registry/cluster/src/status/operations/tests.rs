use super::{
    ConsensusStatus, Departure, DrillRow, Duration, IncompatibleNode, MemberIntent, MemberRow, NodeId, NodeProgress,
    NodeRow, OngoingMaintenance, OperationFacts, OperationReport, ReplacementRow, StateLoadProgress, TokenRow,
    TrustReport, UpgradeProgress, current_operations,
};
use crate::status::report::OperationKind;
use crate::trust::{TrustBlocker, TrustStage};
use portolan_consensus::{ClusterTime, NodeCondition};
use portolan_meta::row::{NodeRole, VotePreference};
use portolan_peer::NodeLoad;
use portolan_registry_base::fixtures::{cluster_status, node_row};

/// 21 November 2025, 11:20 UTC.
const NOW_MS: u64 = 1_763_724_000_000;
const HOUR_MS: u64 = 3_600_000;

/// A cluster of three nodes `n1` to `n3` that answer and vote, as `n1` sees it.
struct Fixture {
    rows: Vec<NodeRow>,
    members: Vec<(NodeId, MemberRow)>,
    departures: Vec<Departure>,
    maintenance: Option<OngoingMaintenance>,
    drill: Option<DrillRow>,
    replacements: Vec<(NodeId, ReplacementRow)>,
    tokens: Vec<(String, TokenRow)>,
    vote_change: Option<&'static str>,
    trust: TrustReport,
    upgrade: UpgradeProgress,
    status: ConsensusStatus,
    own: NodeLoad,
}

fn member(id: u64, changed_ms: u64) -> (NodeId, MemberRow) {
    let row = MemberRow {
        name: format!("n{id}"),
        region: "eu".to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: String::new(),
        intent: MemberIntent::Member,
        vote: VotePreference::Auto,
        changed_ms,
        changed_by: String::new(),
    };
    (NodeId(id), row)
}

fn row(id: u64) -> NodeRow {
    NodeRow { version: "0.2.0".to_owned(), ..node_row(id, "eu") }
}

fn trust(stage: TrustStage, waiting_for: &[&str]) -> TrustReport {
    let blocker = |node: &&str| TrustBlocker { node: (*node).to_owned(), reason: String::new() };
    TrustReport {
        stage: stage.into(),
        waiting_for: waiting_for.iter().map(blocker).collect(),
        authorities: Vec::new(),
        changed_by: None,
        changed_at: None,
        warnings: Vec::new(),
    }
}

impl Fixture {
    fn new() -> Self {
        let time = ClusterTime { at_ms: NOW_MS, ..ClusterTime::default() };
        let status = ConsensusStatus { time, ..cluster_status(3, 3) };
        Self {
            rows: (1..=3).map(row).collect(),
            members: (1..=3).map(|id| member(id, 0)).collect(),
            departures: Vec::new(),
            maintenance: None,
            drill: None,
            replacements: Vec::new(),
            tokens: Vec::new(),
            vote_change: None,
            trust: trust(TrustStage::Settled, &[]),
            upgrade: UpgradeProgress { is_finished: true, ..UpgradeProgress::default() },
            status,
            own: NodeLoad::default(),
        }
    }

    fn with_progress(mut self, id: u64, progress: NodeProgress) -> Self {
        self.status.nodes.insert(NodeId(id), progress);
        self
    }

    fn operations(&self) -> Vec<OperationReport> {
        current_operations(&OperationFacts {
            rows: &self.rows,
            members: &self.members,
            departures: &self.departures,
            maintenance: self.maintenance,
            drill: self.drill.as_ref(),
            replacements: &self.replacements,
            tokens: &self.tokens,
            vote_change: self.vote_change,
            trust: &self.trust,
            upgrade: &self.upgrade,
            status: &self.status,
            own: &self.own,
        })
    }

    /// Checks the only operation.
    fn check(&self, kind: OperationKind, node: Option<&str>, text: &str, ends_at: Option<&str>) -> OperationReport {
        let found = self.operations();
        assert_eq!(found.len(), 1, "{found:?}");
        let operation = found[0].clone();
        assert!(operation.kind == kind && operation.node.as_deref() == node, "{operation:?}");
        assert_eq!((operation.text.as_str(), operation.ends_at.as_deref()), (text, ends_at));
        operation
    }
}

#[test]
fn a_cluster_without_changes_has_no_operations() {
    assert_eq!(Fixture::new().operations(), []);
}

#[test]
fn a_departure_has_its_end_and_the_command_that_cancels_it() {
    let departure = |intent, copies_left| Departure {
        node: NodeId(2),
        intent,
        copies_left: Some(copies_left),
        time_left: Some(Duration::from_secs(90)),
    };
    for (intent, copies_left, kind, text, command) in [
        (MemberIntent::Draining, 7, OperationKind::Drain, "7 copies left", Some("portolan cluster drain n2 --cancel")),
        (MemberIntent::Removing, 1, OperationKind::Removal, "1 copy left", Some("portolan cluster remove n2 --cancel")),
        (MemberIntent::Lost, 7, OperationKind::Removal, "7 copies left", None),
    ] {
        let cluster = Fixture { departures: vec![departure(intent, copies_left)], ..Fixture::new() };
        let found = cluster.check(kind, Some("n2"), text, Some("2025-11-21T11:21:30.000Z"));
        assert_eq!((found.eta_ms, found.command.as_deref()), (Some(90_000), command));
    }
}

#[test]
fn a_departure_names_the_nodes_without_space_for_its_copies() {
    let departure = |copies_left| Departure {
        node: NodeId(2),
        intent: MemberIntent::Draining,
        copies_left: Some(copies_left),
        time_left: None,
    };
    let condition = NodeCondition {
        failures: [].into(),
        ready: true,
        writable: true,
        disk_reserve_bytes: Some(100),
        certificates: Vec::new(),
        registry: String::new(),
    };
    for (copies_left, queue_bytes, free_bytes, text) in [
        (7, 50, 150, "7 copies left"),
        (7, 51, 150, "7 copies left; too little disk space on n1, n3"),
        (7, 51, 50, "7 copies left; too little disk space on n1, n3"),
        (7, 0, 50, "7 copies left"),
        (0, 51, 50, "its vote has not moved yet"),
    ] {
        let load = NodeLoad { queue_bytes, disk_free_bytes: Some(free_bytes), ..NodeLoad::default() };
        let progress =
            |load| NodeProgress { answers: true, condition: Some(condition.clone()), load, ..NodeProgress::default() };
        let cluster = Fixture { departures: vec![departure(copies_left)], own: load, ..Fixture::new() };
        let cluster = cluster.with_progress(1, progress(None)).with_progress(3, progress(Some(load)));
        cluster.check(OperationKind::Drain, Some("n2"), text, None);
    }
}

#[test]
fn a_restart_ends_at_its_limit() {
    let maintenance = OngoingMaintenance { node: NodeId(3), ends_ms: NOW_MS + HOUR_MS, is_awaited: true };
    let cluster = Fixture { maintenance: Some(maintenance), ..Fixture::new() };
    let text = "restarts, and returns automatically; then n1 stops";
    cluster.check(OperationKind::Maintenance, Some("n3"), text, Some("2025-11-21T12:20:00.000Z"));
}

#[test]
fn a_drill_ends_with_its_time() {
    let by = "user:alice".to_owned();
    let drill = DrillRow { region: "eu".to_owned(), started_ms: NOW_MS - 60_000, for_ms: 300_000, by };
    let cluster = Fixture { drill: Some(drill), ..Fixture::new() };
    let text = "eu fails on purpose, and its nodes return automatically; started by user:alice";
    let found = cluster.check(OperationKind::Drill, None, text, Some("2025-11-21T11:24:00.000Z"));
    assert_eq!(found.command, None, "its nodes cannot hear anybody");
}

#[test]
fn a_new_node_is_shown_from_its_admission_until_it_has_its_data() {
    let joining = |with_row: bool| {
        let mut cluster = Fixture::new();
        cluster.members.push(member(1_025, NOW_MS - HOUR_MS));
        cluster.rows.extend(with_row.then(|| row(1_025)));
        cluster
    };
    let text = "has not started yet; without a start, its admission ends";
    joining(false).check(OperationKind::Join, Some("n1025"), text, Some("2025-11-22T10:20:00.000Z"));

    let load =
        StateLoadProgress { loaded_bytes: 400_000_000, total_bytes: 1_000_000_000, bytes_per_second: 10_000_000 };
    let source = NodeProgress { answers: true, state_loads: vec![(NodeId(1_025), load)], ..NodeProgress::default() };
    let text = "has 400 MB of 1.0 GB of metadata from n2, 10 MB/s";
    let loading = joining(false).with_progress(2, source);
    loading.check(OperationKind::Join, Some("n1025"), text, Some("2025-11-21T11:21:00.000Z"));

    let progress = |lag, queue_bytes| NodeProgress {
        answers: true,
        lag: Some(lag),
        load: Some(NodeLoad { queue_bytes, ..NodeLoad::default() }),
        ..NodeProgress::default()
    };
    for (lag, queue_bytes, text) in [
        (5_000, 0, "catches up: 5000 log entries left"),
        (3, 30_000_000_000, "copies its share of the blobs: 30 GB left"),
    ] {
        let cluster = joining(true).with_progress(1_025, progress(lag, queue_bytes));
        cluster.check(OperationKind::Join, Some("n1025"), text, None);
    }
    assert_eq!(joining(true).with_progress(1_025, progress(3, 1_000)).operations(), []);
}

#[test]
fn a_replacement_is_shown_from_its_token_until_the_new_node_is_up() {
    let token = |uses_left| TokenRow {
        secret_hash: [0; 32],
        region: None,
        role: NodeRole::Full,
        names: None,
        replaces: Some(NodeId(2)),
        live: true,
        uses_left,
        ends_ms: NOW_MS + HOUR_MS,
        created_ms: NOW_MS,
        created_by: "admin".to_owned(),
    };
    let mut cluster = Fixture { tokens: vec![("8ckg2t4n".to_owned(), token(1))], ..Fixture::new() };
    let text = "waits for the new machine: run the join command there before the token ends";
    let found = cluster.check(OperationKind::Replacement, Some("n2"), text, Some("2025-11-21T12:20:00.000Z"));
    assert_eq!(found.command.as_deref(), Some("portolan cluster token rm 8ckg2t4n"));
    cluster.tokens[0].1 = token(0);
    assert_eq!(cluster.operations(), []);
    cluster.replacements.push((NodeId(2), ReplacementRow { node: NodeId(3), by: "admin".to_owned() }));
    cluster.check(OperationKind::Replacement, Some("n2"), "leaves when n3 is up", None);
}

#[test]
fn a_change_of_the_voters_names_the_command_with_the_details() {
    let cluster = Fixture { vote_change: Some("the next voters are n1"), ..Fixture::new() };
    let found = cluster.check(OperationKind::VoteChange, None, "the next voters are n1", None);
    assert_eq!(found.command.as_deref(), Some("portolan cluster voters"));
}

#[test]
fn a_replacement_of_the_ca_has_its_phase_and_the_nodes_that_it_waits_for() {
    for (stage, waiting_for, text) in [
        (TrustStage::Requested, &[][..], "the cluster is about to create a new CA"),
        (
            TrustStage::Distributing,
            &["n1", "n2", "n3", "n4"],
            "phase 1 of 3: every node learns to accept the new CA; waiting for 4 nodes",
        ),
        (
            TrustStage::Issuing,
            &["n1", "n3"],
            "phase 2 of 3: every node gets a certificate of the new CA; waiting for n1, n3",
        ),
    ] {
        let cluster = Fixture { trust: trust(stage, waiting_for), ..Fixture::new() };
        let found = cluster.check(OperationKind::CaRotation, None, text, None);
        assert_eq!(found.command.as_deref(), Some("portolan cluster trust status"));
    }
    for stage in [TrustStage::Manual, TrustStage::Settled] {
        assert_eq!(Fixture { trust: trust(stage, &[]), ..Fixture::new() }.operations(), []);
    }
}

#[test]
fn an_upgrade_is_shown_until_all_nodes_run_one_version_and_it_is_finished() {
    let blocker = IncompatibleNode { node: "n3".to_owned(), version: None };
    let unfinished = |blockers| Fixture {
        upgrade: UpgradeProgress { is_finished: false, blockers, due_in: Some(Duration::from_millis(HOUR_MS)) },
        ..Fixture::new()
    };
    let text = "n3 does not answer: start it with the new version";
    unfinished(vec![blocker]).check(OperationKind::Upgrade, None, text, None);
    let text = "every node runs the new version; the cluster finishes the upgrade automatically";
    let ready = unfinished(Vec::new()).check(OperationKind::Upgrade, None, text, Some("2025-11-21T12:20:00.000Z"));
    assert_eq!(ready.command.as_deref(), Some("portolan cluster upgrade finish"));
    let mut mixed = Fixture::new();
    mixed.rows[0].version = "0.1.0".to_owned();
    mixed.check(OperationKind::Upgrade, None, "n1 on version 0.1.0; n2, n3 on version 0.2.0", None);
}
