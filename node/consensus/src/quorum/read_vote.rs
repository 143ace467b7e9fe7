//! Read indices that need one round trip: the request of a follower contains its vote.
//!
//! Before a leader returns a read index, a majority of the voters must confirm that it still leads. Otherwise a newer
//! leader may have committed entries that the read must include. The follower is one of the voters, so it sends its
//! newest vote with the request. Of two or three voters, leader and follower are a majority.
//!
//! This is as safe as a question to the majority. A newer leader needs the votes of a majority, which includes one of
//! the two. The follower looks up its vote after the waiting reads have begun, and the leader looks up its own after
//! that. If neither has voted for a newer leader by then, there was none when the reads began, and the log of this
//! leader has all entries that had been committed. A request that arrives late still describes that moment. In detail:
//!
//! - **Earlier leaders**: their committed entries precede the first entry of this leader, so that one must be
//!   committed.
//! - **Changes of the voters**: a change begins only after the previous one was committed, and majorities before and
//!   after it have a node in common. The log of a newer leader has all committed changes, so its majority is one of
//!   these.
//! - **Restarts**: a vote is on the disk before the candidate gets it.

use crate::encoding::types::{LogId, RaftTypes, Vote};
use crate::quorum::early_commit::{are_majority, read_index};
use crate::quorum::read_quorum::{OfferedIndex, ReportedVote};
use openraft::RaftState;
use portolan_meta::id::NodeId;
use portolan_peer::ReadVote;
use std::collections::BTreeSet;

/// What a node knows about its leadership at one moment.
pub(crate) struct LeaderPosition<'s> {
    node: NodeId,
    vote: &'s Vote,
    committed: Option<&'s LogId>,
    /// The newest entry that this leader has announced to its followers.
    announced: Option<LogId>,
    /// The voters; two sets during a change.
    voters: &'s [BTreeSet<u64>],
}

impl<'s> LeaderPosition<'s> {
    pub(crate) fn new(node: NodeId, state: &'s RaftState<RaftTypes>, announced: Option<LogId>) -> Self {
        Self {
            node,
            vote: state.vote_ref(),
            committed: state.local_committed(),
            announced,
            voters: state.membership_state.effective().get_joint_config(),
        }
    }

    /// Returns a read index if this node leads and needs no other vote than that of `asker`.
    pub(crate) fn index_confirmed_by(&self, asker: NodeId, vote: ReadVote) -> Option<u64> {
        self.index().filter(|_| vote <= to_read_vote(self.vote) && are_majority(self.voters, [self.node, asker]))
    }

    /// The answer to a node that collects the votes itself.
    pub(crate) fn report(&self) -> ReportedVote {
        let offer = self.index().map(|index| OfferedIndex { index, voters: self.voters.to_vec() });
        ReportedVote { vote: to_read_vote(self.vote), offer }
    }

    /// The read index, if this node leads and has committed an entry of its own.
    fn index(&self) -> Option<u64> {
        let committed = self.committed.filter(|committed| committed.leader_id == self.vote.leader_id)?;
        (self.vote.committed && self.vote.leader_id.node_id == self.node.0)
            .then(|| read_index(*committed, self.announced))
    }
}

/// Converts a vote. Whether its candidate has won the election does not matter here.
pub(crate) fn to_read_vote(vote: &Vote) -> ReadVote {
    ReadVote { term: vote.leader_id.term, node: NodeId(vote.leader_id.node_id) }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, LeaderPosition, LogId, NodeId, ReadVote, Vote};
    use openraft::vote::leader_id_adv::LeaderId;

    const LEADER: u64 = 2;
    const ASKER: u64 = 3;
    /// The vote of the leader and of its followers.
    const VOTE: (u64, u64) = (5, LEADER);

    fn confirmed(own: Vote, committed: Option<(u64, u64)>, voters: &[&[u64]], vote: (u64, u64)) -> Option<u64> {
        let committed = committed.map(|(term, node)| LogId::new(LeaderId { term, node_id: node }, 9));
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
        let (node, announced) = (NodeId(LEADER), None);
        let leader = LeaderPosition { node, vote: &own, committed: committed.as_ref(), announced, voters: &voters };
        leader.index_confirmed_by(NodeId(ASKER), ReadVote { term: vote.0, node: NodeId(vote.1) })
    }

    #[test]
    fn leader_and_asker_must_be_a_majority_of_each_set_of_voters() {
        let cases: [(&[&[u64]], bool); 13] = [
            (&[&[2]], true),
            (&[&[2, 3]], true),
            (&[&[1, 2, 3]], true),
            (&[&[1, 2, 3, 4]], false),
            (&[&[1, 2, 3, 4, 5]], false),
            // The asker is a learner.
            (&[&[1, 2]], false),
            (&[&[1, 2, 4]], false),
            // The leader has lost its vote, but still leads.
            (&[&[3]], true),
            (&[&[1, 3, 4]], false),
            // The voters change.
            (&[&[1, 2, 3], &[2, 3, 4]], true),
            (&[&[1, 2, 3], &[1, 2, 4]], false),
            (&[&[2], &[1, 2, 3, 4, 5]], false),
            (&[], false),
        ];
        for (voters, expected) in cases {
            let index = confirmed(Vote::new_committed(VOTE.0, VOTE.1), Some(VOTE), voters, VOTE);
            assert_eq!(index, expected.then_some(9), "{voters:?}");
        }
    }

    #[test]
    fn a_vote_for_a_newer_leader_confirms_nothing() {
        for (vote, expected) in [
            ((0, ASKER), true),
            ((4, 9), true),
            ((5, 1), true),
            (VOTE, true),
            // One term can have two leaders. The one with the higher id is newer.
            ((5, ASKER), false),
            ((6, 1), false),
        ] {
            let index = confirmed(Vote::new_committed(VOTE.0, VOTE.1), Some(VOTE), &[&[1, 2, 3]], vote);
            assert_eq!(index, expected.then_some(9), "{vote:?}");
        }
    }

    #[test]
    fn only_a_leader_that_has_committed_an_entry_of_its_own_is_confirmed() {
        let (leader, candidate) = (Vote::new_committed(VOTE.0, VOTE.1), Vote::new(VOTE.0, VOTE.1));
        let follower = Vote::new_committed(VOTE.0, 1);
        for (own, committed, expected) in [
            (leader, Some(VOTE), true),
            (leader, Some((4, LEADER)), false),
            (leader, Some((5, 1)), false),
            (leader, None, false),
            (candidate, Some(VOTE), false),
            (follower, Some((5, 1)), false),
        ] {
            let index = confirmed(own, committed, &[&[1, 2, 3]], (0, ASKER));
            assert_eq!(index, expected.then_some(9), "{own} {committed:?}");
        }
    }
}
