//! Commits that a follower detects before the leader does.
//!
//! An entry is committed once a majority of the voters has fsynced it. The leader learns that from the answers of its
//! followers, and reports it with the next message. So a write in another region would take two round trips: one for
//! the request, and one from the leader to its majority. But of two or three voters, the leader and one follower are a
//! majority. So the leader announces to distant followers what it has fsynced (`announcer`). A follower that has
//! fsynced the same entries commits them immediately, and the write takes one round trip.
//!
//! This is as safe as a commit by the leader, which counts in the same way:
//!
//! - **Entries**: only an entry of the leader itself is counted, and commits all entries before it.
//! - **Newer leaders** need the vote of one of the two. Both have the entry, and vote only for nodes that have it too.
//!   The follower commits nothing once it has voted for a newer leader.
//! - **Changes of the voters**: the follower counts the voters of the newest change in its log, as the leader does. A
//!   change begins only after the previous one was committed, and majorities before and after it have a node in common.
//!   The leader may have begun another change after the entry. Until that is committed, and the entry with it, newer
//!   leaders still need a majority of the voters that the follower has counted.
//! - **Restarts**: the leader announces only what it has fsynced. Neither of the two can lose the entry.
//! - **Reads**: clients may have seen an announced entry before the leader knows that it is committed. So a read index
//!   includes all announced entries. The wait for them is short, because their appends are on their way.

use crate::encoding;
use crate::encoding::types::{AppendRequest, LogId, Vote};
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::Peers;
use portolan_sabotage::Sabotage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Whether the nodes for which `includes` is true are a majority of the voters. There are two sets of voters during a
/// change, and a quorum needs a majority of each.
pub(crate) fn is_majority(voters: &[BTreeSet<u64>], includes: impl Fn(NodeId) -> bool) -> bool {
    let count = |voters: &BTreeSet<u64>| voters.iter().filter(|voter| includes(NodeId(**voter))).count();
    !voters.is_empty() && voters.iter().all(|voters| 2 * count(voters) > voters.len())
}

/// Whether two nodes are a majority of the voters.
pub(crate) fn are_majority(voters: &[BTreeSet<u64>], nodes: [NodeId; 2]) -> bool {
    is_majority(voters, |node| nodes.contains(&node))
}

/// Whether the round trip to a node is at least `from`. An unknown one counts as 0.
pub(crate) fn is_distant(peers: &Peers, node: NodeId, from: Duration) -> bool {
    peers.health().contact(node).and_then(|contact| contact.rtt).unwrap_or_default() >= from
}

/// Returns the index that a read must await. `committed` is an entry of this leader, the newest one that it knows as
/// committed. `announced` was looked up after the read began.
pub(crate) fn read_index(committed: LogId, announced: Option<LogId>) -> u64 {
    // This node may have led before. The index of an entry from that time may never be reached.
    let announced = announced.filter(|announced| announced.leader_id == committed.leader_id);
    // Sabotaged: clients may have seen these entries.
    let announced = announced.filter(|_| !portolan_sabotage::is(Sabotage::ReadIndexWithoutAnnounced));
    announced.map_or(committed.index, |announced| announced.index.max(committed.index))
}

/// What this node has fsynced of its log, and what it has announced of that as the leader. Clones share the data.
#[derive(Clone, Default)]
pub(crate) struct SyncedLog(Arc<SyncedLogState>);

#[derive(Default)]
struct SyncedLogState {
    newest: watch::Sender<Option<LogId>>,
    announced: Mutex<Option<LogId>>,
    /// The voters as of the last metrics of Raft. They only decide which messages are worth sending.
    voters: Mutex<Vec<BTreeSet<u64>>>,
}

impl SyncedLog {
    /// Records that this node has fsynced its log up to an entry.
    pub(crate) fn record(&self, entry: LogId) {
        self.0.newest.send_replace(Some(entry));
    }

    /// Subscribes to the newest fsynced entry.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<LogId>> {
        self.0.newest.subscribe()
    }

    /// Announces the newest fsynced entry up to `last`, which is an entry of this leader. Returns its index, or 0 if
    /// this leader has fsynced none of its entries. Call this before the announcement is sent.
    pub(crate) fn announce(&self, last: LogId) -> u64 {
        let newest = *self.0.newest.borrow();
        let Some(synced) = newest.filter(|synced| synced.leader_id == last.leader_id) else { return 0 };
        let entry = synced.min(last);
        let mut announced = self.0.announced.lock();
        *announced = (*announced).max(Some(entry));
        entry.index
    }

    /// Returns the newest announced entry.
    pub(crate) fn announced(&self) -> Option<LogId> {
        *self.0.announced.lock()
    }

    pub(crate) fn voters(&self) -> Vec<BTreeSet<u64>> {
        self.0.voters.lock().clone()
    }

    pub(crate) fn set_voters(&self, voters: &[BTreeSet<u64>]) {
        let mut known = self.0.voters.lock();
        if *known != voters {
            *known = voters.to_vec();
        }
    }

    /// Whether leader and follower are a majority of the voters, as far as this node knows.
    pub(crate) fn makes_majority(&self, leader: &Vote, follower: NodeId) -> bool {
        are_majority(&self.0.voters.lock(), [node_of(leader), follower])
    }
}

