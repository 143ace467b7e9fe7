//! Uploads of blobs ("Upload through any node" in `node/ARCHITECTURE.md`).
//!
//! This file has the operations of clients. Each of them works on a session of this node, or forwards the request to
//! the session's owner. The files below never call this one:
//!
//! ```text
//!  clients ──► Uploads ──► owners ──► other nodes ──► handler
//!                 │                                      │
//!                 └──────────────► local ◄───────────────┘
//! ```
//!
//! - `owners`: forwards requests to the owners of their sessions. `replay`: keeps a short body for a repetition.
//! - `handler`: serves the requests that other nodes forward.
//! - `local`: the sessions of this node. `sweep`: resumes them after a restart, and removes expired ones.
//! - `session`, `table`: one session, and all of them. `body`: writes the body of a request to a session.
//! - `small`: stores small blobs together, without a part for each.
//! - `mirrors`, `mirror_sender`, `mirror_receiver`: copy an upload to other nodes before its commit is complete.
//! - `files`, `commit`: files on the disk, and their commit as blobs.
//! - `residency`: the nodes that may store the bytes of a repository. `copies`: waits for copies.

mod body;
mod commit;
mod copies;
mod files;
mod handler;
mod local;
mod mirror_connections;
mod mirror_receiver;
mod mirror_sender;
mod mirrors;
mod owners;
mod replay;
mod residency;
mod session;
mod small;
mod sweep;
mod table;

use crate::admission::{WriteAdmission, WriteKind, WriteOrigin};
use crate::pull::Pulls;
use body::BodyWriter;
pub use body::{ChunkHeaders, UploadBody};
use commit::BlobCommitter;
pub use copies::CopyWait;
use copies::CopyWaits;
use files::UploadFiles;
use handler::ForwardedUploadHandler;
use local::LocalUploads;
use mirrors::MirrorStarter;
use owners::SessionOwners;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::{UploadAction, UploadHandler};
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::{StateServices, StateWriter, refused};
use portolan_registry_base::tasks::RequestTasks;
use portolan_store::StoredFile;
use replay::ReplayableBody;
pub use session::{InvalidUploadId, UploadId, UploadProgress};
use small::SmallUploads;
use std::sync::Arc;
use std::time::Duration;
use sweep::SessionSweep;
use table::UploadSessions;
use tokio_util::sync::CancellationToken;

/// Uploads through this node.
pub struct Uploads {
    admission: WriteAdmission,
    node: NodeId,
    layers: LowerLayers,
    local: Arc<LocalUploads>,
    owners: SessionOwners,
    sweep: SessionSweep,
    pulls: Arc<Pulls>,
    writer: StateWriter,
    tasks: RequestTasks,
    pin_ms: u64,
    mount_sources: usize,
    replay_bytes: usize,
}

/// The result of the last request of a session at another node.
enum ForwardedFinish {
    Committed(CopyWait),
    /// The owner has lost the session, because it stopped between the rename of the file and the commit of the blob. The
    /// request carried the whole blob, so it can be uploaded again.
    Lost(UploadBody),
}

impl Uploads {
    /// Resumes the sessions that an earlier start of this node left on disk.
    pub fn open(
        config: &RegistryConfig,
        layers: &LowerLayers,
        pulls: &Arc<Pulls>,
        state: &StateServices,
        tasks: &RequestTasks,
        admission: WriteAdmission,
    ) -> Arc<Self> {
        let StateServices { writer, .. } = state;
        let (node, settings) = (layers.consensus.node(), &config.uploads);
        let files = UploadFiles::new(Arc::clone(&layers.blobs));
        let local = Arc::new(LocalUploads {
            node,
            sessions: UploadSessions::new(settings.sessions, config.limits.uploads),
            commits: BlobCommitter::new(layers, files.clone(), writer.clone(), settings.pin_ms),
            files,
            copies: CopyWaits::new(config, layers.clone()),
            mirrored: Arc::clone(&layers.replication.mirrored),
            bodies: BodyWriter::new(config, MirrorStarter::new(config, layers, tasks), tasks.stop().clone()),
            small: SmallUploads::new(Arc::clone(&layers.blobs)),
            tasks: tasks.clone(),
        });
        let sweep = SessionSweep::new(Arc::clone(&local), settings);
        sweep.resume_all();
        Arc::new(Self {
            admission,
            node,
            layers: layers.clone(),
            local,
            owners: SessionOwners::new(Arc::clone(&layers.peers), settings, tasks.stop().clone()),
            sweep,
            pulls: Arc::clone(pulls),
            writer: writer.clone(),
            tasks: tasks.clone(),
            pin_ms: settings.pin_ms,
            mount_sources: config.limits.mount_sources,
            replay_bytes: settings.replay_bytes,
        })
    }

