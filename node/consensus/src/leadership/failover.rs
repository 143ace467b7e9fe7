//! Replaces a failed leader before Raft's timers would.
//!
//! openraft waits for the lease of the leader and then for an election timeout, although a closed port is known within
//! one ping. So a voter that has lost its leader asks the others whether they have too. If a majority has, the one with
//! the longest log takes over as in a leadership transfer, which overrides the leases.
//!
//! The question replaces the pre-vote: it changes nothing, so a single voter with a bad link disturbs nobody. The
//! election itself is Raft's, and no read relies on the lease of a leader, so a wrong suspicion costs only time. Raft's
//! timers remain for all other cases, such as voters of a version without the question.

use crate::encoding;
use crate::encoding::types::{LogId, Vote};
use crate::group::RaftGroup;
use crate::leadership::leadership_transfer::{self, LeadershipTransferReply, LeadershipTransferRequest};
use crate::quorum::early_commit::is_majority;
use futures::future::join_all;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use portolan_meta::id::NodeId;
use portolan_peer::{PeerError, PeerQuestion, QuestionHandlers};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Asks a voter whether it has lost its leader.
#[derive(Serialize, Deserialize)]
struct LeaderLossQuestion {}

impl PeerQuestion for LeaderLossQuestion {
    const TOPIC: &'static str = "leader_loss";
    type Answer = Option<LeaderLoss>;
}

/// The position of a voter that has lost its leader.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct LeaderLoss {
    #[serde(with = "encoding")]
    leader: Vote,
    #[serde(with = "encoding")]
    last_entry: Option<LogId>,
}

pub(crate) fn answer(group: &Arc<RaftGroup>, handlers: &mut QuestionHandlers) {
    handlers.add(group, async |group, _, LeaderLossQuestion {}| Ok(own_loss(&group).await));
}

pub(crate) async fn run(group: Arc<RaftGroup>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if group.leads() && !group.can_write(group.node) {
            step_down(&group).await;
        } else if let Some(loss) = own_loss(&group).await {
            take_over(&group, loss).await;
        }
    }
}

/// A leader is lost if it answers no pings for long, even if its appends still arrive: proposals and reads use the
/// connections that this node opens. A shorter silence may be lost packets or a pause. But a closed connection is
/// evidence, so one missed heartbeat suffices then.
async fn own_loss(group: &RaftGroup) -> Option<LeaderLoss> {
    let leader = group.leader().filter(|leader| *leader != group.node)?;
    let (health, timing) = (group.peers.health(), group.config.profile.timing());
    let is_closed = matches!(health.last_error(leader), Some(PeerError::Unreachable(_) | PeerError::Starting));
    let limit = if is_closed { timing.heartbeat * 5 / 4 } else { timing.leader_silence };
    if health.since_answer(leader) < limit || !group.has_vote() || group.is_stalled() {
        return None;
    }

    let is_silent = health.since_answer(leader) >= timing.leader_silence;
    let lost = group.raft.with_raft_state(move |state| {
        let vote = *state.vote_ref();
        let is_overdue = is_silent || state.last_leader_contact().is_some_and(|at| at.elapsed() >= limit);
        (is_overdue && vote.committed && vote.leader_id.node_id == leader.0).then_some(vote)
    });
    let leader = lost.await.ok()??;
    Some(LeaderLoss { leader, last_entry: group.raft.data_metrics().borrow_watched().last_log })
}

async fn take_over(group: &RaftGroup, own: LeaderLoss) {
    let (voters, leader) = (group.synced.voters(), NodeId(own.leader.leader_id.node_id));
    let mut others: BTreeSet<NodeId> = voters.iter().flatten().copied().map(NodeId).collect();
    others.retain(|node| ![group.node, leader].contains(node) && !group.peers.health().is_silent(*node));
    let within = group.config.profile.timing().election_min;
    let ask = |node| async move {
        let loss = group.peers.ask(node, &LeaderLossQuestion {}, within).await.ok()??;
        (loss.leader == own.leader).then_some((node, loss.last_entry))
    };
    let answers = join_all(others.into_iter().map(ask)).await.into_iter().flatten();
    // The leader may still append. With its earlier position, each voter would find the logs of the others longer.
    let last_entry = group.raft.data_metrics().borrow_watched().last_log;
    if successor(&voters, &answers.chain([(group.node, last_entry)]).collect()) != Some(group.node) {
        return;
    }
    let name = group.peers.name(leader);
    tracing::info!(peer = %leader, name, "a majority of the voters has lost the leader; starting an election");
    // Raft ignores the request if this node has voted since.
    let result = group.raft.handle_transfer_leader(TransferLeaderRequest::new(own.leader, group.node.0, None)).await;
    if !matches!(result, Ok(Ok(()))) {
        tracing::debug!(?result, "did not start the election");
    }
}

/// Selects the candidate among the voters that have lost the leader, by the ends of their logs. Of two candidates in
/// one term, Raft prefers the higher id too.
fn successor(voters: &[BTreeSet<u64>], ends: &BTreeMap<NodeId, Option<LogId>>) -> Option<NodeId> {
    let (best, _) = ends.iter().max_by_key(|(node, end)| (**end, **node))?;
    is_majority(voters, |node| ends.contains_key(&node)).then_some(*best)
}

/// Passes on the leadership of a node that cannot write.
///
/// If its disk is stalled, its heartbeats prevent an election, but each write needs one more follower, and all of them
/// stop once the queue of the log is full. If its disk lacks space or inodes, Raft works until RocksDB needs more of them.
/// Then Raft stops, and it is too late for a transfer.
async fn step_down(group: &RaftGroup) {
    // A process that was paused finds its sync overdue, but the next one is quick.
    sleep(Duration::from_millis(group.config.housekeeping_interval_ms)).await;
    if group.can_write(group.node) {
        return;
    }

    match leadership_transfer::transfer(group, LeadershipTransferRequest { to: None }).await {
        Ok(LeadershipTransferReply::Done(done)) => {
            let name = group.peers.name(done.leader);
            tracing::warn!(peer = %done.leader, name, "the disk is stalled or full; transferred the leadership");
        }
        result => {
            tracing::warn!(?result, "the disk is stalled or full, but no other voter has taken over the leadership");
            sleep(Duration::from_millis(group.config.down_after_ms)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, LogId, NodeId, successor};
    use crate::encoding::types::LeaderId;

    #[test]
    fn the_longest_log_of_a_majority_takes_over() {
        let check = |voters: &[&[u64]], ends: &[(u64, u64)]| {
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            let entry = |index| Some(LogId::new(LeaderId { term: 1, node_id: 1 }, index));
            successor(&voters, &ends.iter().map(|&(node, index)| (NodeId(node), entry(index))).collect())
        };
        assert_eq!(check(&[&[1, 2, 3]], &[(2, 9)]), None);
        assert_eq!(check(&[&[1, 2, 3]], &[(2, 9), (3, 8)]), Some(NodeId(2)));
        assert_eq!(check(&[&[1, 2, 3]], &[(2, 9), (3, 9)]), Some(NodeId(3)));
        assert_eq!(check(&[&[1, 2, 3], &[1, 2, 3, 4, 5]], &[(2, 9), (3, 9)]), None);
    }
}
