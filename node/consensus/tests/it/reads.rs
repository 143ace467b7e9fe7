//! Linearizable reads share round trips, need only one to the leader, and none on a single node.

use crate::cluster::{Cluster, deadline, fast_config, identity};
use futures::future::{FutureExt, join_all};
use portolan_consensus::{ConsensusConfig, Freshness};
use portolan_meta::id::NodeId;
use portolan_peer::ReadVote;
use std::sync::atomic::Ordering;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_reads_at_a_follower_share_round_trips() {
    let cluster = Cluster::start(3, 0, fast_config()).await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().find(|id| *id != leader).expect("no follower");
    let requests = &cluster.node(leader).read_index_requests;
    let before = requests.load(Ordering::SeqCst);
    let reads = (0..1_000).map(|_| {
        let fresh = Freshness::Linearizable { deadline: deadline() };
        cluster.node(follower).consensus.view(fresh)
    });
    for view in join_all(reads).await {
        assert!(view.is_ok());
    }
    let rounds = requests.load(Ordering::SeqCst) - before;
    assert!((1..=50).contains(&rounds), "1000 reads took {rounds} round trips");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_does_not_call_itself_for_a_read() {
    let cluster = Cluster::start(3, 0, fast_config()).await;
    let leader = cluster.leader().await;
    let counts = || cluster.node(leader).read_index_requests.load(Ordering::SeqCst);
    let before = counts();
    let fresh = Freshness::Linearizable { deadline: deadline() };
    assert!(cluster.node(leader).consensus.view(fresh).await.is_ok());
    assert_eq!(counts(), before);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vote_of_a_follower_confirms_the_leader_until_there_is_a_newer_one() {
    let cluster = Cluster::start(3, 1, ConsensusConfig { read_round_ms: 100, ..fast_config() }).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    // From now on, the leader gets no other answers than those in the requests.
    cluster.isolate(leader);
    let handler = cluster.node(leader).consensus.cluster_handler();
    let ask = async |from: u64, vote| handler.read_index(identity(from, 1), vote).await;
    let vote = ReadVote { term: cluster.node(leader).consensus.status().term, node: NodeId(leader) };
    assert!(ask(followers[0], Some(vote)).await.is_ok());
    assert!(ask(followers[0], None).await.is_err(), "without a vote, the leader must ask the other nodes");
    assert!(ask(4, Some(vote)).await.is_err(), "a learner has no vote");
    let next = NodeId(cluster.leader_among(&followers).await);
    for follower in followers {
        let vote = ReadVote { term: cluster.node(follower).consensus.status().term, node: next };
        assert!(ask(follower, Some(vote)).await.is_err(), "node {follower} has voted for a newer leader");
    }
    cluster.reconnect(leader);
    drop(handler);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_read_misses_an_acknowledged_write_while_the_leadership_moves() {
    check_reads_while_the_leadership_moves(fast_config()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_read_misses_an_early_commit_while_the_leadership_moves() {
    check_reads_while_the_leadership_moves(ConsensusConfig { early_commit_rtt_ms: 0, ..fast_config() }).await;
}

async fn check_reads_while_the_leadership_moves(config: ConsensusConfig) {
    let cluster = Cluster::start(3, 0, config).await;
    let term = cluster.node(1).consensus.status().term;
    for number in 1..=20 {
        let (writer, requester) = (number % 3 + 1, number / 3 % 3 + 1);
        let write_and_read = async {
            cluster.put(writer, number).await;
            let reads = cluster.ids().map(|reader| cluster.has_now(reader, number));
            assert_eq!(join_all(reads).await, [true; 3], "write {number}, at node {writer}");
        };
        // Some transfers fail, because the previous one has not ended for all nodes.
        let transfer = cluster.node(requester).consensus.transfer_leadership(None, deadline());
        let _ = tokio::join!(transfer, write_and_read);
    }
    let moved = cluster.node(1).consensus.status().term - term;
    assert!(moved >= 5, "the leadership moved only {moved} times");
    cluster.stop().await;
}

/// Whether a linearizable read at this node returns without waiting for anything.
fn reads_immediately(cluster: &Cluster, id: u64) -> bool {
    let fresh = Freshness::Linearizable { deadline: deadline() };
    cluster.node(id).consensus.view(fresh).now_or_never().is_some_and(|view| view.is_ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_waits_only_for_its_first_read() {
    let mut cluster = Cluster::start(1, 0, fast_config()).await;
    for number in 1..=2 {
        cluster.put(1, number).await;
        assert!(cluster.has_now(1, number).await);
        assert!(reads_immediately(&cluster, 1));
        cluster.kill(1).await;
        cluster.run(1).await;
        assert!(!reads_immediately(&cluster, 1), "the node may not have applied its whole log again");
        cluster.boot(1).await;
    }
    assert!(cluster.has_now(1, 2).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_learner_confirms_its_reads() {
    let cluster = Cluster::start(1, 1, fast_config()).await;
    for (number, writer, reader) in [(1, 1, 2), (2, 2, 1), (3, 1, 1), (4, 2, 2)] {
        cluster.put(writer, number).await;
        assert!(cluster.has_now(reader, number).await, "written at {writer}, read at {reader}");
    }
    // On a busy machine, the confirmation of one read can arrive before this thread looks for it.
    let all_immediate = (0..20).all(|_| reads_immediately(&cluster, 1));
    assert!(!all_immediate, "the learner may have applied an entry earlier than the leader");
    cluster.stop().await;
}
