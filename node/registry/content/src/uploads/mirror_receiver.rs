//! Serves the calls to a mirror that take one round trip: each has its bytes with it, and the last one is answered as
//! soon as the file is durable. The location follows after the owner's commit.

use super::body::{ChunkHeaders, UploadBody};
use super::local::LocalUploads;
use super::session::{SessionMetadata, UploadId, UploadSession};
use portolan_meta::id::NodeId;
use portolan_oci::RepoName;
use portolan_peer::{MirrorEnd, MirrorWrite, UploadFault, UploadReply};
use portolan_registry_base::error::RegistryError;
use portolan_replication::ExpectedCopy;
use portolan_replication::deltas::SizedBlob;
use portolan_store::SealedFile;
use std::sync::Arc;

/// One call to a mirror on this node.
pub(crate) struct MirrorReceiver {
    pub(crate) uploads: Arc<LocalUploads>,
    /// The owner of the upload.
    pub(crate) from: NodeId,
    pub(crate) repo: RepoName,
    pub(crate) id: UploadId,
    pub(crate) write: MirrorWrite,
}

impl MirrorReceiver {
    /// The caller runs this as a task.
    pub(crate) async fn receive(self, body: UploadBody) -> Result<UploadReply, RegistryError> {
        let Some(end) = self.write.end else {
            return self.append(body).await.map(UploadReply::Progress);
        };
        let mirrored = &self.uploads.mirrored;

        if self.write.offset > 0 {
            let expected = mirrored.expect(end.digest);
            let sealed = self.complete(end, body).await?;
            return Ok(self.record_later(expected, sealed));
        }

        let Some(arrival) = mirrored.admit(self.from, SizedBlob { digest: end.digest, size: end.size }) else {
            return Ok(UploadReply::Fault(UploadFault::Declined));
        };
        let expected = mirrored.expect(end.digest);
        let sealed = self.store_whole(end, body).await?;
        mirrored.arrived(&arrival);
        Ok(self.record_later(expected, sealed))
    }

    async fn store_whole(&self, end: MirrorEnd, body: UploadBody) -> Result<SealedFile, RegistryError> {
        let LocalUploads { small, bodies, .. } = &*self.uploads;
        let Some(_memory) = small.reserve(end.size) else { return self.complete(end, body).await };

        let bytes = bodies.receive_mirrored(end.size, body).await?;
        small.store(end.digest, bytes).await
    }

    /// Returns the length of the session.
    async fn append(&self, body: UploadBody) -> Result<u64, RegistryError> {
        let session = self.session().await?;
        let mut lock = session.take_over().await?;
        let part = self.uploads.open_part_at(&session, &mut lock, self.write.offset).await?;

        let part = self.uploads.write(&session, &mut lock, part, ChunkHeaders::default(), body).await?;
        self.uploads.keep(&session, &mut lock, part).await?;
        Ok(session.length())
    }

    /// Appends the last bytes, and turns the session into a blob file.
    async fn complete(&self, end: MirrorEnd, body: UploadBody) -> Result<SealedFile, RegistryError> {
        let session = self.session().await?;
        let mut lock = session.take_over().await?;
        let part = self.uploads.open_part_at(&session, &mut lock, self.write.offset).await?;

        let part = self.uploads.write(&session, &mut lock, part, ChunkHeaders::default(), body).await?;
        let sealed = self.uploads.seal(&session, &mut lock, part, end.digest).await?;
        self.uploads.end(&session, &mut lock.slot);
        Ok(sealed)
    }

    async fn session(&self) -> Result<Arc<UploadSession>, RegistryError> {
        if self.write.offset == 0 {
            let metadata = SessionMetadata { repo: self.repo.clone(), is_mirror: true };
            self.uploads.begin(self.id, metadata, self.write.algorithm).await?;
        }

        let session = self.uploads.session(&self.repo, self.id)?;
        if session.is_mirror { Ok(session) } else { Err(RegistryError::upload_unknown(self.id)) }
    }

    /// Has the file recorded once the blob is committed, or else removes it. After a stop, the next start finds it.
    fn record_later(&self, expected: ExpectedCopy, sealed: SealedFile) -> UploadReply {
        let uploads = Arc::clone(&self.uploads);
        self.uploads.tasks.spawn(async move {
            if !uploads.mirrored.record(expected, &sealed.stored).await {
                uploads.files.unlink(&sealed.stored).await;
            }
            // Protects the file from the sweep until here.
            drop(sealed);
        });
        UploadReply::Done
    }
}
