//! Compares the state of this node with the other replicas, by the digests of the states at the same log entry.
//!
//! Different states are the most serious fault possible: some node has lost or damaged data, and returns wrong answers
//! from now on.

use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::ReplicaDigest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Digests that are kept, to compare with peers that lag behind.
const MAX_DIGESTS: usize = 16_384;

/// While entries are applied, nodes report the digest of an entry whose index is a multiple of a stride, so that most
/// of them report the same entry. The stride is a power of two within these bounds, and grows with the rate of entries.
const STRIDES: std::ops::RangeInclusive<u64> = 64..=4_096;

/// Period over which the rate of entries is measured.
const RATE_PERIOD: Duration = Duration::from_secs(1);

/// Digests of this node's state, and those that peers have reported.
#[derive(Default)]
pub(crate) struct DivergenceDetector {
    known: Mutex<KnownDigests>,
}

#[derive(Default)]
struct KnownDigests {
    /// One digest for each applied entry, the newest last.
    own: VecDeque<ReplicaDigest>,
    rate: ApplyRate,
    peers: BTreeMap<NodeId, PeerDigest>,
}

/// Rate at which entries are applied.
#[derive(Clone, Copy, Default)]
struct ApplyRate {
    /// Entries in the previous period.
    before: u64,
    /// Start of the current period, and the newest entry at that time.
    began: Option<(Instant, u64)>,
}

impl ApplyRate {
    fn observe(&mut self, newest: u64, now: Instant) -> u64 {
        let (start, first) = *self.began.get_or_insert((now, 0));
        let since = newest - first;
        if now.duration_since(start) >= RATE_PERIOD {
            *self = Self { before: since, began: Some((now, newest)) };
        }
        self.before.max(since)
    }
}

/// The digest that a peer reported, and the result of the last comparison.
#[derive(Clone, Copy)]
struct PeerDigest {
    /// Not compared yet, because this node has not applied that entry.
    waiting: Option<ReplicaDigest>,
    compared: Option<DigestComparison>,
}

#[derive(Clone, Copy)]
struct DigestComparison {
    digest: ReplicaDigest,
    matches: bool,
}

/// Differences between the state of this node and those of others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Divergence {
    /// Nodes whose state differs from this node's.
    pub nodes: Vec<NodeId>,
    /// Lowest index at which a difference was found.
    pub index: u64,
    /// Whether a majority of the nodes agrees on another state than this node's.
    pub odd_one_out: bool,
}

impl DivergenceDetector {
    pub(crate) fn applied(&self, digests: impl IntoIterator<Item = ReplicaDigest>) {
        let mut known = self.lock();
        known.own.extend(digests);
        let excess = known.own.len().saturating_sub(MAX_DIGESTS);
        known.own.drain(..excess);
    }

    /// Drops all earlier digests and comparisons, which do not apply to a state that came with a snapshot.
    pub(crate) fn replaced(&self, digest: Option<ReplicaDigest>) {
        let mut known = self.lock();
        known.own = digest.into_iter().collect();
        known.peers.clear();
    }

    /// Returns the digest to report to a peer.
    pub(crate) fn report(&self, now: Instant) -> Option<ReplicaDigest> {
        let mut known = self.lock();
        let newest = *known.own.back()?;
        let rate = known.rate.observe(newest.index, now);
        if rate == 0 {
            return Some(newest);
        }
        let stride = rate.saturating_mul(2).min(*STRIDES.end()).next_power_of_two().max(*STRIDES.start());
        known.at(newest.index - newest.index % stride).or(Some(newest))
    }

    /// Compares the digest that a peer reported, as soon as this node has applied that entry.
    pub(crate) fn record_peer(&self, node: NodeId, digest: ReplicaDigest) {
        let mut known = self.lock();
        let before = known.peers.get(&node).copied().unwrap_or(PeerDigest { waiting: None, compared: None });
        // Keep the older digest until it is compared. Under load a peer may always be ahead, and no digest would ever
        // be compared if each one replaced the last.
        let waiting = before.waiting.unwrap_or(digest);
        let newest = known.own.back().map_or(0, |own| own.index);
        let now = match known.at(waiting.index) {
            Some(own) => {
                let matches = own.digest == waiting.digest;
                PeerDigest { waiting: None, compared: Some(DigestComparison { digest: waiting, matches }) }
            }
            None if waiting.index > newest => PeerDigest { waiting: Some(waiting), ..before },
            // This node no longer has the digest of that entry.
            None => PeerDigest { waiting: None, ..before },
        };
        known.peers.insert(node, now);
    }

    /// Returns the nodes whose state differs from this node's; `None` if all comparisons matched. Only `members` count:
    /// otherwise nodes that were removed because their states differ could form a majority of the others.
    pub(crate) fn divergence(&self, members: &BTreeSet<NodeId>) -> Option<Divergence> {
        let known = self.lock();
        let peers = || known.peers.iter().filter(|(node, _)| members.contains(*node));
        let compared = || peers().filter_map(|(node, digest)| Some((*node, digest.compared?)));
        let differing: Vec<(NodeId, DigestComparison)> = compared().filter(|(_, compared)| !compared.matches).collect();
        let index = differing.iter().map(|(_, compared)| compared.digest.index).min()?;
        let mut groups: BTreeMap<(u64, [u8; 32]), usize> = BTreeMap::new();
        for (_, compared) in &differing {
            *groups.entry((compared.digest.index, compared.digest.digest)).or_default() += 1;
        }
        let odd_one_out = groups.into_values().any(|count| count * 2 > members.len());
        Some(Divergence { nodes: differing.iter().map(|(node, _)| *node).collect(), index, odd_one_out })
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, KnownDigests> {
        self.known.lock()
    }
}

impl KnownDigests {
    fn at(&self, index: u64) -> Option<ReplicaDigest> {
        let found = self.own.binary_search_by_key(&index, |own| own.index).ok()?;
        self.own.get(found).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, Divergence, DivergenceDetector, Instant, MAX_DIGESTS, NodeId, RATE_PERIOD, ReplicaDigest};

