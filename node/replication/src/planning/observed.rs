//! The states of nodes while no leader can commit them. After the loss of a majority, the rows of the failed nodes
//! remain "up", and their blobs would look readable.

use portolan_consensus::Consensus;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::NodeState;
use portolan_meta::view::ViewError;
use std::collections::BTreeMap;

/// States that differ from the committed ones.
pub type ObservedStates = BTreeMap<NodeId, NodeState>;

/// Returns the states according to the pings of this node. Empty while there is a leader, which commits them.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn observed_states(consensus: &Consensus) -> Result<ObservedStates, ViewError> {
    let status = consensus.status();
    if status.leader.is_some() {
        return Ok(ObservedStates::new());
    }
    let rows = consensus.local().read(query::nodes)?;
    let states = rows.iter().map(|row| (row, status.state_of(row)));
    Ok(states.filter(|(row, state)| row.state != *state).map(|(row, state)| (row.id, state)).collect())
}

/// The observed states that count. A change counts once two observations in a row agree: most elections end before
/// that, and each change costs a scan of all blobs.
#[derive(Debug, Default)]
pub(crate) struct SteadyStates {
    latest: ObservedStates,
    steady: ObservedStates,
}

impl SteadyStates {
    pub(crate) fn get(&self) -> &ObservedStates {
        &self.steady
    }

    /// Adds an observation. Returns whether the states that count have changed.
    pub(crate) fn observe(&mut self, observed: ObservedStates) -> bool {
        let is_steady = |node: &NodeId| self.latest.get(node) == observed.get(node);
        let seen_again = observed.iter().filter(|(node, _)| is_steady(node));
        let kept = self.steady.iter().filter(|(node, _)| !is_steady(node));
        let steady: ObservedStates = seen_again.chain(kept).map(|(node, state)| (*node, *state)).collect();
        self.latest = observed;
        let has_changed = steady != self.steady;
        self.steady = steady;
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, NodeState, ObservedStates, SteadyStates};

    #[test]
    fn a_state_counts_once_it_is_observed_twice_in_a_row() {
        let silent = |nodes: &[u64]| nodes.iter().map(|node| (NodeId(*node), NodeState::Down)).collect();
        let mut states = SteadyStates::default();
        // Observed nodes, nodes that count afterwards, and whether these have changed.
        let steps: [(&[u64], &[u64], bool); 8] = [
            (&[], &[], false),
            // An election.
            (&[1], &[], false),
            (&[], &[], false),
            // The loss of a majority. Node 3 answers now and then, and does not delay the others.
            (&[1, 2, 3], &[], false),
            (&[1, 2], &[1, 2], true),
            (&[1, 2, 3], &[1, 2], false),
            // The nodes are back.
            (&[], &[1, 2], false),
            (&[], &[], true),
        ];
        for (step, (observed, counted, has_changed)) in steps.into_iter().enumerate() {
            assert_eq!(states.observe(silent(observed)), has_changed, "step {step}");
            let expected: ObservedStates = silent(counted);
            assert_eq!(*states.get(), expected, "step {step}");
        }
    }
}
