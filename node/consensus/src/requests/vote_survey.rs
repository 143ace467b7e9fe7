//! Collects the answers for `read_quorum`: from the leader and the nearest voters, and from the others if that fails.

use crate::group::RaftGroup;
use crate::quorum::early_commit::is_majority;
use crate::quorum::read_quorum::{ReportedVote, confirmed_index};
use crate::quorum::read_vote::LeaderPosition;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use portolan_meta::id::NodeId;
use portolan_peer::{PeerError, PeerQuestion, QuestionHandlers};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Delay beyond the usual round trip after which all voters are asked.
const HEDGE_AFTER: Duration = Duration::from_millis(50);

#[derive(Serialize, Deserialize)]
struct VoteQuestion {}

impl PeerQuestion for VoteQuestion {
    const TOPIC: &'static str = "read_index";
    type Answer = ReportedVote;
}

pub(crate) fn answer(group: &Arc<RaftGroup>, handlers: &mut QuestionHandlers) {
    handlers.add(group, async |group, _, VoteQuestion {}| own_vote(&group).await.ok_or(PeerError::Stopped));
}

async fn own_vote(group: &RaftGroup) -> Option<ReportedVote> {
    let (node, announced) = (group.node, group.synced.announced());
    let reported = group.raft.with_raft_state(move |state| {
        let mut reported = LeaderPosition::new(node, state, announced).report();
        // A restarted leader has its vote, but not what it had committed and announced.
        reported.offer.take_if(|_| state.server_state != ServerState::Leader);
        reported
    });
    reported.await.ok()
}

async fn vote_of(group: &Arc<RaftGroup>, node: NodeId, round: Duration) -> (NodeId, Option<ReportedVote>) {
    if node == group.node {
        return (node, own_vote(group).await);
    }
    // A peer closes a connection on which many calls are cancelled.
    let peers = Arc::clone(&group.peers);
    (node, group.complete(async move { peers.ask(node, &VoteQuestion {}, round).await.ok() }).await.flatten())
}

/// Returns a read index for the reads that have begun by now.
pub(crate) async fn confirm(group: &Arc<RaftGroup>, leader: NodeId, round: Duration) -> Option<u64> {
    let mut voters = group.synced.voters();
    let (mut asked, rtt) = nearest_quorum(group, leader, &voters);
    let mut calls: FuturesUnordered<_> = asked.iter().map(|node| vote_of(group, *node, round)).collect();
    let (hedge_at, mut answers, mut asks_all) = (Instant::now() + rtt + HEDGE_AFTER, BTreeMap::new(), false);
    while !calls.is_empty() {
        tokio::select! {
            biased;
            Some((node, answer)) = calls.next() => {
                if node == leader {
                    voters.clone_from(&answer.as_ref()?.offer.as_ref()?.voters);
                }
                asks_all |= answer.is_none() || calls.is_empty();
                answers.extend(answer.map(|answer| (node, answer)));
            }
            () = sleep_until(hedge_at), if !asks_all => asks_all = true,
        }
        if let Some(index) = confirmed_index(&answers) {
            return Some(index);
        }
        let further = voters.iter().flatten().copied().map(NodeId).filter(|node| asks_all && asked.insert(*node));
        calls.extend(further.map(|node| vote_of(group, node, round)));
    }
    None
}

/// The leader with the nearest voters that complete a majority, and the longest round trip to them.
fn nearest_quorum(group: &RaftGroup, leader: NodeId, voters: &[BTreeSet<u64>]) -> (BTreeSet<NodeId>, Duration) {
    let health = group.peers.health();
    let rtt = |node: NodeId| health.contact(node).and_then(|contact| contact.rtt).unwrap_or_default();
    let mut nearest: Vec<NodeId> = voters.iter().flatten().copied().map(NodeId).collect();
    nearest.sort_by_cached_key(|node| (*node != group.node, health.is_silent(*node), rtt(*node)));
    let mut chosen = BTreeSet::from([leader]);
    for node in nearest {
        if !is_majority(voters, |voter| chosen.contains(&voter)) {
            chosen.insert(node);
        }
    }
    let longest = chosen.iter().copied().map(rtt).max().unwrap_or_default();
    (chosen, longest)
}
