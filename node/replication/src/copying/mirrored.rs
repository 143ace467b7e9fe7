//! Copies that this node receives during the upload of their blob to another node.

use crate::deltas::{LinkMeasurement, SizedBlob};
use crate::disk::confirm::{FinishedFile, LocationCommitter};
use crate::fetch::Fetches;
use crate::sources::bandwidth::BandwidthLimiter;
use crate::telemetry::{self, ReadPurpose};
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::TrafficClass;
use portolan_oci::Digest;
use portolan_peer::{PeerHealth, PeerQuestion, Peers, QuestionHandlers};
use portolan_store::StoredFile;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Length in bytes above which an upload has mirrors while it arrives.
pub const MIRRORED_BYTES: u64 = 16 << 20;
/// Time in which the owner of an upload syncs it, waits for its other mirrors, and commits it.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks a node whether it has all bytes of a blob, with or without a location.
#[derive(Serialize, Deserialize)]
struct MirrorQuestion(Digest);

impl PeerQuestion for MirrorQuestion {
    const TOPIC: &'static str = "mirror";
    type Answer = bool;
}

/// Turns the mirrors of uploads into copies.
pub struct MirroredCopies {
    consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    bandwidth: Arc<BandwidthLimiter>,
    confirm: Arc<LocationCommitter>,
    fetches: Arc<Fetches>,
    expected: Mutex<Vec<Weak<Digest>>>,
}

/// While this exists, no node of the region fetches the blob for a policy.
pub struct ExpectedCopy(Arc<Digest>);

/// The arrival of a whole blob, which shows the rate of its link.
pub struct MirrorArrival {
    from: NodeId,
    measurement: Option<LinkMeasurement>,
}

impl MirroredCopies {
    pub(crate) fn new(
        consensus: &Arc<Consensus>,
        peers: &Arc<Peers>,
        bandwidth: &Arc<BandwidthLimiter>,
        confirm: &Arc<LocationCommitter>,
        fetches: &Arc<Fetches>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(consensus),
            peers: Arc::clone(peers),
            bandwidth: Arc::clone(bandwidth),
            confirm: Arc::clone(confirm),
            fetches: Arc::clone(fetches),
            expected: Mutex::default(),
        })
    }

    /// Decides about a whole blob that another node sends. Returns `None` if this node has the blob, receives it already,
    /// or would rather fetch a delta over a slow link.
    #[must_use]
    pub fn admit(&self, from: NodeId, blob: SizedBlob) -> Option<MirrorArrival> {
        let digest = &blob.digest;
        let is_present = self.has_location(self.consensus.node(), digest) || self.confirm.file(digest).is_some();
        let is_arriving = self.is_expected(digest) || self.fetches.is_running(digest);
        if is_present || is_arriving || self.fetches.deltas.is_worth_trying(from, blob.size) {
            return None;
        }
        Some(MirrorArrival { from, measurement: self.fetches.deltas.measure_mirror(from, blob.size) })
    }

    /// Records the rate at which an admitted blob has arrived. Otherwise a node that gets all blobs from mirrors would
    /// never notice a slow link.
    pub fn arrived(&self, arrival: &MirrorArrival) {
        if let Some(measurement) = &arrival.measurement {
            self.fetches.deltas.end_mirror_measurement(arrival.from, measurement);
        }
    }

    /// Counts bytes from the owner, and returns them once the bandwidth limits allow it.
    pub async fn receive(self: Arc<Self>, from: NodeId, bytes: Bytes) -> Bytes {
        self.bandwidth.take(from, TrafficClass::Ack, bytes.len() as u64).await;
        telemetry::fetched(from, ReadPurpose::Ack, bytes.len());
        bytes
    }

    /// Announces that a mirror has all bytes of a blob, or receives the last ones.
    #[must_use]
    pub fn expect(&self, digest: Digest) -> ExpectedCopy {
        let (copy, mut expected) = (Arc::new(digest), self.expected.lock());
        expected.retain(|other| other.strong_count() > 0);
        expected.push(Arc::downgrade(&copy));
        ExpectedCopy(copy)
    }

    pub(crate) fn is_expected(&self, digest: &Digest) -> bool {
        self.expected.lock().iter().filter_map(Weak::upgrade).any(|expected| *expected == *digest)
    }

    /// Whether the first copy in this region is about to be recorded. A transfer that began before would cross the WAN
    /// a second time.
    pub(crate) async fn is_expected_nearby(&self, digest: Digest) -> bool {
        let (neighbours, question) = (self.consensus.neighbours(), MirrorQuestion(digest));
        if neighbours.iter().any(|node| self.has_location(*node, &digest)) {
            return false;
        }
        let healthy = neighbours.iter().filter(|node| self.peers.health().of(**node) == PeerHealth::Healthy);
        let answers: Vec<_> = healthy.map(|node| self.peers.ask(*node, &question, QUESTION_TIMEOUT)).collect();
        join_all(answers).await.contains(&Ok(true))
    }

    pub(crate) fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, |me, _, MirrorQuestion(digest)| async move {
            let is_unrecorded = me.is_expected(&digest) || me.confirm.file(&digest).is_some();
            Ok(is_unrecorded || me.has_location(me.consensus.node(), &digest))
        });
    }

    fn has_location(&self, node: NodeId, digest: &Digest) -> bool {
        matches!(self.consensus.local().read(|view| query::copy_in(view, digest, node.into())), Ok(Some(_)))
    }

    /// Waits for the commit of the blob, and has the verified file recorded. If this returns false, nothing refers to
    /// the file, and the caller removes it.
    pub async fn record(&self, expected: ExpectedCopy, stored: &StoredFile) -> bool {
        let (digest, file, deadline) = (*expected.0, stored.file, Instant::now() + COMMIT_TIMEOUT);
        let mut applied = self.consensus.applied();
        loop {
            if let Ok(Some(row)) = self.consensus.local().read(|view| query::blob(view, &digest)) {
                self.confirm.push(FinishedFile { digest, file, generation: row.generation, adopted: false });
                return true;
            }
            if !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return false;
            }
        }
    }
}
