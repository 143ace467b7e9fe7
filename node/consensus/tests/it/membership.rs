//! Learners, silent nodes, and changes of the members.

use crate::cluster::{Cluster, deadline, digest, eventually, fast_config, wait_until_all_answer};
use portolan_consensus::voters::VoterPlanReason;
use portolan_consensus::{ConsensusConfig, Freshness};
use portolan_meta::command::{Admission, Command, DropReason, JoinCommand, MembershipCommand};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{MemberIntent, NodeRole, NodeState, TokenRow};
use portolan_meta::{membership, query};
use std::time::{Duration, Instant};

/// Time in which a new leader completes a change of the voters that the previous one has begun.
const COMPLETED_WITHIN: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_node_without_a_vote_becomes_a_learner_with_the_full_state() {
    let cluster = Cluster::start(3, 1, fast_config()).await;
    cluster.put(4, 1).await;
    assert!(cluster.has(4, 1) && cluster.has_now(4, 1).await);
    let status = cluster.node(4).consensus.status();
    assert_eq!(status.voters, [NodeId(1), NodeId(2), NodeId(3)]);
    assert_eq!(status.learners, [NodeId(4)]);
    eventually("the state of all nodes is known", || async {
        let status = cluster.node(4).consensus.status();
        status.nodes.values().all(|progress| progress.applied.is_some_and(|applied| applied > 0))
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_listed_nodes_become_learners_in_a_single_change() {
    let cluster = Cluster::start_voters(1, 20, fast_config()).await;
    let learners = || cluster.node(1).consensus.status().learners;
    eventually("the first learner", || async { !learners().is_empty() }).await;
    assert_eq!(learners(), (2..=21).map(NodeId).collect::<Vec<_>>());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_nodes_that_start_at_the_same_moment_get_the_state_and_their_votes() {
    // With frequent pings between so many nodes, a busy machine would have no time for anything else.
    let config = ConsensusConfig { ping_interval_ms: 1_000, housekeeping_interval_ms: 250, ..config() };
    let cluster = Cluster::start(1, 10, config).await;
    cluster.put(11, 1).await;
    for id in cluster.ids() {
        assert!(cluster.has_now(id, 1).await, "node {id}");
    }
    // Each node has its own region.
    wait_for_group(&cluster, 1, &cluster.ids().collect::<Vec<u64>>(), &[]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_node_becomes_down_then_out_and_after_an_answer_up() {
    let config = ConsensusConfig { down_after_ms: 1_500, out_after_ms: 4_000, ..fast_config() };
    let mut cluster = Cluster::start(3, 0, config).await;
    let leader = cluster.leader().await;
    let silent = cluster.ids().find(|id| *id != leader).expect("no follower");
    cluster.kill(silent).await;
    for state in [NodeState::Down, NodeState::Out] {
        eventually(&format!("{state:?}"), || async { state_of(&cluster, leader, silent) == state }).await;
    }
    cluster.run(silent).await;
    eventually("the node is up again", || async { state_of(&cluster, leader, silent) == NodeState::Up }).await;
    cluster.stop().await;
}

fn state_of(cluster: &Cluster, reader: u64, node: u64) -> NodeState {
    let row = cluster.node(reader).consensus.local().read(|view| query::node(view, NodeId(node)));
    row.expect("cannot read the state").expect("the node must have a row").state
}

/// Votes move as soon as their successors answer, and followers commit entries before the leader does.
fn config() -> ConsensusConfig {
    ConsensusConfig { promote_after_ms: 0, early_commit_rtt_ms: 0, ..fast_config() }
}

async fn set_intent(cluster: &Cluster, proposer: u64, node: u64, intent: MemberIntent) {
    let command = MembershipCommand::SetIntent { node: NodeId(node), intent, by: "admin".to_owned() };
    let outcome = cluster.node(proposer).consensus.propose(Command::Membership(command), deadline()).await;
    assert_eq!(outcome.expect("cannot commit the intent"), Outcome::Done);
}

/// Waits until a node reports exactly these voters and learners.
async fn wait_for_group(cluster: &Cluster, reader: u64, voters: &[u64], learners: &[u64]) {
    eventually(&format!("voters {voters:?} and learners {learners:?}"), || async {
        let status = cluster.node(reader).consensus.status();
        let is = |found: &[NodeId], expected: &[u64]| found.iter().map(|id| id.0).eq(expected.iter().copied());
        is(&status.voters, voters) && is(&status.learners, learners)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vote_of_a_drained_node_moves_and_can_return_after_the_drain() {
    let cluster = Cluster::start(3, 1, config()).await;
    set_intent(&cluster, 1, 3, MemberIntent::Draining).await;
    wait_for_group(&cluster, 1, &[1, 2, 4], &[3]).await;
    cluster.put(3, 1).await;
    set_intent(&cluster, 1, 3, MemberIntent::Member).await;
    set_intent(&cluster, 1, 4, MemberIntent::Draining).await;
    wait_for_group(&cluster, 1, &[1, 2, 3], &[4]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_voter_without_a_successor_votes_until_its_copies_have_moved() {
    let cluster = Cluster::start(3, 0, config()).await;
    for id in cluster.ids() {
        cluster.put(id, 1).await;
    }
    set_intent(&cluster, 1, 3, MemberIntent::Draining).await;
    let lacks_successor = VoterPlanReason::LacksSuccessor(vec![NodeId(3)]);
    eventually("the leader searches for a successor", || async {
        let mut plans = cluster.ids().filter_map(|id| cluster.node(id).consensus.voter_plan());
        plans.any(|plan| plan.next.is_none() && plan.reason == lacks_successor)
    })
    .await;
    // The file of the first blob.
    let (digest, store, file, reason) = (digest(1), StoreId(3), FileId(2), DropReason::Surplus);
    let command = Command::DropLocation { digest, store, file, reason };
    let outcome = cluster.node(3).consensus.propose(command, deadline()).await;
    assert_eq!(outcome.expect("cannot drop the copy"), Outcome::Done);
    wait_for_group(&cluster, 1, &[1, 2], &[3]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_leader_hands_over_and_leaves_the_group() {
    let cluster = Cluster::start(3, 1, config()).await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().filter(|id| *id != leader).collect();
    set_intent(&cluster, others[0], leader, MemberIntent::Removing).await;
    wait_for_group(&cluster, others[0], &others, &[]).await;
    // The group changes as soon as its entry is in the log, which may be before the state has the removal.
    let fresh = Freshness::Linearizable { deadline: deadline() };
    let view = cluster.node(others[0]).consensus.view(fresh).await.expect("no linearizable view");
    let removed = view.read(|view| membership::removed_node(view, NodeId(leader)));
    assert_eq!(removed.expect("cannot read the state").expect("the removal is recorded").by, "admin");
    // The view keeps the state open.
    drop(view);
    cluster.put(others[0], 1).await;
    assert!(cluster.has_now(others[2], 1).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vote_of_a_node_that_is_out_moves_so_that_another_one_may_fail() {
    let config = ConsensusConfig { down_after_ms: 1_500, out_after_ms: 3_000, ..config() };
    let mut cluster = Cluster::start(3, 1, config).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    cluster.kill(followers[0]).await;
    let mut voters = vec![leader, followers[1], 4];
    voters.sort_unstable();
    wait_for_group(&cluster, leader, &voters, &followers[..1]).await;
    cluster.kill(followers[1]).await;
    cluster.put(4, 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_completes_a_change_of_the_voters() {
    let mut cluster = Cluster::start(3, 1, config()).await;
    // As long as the successor seems silent, the leader only removes the vote, without a replacement.
    wait_until_all_answer(&cluster).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let (leaving, staying, successor) = (followers[0], followers[1], 4);
    // The first entry of the change needs a majority of the new voters, so the leader never writes the second one.
    let refuse_changes = |cluster: &Cluster, is_refused| {
        [staying, successor].into_iter().for_each(|id| cluster.node(id).transfers.refuse_group_changes(is_refused));
    };
    refuse_changes(&cluster, true);
    set_intent(&cluster, leader, leaving, MemberIntent::Draining).await;
    let status = |cluster: &Cluster, id| cluster.node(id).consensus.status();
    eventually("the old and the new voters decide together", || async { status(&cluster, leaving).voters.len() == 4 })
        .await;
    for id in [staying, successor] {
        assert_eq!(status(&cluster, id).voters.len(), 3, "node {id} must not have the first entry");
    }
    cluster.kill(leader).await;
    refuse_changes(&cluster, false);

    cluster.leader_among(&[leaving, staying, successor]).await;
    let elected = Instant::now();
    let mut voters = [leader, staying, successor];
    voters.sort_unstable();
    wait_for_group(&cluster, staying, &voters, &[leaving]).await;
    assert!(elected.elapsed() < COMPLETED_WITHIN, "{:?}", elected.elapsed());
    // Only the node that loses its vote had the first entry, and so was elected.
    eventually("a voter leads", || async {
        status(&cluster, staying).leader.is_some_and(|leader| leader != NodeId(leaving))
    })
    .await;
    cluster.put(staying, 1).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_join_token_is_a_learner_from_its_admission_to_its_removal() {
    let cluster = Cluster::start(3, 0, config()).await;
    let (id, secret_hash) = ("token".to_owned(), [7; 32]);
    let row = TokenRow {
        secret_hash,
        region: None,
        role: NodeRole::Full,
        names: None,
        replaces: None,
        live: false,
        uses_left: 1,
        ends_ms: u64::MAX,
        created_ms: 0,
        created_by: "admin".to_owned(),
    };
    let admission = Admission {
        token: id.clone(),
        secret_hash,
        key: [1; 32],
        name: "joined".to_owned(),
        region: "r1".to_owned(),
        zone: String::new(),
        role: NodeRole::Full,
        peer: "joined:7000".to_owned(),
    };
    let node = 1_025;
    for (command, expected) in [
        (JoinCommand::CreateToken { id, row }, Outcome::Done),
        (JoinCommand::AdmitNode(Box::new(admission)), Outcome::Admitted { node: NodeId(node) }),
    ] {
        let outcome = cluster.node(1).consensus.propose(Command::Join(command), deadline()).await;
        assert_eq!(outcome.expect("cannot commit the command"), expected);
    }
    wait_for_group(&cluster, 1, &[1, 2, 3], &[node]).await;
    set_intent(&cluster, 1, node, MemberIntent::Lost).await;
    wait_for_group(&cluster, 1, &[1, 2, 3], &[]).await;
    cluster.stop().await;
}
