//! Leadership transfer on request. Any node takes the request, but the leader decides, because only the leader knows
//! how complete the log of each voter is. It answers once another node leads.
//!
//! During a transfer the leader accepts no writes and sends no heartbeats. If the target cannot take over, the cluster
//! has to wait for an election. So the leader pings the target first.

use crate::encoding::types::index_of;
use crate::encoding::{decode, encode, own_records};
use crate::error::{IneligibleReason, LeadershipTransferError};
use crate::group::RaftGroup;
use crate::members::voters::LeaderRank;
use crate::reports::ping_reports::STALLED;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use portolan_meta::id::NodeId;
use portolan_meta::level::{UNWRITABLE_SUCCESSORS, level};
use portolan_meta::membership::voter_settings;
use portolan_meta::query;
use portolan_meta::row::{NodeRow, VoterSettingsRow};
use portolan_meta::view::ViewError;
use portolan_peer::{CallSide, PeerError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Most log entries that the target may lack. It has to receive them all within an election timeout before it can be
/// elected.
pub(crate) const MAX_MISSING_ENTRIES: u64 = 1_000;

/// Heartbeat intervals that the target gets in addition to an election timeout.
const EXTRA_HEARTBEATS: u32 = 2;

/// Attempts to transfer the leadership. The target may lose its election, for instance to a voter that has not heard of
/// the transfer yet. The number is low because each attempt interrupts writes, even if its answer is lost.
const MAX_ATTEMPTS: u32 = 3;

/// Result of a leadership transfer. Both nodes are the same if the requested node already led.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadershipTransfer {
    /// The leader before the transfer.
    pub before: NodeId,
    /// The leader now.
    pub leader: NodeId,
}

/// Request to the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LeadershipTransferRequest {
    /// The next leader; `None` for the most suitable voter.
    pub(crate) to: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum LeadershipTransferReply {
    Done(LeadershipTransfer),
    Unfit(NodeId, IneligibleReason),
    // The name in messages.
    #[serde(rename = "Nobody")]
    NoCandidate,
    NotTaken,
}

own_records!(LeadershipTransferRequest, LeadershipTransferReply);

/// See [`crate::Consensus::transfer_leadership`].
///
/// Not an `async fn`: each crate that awaits one compiles its body again.
pub(crate) fn transfer_leadership(
    group: &RaftGroup,
    to: Option<NodeId>,
    deadline: Instant,
) -> BoxFuture<'_, Result<LeadershipTransfer, LeadershipTransferError>> {
    Box::pin(transfer_until(group, to, deadline))
}

async fn transfer_until(
    group: &RaftGroup,
    to: Option<NodeId>,
    deadline: Instant,
) -> Result<LeadershipTransfer, LeadershipTransferError> {
    // The first leader that did not confirm the transfer, but may have made it.
    let mut unanswered = None;
    let mut attempts = 0;
    loop {
        let Some(leader) = group.wait_leader(deadline).await else { return Err(failure(unanswered)) };
        if let Some(before) = unanswered.filter(|before| *before != leader)
            && to.is_none_or(|to| to == leader)
        {
            return Ok(LeadershipTransfer { before, leader });
        }
        let is_unconfirmed = match ask(group, leader, LeadershipTransferRequest { to }, deadline).await {
            Ok(LeadershipTransferReply::Done(LeadershipTransfer { before, leader })) => {
                let done = LeadershipTransfer { before: unanswered.unwrap_or(before), leader };
                // This node must know the new leader too, before its next caller asks.
                group.wait_led_by(done.leader, deadline).await;
                return Ok(done);
            }
            Ok(LeadershipTransferReply::Unfit(node, why)) => {
                return Err(LeadershipTransferError::Ineligible { node, why });
            }
            Ok(LeadershipTransferReply::NoCandidate) => return Err(LeadershipTransferError::NoCandidate),
            Ok(LeadershipTransferReply::NotTaken) => true,
            Err(PeerError::Malformed(error)) => {
                let name = group.peers.name(leader);
                tracing::info!(error, peer = %leader, name, "the leader does not support leadership transfer");
                return Err(LeadershipTransferError::Unsupported { node: leader });
            }
            Err(error) => {
                tracing::debug!(%error, peer = %leader, "the outcome of the leadership transfer is unknown");
                let is_unconfirmed = may_have_succeeded(&error);
                if is_unconfirmed && attempts + 1 < MAX_ATTEMPTS {
                    // The leader may be in the middle of the transfer. An earlier retry would make it transfer twice.
                    let retry_at = deadline.min(Instant::now() + takeover_timeout(group));
                    let _ = timeout_at(retry_at, group.wait_leader_gone(leader)).await;
                }
                is_unconfirmed
            }
        };
        if is_unconfirmed {
            unanswered.get_or_insert(leader);
            attempts += 1;
        }
        let pause = Duration::from_millis(group.config.retry_pause_ms);
        if attempts == MAX_ATTEMPTS || Instant::now() + pause >= deadline {
            return Err(failure(unanswered));
        }
        sleep(pause).await;
    }
}

