//! The rule by which any node confirms a read index in one round trip.
//!
//! After its reads have begun, the node asks the leader for its position and other voters for their newest votes, in
//! parallel. The index counts once a majority of each of the leader's voter sets has reported no vote above the leader's.
//! A leader that was elected before the reads began would show in one of these votes; `read_vote` has the argument. It
//! does not depend on the order of the answers, or on a clock.

use crate::quorum::early_commit::is_majority;
use portolan_meta::id::NodeId;
use portolan_peer::ReadVote;
use portolan_sabotage::Sabotage;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The answer of a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReportedVote {
    pub(crate) vote: ReadVote,
    /// From a leader that has committed an entry of its own.
    pub(crate) offer: Option<OfferedIndex>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OfferedIndex {
    pub(crate) index: u64,
    /// The newest voters in the log of the leader. Those of the reading node may be several changes behind.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

/// Returns the read index that these answers confirm.
pub(crate) fn confirmed_index(answers: &BTreeMap<NodeId, ReportedVote>) -> Option<u64> {
    answers.values().find_map(|leader| {
        let offer = leader.offer.as_ref()?;
        let agrees = |node| answers.get(&node).is_some_and(|answer| answer.vote <= leader.vote);
        (is_majority(&offer.voters, agrees) || portolan_sabotage::is(Sabotage::BarrierWithoutVotes))
            .then_some(offer.index)
    })
}

#[cfg(test)]
mod tests;