/// A log entry that a leader has appended, and that both the leader and this node have fsynced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedEntry {
    #[serde(with = "encoding")]
    pub(crate) leader: Vote,
    #[serde(with = "encoding")]
    pub(crate) entry: LogId,
}

impl SharedEntry {
    /// Returns the newest such entry. `announced` is the index that the leader has announced with a request, and
    /// `matched` the last entry that this node has confirmed in its answer.
    pub(crate) fn new(leader: Vote, announced: u64, matched: LogId) -> Option<Self> {
        if announced == 0 || matched.leader_id != leader.leader_id {
            return None;
        }
        // The entries from the announced one to `matched` are all of this leader.
        Some(Self { leader, entry: LogId::new(matched.leader_id, announced.min(matched.index)) })
    }

    /// Whether the entry is committed, by the newest vote and the newest voters in the log of this follower.
    pub(crate) fn is_committed(&self, follower: NodeId, vote: &Vote, voters: &[BTreeSet<u64>]) -> bool {
        *vote == self.leader && are_majority(voters, [node_of(vote), follower])
    }

    /// The message with which the leader would report the commit.
    pub(crate) fn commit_request(self) -> AppendRequest {
        let entry = Some(self.entry);
        AppendRequest { vote: self.leader, prev_log_id: entry, entries: Vec::new(), leader_commit: entry }
    }
}

fn node_of(leader: &Vote) -> NodeId {
    NodeId(leader.leader_id.node_id)
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, LogId, NodeId, SharedEntry, SyncedLog, Vote, read_index};
    use openraft::vote::leader_id_adv::LeaderId;

    const LEADER: u64 = 2;
    const FOLLOWER: NodeId = NodeId(3);

    fn entry(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: LEADER }, index)
    }

    fn leader(term: u64) -> Vote {
        Vote::new_committed(term, LEADER)
    }

    #[test]
    fn only_entries_are_announced_that_this_leader_has_appended_and_fsynced() {
        let synced = SyncedLog::default();
        assert_eq!(synced.announce(entry(5, 9)), 0);
        synced.record(entry(4, 8));
        assert_eq!(synced.announce(entry(5, 9)), 0, "entry 8 is of an earlier leader");
        assert_eq!(synced.announced(), None);
        synced.record(entry(5, 11));
        for (last, expected, announced) in [(10, 10, 10), (12, 11, 11), (9, 9, 11)] {
            assert_eq!(synced.announce(entry(5, last)), expected);
            assert_eq!(synced.announced(), Some(entry(5, announced)));
        }
    }

    #[test]
    fn a_read_awaits_the_announced_entries_of_the_present_leader() {
        for (announced, expected) in [
            (None, 9),
            (Some(entry(5, 8)), 9),
            (Some(entry(5, 12)), 12),
            // Perhaps nobody else had this entry when its leader failed.
            (Some(entry(4, 12)), 9),
        ] {
            assert_eq!(read_index(entry(5, 9), announced), expected, "{announced:?}");
        }
    }

    #[test]
    fn an_entry_is_shared_if_both_nodes_have_fsynced_it_and_the_leader_has_appended_it() {
        for (announced, matched, expected) in [
            (9, entry(5, 9), Some(9)),
            (9, entry(5, 12), Some(9)),
            (12, entry(5, 9), Some(9)),
            (0, entry(5, 9), None),
            (9, entry(4, 8), None),
        ] {
            let shared = SharedEntry::new(leader(5), announced, matched);
            let expected = expected.map(|index| SharedEntry { leader: leader(5), entry: entry(5, index) });
            assert_eq!(shared, expected, "{announced} {matched}");
        }
    }

    #[test]
    fn a_shared_entry_is_committed_while_the_two_nodes_are_a_majority_and_the_follower_knows_no_newer_leader() {
        let shared = SharedEntry::new(leader(5), 9, entry(5, 9)).expect("both nodes have the entry");
        let is_committed = |vote: Vote, voters: &[&[u64]]| {
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            shared.is_committed(FOLLOWER, &vote, &voters)
        };
        let cases: [(&[&[u64]], bool); 8] = [
            (&[&[2, 3]], true),
            (&[&[1, 2, 3]], true),
            (&[&[1, 2, 3, 4]], false),
            (&[&[1, 2, 3, 4, 5]], false),
            // The follower is a learner.
            (&[&[1, 2, 4]], false),
            // The voters change.
            (&[&[1, 2, 3], &[2, 3, 4]], true),
            (&[&[1, 2, 3], &[1, 2, 3, 4, 5]], false),
            (&[], false),
        ];
        for (voters, expected) in cases {
            assert_eq!(is_committed(leader(5), voters), expected, "{voters:?}");
        }
        for newer in [Vote::new(6, 1), Vote::new(5, 3), Vote::new_committed(6, 1), leader(6)] {
            assert!(!is_committed(newer, &[&[1, 2, 3]]), "{newer}");
        }
    }
}
