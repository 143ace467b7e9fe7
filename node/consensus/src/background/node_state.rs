//! The state that the leader commits for each node, by the length of its silence.

use crate::config::ConsensusConfig;
use crate::reports::ping_reports::NodeCondition;
use portolan_meta::row::NodeState;
use std::time::Duration;

/// Returns the state that the leader has to commit for a node; `None` if the row is correct. `answered` tells whether
/// the node has ever answered this leader. Until then it can become down or out, but not up.
pub(crate) fn next_state(
    config: &ConsensusConfig,
    state: NodeState,
    silence: Duration,
    answered: bool,
) -> Option<NodeState> {
    let down = Duration::from_millis(config.down_after_ms);
    let out = Duration::from_millis(config.out_after_ms);
    match state {
        NodeState::Up if silence >= down => Some(NodeState::Down),
        NodeState::Down if silence >= out => Some(NodeState::Out),
        NodeState::Down | NodeState::Out if answered && silence < down => Some(NodeState::Up),
        // Only an operator changes this state.
        NodeState::Up | NodeState::Down | NodeState::Out | NodeState::Draining => None,
    }
}

/// Whether pushes may wait for copies on a node that answers. A stale node does not learn of their blobs. But all nodes
/// are stale after a time without a leader, so that counts only once they have had time to follow this one.
pub(crate) fn takes_copies(config: &ConsensusConfig, condition: &NodeCondition, led_for: Duration) -> bool {
    condition.writable && (led_for < config.silent_after() || !condition.failures.contains_key(NodeCondition::STALE))
}

#[cfg(test)]
mod tests {
    use super::{ConsensusConfig, Duration, NodeCondition, NodeState, next_state, takes_copies};
    use crate::reports::ping_reports::PingReports;

    #[test]
    fn a_stale_node_takes_no_copies_unless_the_leader_is_new() {
        let healthy = PingReports::new().condition();
        let full = NodeCondition { writable: false, ..healthy.clone() };
        let failures = [(NodeCondition::STALE.to_owned(), String::new())].into();
        let stale = NodeCondition { failures, ..healthy.clone() };
        for (condition, seconds, expected) in
            [(&healthy, 9, true), (&full, 0, false), (&stale, 1, true), (&stale, 9, false)]
        {
            let found = takes_copies(&ConsensusConfig::default(), condition, Duration::from_secs(seconds));
            assert_eq!(found, expected, "{condition:?} after {seconds} s");
        }
    }

    #[test]
    fn silence_and_recovery_change_the_state_once_each() {
        let seconds = Duration::from_secs;
        let cases = [
            ("an answering node stays up", NodeState::Up, seconds(1), true, None),
            ("ten seconds of silence", NodeState::Up, seconds(10), true, Some(NodeState::Down)),
            ("silence since the leader began", NodeState::Up, seconds(11), false, Some(NodeState::Down)),
            ("still down", NodeState::Down, seconds(60), true, None),
            ("a quarter of an hour", NodeState::Down, seconds(900), true, Some(NodeState::Out)),
            ("still out", NodeState::Out, seconds(2_000), true, None),
            ("back from down", NodeState::Down, seconds(0), true, Some(NodeState::Up)),
            ("back from out", NodeState::Out, seconds(1), true, Some(NodeState::Up)),
            ("the new leader has no response from the node yet", NodeState::Down, seconds(1), false, None),
            ("a draining node keeps its state", NodeState::Draining, seconds(900), true, None),
        ];
        for (name, state, silence, answered, expected) in cases {
            assert_eq!(next_state(&ConsensusConfig::default(), state, silence, answered), expected, "{name}");
        }
    }
}
