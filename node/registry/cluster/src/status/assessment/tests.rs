use super::{
    ClusterFacts, ConsensusStatus, Departure, LaterEpoch, MemberIntent, NodeRole, NodeRow, NodeState,
    OngoingMaintenance, RecoveryRow, assess,
};
use crate::status::warnings::{JoinMethod, Severity, Warning};
use portolan_consensus::{Divergence, NodeCondition, NodeProgress, OutdatedEntry, UnlistedNode};
use portolan_meta::id::NodeId;
use portolan_peer::{CertificateDates, NodeLoad};
use portolan_registry_base::fixtures::{cluster_status, node_row};

const DAY: i64 = 86_400;
/// 1 January 2030.
const NOW: i64 = 1_893_456_000;

/// A cluster of nodes `n1`, `n2` and so on, as `n1` sees it.
struct ClusterFixture {
    rows: Vec<NodeRow>,
    departures: Vec<Departure>,
    maintenance: Option<OngoingMaintenance>,
    recovery: Option<RecoveryRow>,
    later_epoch: Option<LaterEpoch>,
    joins: JoinMethod,
    status: ConsensusStatus,
}

fn condition() -> NodeCondition {
    NodeCondition {
        failures: [].into(),
        ready: true,
        writable: true,
        disk_reserve_bytes: Some(1_000_000_000),
        certificates: Vec::new(),
        registry: String::new(),
    }
}

fn row(id: u64, region: &str) -> NodeRow {
    NodeRow { peer: format!("10.0.{id}.10:7000"), ..node_row(id, region) }
}

impl ClusterFixture {
    /// All nodes are in one region. The second one is the leader.
    fn new(nodes: u64, voters: u64) -> Self {
        let progress = |id: u64| NodeProgress {
            name: format!("n{id}"),
            address: format!("10.0.{id}.10:7000"),
            applied: Some(9),
            answers: true,
            condition: Some(condition()),
            ..NodeProgress::default()
        };
        let status = ConsensusStatus {
            leader: Some(NodeId(2)),
            nodes: (1..=nodes).map(|id| (NodeId(id), progress(id))).collect(),
            ..cluster_status(nodes, voters)
        };
        let rows = (1..=nodes).map(|id| row(id, "eu")).collect();
        Self {
            rows,
            departures: Vec::new(),
            maintenance: None,
            recovery: None,
            later_epoch: None,
            joins: JoinMethod::MemberList,
            status,
        }
    }

    fn progress(&mut self, id: u64) -> &mut NodeProgress {
        self.status.nodes.get_mut(&NodeId(id)).expect("a node of the cluster")
    }

    fn with_silent(mut self, nodes: &[u64]) -> Self {
        for id in nodes {
            let progress = self.progress(*id);
            (progress.answers, progress.last_error) = (false, Some("connection refused".to_owned()));
        }
        self
    }

    fn without_leader(mut self) -> Self {
        self.status.leader = None;
        self
    }

    fn warnings(&self) -> Vec<Warning> {
        assess(&ClusterFacts {
            earlier_epoch: None,
            own_failures: &[].into(),
            rows: &self.rows,
            bucket_regions: &[],
            waits_for_regions: false,
            departures: &self.departures,
            maintenance: self.maintenance,
            recovery: self.recovery.as_ref(),
            later_epoch: self.later_epoch,
            status: &self.status,
            joins: self.joins,
            own: &NodeLoad::default(),
            now: NOW,
        })
    }

    /// Checks the kinds of the warnings, and the text of the first.
    fn check(&self, name: &str, kinds: &[&str], words: &[&str]) {
        let warnings = self.warnings();
        let found: Vec<_> = warnings.iter().map(|warning| warning.kind().0).collect();
        assert_eq!(found, kinds, "{name}: {warnings:?}");
        let text = warnings.first().map(ToString::to_string).unwrap_or_default();
        for word in words {
            assert!(text.contains(word), "{name}: {word:?} in {text:?}");
        }
    }
}

