//! Copies a large upload to other nodes while it arrives. Clients wait 30 s for a response, and never repeat a
//! manifest, so a copy that began after the upload would fail the push of a model.
//!
//! Each mirror is an upload session on another node, which a task of the owner feeds from the growing file
//! ([`super::mirror_sender`]). The client may be only a little ahead, so the slowest required link sets its pace. A
//! mirror that fails costs nothing but time: replication copies the blob after its commit, like any other.
//!
//! A mirror proposes only a location, once the owner has committed the blob. A commit of its own could arrive late, and
//! bring back a blob that a client has deleted since its `201`.

use super::mirror_sender::{MirrorFeed, MirrorProgress, MirrorSender};
use portolan_meta::id::NodeId;
use portolan_meta::placement::{Topology, mirror_nodes, rendezvous_rank};
use portolan_meta::view::ViewError;
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::PeerHealth;
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::tasks::RequestTasks;
use portolan_store::PartReader;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use ulid::Ulid;

/// Number of bytes by which the client may be ahead of a mirror that has caught up.
const LEAD_BYTES: u64 = 2 << 20;
/// Round trips within the same step of this many milliseconds count as equal, so that near nodes share the work.
const DISTANCE_STEP_MS: u128 = 10;

/// Begins the mirrors of this node's uploads.
pub(crate) struct MirrorStarter {
    layers: LowerLayers,
    tasks: RequestTasks,
    /// One permit for each upload with mirrors, because these keep its file open.
    slots: Arc<Semaphore>,
    last_bytes_timeout: Duration,
}

impl MirrorStarter {
    pub(crate) fn new(config: &RegistryConfig, layers: &LowerLayers, tasks: &RequestTasks) -> Self {
        Self {
            layers: layers.clone(),
            tasks: tasks.clone(),
            slots: Arc::new(Semaphore::new(config.limits.uploads.min(Semaphore::MAX_PERMITS))),
            // The same request may wait for the whole time afterwards, and must end within twice that time.
            last_bytes_timeout: ms(config.uploads.ack_timeout_ms) * 2 / 3,
        }
    }

    /// Begins the mirrors of an upload that has `length` bytes so far. There may be none.
    pub(crate) fn start(&self, repo: &RepoName, algorithm: Algorithm, length: u64) -> UploadMirrors {
        let (feed, timeout) = (watch::Sender::default(), self.last_bytes_timeout);
        let mut mirrors = UploadMirrors { feed, progress: Vec::new(), began_at: length, timeout };
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned().map(Arc::new) else { return mirrors };
        let session = Ulid::new();
        let nodes = self.choose(repo, &session.to_string()).unwrap_or_else(|error| {
            tracing::error!(%repo, %error, "cannot read the nodes that could mirror an upload");
            Vec::new()
        });
        for node in nodes {
            let sender = MirrorSender {
                layers: self.layers.clone(),
                repo: repo.clone(),
                node,
                session,
                feed: mirrors.feed.subscribe(),
                progress: watch::Sender::default(),
                _slot: Arc::clone(&slot),
            };
            mirrors.progress.push(sender.progress.subscribe());
            self.tasks.spawn(sender.run(algorithm));
        }
        mirrors
    }

    fn choose(&self, repo: &RepoName, session: &str) -> Result<Vec<NodeId>, ViewError> {
        let LowerLayers { consensus, peers, .. } = &self.layers;
        let (topology, own, health) = (consensus.local().read(Topology::read)?, consensus.node(), peers.health());
        let mut others: Vec<NodeId> = topology.nodes().map(|node| node.id).filter(|node| *node != own).collect();
        others.sort_by_cached_key(|node| {
            let rtt = health.contact(*node).and_then(|contact| contact.rtt).unwrap_or(Duration::MAX);
            let is_sick = health.of(*node) != PeerHealth::Healthy;
            (is_sick, rtt.as_millis() / DISTANCE_STEP_MS, rendezvous_rank(session, *node))
        });
        Ok(mirror_nodes(&topology, &topology.policies().of(repo), own, &others))
    }
}

/// The mirrors of one upload. Dropping this cancels them, unless they have the digest.
pub(crate) struct UploadMirrors {
    feed: watch::Sender<MirrorFeed>,
    progress: Vec<watch::Receiver<MirrorProgress>>,
    /// Length of the upload when the mirrors began.
    began_at: u64,
    timeout: Duration,
}

impl UploadMirrors {
    /// Lets the mirrors read the first `length` bytes of the file.
    pub(crate) fn offer(&self, file: PartReader, length: u64) {
        let file = (!self.have_ended()).then_some(file);
        self.feed.send_modify(|feed| (feed.file, feed.length) = (file, length));
    }

    /// Closes the file if no mirror reads it any more.
    pub(crate) fn release_file(&self) {
        if self.have_ended() {
            self.feed.send_modify(|feed| feed.file = None);
        }
    }

    fn have_ended(&self) -> bool {
        self.progress.iter().all(|progress| progress.borrow().is_over)
    }

    /// Waits until the client may send the bytes after `length`. While a mirror catches up, the client gets half of its
    /// rate: after a long pause, a proxy would close the connection.
    pub(crate) async fn keep_pace(&self, length: u64) {
        self.wait_for_all(|sent| length <= sent.max(self.began_at + sent / 2) + LEAD_BYTES).await;
    }

    /// Lets the mirrors finish with the offered bytes. Each verifies the digest, and ends if that is wrong.
    pub(crate) fn finish(&self, digest: Digest) {
        self.feed.send_modify(|feed| feed.digest = Some(digest));
    }

    /// Waits a while until the mirrors have all bytes. After the commit, their nodes would also fetch the blob.
    pub(crate) async fn wait_for_last_bytes(&self) {
        if timeout(self.timeout, self.wait_for_all(|_| false)).await.is_err() {
            tracing::info!("committing an upload before its mirrors have all bytes");
        }
    }

    /// Waits until each mirror needs no more bytes, or has got enough of them.
    async fn wait_for_all(&self, is_enough: impl Fn(u64) -> bool) {
        for progress in &self.progress {
            // Fails only if the node stops.
            let _ = progress.clone().wait_for(|progress| progress.is_over || is_enough(progress.sent)).await;
        }
    }
}
