//! A distant follower commits entries before the leader knows that they are committed.

use crate::cluster::{Cluster, eventually, fast_config};
use portolan_consensus::ConsensusConfig;
use std::time::Duration;
use tokio::time::timeout;

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_commits_before_the_leader_and_no_read_misses_that() {
    // Without a lower limit, all nodes count as distant.
    let cluster = Cluster::start(3, 0, ConsensusConfig { early_commit_rtt_ms: 0, ..fast_config() }).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = cluster.ids().filter(|id| *id != leader).collect();
    let withhold = |is_withheld| {
        for id in &followers {
            cluster.node(*id).transfers.withhold_answers(is_withheld);
        }
    };
    withhold(true);
    cluster.put(followers[0], 1).await;
    assert!(!cluster.has(leader, 1), "the leader has no answer yet");
    assert!(cluster.has_now(followers[1], 1).await);
    let read = timeout(Duration::from_millis(100), cluster.has_now(leader, 1)).await;
    assert!(read.is_err(), "a read at the leader must wait for the entry");
    withhold(false);
    assert!(cluster.has_now(leader, 1).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_gets_entries_again_after_a_pause_in_which_an_announcement_reached_the_limit_of_appends() {
    // An entry and its announcement reach this limit.
    let config = ConsensusConfig { early_commit_rtt_ms: 0, append_in_flight: 2, ..fast_config() };
    let cluster = Cluster::start(3, 0, config).await;
    let leader = cluster.leader().await;
    let follower = cluster.ids().find(|id| *id != leader).expect("the cluster has followers");
    // Several times, because the leader announces nothing if its fsync ends before it sends the entry.
    for number in [1, 3, 5] {
        cluster.node(follower).transfers.withhold_answers(true);
        cluster.put(leader, number).await;
        cluster.put(leader, number + 1).await;
        eventually("another stream of appends", || async { cluster.has(follower, number + 1) }).await;
        cluster.node(follower).transfers.withhold_answers(false);
        let applied = || cluster.node(leader).consensus.status().nodes.values().all(|node| node.lag == Some(0));
        eventually("the leader has all answers", || async { applied() }).await;
    }
    cluster.stop().await;
}
