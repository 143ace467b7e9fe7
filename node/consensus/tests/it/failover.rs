//! The replacement of a leader before Raft's timers end.

use crate::cluster::{Cluster, TIMEOUT, commit, deadline, eventually, fast_config, wait_until_all_answer};
use portolan_consensus::{
    ConsensusConfig, Freshness, IneligibleReason, LeadershipTransferError, ReadBarrierError, TimingProfile,
};
use portolan_meta::command::{Command, MembershipCommand};
use portolan_meta::id::NodeId;
use portolan_meta::row::VoterSettingsRow;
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

/// Fails if the leadership moves during ten rounds of pings, in which the leader reconsiders it many times.
async fn check_no_transfer(cluster: &Cluster, leader: u64) {
    let status = || cluster.node(leader).consensus.status();
    let term = status().term;
    let since_ping = || status().nodes[&NodeId(leader % 3 + 1)].last_seen_ms;
    for _ in 0..10 {
        let mut before = since_ping();
        eventually("the next ping", || {
            let now = since_ping();
            std::future::ready(now < std::mem::replace(&mut before, now))
        })
        .await;
    }

    assert_eq!((cluster.leader().await, status().term), (leader, term));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_write_hands_over_only_to_a_voter_that_can() {
    let cluster =
        Cluster::start(3, 0, ConsensusConfig { profile: PROFILE, promote_after_ms: 0, ..fast_config() }).await;
    wait_until_all_answer(&cluster).await;
    // Each node has its own region, so node 3 is the last choice.
    let preferred_regions = vec!["r1".to_owned(), "r2".to_owned()];
    let settings = VoterSettingsRow { preferred_regions, ..VoterSettingsRow::default() };
    let command = Command::Membership(MembershipCommand::SetVoterSettings { settings, expected: None });
    cluster.node(1).consensus.propose(command, deadline()).await.expect("cannot set the preferred regions");
    eventually("the preferred node leads", || async { cluster.leader().await == 1 }).await;

    for id in [3, 2, 1] {
        cluster.node(id).consensus.set_short_of_space(true);
    }
    check_no_transfer(&cluster, 1).await;

    cluster.node(3).consensus.set_short_of_space(false);
    eventually("the writable node leads", || async { cluster.leader().await == 3 }).await;
    let refusal = cluster.node(2).consensus.transfer_leadership(Some(NodeId(1)), deadline()).await;
    assert!(matches!(refusal, Err(LeadershipTransferError::Ineligible { why: IneligibleReason::CannotWrite, .. })));
    check_no_transfer(&cluster, 3).await;

    cluster.node(1).consensus.set_short_of_space(false);
    eventually("the preferred node leads again", || async { cluster.leader().await == 1 }).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_raft_has_failed_ends_its_waits_and_fails_its_pings() {
    let cluster = start().await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let consensus = &cluster.node(leader).consensus;
    let late = deadline() + TIMEOUT;

    // A closed log refuses the next append, as a failing disk does.
    cluster.node(leader).log.close();
    let read = async {
        consensus.propose(commit(leader, 1), late).await.expect_err("the log is closed");
        consensus.view(Freshness::Linearizable { deadline: late }).await
    };
    let waits = futures::future::join(consensus.wait_applied(u64::MAX, late), read);
    let (is_applied, view) = tokio::time::timeout(TIMEOUT, waits).await.expect("the node still waits");
    assert!(!is_applied);
    assert!(matches!(view, Err(ReadBarrierError::Stopped)));

    assert!(cluster.node(follower).peers.ping(NodeId(leader), TIMEOUT).await.is_err());
    cluster.put(follower, 2).await;
    cluster.stop().await;
}
