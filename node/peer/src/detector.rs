//! The failure detector: the only component that decides on the health of peers.
//!
//! Others report what they observe, and ask:
//!
//! | question | method | evidence |
//! |---|---|---|
//! | Is the peer worth trying first? | [`FailureDetector::of`] | pings, reads |
//! | Is it useless to wait for its bytes? | [`FailureDetector::is_silent`] | pings |
//! | Does it answer, for reports? | [`FailureDetector::answers`] | pings |
//! | How long has it been silent, to be committed as down? | [`FailureDetector::silence`] | pings, starts |
//!
//! The answers may differ: one refused connection is a reason to try another peer first, but no reason to report a node
//! as down.

mod ejections;
mod pings;

use crate::error::PeerError;
use crate::health::{EjectionLimits, FailureDetectorConfig, PeerContact, PeerHealth};
use ejections::EjectedPeers;
pub use ejections::{ObservedRead, ReadFailure};
use parking_lot::RwLock;
pub(crate) use pings::PingRecord;
use portolan_meta::id::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Decides on the health of all peers, from the pings, the reads and the starts that this node observes.
#[derive(Debug, Default)]
pub struct FailureDetector {
    config: OnceLock<FailureDetectorConfig>,
    pings: RwLock<BTreeMap<NodeId, Arc<PingRecord>>>,
    ejected: Arc<EjectedPeers>,
}

impl FailureDetector {
    /// Sets the settings for silent peers. Only the first call has an effect.
    pub fn configure(&self, config: FailureDetectorConfig) {
        let _ = self.config.set(config);
    }

    /// Records the start that the state names for a node. A new start is a sign of life, even before the first answered
    /// ping.
    pub fn observed_start(&self, node: NodeId, incarnation: u64) {
        self.ping_record(node).observed_start(incarnation);
    }

    /// Records that one of the regular pings of a node failed. Other pings may follow each other quickly, so that a
    /// single broken connection would count as several refusals.
    pub fn missed_ping(&self, node: NodeId, error: &PeerError) {
        self.ping_record(node).missed(error);
    }

    /// Observes a read of blobs from a peer. The caller reports its progress to the returned value, and drops that at
    /// the end.
    #[must_use]
    pub fn begin_read(&self, node: NodeId, limits: EjectionLimits) -> ObservedRead {
        ObservedRead::new(&self.ejected, node, limits)
    }

    /// Ejects a peer for a while, because its content had a wrong digest.
    pub fn sent_wrong_bytes(&self, node: NodeId, span: Duration) {
        self.ejected.accuse(node, span, Instant::now());
    }

    /// Returns the health of a peer as a source of reads. A node that this one never pings, such as itself, is healthy
    /// until reads from it fail.
    #[must_use]
    pub fn of(&self, node: NodeId) -> PeerHealth {
        match self.ejected.remaining(node, Instant::now()) {
            Some(left) => PeerHealth::Ejected { left },
            None => self.ping_record(node).health(self.config()),
        }
    }

    /// Whether a peer does not answer pings, so that a read that has stalled should not wait for it.
    #[must_use]
    pub fn is_silent(&self, node: NodeId) -> bool {
        matches!(self.ping_record(node).health(self.config()), PeerHealth::Suspect { .. } | PeerHealth::Unreachable)
    }

    /// Whether a node answers: its last answer to a ping is at most `within` ago, and it does not refuse pings.
    #[must_use]
    pub fn answers(&self, node: NodeId, within: Duration) -> bool {
        self.ping_record(node).answers(within)
    }

    /// Returns how long a node has been silent: since its last answer to a ping or its last start, at most since this
    /// node began to ping it.
    #[must_use]
    pub fn silence(&self, node: NodeId) -> Duration {
        self.ping_record(node).silence()
    }

    /// Returns the time since a node's last answer to a ping; before the first answer, since the first ping.
    #[must_use]
    pub fn since_answer(&self, node: NodeId) -> Duration {
        self.ping_record(node).since_answer()
    }

    /// Returns why the last regular ping of a node failed; `None` if a later one was answered.
    #[must_use]
    pub fn last_error(&self, node: NodeId) -> Option<PeerError> {
        self.ping_record(node).last_error()
    }

    /// Returns data from the recent answers of a node; `None` if it never answered.
    #[must_use]
    pub fn contact(&self, node: NodeId) -> Option<PeerContact> {
        self.ping_record(node).contact()
    }

    /// Returns phi for a node's silence: minus the decimal logarithm of its probability.
    #[must_use]
    pub fn phi(&self, node: NodeId) -> f64 {
        self.ping_record(node).phi(self.config())
    }

    /// Returns the smoothed round trips to the nodes that have answered any call during the last `within`.
    #[must_use]
    pub fn round_trips(&self, within: Duration) -> BTreeMap<NodeId, Duration> {
        let pings = self.pings.read();
        let contacts = pings.iter().filter_map(|(node, record)| Some((*node, record.contact()?)));
        let recent = contacts.filter(|(_, contact)| contact.last_seen.elapsed() <= within);
        recent.filter_map(|(node, contact)| Some((node, contact.rtt?))).collect()
    }

    /// Records what another node reports about one that this node does not ping. `rtt`: the round trip to its region.
    pub fn reported(&self, node: NodeId, answers: bool, rtt: Option<Duration>) {
        self.ping_record(node).reported(answers, rtt);
    }

    pub(crate) fn config(&self) -> FailureDetectorConfig {
        self.config.get().copied().unwrap_or_default()
    }

    /// Returns the record of a node, which the client of its calls updates.
    pub(crate) fn ping_record(&self, node: NodeId) -> Arc<PingRecord> {
        if let Some(record) = self.pings.read().get(&node) {
            return Arc::clone(record);
        }
        Arc::clone(self.pings.write().entry(node).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, EjectionLimits, FailureDetector, NodeId, PeerError, PeerHealth};

    const NODE: NodeId = NodeId(2);

    #[tokio::test]
    async fn failed_reads_eject_a_peer_that_still_counts_as_answering() {
        let detector = FailureDetector::default();
        let limits = EjectionLimits { failures: 1, first: Duration::from_secs(60), most: Duration::from_secs(60) };
        assert_eq!(detector.of(NODE), PeerHealth::Healthy, "a node that was never pinged must not count as silent");
        detector.begin_read(NODE, limits).failed(&PeerError::Deadline);
        assert!(matches!(detector.of(NODE), PeerHealth::Ejected { .. }));
        assert!(!detector.is_silent(NODE) && detector.answers(NODE, Duration::from_secs(60)));
        assert_eq!(detector.of(NodeId(3)), PeerHealth::Healthy, "the failure of one peer must not affect another");
    }

    #[tokio::test]
    async fn one_refused_ping_marks_a_peer_as_gone_and_two_as_not_answering() {
        let (detector, long) = (FailureDetector::default(), Duration::from_secs(60));
        let refusal = PeerError::Unreachable("connection refused".to_owned());
        let refuse = || {
            detector.ping_record(NODE).failed(&refusal);
            detector.missed_ping(NODE, &refusal);
        };
        refuse();
        assert_eq!(detector.of(NODE), PeerHealth::Unreachable);
        assert!(detector.is_silent(NODE) && detector.answers(NODE, long));
        refuse();
        assert!(!detector.answers(NODE, long));
        assert_eq!(detector.last_error(NODE).as_ref(), Some(&refusal));
    }
}