/// Returns the error of a request that no leader has confirmed.
fn failure(unanswered: Option<NodeId>) -> LeadershipTransferError {
    if unanswered.is_some() { LeadershipTransferError::Unconfirmed } else { LeadershipTransferError::NoLeader }
}

/// Time in which the target must become the leader.
fn takeover_timeout(group: &RaftGroup) -> Duration {
    let timing = group.config.profile.timing();
    timing.election_max + timing.heartbeat * EXTRA_HEARTBEATS
}

async fn ask(
    group: &RaftGroup,
    leader: NodeId,
    request: LeadershipTransferRequest,
    deadline: Instant,
) -> Result<LeadershipTransferReply, PeerError> {
    if leader == group.node {
        return transfer(group, request).await;
    }
    let request = encode(&request).map_err(|error| PeerError::Malformed(error.to_string()))?;
    let timeout = deadline.saturating_duration_since(Instant::now());
    let reply = group.peers.request_leadership_transfer(leader, request.into(), timeout).await?;
    // The leader has answered, so it may have transferred the leadership, even if this version cannot decode the
    // answer.
    decode(&reply).map_err(|error| PeerError::Remote(format!("cannot decode the response: {error}")))
}

/// Whether the leader may have transferred the leadership although the call failed.
fn may_have_succeeded(error: &PeerError) -> bool {
    match error {
        PeerError::NotLeader { .. }
        | PeerError::UnknownNode(_)
        | PeerError::NoIdentity
        | PeerError::Starting
        | PeerError::Refused { by: CallSide::Peer, .. }
        | PeerError::NotFound
        | PeerError::Busy
        | PeerError::Malformed(_) => false,
        PeerError::Refused { by: CallSide::ThisNode, .. }
        | PeerError::Unreachable(_)
        | PeerError::Deadline
        | PeerError::Corrupt { .. }
        | PeerError::Remote(_)
        | PeerError::Stopped => true,
    }
}

/// On the leader, transfers the leadership and waits until another node leads.
pub(crate) async fn transfer(
    group: &RaftGroup,
    request: LeadershipTransferRequest,
) -> Result<LeadershipTransferReply, PeerError> {
    let before = group.raft_status();
    if !group.leads() {
        return Err(PeerError::NotLeader { leader: group.leader() });
    }
    let target = match request.to {
        Some(to) if to == group.node => {
            return Ok(LeadershipTransferReply::Done(LeadershipTransfer { before: to, leader: to }));
        }
        Some(to) => match check_eligibility(group, to).await {
            Ok(_) => to,
            Err(why) => return Ok(LeadershipTransferReply::Unfit(to, why)),
        },
        None => match best_candidate(group).await {
            Some(target) => target,
            None => return Ok(LeadershipTransferReply::NoCandidate),
        },
    };
    let name = group.peers.name(target);
    tracing::info!(peer = %target, name, "transferring the leadership");
    let stopped = |error: openraft::errors::Fatal<_>| PeerError::Remote(error.to_string());
    group.raft.trigger().transfer_leader(target.0).await.map_err(stopped)?;
    match group.wait_leader_after(before.term, Instant::now() + takeover_timeout(group)).await {
        Some(leader) if leader == target || (request.to.is_none() && leader != group.node) => {
            Ok(LeadershipTransferReply::Done(LeadershipTransfer { before: group.node, leader }))
        }
        other => {
            tracing::warn!(peer = %target, name, leader = ?other, "the node did not become the leader in time");
            Ok(LeadershipTransferReply::NotTaken)
        }
    }
}

