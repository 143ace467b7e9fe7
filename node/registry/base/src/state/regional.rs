//! `--blob-checks regional`: before a node reports a blob as missing, it catches up with its region instead of the
//! majority. It may then miss what another region has acknowledged during the time of a lease.

use super::reader::StateReader;
use crate::error::RegistryError;
use crate::layers::LowerLayers;
use futures::future::join_all;
use parking_lot::Mutex;
use portolan_consensus::{BootInstant, StateView};
use portolan_meta::id::NodeId;
use portolan_oci::RepoName;
use portolan_peer::{PeerQuestion, QuestionHandlers};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time for the answers of the region, and again for catching up. Then the node takes a barrier.
const REGION_TIMEOUT: Duration = Duration::from_millis(100);

/// Asks for a log index that includes all uploads that a node has acknowledged.
#[derive(Serialize, Deserialize)]
struct AcknowledgedIndex {}

impl PeerQuestion for AcknowledgedIndex {
    const TOPIC: &'static str = "acknowledged_index";
    type Answer = Option<u64>;
}

/// Views for checks whether a blob exists.
pub struct RegionalChecks {
    layers: LowerLayers,
    reader: Arc<StateReader>,
    /// When this node last passed on the end of an upload in another region. Only a later barrier includes that blob.
    forwarded: Mutex<Option<BootInstant>>,
}

impl RegionalChecks {
    pub fn new(layers: &LowerLayers, reader: &Arc<StateReader>) -> Arc<Self> {
        Arc::new(Self { layers: layers.clone(), reader: Arc::clone(reader), forwarded: Mutex::default() })
    }

    /// Lets this node answer the checks of its region.
    pub fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, async |own, _, AcknowledgedIndex {}| Ok(own.acknowledged_index()));
    }

    /// Call this before the client learns that another node has finished its upload.
    pub fn note_forwarded(&self, owner: NodeId) {
        if !self.layers.consensus.neighbours().contains(&owner) {
            self.forwarded.lock().replace(BootInstant::now());
        }
    }

    fn acknowledged_index(&self) -> Option<u64> {
        let clock = &self.reader.clock;
        (clock.is_fresh() && clock.last() > *self.forwarded.lock()).then(|| self.reader.applied())
    }

    /// A view in which a missing blob may be reported as missing.
    pub async fn view(&self, repo: &RepoName) -> Result<StateView, RegistryError> {
        if self.reader.has_regional_checks(repo)?
            && let Some(index) = self.index_of_region().await
            && self.layers.consensus.wait_applied(index, Instant::now() + REGION_TIMEOUT).await
        {
            return Ok(self.reader.local());
        }
        self.reader.linearizable().await
    }

    async fn index_of_region(&self) -> Option<u64> {
        let (own, peers, nodes) = (self.acknowledged_index()?, &self.layers.peers, self.layers.consensus.neighbours());
        if nodes.iter().any(|node| peers.health().is_silent(*node)) {
            return None;
        }
        let answers =
            join_all(nodes.into_iter().map(|node| peers.ask(node, &AcknowledgedIndex {}, REGION_TIMEOUT))).await;
        answers.into_iter().try_fold(own, |highest, answer| Some(highest.max(answer.ok()??)))
    }
}
