//! Running reads from other nodes, and their statistics: the load that this node causes, and the latency. The failure
//! detector observes them, and decides on the health of their sources.

use crate::config::ReplicationConfig;
use crate::holders::balance::Latency;
use crate::telemetry;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::{EjectionLimits, FailureDetector, ObservedRead, PeerError, ReadFailure};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Added to the latency of a node that refuses a read as busy, so that comparable nodes are tried first.
const BUSY: Duration = Duration::from_millis(250);

/// Statistics of the reads from each node.
#[derive(Debug)]
pub(crate) struct PeerReads {
    health: Arc<FailureDetector>,
    limits: EjectionLimits,
    tracks: Mutex<HashMap<NodeId, ReadLoad>>,
}

#[derive(Debug)]
struct ReadLoad {
    in_flight: usize,
    latency: Latency,
}

impl PeerReads {
    pub(crate) fn new(config: &ReplicationConfig, health: Arc<FailureDetector>) -> Arc<Self> {
        let limits = EjectionLimits {
            failures: config.eject_failures.max(1),
            first: Duration::from_millis(config.eject_ms),
            most: Duration::from_millis(config.eject_max_ms),
        };
        Arc::new(Self { health, limits, tracks: Mutex::default() })
    }

    /// Registers a read from a node. `measures_latency` is `false` if the node waits for other nodes, because its time
    /// to the first byte says nothing about the node then.
    pub(crate) fn begin(self: &Arc<Self>, node: NodeId, measures_latency: bool) -> ActiveRead {
        self.track(node, |track| track.in_flight += 1);
        let health = self.health.begin_read(node, self.limits);
        ActiveRead { reads: Arc::clone(self), health, node, measures_latency, began: Instant::now(), measured: false }
    }

    /// Returns the number of running reads from a node, and its latency in seconds.
    pub(crate) fn load(&self, node: NodeId) -> (usize, f64) {
        let tracks = self.tracks.lock();
        tracks.get(&node).map_or((0, 0.0), |track| (track.in_flight, track.latency.seconds(Instant::now())))
    }

    fn track(&self, node: NodeId, change: impl FnOnce(&mut ReadLoad)) {
        let mut tracks = self.tracks.lock();
        let fresh = || ReadLoad { in_flight: 0, latency: Latency::new(Instant::now()) };
        change(tracks.entry(node).or_insert_with(fresh));
    }
}

/// A read from a node, which runs until this is dropped.
#[derive(Debug)]
pub(crate) struct ActiveRead {
    reads: Arc<PeerReads>,
    health: ObservedRead,
    node: NodeId,
    measures_latency: bool,
    began: Instant,
    measured: bool,
}

impl ActiveRead {
    /// Records that the node has begun its response. This defines its latency, because the bytes of a read ahead are
    /// taken only when it is their turn.
    pub(crate) fn opened(&mut self) {
        self.measure(Duration::ZERO);
    }

    /// Records that bytes have arrived. Only the first call has an effect.
    pub(crate) fn answered(&mut self) {
        self.health.answered();
    }

    /// Records the latency, increased by `penalty`. Only the first call has an effect.
    fn measure(&mut self, penalty: Duration) {
        if self.measures_latency && !std::mem::replace(&mut self.measured, true) {
            let (took, now) = (self.began.elapsed() + penalty, Instant::now());
            self.reads.track(self.node, |track| track.latency.note(took, now));
        }
    }

    /// Records that the read failed.
    pub(crate) fn failed(&mut self, error: &PeerError) {
        match self.health.failed(error) {
            ReadFailure::Harmless => {}
            ReadFailure::Busy => self.measure(BUSY),
            ReadFailure::Counted { is_ejected } => {
                self.measure(Duration::ZERO);
                telemetry::source_failures(self.node).increment(1);
                telemetry::ejections(self.node).increment(u64::from(is_ejected));
            }
        }
    }
}

impl Drop for ActiveRead {
    fn drop(&mut self) {
        self.reads.track(self.node, |track| track.in_flight = track.in_flight.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Duration, NodeId, PeerError, PeerReads, ReplicationConfig};

    const NODE: NodeId = NodeId(7);

    #[test]
    fn running_reads_count_until_they_are_dropped() {
        let reads = PeerReads::new(&ReplicationConfig::default(), Arc::default());
        let mut first = reads.begin(NODE, true);
        let second = reads.begin(NODE, true);
        assert_eq!(reads.load(NODE).0, 2);
        first.answered();
        drop(first);
        assert_eq!(reads.load(NODE).0, 1);
        drop(second);
        assert_eq!(reads.load(NODE).0, 0);
    }

    #[test]
    fn a_busy_response_adds_latency_unless_the_node_is_a_relay() {
        let reads = PeerReads::new(&ReplicationConfig::default(), Arc::default());
        reads.begin(NODE, false).failed(&PeerError::Busy);
        assert_eq!(reads.load(NODE).1, 0.0);
        reads.begin(NODE, true).failed(&PeerError::Busy);
        assert!(reads.load(NODE).1 > 0.2);
    }

    #[test]
    fn latency_is_measured_at_the_start_of_the_response() {
        let reads = PeerReads::new(&ReplicationConfig::default(), Arc::default());
        let latency = || reads.load(NODE).1;
        let mut read = reads.begin(NODE, true);
        read.began -= Duration::from_millis(100);
        read.opened();
        read.began -= Duration::from_secs(3);
        read.answered();
        assert!((0.09..1.0).contains(&latency()), "{}", latency());
        let mut ahead = reads.begin(NODE, true);
        ahead.opened();
        ahead.began -= Duration::from_secs(3);
        ahead.failed(&PeerError::Remote("cut".to_owned()));
        assert!(latency() < 1.0, "time in a queue must not count as latency of the node: {}", latency());
        let mut silent = reads.begin(NODE, true);
        silent.began -= Duration::from_secs(3);
        silent.failed(&PeerError::Deadline);
        assert!(latency() > 2.9, "a timeout must count as latency of the node: {}", latency());
    }
}