#[test]
fn the_first_warning_is_about_the_availability_of_pushes() {
    ClusterFixture::new(3, 3).check("a healthy cluster", &[], &[]);
    let lost =
        ["pushes fail: 1 of 3 voters answers", "n2 (10.0.2.10:7000), connection refused; n3", "Restore 1 of them"];
    let recover = ["`portolan cluster recover` shows"];
    ClusterFixture::new(3, 3).with_silent(&[2, 3]).without_leader().check("its remedy", &["no_majority"], &recover);
    ClusterFixture::new(3, 3).with_silent(&[2, 3]).without_leader().check("a lost majority", &["no_majority"], &lost);
    let lost = ["2 of 5 voters answer;", "Restore 1 of them"];
    ClusterFixture::new(5, 5).with_silent(&[3, 4, 5]).without_leader().check(
        "a lost majority of five voters",
        &["no_majority"],
        &lost,
    );
    let learner = ["no_majority", "node_down"];
    ClusterFixture::new(4, 3).with_silent(&[2, 3, 4]).without_leader().check(
        "a lost majority and a silent learner",
        &learner,
        &[],
    );
    ClusterFixture::new(3, 3).without_leader().check(
        "an election",
        &["no_leader"],
        &["pushes wait", "3 of 3 voters answer"],
    );
    let mut cut = ClusterFixture::new(3, 3).with_silent(&[2]).without_leader();
    cut.progress(3).leader = Some(NodeId(2));
    let unreached = ["pushes through this node wait", "the leader n2 (10.0.2.10:7000), connection refused"];
    cut.check("no connection to the leader", &["leader_unreached", "node_down"], &unreached);
    let last = ["one more failure stops all pushes: 2 of 3 voters answer; missing: n3 (10.0.3.10:7000)"];
    ClusterFixture::new(3, 3).with_silent(&[3]).check("no spare voter", &["one_more_failure", "node_down"], &last);
    ClusterFixture::new(5, 5).with_silent(&[3]).check(
        "one spare voter",
        &["node_down"],
        &["n3 (10.0.3.10:7000) is down"],
    );
    ClusterFixture::new(3, 1).check("nodes that were added later", &["few_voters"], &["1 of 3 nodes vote"]);
    ClusterFixture::new(1, 1).check("a single node", &["no_spare_voter", "one_full_node"], &["1 voter"]);
    ClusterFixture::new(4, 4).check("an even number of voters", &["even_voters"], &["4 voters"]);
}

#[test]
fn permanent_states_of_healthy_clusters_are_only_notices() {
    for cluster in
        [ClusterFixture::new(1, 1), ClusterFixture::new(2, 1), ClusterFixture::new(2, 2), ClusterFixture::new(4, 4)]
    {
        let highest = cluster.warnings().iter().map(Warning::severity).max();
        assert_eq!(highest, Some(Severity::Notice), "{:?}", cluster.warnings());
    }
}

#[test]
fn warnings_about_node_states_contain_the_address() {
    for (state, kind, words) in
        [(NodeState::Down, "node_down", "is down"), (NodeState::Out, "node_out", "other nodes create its copies again")]
    {
        let mut cluster = ClusterFixture::new(5, 5);
        cluster.rows[4].state = state;
        cluster.check(kind, &[kind], &["n5 (10.0.5.10:7000)", words]);
    }
    for (intent, kind, words) in [
        (MemberIntent::Draining, "node_draining", "is draining: 7 copies left"),
        (MemberIntent::Removing, "node_leaving", "leaves the cluster: 7 copies left"),
        (MemberIntent::Lost, "node_leaving", "leaves the cluster: 7 copies left"),
    ] {
        let mut cluster = ClusterFixture::new(5, 5);
        cluster.rows[4].state = NodeState::Draining;
        cluster.departures.push(Departure { node: NodeId(5), intent, copies_left: Some(7), time_left: None });
        cluster.check(kind, &[kind], &["n5 (10.0.5.10:7000)", words]);
    }
}

