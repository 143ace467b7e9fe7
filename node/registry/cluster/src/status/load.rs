//! The load of this node. Other nodes get it with their pings.

use super::traffic::TrafficCounters;
use portolan_peer::NodeLoad;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_content::uploads::Uploads;
use portolan_replication::Replication;
use portolan_store::Blobs;
use std::sync::Arc;
use std::time::Instant;

pub struct LoadMeter {
    started: Instant,
    pub(super) traffic: Arc<TrafficCounters>,
    uploads: Arc<Uploads>,
    replication: Arc<Replication>,
    blobs: Arc<Blobs>,
}

impl LoadMeter {
    /// Starts the clock for the uptime.
    pub fn new(layers: &LowerLayers, traffic: &Arc<TrafficCounters>, uploads: &Arc<Uploads>) -> Self {
        Self {
            started: Instant::now(),
            traffic: Arc::clone(traffic),
            uploads: Arc::clone(uploads),
            replication: Arc::clone(&layers.replication),
            blobs: Arc::clone(&layers.blobs),
        }
    }

    /// The load now: totals since the start of this node, and pending work.
    pub(crate) fn measure(&self) -> NodeLoad {
        let (queue, queue_bytes) = self.replication.queued();
        NodeLoad {
            up_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            requests: self.traffic.requests(),
            faults: self.traffic.faults(),
            received_bytes: self.traffic.received_bytes(),
            sent_bytes: self.traffic.sent_bytes(),
            queue: queue as u64,
            queue_bytes,
            fetches: self.replication.fetching() as u64,
            uploads: self.uploads.open_sessions() as u64,
            disk_free_bytes: self.blobs.free_bytes().ok(),
            delta_saved_bytes: self.replication.deltas().saved_bytes(),
        }
    }
}