    fn digest(index: u64, text: u8) -> ReplicaDigest {
        ReplicaDigest { index, digest: [text; 32] }
    }

    fn members(count: u64) -> BTreeSet<NodeId> {
        (1..=count).map(NodeId).collect()
    }

    fn replica(upto: u64) -> DivergenceDetector {
        let replicas = DivergenceDetector::default();
        replicas.applied((1..=upto).map(|index| digest(index, 1)));
        replicas
    }

    #[test]
    fn a_node_that_differs_from_an_agreeing_majority_is_the_odd_one_out() {
        let (two, three) = (NodeId(2), NodeId(3));
        let differ = |nodes: &[NodeId], odd_one_out| Some(Divergence { nodes: nodes.to_vec(), index: 7, odd_one_out });
        // Name, digests that the two other nodes report, and the result in a cluster of three.
        let cases = [
            ("all agree", [digest(7, 1), digest(7, 1)], None),
            ("one differs", [digest(7, 1), digest(7, 2)], differ(&[three], false)),
            ("both others differ from this node and agree", [digest(7, 2), digest(7, 2)], differ(&[two, three], true)),
            ("all differ", [digest(7, 2), digest(7, 3)], differ(&[two, three], false)),
        ];
        for (name, digests, expected) in cases {
            let replicas = replica(9);
            for (node, reported) in [two, three].into_iter().zip(digests) {
                replicas.record_peer(node, reported);
            }
            assert_eq!(replicas.divergence(&members(3)), expected, "{name}");
        }
    }

    #[test]
    fn removed_nodes_do_not_count() {
        let replicas = replica(9);
        for (node, state) in [(2, 1), (3, 2), (4, 2)] {
            replicas.record_peer(NodeId(node), digest(7, state));
        }
        let found = |nodes: &[u64]| {
            Some(Divergence { nodes: nodes.iter().copied().map(NodeId).collect(), index: 7, odd_one_out: false })
        };
        assert_eq!(replicas.divergence(&members(4)), found(&[3, 4]));
        assert_eq!(replicas.divergence(&members(3)), found(&[3]), "two of three nodes agree with this one");
        assert_eq!(replicas.divergence(&members(2)), None);
    }

    #[test]
    fn digests_of_later_entries_are_compared_once_those_are_applied() {
        let (replicas, peer) = (replica(9), NodeId(2));
        replicas.record_peer(peer, digest(10, 2));
        replicas.record_peer(peer, digest(12, 2));
        assert_eq!(replicas.divergence(&members(3)), None);
        replicas.applied([digest(10, 1)]);
        replicas.record_peer(peer, digest(14, 2));
        assert_eq!(replicas.divergence(&members(3)).map(|found| found.index), Some(10));
        replicas.replaced(Some(digest(20, 2)));
        assert_eq!(replicas.divergence(&members(3)), None, "a replaced state must forget earlier digests");
    }

    #[test]
    fn the_reported_digest_lags_under_load_and_the_history_is_bounded() {
        let start = Instant::now();
        let mut newest = 3 * MAX_DIGESTS as u64 + 5;
        let replicas = replica(newest);
        assert_eq!(replicas.lock().own.len(), MAX_DIGESTS);
        let reported = |seconds| replicas.report(start + RATE_PERIOD * seconds).map(|reported| reported.index);
        assert_eq!(reported(0), Some(newest - 5), "the reported digest must lag behind while entries arrive");
        assert_eq!(
            (reported(1), reported(2)),
            (Some(newest - 5), Some(newest)),
            "the newest digest must be reported after a pause"
        );
        newest += 20;
        replicas.applied((newest - 19..=newest).map(|index| digest(index, 1)));
        assert_eq!(
            (reported(2), reported(3)),
            (Some(newest - 25), Some(newest - 25)),
            "a few entries must not change the reported digest"
        );
        assert_eq!(reported(4), Some(newest));
    }

    #[test]
    fn busy_replicas_mostly_report_digests_of_the_same_entry() {
        let (start, rate) = (Instant::now(), 1_000);
        let mut same = 0;
        let (first_replica, second_replica) = (DivergenceDetector::default(), DivergenceDetector::default());
        for second in 1..=20u32 {
            // The other replica reports a quarter of a second later.
            let upto = u64::from(second) * rate;
            first_replica.applied((upto - rate + 1..=upto).map(|index| digest(index, 1)));
            let first = if second == 1 { 1 } else { upto - rate + rate / 4 + 1 };
            second_replica.applied((first..=upto + rate / 4).map(|index| digest(index, 1)));
            let now = start + RATE_PERIOD * second;
            same += usize::from(first_replica.report(now) == second_replica.report(now + RATE_PERIOD / 4));
        }
        assert!(same >= 10, "{same} of 20");
    }
}