#[test]
fn a_node_that_leaves_causes_no_warning_that_needs_attention() {
    let mut drained = ClusterFixture::new(3, 2);
    drained.rows[2].state = NodeState::Draining;
    drained.departures.push(Departure {
        node: NodeId(3),
        intent: MemberIntent::Draining,
        copies_left: Some(0),
        time_left: None,
    });
    let notices = ["no_spare_voter", "node_draining"];
    drained.check("the drained node cannot vote", &notices, &["2 voters: pushes stop while one is down"]);
    let mut lost = ClusterFixture::new(5, 5).with_silent(&[5]);
    lost.rows[4].state = NodeState::Out;
    lost.check("a silent node", &["node_out"], &["If it is lost, run `portolan cluster remove n5 --lost`"]);
    lost.departures.push(Departure {
        node: NodeId(5),
        intent: MemberIntent::Lost,
        copies_left: Some(7),
        time_left: None,
    });
    lost.check("the same node once it is written off", &["node_leaving"], &["7 copies left"]);
}

#[test]
fn a_node_in_maintenance_causes_a_notice_that_names_the_waiting_node() {
    let mut cluster = ClusterFixture::new(3, 3);
    for (is_awaited, words) in [
        (false, "other nodes that receive SIGTERM stop after that"),
        (true, "n1 (10.0.1.10:7000) has received SIGTERM, and stops after that"),
    ] {
        let ends_ms = (NOW.unsigned_abs() + 7_500) * 1_000;
        cluster.maintenance = Some(OngoingMaintenance { node: NodeId(2), ends_ms, is_awaited });
        let node = "n2 (10.0.2.10:7000) is in maintenance until";
        cluster.check("maintenance", &["node_in_maintenance"], &[node, "02:05 UTC", words]);
    }
}

#[test]
fn a_node_in_maintenance_is_not_reported_as_down() {
    let mut cluster = ClusterFixture::new(5, 5).with_silent(&[2]);
    for state in [NodeState::Up, NodeState::Down] {
        cluster.rows[1].state = state;
        cluster.maintenance = None;
        cluster.check("an unplanned stop", &["node_down"], &["connection refused", "`sudo systemctl start portolan`"]);
        let ends_ms = (NOW.unsigned_abs() + 60) * 1_000;
        cluster.maintenance = Some(OngoingMaintenance { node: NodeId(2), ends_ms, is_awaited: false });
        cluster.check("a planned stop", &["node_in_maintenance"], &[]);
    }
    cluster.rows[1].state = NodeState::Out;
    cluster.check("a node that does not return", &["node_out", "node_in_maintenance"], &[]);
    let mut small = ClusterFixture::new(3, 3).with_silent(&[2]);
    small.maintenance = cluster.maintenance;
    let words = ["missing: n2 (10.0.2.10:7000), in maintenance"];
    small.check("no spare voter", &["one_more_failure", "node_in_maintenance"], &words);
}

#[test]
fn the_remedy_for_a_lost_voter_depends_on_how_nodes_join() {
    for (joins, command) in [
        (JoinMethod::Token, "`portolan cluster replace n3`"),
        (JoinMethod::MemberList, "`portolan cluster remove n3 --lost`"),
    ] {
        let mut cluster = ClusterFixture { joins, ..ClusterFixture::new(3, 3) }.with_silent(&[3]);
        cluster.rows[2].state = NodeState::Out;
        let found = cluster.warnings();
        let kinds: Vec<_> = found.iter().map(|warning| warning.kind().0).collect();
        assert_eq!(kinds, ["one_more_failure", "node_out"]);
        assert!(found.iter().all(|warning| warning.to_string().contains(command)), "{found:?}");
    }
}

