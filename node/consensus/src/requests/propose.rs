//! Proposals: each command gets a key, is sent to the leader until its outcome is known, and must be applied on this
//! node before the call returns.

use crate::error::ProposeError;
use crate::group::{ProposalResult, RaftGroup};
use crate::metrics;
use crate::requests::sequencer::{ProposalKeyGuard, Sequencer};
use portolan_meta::codec;
use portolan_meta::command::{Command, Proposal};
use portolan_meta::id::NodeId;
use portolan_meta::limits::LOG_ENTRY_BYTES;
use portolan_meta::outcome::Outcome;
use portolan_peer::{CallSide, PeerError, ProposeCall};
use portolan_sabotage::Sabotage;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{Instrument, debug_span};

pub(crate) struct Proposer {
    group: Arc<RaftGroup>,
    sequencer: Arc<Sequencer>,
    permits: Arc<Semaphore>,
}

/// Permits a proposal, until all calls for it have ended.
type ProposalPermit = Arc<OwnedSemaphorePermit>;

impl Proposer {
    pub(crate) fn new(group: Arc<RaftGroup>, incarnation: u64) -> Self {
        let permits = Arc::new(Semaphore::new(group.config.max_proposals.get()));
        let sequencer = Sequencer::new(group.node, incarnation);
        Self { group, sequencer, permits }
    }

    /// See [`crate::Consensus::next_proposal`].
    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequencer.next_sequence()
    }

    /// See [`crate::Consensus::propose`].
    pub(crate) async fn propose(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let start = Instant::now();
        let span = debug_span!("propose", command = command.name());
        let result = tokio::select! {
            biased;
            () = self.group.stopping.cancelled() => Err(ProposeError::Stopped),
            result = self.run(command, deadline).instrument(span) => result,
        };
        metrics::proposed(start.elapsed(), &result);
        result
    }

    async fn run(&self, command: Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let permit = timeout_at(deadline, Arc::clone(&self.permits).acquire_owned()).await;
        let permit = permit.map_err(|_| ProposeError::NoLeader)?.map_err(|_| ProposeError::Stopped)?;
        let permit = ProposalPermit::new(permit);
        let mut key_guard = self.reserve_key(deadline).await?;
        let mut proposal = Proposal { key: key_guard.key, at_ms: u64::MAX, command };
        check_size(&proposal)?;
        let mut was_sent = false;
        loop {
            let give_up = if was_sent { ProposeError::Deadline } else { ProposeError::NoLeader };
            let Some(leader) = self.group.wait_leader(deadline).await else { return Err(give_up) };
            let mut until = deadline;
            if portolan_sabotage::is(Sabotage::RetryUnderNewSequence) && !was_sent {
                // Sabotaged: the first attempt gets too little time, and the next one another key.
                until = deadline.min(Instant::now() + Duration::from_millis(20));
            }
            match attempt(&self.group, leader, &mut proposal, until, &permit).await {
                ProposalResult::Applied { index, outcome } => {
                    if portolan_sabotage::is(Sabotage::NoDedupe) {
                        repeat_later(&self.group, leader, proposal, permit);
                    }
                    let seen = self.group.wait_applied(index, deadline).await;
                    return if seen { Ok(outcome) } else { Err(ProposeError::Deadline) };
                }
                ProposalResult::NotAccepted { .. } => {}
                ProposalResult::Unknown => {
                    was_sent = true;
                    if portolan_sabotage::is(Sabotage::RetryUnderNewSequence) {
                        key_guard = self.reserve_key(deadline).await?;
                        proposal.key = key_guard.key;
                    }
                }
                ProposalResult::Stopped => return Err(ProposeError::Stopped),
            }
            if !self.pause(deadline).await {
                return Err(if was_sent { ProposeError::Deadline } else { ProposeError::NoLeader });
            }
        }
    }

    async fn reserve_key(&self, deadline: Instant) -> Result<ProposalKeyGuard, ProposeError> {
        loop {
            if let Some(key_guard) = self.sequencer.reserve_key() {
                return Ok(key_guard);
            }
            if !self.pause(deadline).await {
                return Err(ProposeError::NoLeader);
            }
        }
    }

    /// Waits before the next attempt. A new leader refuses proposals for a moment, and replacing a lost one takes an
    /// election; a short pause suits both. Returns false if the deadline leaves no time for it.
    async fn pause(&self, deadline: Instant) -> bool {
        let pause = Duration::from_millis(self.group.config.retry_pause_ms);
        if Instant::now() + pause >= deadline {
            return false;
        }
        sleep(pause).await;
        true
    }
}

/// Writes a proposal through the leader, which may be this node.
async fn attempt(
    group: &Arc<RaftGroup>,
    leader: NodeId,
    proposal: &mut Proposal,
    deadline: Instant,
    permit: &ProposalPermit,
) -> ProposalResult {
    if leader == group.node {
        return group.write(proposal, deadline).await;
    }
    let call = ProposeCall { proposal: codec::encode_proposal(proposal).into() };
    if group.is_distant(leader) {
        // In a box, so that other proposals do not carry its state.
        let permit = Arc::clone(permit);
        return Box::pin(forward_until_applied(group, leader, call, proposal.key.sequence, deadline, permit)).await;
    }
    forward(group, leader, call, deadline).await
}

