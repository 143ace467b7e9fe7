//! Copies a large upload to other nodes while it arrives. Clients wait 30 s for a response, and never repeat a
//! manifest, so a copy that began after the upload would fail the push of a model.
//!
//! If a push waits for several regions, a smaller blob gets mirrors too, at the same time as its commit. A fetch after
//! the commit, and the commit of its location, would cost the upload two more round trips.
//!
//! Each mirror is an upload session on another node, which a task of the owner feeds from the growing file
//! ([`super::mirror_sender`]). The client may be only a little ahead, so the slowest required link sets its pace. A
//! mirror that fails costs nothing but time: replication copies the blob after its commit, like any other.
//!
//! A mirror proposes only a location, once the owner has committed the blob. A commit of its own could arrive late, and
//! bring back a blob that a client has deleted since its `201`.

use super::mirror_connections::MirrorConnections;
use super::mirror_sender::{MirrorFeed, MirrorProgress, MirrorSender, MirrorStage, MirroredFile};
use portolan_meta::id::NodeId;
use portolan_meta::level::QUICK_MIRRORS;
use portolan_meta::placement::{Topology, ack_across_regions, durable, mirror_nodes, rendezvous_rank, targets};
use portolan_meta::row::NodeRow;
use portolan_meta::view::ViewError;
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::PeerHealth;
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::tasks::{RequestTasks, blocking};
use portolan_replication::MIRRORED_BYTES;
use portolan_sabotage::Sabotage;
use portolan_store::{PartReader, StoredFile};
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
    connections: MirrorConnections,
    last_bytes_timeout: Duration,
}

impl MirrorStarter {
    pub(crate) fn new(config: &RegistryConfig, layers: &LowerLayers, tasks: &RequestTasks) -> Self {
        Self {
            layers: layers.clone(),
            tasks: tasks.clone(),
            slots: Arc::new(Semaphore::new(config.limits.uploads.min(Semaphore::MAX_PERMITS))),
            connections: MirrorConnections::default(),
            // The same request may wait for the whole time afterwards, and must end within twice that time.
            last_bytes_timeout: ms(config.uploads.ack_timeout_ms) * 2 / 3,
        }
    }

    /// Begins the mirrors of an upload that has `length` bytes so far. There may be none.
    pub(crate) fn start(&self, repo: &RepoName, algorithm: Algorithm, length: u64) -> UploadMirrors {
        let session = Ulid::generate();
        let plan = self.plan(repo, session, None).unwrap_or_else(|error| unplanned(repo, &error));
        UploadMirrors { began_at: length, ..self.spawn(&plan, repo, algorithm, MirrorFeed::default()) }
    }

    /// Begins the mirrors of a stored blob that was too small for any so far, if they spare its upload the wait for
    /// fetched copies.
    pub(crate) async fn start_whole(&self, repo: &RepoName, stored: &StoredFile) -> Option<UploadMirrors> {
        let StoredFile { digest, file, size, .. } = *stored;
        // Sabotaged: early copies would hide that the push of a manifest does not wait.
        if size > MIRRORED_BYTES || portolan_sabotage::is(Sabotage::AckBeforeCopies) {
            return None;
        }
        let plan = self.plan_whole(repo, &digest).unwrap_or_else(|error| unplanned(repo, &error));
        if !plan.completes_ack {
            return None;
        }

        // Opened before the commit, which removes the file if it is a duplicate.
        let blobs = Arc::clone(&self.layers.blobs);
        let reader = blocking(move || blobs.reader(&digest, file))
            .await
            .inspect_err(|error| tracing::warn!(%repo, %digest, %error, "cannot open a blob for its mirrors"))
            .ok()?;
        let feed = MirrorFeed { file: Some(MirroredFile::Sealed(reader)), length: size, digest: Some(digest) };
        Some(self.spawn(&plan, repo, digest.algorithm(), feed))
    }

    fn spawn(&self, plan: &MirrorPlan, repo: &RepoName, algorithm: Algorithm, feed: MirrorFeed) -> UploadMirrors {
        let is_growing = feed.digest.is_none();
        let mut mirrors = UploadMirrors {
            feed: watch::Sender::new(feed),
            progress: Vec::new(),
            completes_ack: false,
            began_at: 0,
            timeout: self.last_bytes_timeout,
        };
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned().map(Arc::new) else { return mirrors };
        mirrors.completes_ack = plan.completes_ack;

        for node in &plan.nodes {
            let sender = MirrorSender {
                layers: self.layers.clone(),
                repo: repo.clone(),
                node: *node,
                session: plan.session,
                algorithm,
                is_quick: plan.is_quick,
                connection: is_growing.then(|| self.connections.reserve(*node)),
                feed: mirrors.feed.subscribe(),
                progress: watch::Sender::default(),
                _slot: Arc::clone(&slot),
            };
            mirrors.progress.push(sender.progress.subscribe());
            self.tasks.spawn(sender.run());
        }
        mirrors
    }