    /// Begins a session on a node that may store the bytes of the repository. The session hashes its bytes with
    /// `algorithm` as they arrive. If the final digest uses another algorithm, the node reads them again.
    ///
    /// # Errors
    /// `Deletion` (the quota is full), `TooManySessions`, `StorageFull`, `Busy`. If this node must not store the bytes,
    /// also `Unplaceable`, `OwnerUnreachable` and `OwnerFailed`.
    pub async fn start(
        &self,
        origin: WriteOrigin,
        repo: &RepoName,
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        self.admission.admit(origin, WriteKind::Upload, repo).await?;
        match residency::nodes_elsewhere(&self.layers, repo)? {
            Some(nodes) => self.owners.begin(repo, &nodes, algorithm).await,
            None => self.local.start(repo, algorithm).await,
        }
    }

    /// The number of bytes of a session. The client continues from there, so an earlier request must not append
    /// anything afterwards. A writer that does not finish within a second is therefore stopped, even if its bytes still
    /// arrive. Its bytes are in the file before the response.
    ///
    /// # Errors
    /// `UploadUnknown`, `OwnerUnreachable`; `Busy` if the disk does not store the received bytes in time.
    pub async fn status(&self, repo: &RepoName, id: UploadId) -> Result<UploadProgress, RegistryError> {
        if id.node == self.node {
            return self.local.status(repo, id).await;
        }
        self.owners.forward(repo, id, UploadAction::Status, &ReplayableBody::none()).await
    }

