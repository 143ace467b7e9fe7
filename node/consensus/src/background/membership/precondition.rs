//! What a node may do about the members at one moment, by its view of the Raft group. Pure.

use crate::encoding::types::{StoredMembership, index_of};
use crate::group::RaftStatus;
use portolan_meta::id::NodeId;

/// The part of the work on the members that is possible now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PossibleWork {
    /// This node does not lead, or no majority answers it. What it has measured as the leader is outdated.
    Nothing,
    /// The leader has to wait until the next check.
    Wait,
    /// The leader has to write the second entry of a change of the voters.
    CompleteChange,
    /// The leader can compare the Raft group with the members in the state.
    FollowRows,
}

/// Returns what `node` may do. `effective` is the newest membership in its log, and `committed` the newest committed
/// one.
pub(super) fn possible_work(
    node: NodeId,
    status: &RaftStatus,
    effective: &StoredMembership,
    committed: &StoredMembership,
) -> PossibleWork {
    match () {
        () if status.leader != Some(node) || status.quorum == Some(false) => PossibleWork::Nothing,
        // Only one change may be uncommitted at a time.
        () if effective.log_id() != committed.log_id() => PossibleWork::Wait,
        // A leader has stopped between the two entries of a change. Until the second one is committed, writes need a
        // majority of the old voters and of the new ones, so it does not wait for the rows.
        () if effective.membership().get_joint_config().len() > 1 => PossibleWork::CompleteChange,
        // The rows must be as new as the membership: a new leader that has not applied its whole log yet would add
        // members again that have just been removed.
        () if status.applied < index_of(*effective.log_id()) => PossibleWork::Wait,
        () => PossibleWork::FollowRows,
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, PossibleWork, RaftStatus, StoredMembership, possible_work};
    use crate::encoding::types::LogId;
    use openraft::Membership;
    use openraft::vote::{RaftLeaderId, leader_id_adv};

    const LEADER: NodeId = NodeId(1);
    /// Log index of the newest membership.
    const NEWEST: u64 = 10;

    fn membership(index: u64, is_joint: bool) -> StoredMembership {
        let log_id = LogId::new(leader_id_adv::LeaderId::new(3_u64, LEADER.0).to_committed(), index);
        let configs: &[[u64; 3]] = if is_joint { &[[1, 2, 3], [1, 2, 4]] } else { &[[1, 2, 3]] };
        let configs = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        StoredMembership::new(Some(log_id), Membership::new_with_defaults(configs, [4]))
    }

    fn status(leader: u64, quorum: Option<bool>, applied: u64) -> RaftStatus {
        RaftStatus { term: 3, leader: Some(NodeId(leader)), committed: NEWEST, applied, quorum }
    }

    #[test]
    fn a_leader_completes_a_change_first_and_follows_the_rows_last() {
        let (joint, behind) = (true, NEWEST - 1);
        for (status, committed, is_joint, expected) in [
            // Of a follower and of a leader without a majority, nothing else matters.
            (status(2, None, NEWEST), NEWEST, joint, PossibleWork::Nothing),
            (status(2, None, NEWEST), NEWEST, false, PossibleWork::Nothing),
            (status(1, Some(false), NEWEST), NEWEST, joint, PossibleWork::Nothing),
            (status(1, Some(false), NEWEST), NEWEST, false, PossibleWork::Nothing),
            // A second change would fail while the first one is not committed.
            (status(1, Some(true), NEWEST), behind, joint, PossibleWork::Wait),
            (status(1, Some(true), NEWEST), behind, false, PossibleWork::Wait),
            // A leader that was elected just now does not know yet whether a majority answers.
            (status(1, None, NEWEST), NEWEST, joint, PossibleWork::CompleteChange),
            // The completion does not wait for the state, but everything else does.
            (status(1, Some(true), behind), NEWEST, joint, PossibleWork::CompleteChange),
            (status(1, Some(true), behind), NEWEST, false, PossibleWork::Wait),
            (status(1, Some(true), NEWEST), NEWEST, false, PossibleWork::FollowRows),
        ] {
            let (effective, committed) = (membership(NEWEST, is_joint), membership(committed, false));
            let found = possible_work(LEADER, &status, &effective, &committed);
            assert_eq!(found, expected, "{status:?} {committed:?} {effective:?}");
        }
    }
}
