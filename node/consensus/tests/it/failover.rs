//! The replacement of a leader before Raft's timers end.

use crate::cluster::{Cluster, eventually, fast_config, wait_until_all_answer};
use portolan_consensus::{ConsensusConfig, TimingProfile};
use portolan_meta::id::NodeId;
use std::time::Instant;

/// Its timers are so long that a busy machine does not reach them.
const PROFILE: TimingProfile = TimingProfile::Global;

async fn start() -> Cluster {
    let cluster = Cluster::start(3, 0, ConsensusConfig { profile: PROFILE, ..fast_config() }).await;
    wait_until_all_answer(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_closed_connections_is_replaced_before_the_timers_of_raft_end() {
    let (cluster, timing) = (start().await, PROFILE.timing());
    // Raft alone is never quicker, so one such election suffices.
    let timers = timing.election_max + timing.election_min - 2 * timing.heartbeat;
    for number in 0..3 {
        let leader = cluster.leader().await;
        let lost = Instant::now();
        cluster.isolate(leader);
        cluster.put(leader % 3 + 1, number).await;
        if lost.elapsed() < timers {
            return cluster.stop().await;
        }
        cluster.reconnect(leader);
    }
    panic!("each election took longer than {timers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_voter_that_loses_the_leader_causes_no_election() {
    let cluster = start().await;
    let leader = cluster.leader().await;
    let voter = if leader == 3 { 2 } else { 3 };
    let status = || cluster.node(voter).consensus.status();
    let term = status().term;
    cluster.cut(leader, voter);
    let silence_ms = u64::try_from(PROFILE.timing().leader_silence.as_millis()).expect("a few seconds");
    let is_silent = || status().nodes[&NodeId(leader)].last_seen_ms > Some(silence_ms);
    eventually("the voter has lost the leader", || std::future::ready(is_silent())).await;
    assert_eq!(status().term, term);
    cluster.stop().await;
}