    /// Appends a chunk. If the request fails in the middle, the session keeps the received bytes.
    ///
    /// # Errors
    /// `UploadUnknown`, `OutOfOrder`, `SizeMismatch`, `BlobTooLarge`, `Body`, `Idle`, `Superseded`, `OwnerUnreachable`;
    /// `StorageFull` ends the session.
    pub async fn append(
        &self,
        repo: &RepoName,
        id: UploadId,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<UploadProgress, RegistryError> {
        if id.node == self.node {
            return self.local.append(repo, id, chunk, body).await;
        }
        let body = ReplayableBody::new(body, self.replay_bytes);
        self.owners.forward(repo, id, UploadAction::Append(chunk), &body).await
    }

    /// Appends the body and commits the session as a blob of the repository. After `NoQuorum` the session keeps all
    /// bytes, and the request may be repeated with an empty body. If the session is gone or its owner is down, the
    /// request succeeds if the repository shows the blob, because an earlier response may have been lost.
    ///
    /// # Errors
    /// As [`Self::append`], and `DigestMismatch` (the session stays usable), `NoQuorum`, `NotConfirmed`.
    pub async fn finish(
        self: &Arc<Self>,
        repo: &RepoName,
        id: UploadId,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        if id.node == self.node {
            let result = self.local.finish(repo, id, digest, chunk, body).await;
            return self.unless_shown(repo, digest, result).await;
        }
        match self.finish_at_owner(repo, id, digest, chunk, body).await? {
            ForwardedFinish::Committed(wait) => Ok(wait),
            ForwardedFinish::Lost(body) => self.store_admitted(repo, digest, ChunkHeaders::default(), body).await,
        }
    }

    /// Uploads a whole blob in one request. After an error it leaves no bytes behind, unless the outcome is unknown.
    ///
    /// # Errors
    /// As [`Self::start`] and [`Self::finish`].
    pub async fn store_blob(
        self: &Arc<Self>,
        origin: WriteOrigin,
        repo: &RepoName,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        self.admission.admit(origin, WriteKind::Upload, repo).await?;
        self.store_admitted(repo, digest, chunk, body).await
    }

    async fn store_admitted(
        self: &Arc<Self>,
        repo: &RepoName,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        let (me, repo) = (Arc::clone(self), repo.clone());
        self.tasks.run(async move { me.store_where_permitted(&repo, digest, chunk, body).await }).await
    }

    /// Cancels a session and removes its bytes.
    ///
    /// # Errors
    /// `UploadUnknown`, `OwnerUnreachable`.
    pub async fn cancel(&self, repo: &RepoName, id: UploadId) -> Result<(), RegistryError> {
        if id.node == self.node {
            return self.local.cancel(repo, id).await;
        }
        self.owners.forward(repo, id, UploadAction::Cancel, &ReplayableBody::none()).await.map(|_| ())
    }

    /// Makes a blob visible in `repo` if one of the repositories `from` shows it. Returns whether one does. The caller
    /// has checked that the client may pull from them. A blob without a live copy is not mounted, so that the caller
    /// uploads it again.
    ///
    /// # Errors
    /// `NoQuorum`, `NotConfirmed`; `Gate` if `never-outside` keeps the blob out of a region that `repo` permits.
    pub async fn mount(
        &self,
        origin: WriteOrigin,
        repo: &RepoName,
        from: &[RepoName],
        digest: &Digest,
    ) -> Result<bool, RegistryError> {
        self.admission.admit(origin, WriteKind::Mount, repo).await?;
        // A promotion has no bytes to upload. Its manifest waits for the copies instead.
        if origin != WriteOrigin::Promotion && !from.is_empty() && self.needs_upload(digest)? {
            return Ok(false);
        }
        for from in from {
            // An upstream has the blob under the name of `repo` too, so the cache would download it anyway.
            if origin != WriteOrigin::Upstream && !self.admission.admit_mount(from, repo, digest).await? {
                continue;
            }

            let (repo, from, pin_ms) = (repo.clone(), from.clone(), self.pin_ms);
            match self.writer.propose(Command::MountBlob { repo, from, digest: *digest, pin_ms }).await? {
                Outcome::Done => return Ok(true),
                Outcome::Refused(Refusal::UnknownBlob | Refusal::UnknownRepo) => {}
                Outcome::Refused(refusal) => return Err(refused(refusal)),
                _ => return Err(RegistryError::Outcome("MountBlob")),
            }
        }
        Ok(false)
    }

    /// Whether all copies of a blob are lost or down. The apply decides about a blob that this node does not know yet.
    fn needs_upload(&self, digest: &Digest) -> Result<bool, ViewError> {
        let state = self.layers.consensus.local();
        match state.read(|view| query::blob(view, digest)?.map(|_| query::locations(view, digest)).transpose())? {
            Some(copies) => Ok(!self.layers.replication.has_live_copy(&copies)?),
            None => Ok(false),
        }
    }

    /// Repositories that show a blob, as far as this node knows, for a mount request that names no source. Returns at
    /// most `limits.mount_sources`.
    ///
    /// # Errors
    /// `View`.
    pub fn mount_sources(&self, digest: &Digest) -> Result<Vec<RepoName>, RegistryError> {
        Ok(self.layers.consensus.local().read(|view| query::repos_showing(view, digest, self.mount_sources))?)
    }

    /// Waits until an uploaded blob has the copies that the push of a manifest will require, for at most
    /// `uploads.ack_timeout_ms`. If one region suffices, waits only for earlier uploads whose copies are far behind.
    /// Does not wait if too few regions can store a copy now, or if many uploads wait already: uploads to other
    /// repositories need the remaining slots. `wait` is the result of the upload.
    pub async fn wait_for_copies(&self, repo: &RepoName, digest: &Digest, wait: CopyWait) {
        if wait == CopyWait::Pending {
            self.local.copies.wait(repo, digest).await;
        }
    }

    /// The handler for forwarded requests on the peer port.
    #[must_use]
    pub fn handler(&self) -> Arc<dyn UploadHandler> {
        Arc::new(ForwardedUploadHandler(Arc::clone(&self.local)))
    }

    /// The number of open sessions of this node.
    pub fn open_sessions(&self) -> usize {
        self.local.sessions.len()
    }

    /// Waits until each session that this node has now has ended, or was without progress for `max_silence`.
    pub async fn wait_for_sessions(&self, max_silence: Duration) {
        self.local.sessions.wait_for_all(max_silence).await;
    }

    /// Removes expired sessions, until the node stops.
    pub async fn sweep_until(self: Arc<Self>, stop: CancellationToken) {
        self.sweep.run_until(&stop).await;
    }

    /// [`Self::start`] at another node, with a given id. Tests repeat a start with it, as after a lost response.
    ///
    /// # Errors
    /// Those of [`Self::start`].
    pub async fn begin_at_node(&self, repo: &RepoName, id: UploadId) -> Result<UploadProgress, RegistryError> {
        self.owners.begin_at_node(repo, id, Algorithm::Sha256).await
    }

    /// Uploads a whole blob to this node or, if it must not store the bytes, to another one. If that node loses the
    /// session, uploads the blob again.
    async fn store_where_permitted(
        &self,
        repo: &RepoName,
        digest: Digest,
        mut chunk: ChunkHeaders,
        mut body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        loop {
            let Some(nodes) = residency::nodes_elsewhere(&self.layers, repo)? else {
                return self.local.store_blob(repo, digest, chunk, body).await;
            };
            let id = self.owners.begin(repo, &nodes, digest.algorithm()).await?.id;
            match self.finish_at_owner(repo, id, digest, chunk, body).await {
                Ok(ForwardedFinish::Committed(wait)) => return Ok(wait),
                Ok(ForwardedFinish::Lost(kept)) => (chunk, body) = (ChunkHeaders::default(), kept),
                Err(error) => {
                    self.discard_at_owner(repo, id, &error).await;
                    return Err(error);
                }
            }
        }
    }

    /// Finishes a session of another node.
    async fn finish_at_owner(
        &self,
        repo: &RepoName,
        id: UploadId,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<ForwardedFinish, RegistryError> {
        let body = ReplayableBody::new(body, self.replay_bytes);
        let result = self.owners.finish(repo, id, digest, chunk, &body).await;
        self.pulls.regional.note_forwarded(id.node);
        match self.unless_shown(repo, digest, result).await {
            Err(error @ RegistryError::UploadUnknown(_)) => {
                body.whole_blob().await.map(ForwardedFinish::Lost).ok_or(error)
            }
            other => other.map(ForwardedFinish::Committed),
        }
    }

    /// Removes the bytes of a failed upload at its owner.
    async fn discard_at_owner(&self, repo: &RepoName, id: UploadId, error: &RegistryError) {
        // The outcome is unknown, or the owner cannot be reached. Its sweep removes the session.
        if matches!(error, RegistryError::NoQuorum | RegistryError::Stopping | RegistryError::OwnerUnreachable(_)) {
            return;
        }
        match self.cancel(repo, id).await {
            Ok(()) | Err(RegistryError::UploadUnknown(_)) => {}
            Err(error) => {
                tracing::warn!(session = %id, %error, "cannot cancel a failed upload; its owner will remove it");
            }
        }
    }

    /// The result of a finish. If the session is gone or its owner is down, the finish still succeeds if the repository
    /// shows the blob.
    async fn unless_shown(
        &self,
        repo: &RepoName,
        digest: Digest,
        result: Result<CopyWait, RegistryError>,
    ) -> Result<CopyWait, RegistryError> {
        let Err(error @ (RegistryError::UploadUnknown(_) | RegistryError::OwnerUnreachable(_))) = result else {
            return result;
        };
        match self.pulls.blob_stat(repo, &digest).await {
            Ok(_) => Ok(CopyWait::Pending),
            Err(unsure @ RegistryError::NotConfirmed) if matches!(error, RegistryError::UploadUnknown(_)) => {
                Err(unsure)
            }
            Err(_) => Err(error),
        }
    }

    /// Commits a sealed file that this node has fetched from an upstream.
    pub async fn commit_fetched(&self, repo: &RepoName, stored: &StoredFile) -> Result<(), RegistryError> {
        self.local.commits.commit(repo, stored).await
    }
}
