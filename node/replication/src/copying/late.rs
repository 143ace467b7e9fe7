//! Copies on disks for a push that waits for a slow bucket.
//!
//! Placement requires no copy on a disk while the bucket of its region works. But if an object is late, copies on disks
//! count for the push instead, as in an outage. So the waiting node asks for them. They are surplus, and their nodes drop
//! them once the object exists.

use super::worker::ReplicationWorker;
use crate::fetch::FetchReason;
use futures::{StreamExt, stream};
use portolan_meta::id::NodeId;
use portolan_meta::placement::{Topology, late_copies};
use portolan_meta::row::TrafficClass;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_peer::{PeerQuestion, Peers, QuestionHandlers};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::debug;

/// Longest time for which a push relies on the bucket alone.
const PATIENCE: Duration = Duration::from_secs(5);
const CONCURRENT_COPIES: usize = 8;

/// Asks a node to store a blob on its disk.
#[derive(Serialize, Deserialize)]
struct LateCopyQuestion(Digest);

impl PeerQuestion for LateCopyQuestion {
    const TOPIC: &'static str = "late_copy";
    type Answer = ();
}

/// See the module.
pub(crate) struct LateCopies {
    pub(crate) worker: Arc<ReplicationWorker>,
    pub(crate) peers: Arc<Peers>,
}

impl LateCopies {
    pub(crate) fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, async |own, _, LateCopyQuestion(digest)| {
            own.store(digest).await;
            Ok(())
        });
    }

    /// Waits for the buckets for a part of the time until the deadline, and then has the missing copies made.
    pub(crate) async fn request(&self, repo: &RepoName, blobs: &[Digest], deadline: Instant) -> Result<(), ViewError> {
        sleep(PATIENCE.min(deadline.saturating_duration_since(Instant::now()) / 3)).await;

        let consensus = &self.worker.consensus;
        let topology = consensus.local().read(Topology::read)?;
        let policy = topology.policies().of(repo);
        let mut copies = Vec::new();
        for digest in blobs {
            let nodes =
                consensus.local().read(|view| late_copies(view, &topology, digest, &policy, consensus.node()))?;
            copies.extend(nodes.into_iter().map(|node| self.ask(node, *digest, deadline)));
        }

        stream::iter(copies).buffer_unordered(CONCURRENT_COPIES).collect::<()>().await;
        Ok(())
    }

    async fn ask(&self, node: NodeId, digest: Digest, deadline: Instant) {
        if node == self.worker.consensus.node() {
            return self.store(digest).await;
        }

        let within = deadline.saturating_duration_since(Instant::now());
        if let Err(error) = self.peers.ask(node, &LateCopyQuestion(digest), within).await {
            debug!(%digest, peer = %node, %error, "a node has not stored a blob whose object is late");
        }
    }

    /// A failure needs no answer: the push reports the copies that it lacks.
    async fn store(&self, digest: Digest) {
        let ReplicationWorker { holders, fetches, mirrored, .. } = &*self.worker;
        let Ok(Some(known)) = holders.of(&digest) else { return };
        if mirrored.is_expected(&digest) {
            return;
        }

        // No policy requires the transfer, so it lasts only as long as its handle.
        let reason = FetchReason::Policy(TrafficClass::Ack);
        if let Ok(Some(handle)) = fetches.join(digest, known.size, known.generation, reason) {
            let _ = handle.progress().wait_for(|progress| progress.end.is_some()).await;
        }
        if fetches.cache().contains(&digest) {
            self.worker.adopt(digest, known.generation).await;
        }
    }
}