/// Returns the voter with the best rank, of those that answer within a heartbeat interval, or else the first one that
/// answers later. Of several, it is the one that lacks the fewest log entries. All are pinged at the same time, because
/// a leader that stops cannot wait for a silent one.
async fn best_candidate(group: &RaftGroup) -> Option<NodeId> {
    let ranks = ranks(group);
    let others = voters(group).into_iter().filter(|node| *node != group.node);
    let checks = others.map(|node| async move { (check_eligibility(group, node).await, node) });
    let mut checks: FuturesUnordered<_> = checks.collect();
    let deadline = Instant::now() + group.config.profile.timing().heartbeat;
    let mut candidates = BTreeSet::new();
    while let Ok(Some((missing, node))) = timeout_at(deadline, checks.next()).await {
        candidates.extend(missing.map(|missing| (ranks.get(&node).copied(), missing, node)));
    }
    while candidates.is_empty()
        && let Some((missing, node)) = checks.next().await
    {
        candidates.extend(missing.map(|missing| (ranks.get(&node).copied(), missing, node)));
    }
    candidates.first().map(|(_, _, node)| *node)
}

/// Returns the rank of each node that has started.
fn ranks(group: &RaftGroup) -> BTreeMap<NodeId, LeaderRank> {
    let read = group.state.read(|view| Ok::<_, ViewError>((query::nodes(view)?, voter_settings(view)?)));
    match read {
        Ok((rows, VoterSettingsRow { preferred_regions, .. })) => {
            let rank = |row: &NodeRow| (row.id, LeaderRank::new(row.role, &row.region, &preferred_regions));
            rows.iter().map(rank).collect()
        }
        Err(error) => {
            tracing::error!(%error, "cannot read the roles and the regions of the nodes from the state");
            BTreeMap::new()
        }
    }
}

/// Returns how many entries a node lacks, if it can become the leader now.
async fn check_eligibility(group: &RaftGroup, node: NodeId) -> Result<u64, IneligibleReason> {
    if !voters(group).contains(&node) {
        return Err(IneligibleReason::NoVote);
    }
    let timeout = Duration::from_millis(group.config.ping_timeout_ms);
    let deadline = Instant::now() + timeout;
    let reply = group.peers.ping(node, timeout).await.map_err(|error| {
        tracing::debug!(%error, peer = %node, "skipping an unreachable node in the leadership transfer");
        IneligibleReason::Silent
    })?;
    // It could not store its vote, and writes would wait for the election.
    if reply.failures.contains_key(STALLED) {
        // The request may come from a node of 0.4, which cannot decode the exact reason.
        if !group.state.read(level).is_ok_and(|level| level >= UNWRITABLE_SUCCESSORS) {
            return Err(IneligibleReason::Behind { entries: missing_entries(group, node) });
        }
        return Err(IneligibleReason::CannotWrite);
    }
    match wait_for_missing_entries(group, node, deadline).await {
        entries if entries > MAX_MISSING_ENTRIES => Err(IneligibleReason::Behind { entries }),
        entries => Ok(entries),
    }
}

/// Like [`missing_entries`], but waits for the first report of the node's log, which a new leader does not have yet.
async fn wait_for_missing_entries(group: &RaftGroup, node: NodeId, deadline: Instant) -> u64 {
    let mut metrics = group.raft.metrics();
    let reported = async {
        loop {
            let matched = metrics.borrow_watched().replication.as_ref().and_then(|all| all.get(&node.0).copied());
            if matched.flatten().is_some() || metrics.changed().await.is_err() {
                return;
            }
        }
    };
    // After a timeout the node counts as lacking the whole log.
    let _ = timeout_at(deadline, reported).await;
    missing_entries(group, node)
}

fn voters(group: &RaftGroup) -> Vec<NodeId> {
    group.raft.metrics().borrow_watched().membership_config.membership().voter_ids().map(NodeId).collect()
}

/// Returns how many entries of this leader's log a node may lack.
pub(crate) fn missing_entries(group: &RaftGroup, node: NodeId) -> u64 {
    let metrics = group.raft.metrics();
    let metrics = metrics.borrow_watched();
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&node.0)).copied().flatten();
    metrics.last_log_index.unwrap_or(0).saturating_sub(index_of(matched))
}
