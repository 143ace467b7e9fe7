//! Random runs of a model of Raft with elections, partitions, late acknowledgements and changes of the voters. A
//! confirmed index has to include each entry that was committed before its read began.

use super::{OfferedIndex, ReportedVote, confirmed_index};
use crate::quorum::early_commit::is_majority;
use portolan_meta::id::NodeId;
use portolan_peer::ReadVote;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

const NODES: usize = 5;
/// The voters change in this cycle. Its two plain sets have disjoint majorities.
const VOTERS: [&[[u64; 3]]; 4] = [&[[0, 1, 2]], &[[0, 1, 2], [2, 3, 4]], &[[2, 3, 4]], &[[2, 3, 4], [0, 1, 2]]];

#[derive(Clone, Copy, Debug, PartialEq)]
enum ModelFlaw {
    IgnoresVotes,
    ReusesVotes,
    CountsFirstVoters,
    OffersBeforeOwnCommit,
}

#[derive(Clone, Default)]
struct ModelReplica {
    /// Term and candidate.
    vote: (u64, usize),
    /// The vote of each entry's leader, and the number of changes of the voters up to it.
    log: Vec<((u64, usize), usize)>,
    committed: usize,
    leads: bool,
    /// The nodes that have accepted its own vote, each with the length of the log that it has acknowledged.
    followers: BTreeMap<u64, usize>,
}

fn voters(changes: usize) -> Vec<BTreeSet<u64>> {
    VOTERS[changes % VOTERS.len()].iter().map(|set| BTreeSet::from(*set)).collect()
}

impl ModelReplica {
    fn changes(&self) -> usize {
        self.log.last().map_or(0, |entry| entry.1)
    }

    fn has_quorum(&self, length: usize) -> bool {
        is_majority(&voters(self.changes()), |node| self.followers.get(&node.0).is_some_and(|acked| *acked >= length))
    }

    /// Receives a request for a vote, or an append. Returns the acknowledged length.
    fn receive(&mut self, from: &Self) -> Option<usize> {
        let end = |node: &Self| (node.log.last().map(|entry| entry.0), node.log.len());
        if from.vote < self.vote || !from.leads && end(from) < end(self) {
            return None;
        }
        (self.leads, self.vote) = (self.leads && self.vote == from.vote, from.vote);
        if from.leads {
            (self.log, self.committed) = (from.log.clone(), from.committed);
        }
        Some(if from.leads { from.log.len() } else { 0 })
    }

    /// Processes the answers, however old they are: wins the election, or commits and appends the next entry.
    fn advance(&mut self, changes_voters: bool) {
        if !self.leads && self.has_quorum(0) {
            self.leads = true;
            self.log.push((self.vote, self.changes()));
        } else if self.leads && self.has_quorum(self.log.len()) {
            self.committed = self.log.len();
            self.log.push((self.vote, self.changes() + usize::from(changes_voters)));
        }
    }

    fn answer(&self, flaw: Option<ModelFlaw>) -> ReportedVote {
        let has_committed = self.log[..self.committed].last().is_some_and(|entry| entry.0 == self.vote);
        let voters = voters(if flaw == Some(ModelFlaw::CountsFirstVoters) { 0 } else { self.changes() });
        let offers = self.leads && (has_committed || flaw == Some(ModelFlaw::OffersBeforeOwnCommit));
        let (term, node) = if flaw == Some(ModelFlaw::IgnoresVotes) { (0, 0) } else { self.vote };
        ReportedVote {
            vote: ReadVote { term, node: NodeId(node as u64) },
            offer: offers.then_some(OfferedIndex { index: self.committed as u64, voters }),
        }
    }
}

/// Returns the number of confirmed reads, or `None` after a stale one.
fn run(seed: u64, flaw: Option<ModelFlaw>) -> Option<u32> {
    let (mut random, mut nodes) = (StdRng::seed_from_u64(seed), vec![ModelReplica::default(); NODES]);
    let (mut answers, mut sides) = (BTreeMap::new(), [false; NODES]);
    let (mut committed, mut required, mut reads) = (0, 0, 0);
    for _ in 0..2_000 {
        let one = random.random_range(0..NODES);
        let is_candidate = nodes[one].vote.1 == one;
        match random.random_range(0..100) {
            0 => sides = sides.map(|_| random.random_bool(0.4)),
            1..4 => {
                nodes[one] = ModelReplica {
                    vote: (nodes[one].vote.0 + 1, one),
                    leads: false,
                    followers: BTreeMap::new(),
                    ..nodes[one].clone()
                }
            }
            4..40 if is_candidate => {
                let sender = nodes[one].clone();
                for other in (0..NODES).filter(|other| sides[*other] == sides[one] && random.random_bool(0.7)) {
                    let acked = nodes[other].receive(&sender);
                    nodes[one].followers.extend(acked.map(|length| (other as u64, length)));
                }
            }
            40..70 if is_candidate => {
                // A joint configuration is short, as in a real cluster.
                let changes_voters = nodes[one].changes() % 2 == 1 || random.random_bool(0.2);
                nodes[one].advance(changes_voters);
            }
            70..73 => {
                answers.retain(|_, answer: &mut ReportedVote| {
                    flaw == Some(ModelFlaw::ReusesVotes) && answer.offer.is_none()
                });
                required = committed;
            }
            73.. => {
                if flaw == Some(ModelFlaw::ReusesVotes) && nodes[one].leads {
                    answers.remove(&NodeId(one as u64));
                }
                answers.entry(NodeId(one as u64)).or_insert_with(|| nodes[one].answer(flaw));
                if let Some(index) = confirmed_index(&answers) {
                    reads += (index >= required).then_some(1)?;
                }
            }
            _ => {}
        }
        committed = committed.max(nodes[one].committed as u64);
    }
    Some(reads)
}

#[test]
fn no_confirmed_index_misses_a_commit() {
    let reads: u32 =
        (0..500).map(|seed| run(seed, None).unwrap_or_else(|| panic!("stale read with seed {seed}"))).sum();
    assert!(reads > 10_000, "only {reads} reads were confirmed");
}

#[test]
fn the_same_runs_find_a_stale_read_without_any_one_safeguard() {
    for flaw in [
        ModelFlaw::IgnoresVotes,
        ModelFlaw::ReusesVotes,
        ModelFlaw::CountsFirstVoters,
        ModelFlaw::OffersBeforeOwnCommit,
    ] {
        assert!((0..500).any(|seed| run(seed, Some(flaw)).is_none()), "{flaw:?}");
    }
}