#[test]
fn an_outdated_member_list_causes_a_warning_while_the_member_answers() {
    let mut cluster = ClusterFixture::new(5, 5);
    let entry = OutdatedEntry { name: "n4".to_owned(), address: "10.0.0.4:7000".to_owned() };
    cluster.progress(4).outdated_entry = Some(entry);
    let words = ["the entry n4 (10.0.0.4:7000) for n4 (10.0.4.10:7000)", "`sudo systemctl restart portolan`"];
    cluster.check("another address", &["member_list_outdated"], &words);
    cluster.with_silent(&[4]).check("it may be at the listed address", &["node_down"], &[]);
}

#[test]
fn a_region_with_a_majority_of_the_votes_causes_a_notice() {
    let in_regions = |regions: &[&str]| {
        let mut cluster = ClusterFixture::new(regions.len() as u64, 3);
        for (row, region) in cluster.rows.iter_mut().zip(regions) {
            row.region = (*region).to_owned();
        }
        cluster
    };
    let notice = |cluster: ClusterFixture| {
        cluster.warnings().iter().find(|warning| warning.kind().0 == "critical_region").map(ToString::to_string)
    };
    let two = notice(in_regions(&["eu", "eu", "us"])).unwrap_or_default();
    assert!(two.starts_with("the loss of eu would stop pushes: 2 of 3 voters are there; a node in a third"), "{two}");
    let three = notice(in_regions(&["eu", "eu", "us", "ap"])).unwrap_or_default();
    assert!(three.ends_with("`portolan cluster voters` shows why they stay there"), "{three}");
    assert_eq!(notice(in_regions(&["eu", "us", "ap"])), None);
    assert_eq!(notice(in_regions(&["eu", "eu", "eu"])), None, "without another region, it is obvious");
}

#[test]
fn full_disks_are_reported_for_nodes_of_all_versions() {
    let full = |free, reserve, writable| {
        let mut cluster = ClusterFixture::new(3, 3);
        let progress = cluster.progress(3);
        progress.load = Some(NodeLoad { disk_free_bytes: free, ..NodeLoad::default() });
        progress.condition = Some(NodeCondition { writable, disk_reserve_bytes: reserve, ..condition() });
        cluster
    };
    let words = ["n3 (10.0.3.10:7000) refuses uploads: the disk is full (537 MB free, 1073 MB reserved"];
    full(Some(537_000_000), Some(1_073_000_000), false).check("a full disk", &["disk_full"], &words);
    full(Some(2_000_000_000), Some(1_073_000_000), true).check("enough space", &[], &[]);
    full(Some(537_000_000), None, false).check("an older node", &["disk_full"], &["the disk is full. Free space"]);
    full(Some(1), Some(2), false).with_silent(&[3]).check(
        "a silent node with a full disk",
        &["one_more_failure", "node_down"],
        &[],
    );
}

#[test]
fn the_failures_of_another_node_are_warnings_here() {
    for name in ["disk_full", "audit_failing", "worker_failing"] {
        let mut cluster = ClusterFixture::new(3, 3);
        let (progress, failures) = (cluster.progress(3), [(name.to_owned(), "no space".to_owned())].into());
        progress.load = Some(NodeLoad { disk_free_bytes: Some(3), ..NodeLoad::default() });
        progress.condition = Some(NodeCondition { failures, disk_reserve_bytes: Some(2), ..condition() });
        cluster.check(name, &[name], &["n3 (10.0.3.10:7000)"]);
    }
}

