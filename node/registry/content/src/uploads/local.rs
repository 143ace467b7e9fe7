//! The upload sessions of this node: requests of its own clients, and those that other nodes forward.
//!
//! All writes run as tasks, not inside the request. When a client disconnects, its request is dropped at any await, and
//! that must lose neither the received bytes nor the outcome of a commit.

use super::body::{BodyWriteResult, BodyWriter, ChunkHeaders, UploadBody, announced_length, check};
use super::commit::BlobCommitter;
use super::copies::{CopyWait, CopyWaits};
use super::files::{UploadFiles, discard_empty};
use super::session::{SessionFile, SessionLock, SessionMetadata, UploadId, UploadProgress, UploadSession};
use super::small::SmallUploads;
use super::table::{SessionSlot, UploadSessions};
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::RequestTasks;
use portolan_replication::MirroredCopies;
use portolan_store::{Part, SealFailure, SealedFile, StoreError, StoredFile};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, debug_span};
use ulid::Ulid;

/// Time that a running writer gets to finish when a client asks for the length of the session. The client has usually
/// lost the connection of that writer, which only has to store the received bytes. After this time the node stops the
/// writer, even if its bytes still arrive: the client continues from the returned length, so an earlier request must
/// not append anything afterwards (the same rule as in the IETF draft on resumable uploads).
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a stopped writer gets to finish: the sync of a slow disk may take this long.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves requests for sessions of this node. It forwards none.
pub(crate) struct LocalUploads {
    pub(crate) node: NodeId,
    pub(crate) sessions: Arc<UploadSessions>,
    pub(crate) files: UploadFiles,
    pub(crate) commits: BlobCommitter,
    pub(crate) copies: CopyWaits,
    pub(crate) mirrored: Arc<MirroredCopies>,
    pub(crate) bodies: BodyWriter,
    pub(crate) small: SmallUploads,
    pub(crate) tasks: RequestTasks,
}

impl LocalUploads {
    /// Begins a session with a new id.
    pub(crate) async fn start(
        self: &Arc<Self>,
        repo: &RepoName,
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        self.begin(self.fresh_id(), SessionMetadata { repo: repo.clone(), is_mirror: false }, algorithm).await
    }

    fn fresh_id(&self) -> UploadId {
        UploadId { node: self.node, session: Ulid::generate() }
    }