/// Sends a proposal to a distant leader. Returns the outcome as soon as this node has applied the proposal, which may
/// be before the leader does.
async fn forward_until_applied(
    group: &Arc<RaftGroup>,
    leader: NodeId,
    call: ProposeCall,
    sequence: u64,
    deadline: Instant,
    permit: ProposalPermit,
) -> ProposalResult {
    let mut applied = group.notifier.outcomes.wait_for(sequence);
    let shared = Arc::clone(group);
    let forwarded = async move {
        let _permit = permit;
        forward(&shared, leader, call, deadline).await
    };
    tokio::select! {
        biased;
        // The call continues. If it were cancelled, the answer would arrive for a closed HTTP/2 stream, and too many of
        // these end the connection.
        Some((index, outcome)) = applied.receive() => ProposalResult::Applied { index, outcome },
        result = group.complete(forwarded) => result.unwrap_or(ProposalResult::Unknown),
    }
}

/// Sends a proposal to the leader, and returns its answer.
async fn forward(group: &RaftGroup, leader: NodeId, call: ProposeCall, deadline: Instant) -> ProposalResult {
    let timeout = deadline.saturating_duration_since(Instant::now());
    let span = debug_span!("forward", peer = %leader);
    let reply = tokio::select! {
        reply = group.peers.propose(leader, call, timeout).instrument(span) => reply,
        // The call may hang for as long as the host of the old leader is silent, although a new leader is known.
        () = group.wait_leader_gone(leader) => return ProposalResult::Unknown,
    };
    match reply {
        Ok(reply) => match codec::decode_outcome(&reply.outcome) {
            Ok(outcome) => ProposalResult::Applied { index: reply.index, outcome },
            Err(error) => {
                tracing::error!(%error, peer = %leader, "cannot decode the response of the leader");
                ProposalResult::Unknown
            }
        },
        Err(error) => result_of_error(leader, &error),
    }
}

/// Sabotaged: the network delivers a proposal again later. This is harmless as long as the state machine recognizes
/// applied proposals.
fn repeat_later(group: &Arc<RaftGroup>, leader: NodeId, mut proposal: Proposal, permit: ProposalPermit) {
    let group = Arc::clone(group);
    tokio::spawn(async move {
        sleep(Duration::from_millis(50 + proposal.key.sequence * 37 % 450)).await;
        attempt(&group, leader, &mut proposal, Instant::now() + Duration::from_secs(1), &permit).await;
    });
}

/// Returns the result of a proposal whose call failed.
fn result_of_error(leader: NodeId, error: &PeerError) -> ProposalResult {
    tracing::debug!(%error, peer = %leader, "cannot forward a proposal to the leader");
    match error {
        PeerError::NotLeader { leader } => ProposalResult::NotAccepted { leader: *leader },
        PeerError::UnknownNode(_)
        | PeerError::NoIdentity
        | PeerError::Starting
        | PeerError::Refused { by: CallSide::Peer, .. }
        | PeerError::NotFound
        | PeerError::Busy
        | PeerError::Malformed(_) => ProposalResult::NotAccepted { leader: None },
        // This node refused the answer. The peer may have accepted the proposal.
        PeerError::Refused { by: CallSide::ThisNode, .. }
        | PeerError::Unreachable(_)
        | PeerError::Deadline
        | PeerError::Corrupt { .. }
        | PeerError::Remote(_)
        | PeerError::Stopped => ProposalResult::Unknown,
    }
}

/// Checks the encoded size. The proposal contains the largest possible time stamp, because the leader sets the real
/// one.
fn check_size(proposal: &Proposal) -> Result<(), ProposeError> {
    let bytes = codec::encode_proposal(proposal).len();
    if bytes > LOG_ENTRY_BYTES { Err(ProposeError::TooLarge { bytes, limit: LOG_ENTRY_BYTES }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::{CallSide, NodeId, PeerError, ProposalResult, result_of_error};
    use portolan_peer::{Rejection, RejectionKind};

    #[test]
    fn a_proposal_counts_as_not_accepted_only_if_the_leader_did_nothing() {
        let refused = |by| PeerError::Refused { by, rejection: Rejection::new(RejectionKind::Epoch, "other epoch") };
        let cases = [
            (PeerError::NotLeader { leader: None }, true),
            (PeerError::Busy, true),
            (PeerError::Starting, true),
            (PeerError::Malformed("an unknown command".to_owned()), true),
            (refused(CallSide::Peer), true),
            (refused(CallSide::ThisNode), false),
            (PeerError::Remote("the answer exceeds the size limit".to_owned()), false),
            (PeerError::Unreachable("the connection broke".to_owned()), false),
            (PeerError::Deadline, false),
        ];
        for (error, expected) in cases {
            let is_not_accepted = matches!(result_of_error(NodeId(1), &error), ProposalResult::NotAccepted { .. });
            assert_eq!(is_not_accepted, expected, "{error}");
        }
    }
}