#[test]
fn a_node_that_fails_its_clients_has_one_warning_and_is_named_in_the_first_line() {
    for (names, first_line) in [
        (&["node_not_ready", "disk_failing", "node_stale"][..], "requests fail at n3: "),
        (&["disk_failing", "node_stale"], "pushes fail at n3: "),
        (&["node_stale"], "requests fail at n3: "),
        (&["requests_failing"], "requests fail at n3: "),
        (&["copies_missing"], "pushes and pulls work: "),
        (&["certificate_refused"], "pushes and pulls work: "),
    ] {
        let mut cluster = ClusterFixture::new(3, 3);
        let failures = names.iter().map(|name| ((*name).to_owned(), "the reason".to_owned())).collect();
        cluster.progress(3).condition = Some(NodeCondition { failures, ..condition() });
        cluster.check(names[0], &names[..1], &["n3 (10.0.3.10:7000)", "the reason"]);
        let summary = crate::status::summary::ClusterSummary::of(&cluster.status, &cluster.warnings(), &[]).text;
        assert!(summary.starts_with(first_line), "{summary}");
    }
}

#[test]
fn warnings_about_a_witness_mention_neither_copies_nor_uploads() {
    let mut cluster = ClusterFixture::new(5, 5);
    (cluster.rows[3].role, cluster.rows[4].role, cluster.rows[4].state) =
        (NodeRole::Witness, NodeRole::Witness, NodeState::Out);
    cluster.progress(4).load = Some(NodeLoad { disk_free_bytes: Some(1), ..NodeLoad::default() });
    let warnings = cluster.warnings();
    let kinds: Vec<_> = warnings.iter().map(|warning| warning.kind().0).collect();
    assert_eq!(kinds, ["disk_full", "node_out"]);
    for warning in warnings {
        let text = warning.to_string();
        assert!(!text.contains("copies") && !text.contains("uploads"), "{text}");
    }
}

#[test]
fn certificates_cause_a_warning_before_they_expire() {
    let ending = |purpose: &str, days_left: i64, lifetime: i64| {
        let mut cluster = ClusterFixture::new(3, 3);
        let ends = NOW + days_left * DAY;
        let dates = CertificateDates { purpose: purpose.to_owned(), begins: ends - lifetime * DAY, ends };
        cluster.progress(2).condition = Some(NodeCondition { certificates: vec![dates], ..condition() });
        cluster
    };
    ending("peer", 31, 825).check("more than 30 days", &[], &[]);
    let soon = ["the peer certificate of n2 (10.0.2.10:7000) expires on 30 January 2030", "peer.cert"];
    ending("peer", 29, 825).check("less than 30 days", &["certificate_ends"], &soon);
    ending("public", 4, 9).check("a short lifetime", &[], &[]);
    ending("public", 2, 9).check("the last third of a short lifetime", &["certificate_ends"], &["public.tls_cert"]);
    let ended = ["the peer CA certificate of n2 (10.0.2.10:7000) expired on 31 December 2029"];
    ending("peer_ca", -1, 825).check("an expired certificate", &["certificate_ended"], &ended);
    ending("peer_ca", 827, 825).check(
        "a CA from the future",
        &["certificate_ended"],
        &["not valid before 3 January 2030"],
    );
    let mut of_cluster = ending("peer_ca", 29, 825);
    of_cluster.joins = JoinMethod::Token;
    of_cluster.check("the CA of the cluster", &["certificate_ends"], &["`portolan cluster trust rotate`"]);
    let silent = ["certificate_ended", "one_more_failure", "node_down"];
    ending("peer", -1, 825).with_silent(&[2]).check("an expired certificate of a silent node", &silent, &[]);
}