    /// Begins a session with the given id. A repeated request returns the same session, because the first response may
    /// have been lost.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        id: UploadId,
        metadata: SessionMetadata,
        algorithm: Algorithm,
    ) -> Result<UploadProgress, RegistryError> {
        if let Some(existing) = self.sessions.get(id, &metadata.repo) {
            return Ok(existing.progress());
        }
        let slot = self.sessions.reserve()?;
        let (me, repo) = (Arc::clone(self), metadata.repo.clone());
        self.tasks
            .run(async move {
                match me.create(slot, id, metadata, algorithm).await {
                    Ok(session) => Ok(session.progress()),
                    // Another request for the same session has claimed its folder.
                    Err(error) => match (me.sessions.get(id, &repo), error) {
                        (Some(existing), _) => Ok(existing.progress()),
                        (None, RegistryError::Store(error)) if matches!(*error, StoreError::Busy { .. }) => {
                            Err(RegistryError::Busy("requests that start this upload"))
                        }
                        (None, error) => Err(error),
                    },
                }
            })
            .await
    }

    async fn create(
        &self,
        slot: SessionSlot,
        id: UploadId,
        metadata: SessionMetadata,
        algorithm: Algorithm,
    ) -> Result<Arc<UploadSession>, RegistryError> {
        let part = self.files.create(id, &metadata, algorithm).await?;
        let file = self.put_aside(part).await;
        let mut session = UploadSession::new(id, metadata.repo, file, 0, Instant::now());
        session.is_mirror = metadata.is_mirror;
        Ok(slot.fill(session))
    }

    /// Returns the place of a part until the next request. Idle sessions must not take the open files of the node.
    async fn put_aside(&self, part: Part) -> SessionFile {
        if self.sessions.may_keep_file() {
            return SessionFile::at_rest(part);
        }
        // The part can be opened again, even if the sync fails.
        if let Err(error) = part.sync_async().await {
            tracing::warn!(%error, "cannot sync an idle upload to disk");
        }
        SessionFile::Closed
    }

    /// A session of a repository.
    pub(crate) fn session(&self, repo: &RepoName, id: UploadId) -> Result<Arc<UploadSession>, RegistryError> {
        self.sessions.get(id, repo).ok_or_else(|| RegistryError::upload_unknown(id))
    }

    /// The number of bytes of a session, after its writer has ended.
    pub(crate) async fn status(&self, repo: &RepoName, id: UploadId) -> Result<UploadProgress, RegistryError> {
        let session = self.session(repo, id)?;
        session.touch();
        let writer = session.writer();
        let slot = match timeout(STATUS_TIMEOUT, session.wait_for_lock()).await {
            Ok(slot) => slot,
            Err(_) => {
                writer.cancel();
                let ended = timeout(SYNC_TIMEOUT, session.wait_for_lock()).await;
                ended.map_err(|_| RegistryError::Busy("requests that write to this upload"))?
            }
        };
        match &*slot {
            SessionFile::Ended => Err(RegistryError::upload_unknown(id)),
            SessionFile::Open(_) | SessionFile::Closed | SessionFile::Sealed(_) => Ok(session.progress()),
        }
    }

    /// Appends a chunk.
    pub(crate) async fn append(
        self: &Arc<Self>,
        repo: &RepoName,
        id: UploadId,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<UploadProgress, RegistryError> {
        let session = self.session(repo, id)?;
        let me = Arc::clone(self);
        self.tasks
            .run(async move {
                let mut lock = session.take_over().await?;
                let part = me.open_part(&session, &mut lock, chunk).await?;
                let part = me.write(&session, &mut lock, part, chunk, body).await?;
                me.keep(&session, &mut lock, part).await?;
                Ok(session.progress())
            })
            .await
    }

    /// Appends the body and commits the blob. If the session is gone, this returns `UploadUnknown`, even if the
    /// repository shows the blob.
    pub(crate) async fn finish(
        self: &Arc<Self>,
        repo: &RepoName,
        id: UploadId,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        let session = self.session(repo, id)?;
        let me = Arc::clone(self);
        if session.is_mirror {
            self.tasks.run(async move { me.complete_mirror(&session, digest).await }).await?;
            return Ok(CopyWait::Pending);
        }
        self.tasks.run(async move { me.complete(&session, digest, chunk, body).await }).await
    }

    /// Uploads a whole blob. After an error it leaves no bytes behind, unless the outcome is unknown. The caller runs
    /// this as a task.
    pub(crate) async fn store_blob(
        &self,
        repo: &RepoName,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        let slot = self.sessions.reserve()?;
        if let Some(memory) = announced_length(chunk).and_then(|length| self.small.reserve(length)) {
            let (_, stored) = self.store_in_memory(&CancellationToken::new(), digest, chunk, body).await;
            drop(memory);
            return self.commit_new(slot, repo, stored?).await;
        }
        let metadata = SessionMetadata { repo: repo.clone(), is_mirror: false };
        let session = self.create(slot, self.fresh_id(), metadata, digest.algorithm()).await?;
        let result = self.complete(&session, digest, chunk, body).await;
        if result.is_err() {
            self.discard(&session).await;
        }
        result
    }

    /// Cancels a session and removes its bytes.
    pub(crate) async fn cancel(self: &Arc<Self>, repo: &RepoName, id: UploadId) -> Result<(), RegistryError> {
        let session = self.session(repo, id)?;
        let me = Arc::clone(self);
        self.tasks
            .run(async move {
                let lock = session.take_over().await?;
                if matches!(*lock.slot, SessionFile::Ended) {
                    return Err(RegistryError::upload_unknown(session.id));
                }
                drop(lock);
                me.discard(&session).await;
                Ok(())
            })
            .await
    }

    /// Takes the part out of a session, to continue it with a chunk.
    async fn open_part(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        chunk: ChunkHeaders,
    ) -> Result<Part, RegistryError> {
        let part = match std::mem::replace(&mut *lock.slot, SessionFile::Closed) {
            SessionFile::Open(part) => *part,
            SessionFile::Closed => self.files.reopen(session).await?,
            ended @ (SessionFile::Sealed(_) | SessionFile::Ended) => {
                *lock.slot = ended;
                return Err(RegistryError::upload_unknown(session.id));
            }
        };
        if let Err(error) = check(chunk, part.len()) {
            *lock.slot = self.put_aside(part).await;
            return Err(error);
        }
        Ok(part)
    }

    /// Takes the part out of a session, if it has this length.
    pub(super) async fn open_part_at(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        offset: u64,
    ) -> Result<Part, RegistryError> {
        let part = self.open_part(session, lock, ChunkHeaders::default()).await?;
        let length = part.len();
        if length != offset {
            *lock.slot = self.put_aside(part).await;
            return Err(RegistryError::OutOfOrder { start: offset, length });
        }
        Ok(part)
    }

    /// Appends the body to the part of a session, and returns the part, which may not be durable yet. After an error,
    /// the session keeps the received bytes.
    pub(super) async fn write(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        part: Part,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<Part, RegistryError> {
        match self.bodies.append(session, lock, part, chunk, body).await {
            Ok(BodyWriteResult { part, end: Ok(()) }) => Ok(part),
            Ok(BodyWriteResult { part, end: Err(error) }) => {
                self.keep(session, lock, part).await?;
                Err(error)
            }
            Err(error) => Err(self.write_failed(session, lock, error).await),
        }
    }

    /// Keeps a part for the next request. Its bytes survive the end of the process.
    pub(super) async fn keep(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        part: Part,
    ) -> Result<(), RegistryError> {
        match part.preserve_async().await {
            Ok(part) => {
                *lock.slot = self.put_aside(part).await;
                Ok(())
            }
            Err(error) => Err(self.write_failed(session, lock, error.into()).await),
        }
    }

    /// Handles the error of a write that has closed the part. If the disk is full, releases the space immediately:
    /// clients do not resume such an upload.
    async fn write_failed(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        error: RegistryError,
    ) -> RegistryError {
        if !matches!(error, RegistryError::StorageFull) {
            return error;
        }
        self.end(session, &mut lock.slot);
        self.files.remove(session).await.err().unwrap_or(error)
    }

    /// Ends a session. The caller removes its bytes, unless they belong to a blob.
    pub(super) fn end(&self, session: &UploadSession, slot: &mut SessionFile) {
        *slot = SessionFile::Ended;
        self.sessions.remove(session.id);
    }

    async fn complete(
        &self,
        session: &UploadSession,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<CopyWait, RegistryError> {
        let mut lock = session.take_over().await?;
        let mut unused = None;
        let stored = match &*lock.slot {
            SessionFile::Ended => return Err(RegistryError::upload_unknown(session.id)),
            SessionFile::Sealed(sealed) if sealed.stored.digest != digest => {
                return Err(RegistryError::DigestMismatch { expected: digest });
            }
            SessionFile::Sealed(sealed) => {
                let stored = sealed.stored;
                self.check_kept(session, &mut lock, &stored).await?;
                stored
            }
            SessionFile::Open(_) | SessionFile::Closed => {
                let (sealed, part) = self.receive(session, &mut lock, digest, chunk, body).await?;
                let stored = sealed.stored;
                *lock.slot = SessionFile::Sealed(sealed);
                unused = part;
                stored
            }
        };
        if let Some(mirrors) = session.mirrors.get() {
            self.tasks.stop().run_until_cancelled(mirrors.wait_for_last_bytes()).await;
        }
        // The blob file has the bytes now. After a crash, an empty part would continue as a session without them.
        let (result, ()) = tokio::join!(self.commit(session, &mut lock, &stored), discard_empty(unused));
        result
    }

    /// Turns a mirror, which has all bytes, into a copy of the blob that its owner commits. For owners below level 5.
    async fn complete_mirror(&self, session: &UploadSession, digest: Digest) -> Result<(), RegistryError> {
        let expected = self.mirrored.expect(digest);
        let mut lock = session.take_over().await?;
        let part = self.open_part(session, &mut lock, ChunkHeaders::default()).await?;
        let sealed = self.seal(session, &mut lock, part, digest).await?;
        self.end(session, &mut lock.slot);
        if self.tasks.stop().run_until_cancelled(self.mirrored.record(expected, &sealed.stored)).await == Some(true) {
            return Ok(());
        }
        self.files.unlink(&sealed.stored).await;
        Err(RegistryError::NoQuorum)
    }

    /// Receives the body and stores the blob. Also returns the part if the blob did not need it. After an error, the
    /// session keeps the received bytes.
    async fn receive(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<(SealedFile, Option<Part>), RegistryError> {
        let part = self.open_part(session, lock, chunk).await?;
        let length = announced_length(chunk).filter(|_| part.is_empty());
        let Some(_memory) = length.and_then(|length| self.small.reserve(length)) else {
            let part = self.write(session, lock, part, chunk, body).await?;
            if let Some(mirrors) = session.mirrors.get() {
                mirrors.finish(digest);
            }
            return Ok((self.seal(session, lock, part, digest).await?, None));
        };
        let (bytes, stored) = self.store_in_memory(&lock.taken_over, digest, chunk, body).await;
        let error = match stored {
            Ok(sealed) => {
                session.set_length(sealed.stored.size);
                return Ok((sealed, Some(part)));
            }
            Err(error) => error,
        };
        if matches!(error, RegistryError::StorageFull) {
            drop(part);
            return Err(self.write_failed(session, lock, error).await);
        }
        match self.bodies.append_received(session, part, bytes).await {
            Ok(part) => self.keep(session, lock, part).await.and(Err(error)),
            Err(failed) => Err(self.write_failed(session, lock, failed).await),
        }
    }

    /// Receives a small body in memory, and stores the blob. Returns the received bytes also after an error.
    async fn store_in_memory(
        &self,
        taken_over: &CancellationToken,
        digest: Digest,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> (Bytes, Result<SealedFile, RegistryError>) {
        let (bytes, end) = self.bodies.receive(taken_over, chunk, body).await;
        let span = debug_span!("store", %digest, size = bytes.len());
        let stored = match end {
            Ok(()) => self.small.store(digest, bytes.clone()).instrument(span).await,
            Err(error) => Err(error),
        };
        (bytes, stored)
    }

    /// Commits a blob that was stored without a session. It gets one now, so that the sweep repeats the commit if the
    /// outcome remains unknown.
    async fn commit_new(
        &self,
        slot: SessionSlot,
        repo: &RepoName,
        sealed: SealedFile,
    ) -> Result<CopyWait, RegistryError> {
        let stored = sealed.stored;
        let file = SessionFile::Sealed(sealed);
        let session = UploadSession::new(self.fresh_id(), repo.clone(), file, stored.size, Instant::now());
        let session = slot.fill(session);
        let mut lock = session.take_over().await?;
        self.commit(&session, &mut lock, &stored).await
    }

    /// Commits the blob file of a session while its mirrors store it. Ends the session, unless the outcome is unknown.
    async fn commit(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        stored: &StoredFile,
    ) -> Result<CopyWait, RegistryError> {
        let whole_mirrors = match session.mirrors.get() {
            Some(_) => None,
            None => self.bodies.mirrors.start_whole(&session.repo, stored).await,
        };

        match self.commits.commit(&session.repo, stored).await {
            Err(error @ (RegistryError::NoQuorum | RegistryError::Stopping)) => {
                session.touch();
                return Err(error);
            }
            result => {
                self.end(session, &mut lock.slot);
                result?;
            }
        }

        let Some(mirrors) = session.mirrors.get().or(whole_mirrors.as_ref()) else { return Ok(CopyWait::Pending) };
        let waited = self.copies.wait_with(&session.repo, &stored.digest, mirrors);
        Ok(self.tasks.stop().run_until_cancelled(waited).await.unwrap_or(CopyWait::Over))
    }

    /// Checks that a sealed file still exists before its commit is repeated. An earlier commit may have been applied,
    /// and the file found damaged and moved to quarantine since. The state machine would then accept a location without
    /// a file, so the client has to upload the bytes again.
    async fn check_kept(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        stored: &StoredFile,
    ) -> Result<(), RegistryError> {
        if self.files.has(stored).await? {
            return Ok(());
        }
        self.end(session, &mut lock.slot);
        Err(RegistryError::upload_unknown(session.id))
    }

    /// Turns the part of a session into a blob file. After an error, the session keeps the bytes.
    pub(super) async fn seal(
        &self,
        session: &UploadSession,
        lock: &mut SessionLock,
        part: Part,
        digest: Digest,
    ) -> Result<SealedFile, RegistryError> {
        let span = debug_span!("store", %digest, size = part.len());
        let SealFailure { part, error } = match part.seal_async(digest).instrument(span).await {
            Ok(sealed) => return Ok(sealed),
            Err(failure) => failure,
        };
        if error.is_full() {
            drop(part);
            return Err(self.write_failed(session, lock, error.into()).await);
        }
        let kept = match part {
            Some(part) => self.keep(session, lock, part).await,
            None => Ok(()),
        };
        match error {
            StoreError::DigestMismatch { expected, .. } => kept.and(Err(RegistryError::DigestMismatch { expected })),
            other => Err(other.into()),
        }
    }

    /// Removes a session and its bytes. If the outcome of its commit is unknown, the session stays, and the sweep
    /// retries the commit.
    async fn discard(&self, session: &UploadSession) {
        let mut slot = session.wait_for_lock().await;
        if matches!(*slot, SessionFile::Sealed(_)) {
            return;
        }
        self.end(session, &mut slot);
        if let Err(error) = self.files.remove(session).await {
            tracing::error!(session = %session.id, %error, "cannot remove a canceled upload");
        }
    }
}