    fn plan_whole(&self, repo: &RepoName, digest: &Digest) -> Result<MirrorPlan, ViewError> {
        let lacks_region = self.layers.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let policy = topology.policies().of(repo);
            let Some(ack) = ack_across_regions(&topology, &policy) else { return Ok(false) };
            durable(view, &topology, digest, &policy.regions, ack).map(|is_durable| !is_durable)
        })?;
        if lacks_region { self.plan(repo, Ulid::generate(), Some(digest)) } else { Ok(MirrorPlan::default()) }
    }

    /// With a digest, prefers the nodes that would fetch the blob anyway, so that it enters each region only once.
    fn plan(&self, repo: &RepoName, session: Ulid, digest: Option<&Digest>) -> Result<MirrorPlan, ViewError> {
        let LowerLayers { consensus, peers, .. } = &self.layers;
        let topology = consensus.local().read(Topology::read)?;
        let policy = topology.policies().of(repo);
        let own = consensus.node();
        let is_healthy = |node: &NodeRow| peers.health().of(node.id) == PeerHealth::Healthy;
        let wanted = digest.map(|digest| targets(digest, &topology, &policy)).unwrap_or_default();

        let mut others: Vec<&NodeRow> = topology.nodes().filter(|node| node.id != own).collect();
        others.sort_by_cached_key(|node| {
            let rtt = peers.health().contact(node.id).and_then(|contact| contact.rtt).unwrap_or(Duration::MAX);
            let relay = digest.and_then(|digest| topology.elect(digest, &node.region, is_healthy));
            let detour = (!wanted.contains(&node.id.into()), relay != Some(node.id));
            let rank = rendezvous_rank(&session.to_string(), node.id);
            (!is_healthy(node), rtt.as_millis() / DISTANCE_STEP_MS, detour, rank)
        });
        let others: Vec<NodeId> = others.into_iter().map(|node| node.id).collect();
        let nodes = mirror_nodes(&topology, &policy, own, &others);

        let has_bucket =
            |node: &NodeId| topology.node(*node).is_some_and(|node| topology.active_bucket(&node.region).is_some());
        let needs_object = has_bucket(&own) || nodes.iter().any(has_bucket);
        let is_quick = topology.level() >= QUICK_MIRRORS;
        let waits_for_regions = ack_across_regions(&topology, &policy).is_some();
        let completes_ack = is_quick && waits_for_regions && !nodes.is_empty() && !needs_object;
        Ok(MirrorPlan { session, nodes, is_quick, completes_ack })
    }
}

/// The mirrors that an upload gets.
#[derive(Default)]
struct MirrorPlan {
    /// Id of their sessions.
    session: Ulid,
    nodes: Vec<NodeId>,
    /// See [`MirrorSender::is_quick`].
    is_quick: bool,
    /// See [`UploadMirrors::completes_ack`].
    completes_ack: bool,
}

fn unplanned(repo: &RepoName, error: &ViewError) -> MirrorPlan {
    tracing::error!(%repo, %error, "cannot read the nodes that could mirror an upload");
    MirrorPlan::default()
}

/// The mirrors of one upload. Dropping this cancels them, unless they have the digest.
pub(crate) struct UploadMirrors {
    feed: watch::Sender<MirrorFeed>,
    progress: Vec<watch::Receiver<MirrorProgress>>,
    /// Whether the upload waits for copies in several regions, and the files of these mirrors are all that it needs.
    pub(crate) completes_ack: bool,
    /// Length of the upload when the mirrors began.
    began_at: u64,
    timeout: Duration,
}

impl UploadMirrors {
    /// Lets the mirrors read the first `length` bytes of the file.
    pub(crate) fn offer(&self, file: PartReader, length: u64) {
        let file = (!self.have_ended()).then_some(MirroredFile::Growing(file));
        self.feed.send_modify(|feed| (feed.file, feed.length) = (file, length));
    }

    /// Closes the file if no mirror reads it any more.
    pub(crate) fn release_file(&self) {
        if self.have_ended() {
            self.feed.send_modify(|feed| feed.file = None);
        }
    }

    fn have_ended(&self) -> bool {
        self.progress
            .iter()
            .all(|progress| matches!(progress.borrow().stage, MirrorStage::Stored | MirrorStage::Failed))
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

    /// Waits a while until the last call to each mirror has begun. Before that, a commit would make its node fetch the blob
    /// as well.
    pub(crate) async fn wait_for_last_bytes(&self) {
        if timeout(self.timeout, self.wait_for_all(|_| false)).await.is_err() {
            tracing::info!("committing an upload before its mirrors have all bytes");
        }
    }

    /// Waits until the nodes of all mirrors have stored the blob. If a mirror fails, this never returns.
    pub(crate) async fn wait_stored(&self) {
        for progress in &self.progress {
            if progress.clone().wait_for(|progress| progress.stage == MirrorStage::Stored).await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Waits until each mirror needs no more bytes from the client, or has got enough of them.
    async fn wait_for_all(&self, is_enough: impl Fn(u64) -> bool) {
        for progress in &self.progress {
            let is_served =
                |progress: &MirrorProgress| progress.stage != MirrorStage::Copying || is_enough(progress.sent);
            // Fails only if the node stops.
            let _ = progress.clone().wait_for(is_served).await;
        }
    }
}