#[test]
fn a_node_that_is_not_listed_causes_warnings_on_both_sides() {
    let mut old = ClusterFixture::new(3, 3);
    let (name, address) = ("ap-2".to_owned(), "10.0.9.10:7000".to_owned());
    old.status.unlisted.push(UnlistedNode { id: NodeId(4), name, address });
    let words = ["ap-2 (10.0.9.10:7000) cannot join the cluster: this node does not list it", "cluster.members"];
    old.check("a node with the old list", &["unlisted_node"], &words);

    let mut new = ClusterFixture::new(4, 3);
    (new.status.learners, new.rows) = (Vec::new(), new.rows[..3].to_vec());
    let words = ["n4 (10.0.4.10:7000) cannot join the cluster: the leader n2 (10.0.2.10:7000) does not list it"];
    new.check("a node with the new list", &["not_in_group"], &words);
    new.status.leader = Some(NodeId(1));
    new.check("the leader adds it", &[], &[]);

    let mut itself = ClusterFixture::new(4, 3).without_leader();
    (itself.status.voters, itself.status.learners, itself.rows) = (Vec::new(), Vec::new(), Vec::new());
    itself.check(
        "a node that the others do not list",
        &["not_admitted"],
        &["the other nodes do not list it", "restart the other nodes one by one"],
    );
    for id in 2..=4 {
        itself.progress(id).applied = Some(0);
    }
    itself.check("a cluster that is being initialized", &[], &[]);

    for mut cluster in [old, new, itself] {
        cluster.joins = JoinMethod::Token;
        cluster.status.leader = cluster.status.leader.map(|_| NodeId(2));
        cluster.progress(2).applied = Some(9);
        let found = cluster.warnings();
        assert!(found.len() == 1 && !found[0].to_string().contains("cluster.members"), "{found:?}");
    }
}

#[test]
fn a_node_with_another_timing_profile_than_the_leader_causes_a_warning() {
    let mut cluster = ClusterFixture::new(3, 3);
    // The third node is of the first release, which reports none.
    for node in [1, 2] {
        cluster.progress(node).profile = "wan".to_owned();
    }
    cluster.check("equal profiles", &[], &[]);
    cluster.progress(3).profile = "lan".to_owned();
    cluster.check("another profile", &["profile_differs"], &["n3 (10.0.3.10:7000) has the timing profile \"lan\""]);
}

#[test]
fn diverged_states_and_wrong_clocks_cause_warnings_with_advice() {
    let mut cluster = ClusterFixture::new(3, 3);
    cluster.progress(2).clock_offset_ms = Some(-4_999);
    cluster.progress(3).clock_offset_ms = Some(86_400_000);
    let words = ["the clock of n3 (10.0.3.10:7000) is 1day ahead", "time synchronization"];
    cluster.check("one clock is off", &["clock_off"], &words);
    cluster.status.time.held_back_ms = 3_600_000;
    cluster.status.divergence = Some(Divergence { nodes: vec![NodeId(2)], index: 812, odd_one_out: false });
    let words = ["n2 (10.0.2.10:7000) differ, although both have applied log entry 812"];
    cluster.check("the most severe first", &["states_differ", "clock_off", "clocks_leapt"], &words);
}

#[test]
fn a_recovered_part_without_this_node_is_critical_while_this_part_has_a_leader() {
    let mut cluster = ClusterFixture::new(3, 3);
    cluster.later_epoch = Some(LaterEpoch { node: NodeId(3), epoch: 7 });
    let words = ["n3 (10.0.3.10:7000) belongs to one that was recovered", "`portolan cluster recover --rejoin`"];
    cluster.check("two parts", &["later_epoch"], &words);
    cluster.without_leader().check("the node joins the other part", &["no_leader"], &[]);
}

#[test]
fn a_recovery_causes_a_notice_until_files_are_deleted_again() {
    let mut cluster = ClusterFixture::new(3, 3);
    let awaiting = |awaited: &[u64]| {
        Some(RecoveryRow { at_ms: 1, awaited: awaited.iter().copied().map(NodeId).collect(), until_ms: 86_400_000 })
    };
    cluster.recovery = awaiting(&[2, 3]);
    let words = ["n2 (10.0.2.10:7000), n3 (10.0.3.10:7000)", "`portolan cluster remove n2 --lost`"];
    cluster.check("missing members", &["recovery_unsettled"], &words);
    cluster.recovery = awaiting(&[]);
    let words = ["all members have returned", "until 2 January 1970, 00:00 UTC"];
    cluster.check("a day to push images again", &["recovery_unsettled"], &words);
    cluster.status.time.at_ms = 86_400_000;
    cluster.check("the end", &[], &[]);
}
