//! Objects as a source of blobs. Their bytes are unverified, like those of a peer.

use super::clients::BucketClients;
use crate::holders::BlobRecord;
use futures::{StreamExt, TryStreamExt};
use portolan_bucket::{BucketError, ObjectKey};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::EncryptionScope;
use portolan_meta::query;
use portolan_meta::storage::BucketStage;
use portolan_oci::Digest;
use portolan_peer::{PeerError, RemoteBlob};
use std::ops::Range;
use std::sync::Arc;
use tracing::debug;

/// Smallest blob for which a redirect is worth another connection.
const MIN_REDIRECT_BYTES: u64 = 1 << 20;

impl BucketClients {
    /// Returns the objects of a blob that this node may read.
    pub(crate) fn objects(&self, record: &BlobRecord) -> Vec<(StoreId, FileId)> {
        let own = record.locations.iter().filter(|copy| self.row(copy.store).is_some());
        own.map(|copy| (copy.store, copy.file)).collect()
    }

    /// Has the objects of a blob verified, because somebody has received wrong bytes.
    pub(crate) fn accuse_all(&self, digest: Digest, record: &BlobRecord) {
        self.objects(record).into_iter().for_each(|(store, id)| self.accuse(store, digest, id));
    }

    /// Whether the server keeps refusing to send an object.
    pub(crate) fn is_unreadable(&self, digest: Digest, id: FileId) -> bool {
        self.suspects.is_unreadable(ObjectKey::blob(digest, id))
    }

    /// Reads a range of an object. Each failure to open it is [`PeerError::NotFound`], so that a node that reads
    /// through this one tries the next source without ejecting this node.
    pub(crate) async fn read(
        self: &Arc<Self>,
        (store, mut id): (StoreId, FileId),
        (digest, size): (Digest, u64),
        range: Range<u64>,
    ) -> Result<RemoteBlob, PeerError> {
        loop {
            let error = match self.read_object((store, id), (digest, size), range.clone()).await {
                Ok(remote) => return Ok(remote),
                Err(error) => error,
            };
            // A conversion may have replaced the object meanwhile.
            let current = self.consensus.local().read(|view| query::copy_in(view, &digest, store));
            id = current.ok().flatten().filter(|current| *current != id).ok_or(error)?;
        }
    }

    async fn read_object(
        self: &Arc<Self>,
        (store, id): (StoreId, FileId),
        (digest, size): (Digest, u64),
        range: Range<u64>,
    ) -> Result<RemoteBlob, PeerError> {
        let (clients, offset) = (Arc::clone(self), range.start);
        let failed = move |error: BucketError| {
            debug!(%digest, %error, "cannot read an object");
            clients.note_failure(store);
            if clients.is_damage(&error) {
                clients.accuse(store, digest, id);
            } else if matches!(error, BucketError::Request { .. }) {
                clients.suspects.note_read(store, ObjectKey::blob(digest, id), offset, error);
            }
            PeerError::NotFound
        };
        let bucket = self.get(store).map_err(&failed)?;
        let (found, stream) = bucket.read(ObjectKey::blob(digest, id), range).await.map_err(&failed)?;
        if found != size {
            self.accuse(store, digest, id);
            return Err(PeerError::NotFound);
        }
        Ok(RemoteBlob { size, stream: stream.map_err(failed).boxed() })
    }

    /// Reads the unverified checksum table of an object.
    pub(crate) async fn table(&self, (store, id): (StoreId, FileId), digest: Digest) -> Option<Vec<u32>> {
        let read = self.get(store).ok()?.table(ObjectKey::table(digest, id)).await;
        read.inspect_err(|error| debug!(%digest, %error, "cannot read the checksum table of an object")).ok()
    }

    /// See [`crate::Replication::redirect`].
    pub(crate) async fn redirect(&self, digest: Digest, record: &BlobRecord) -> Option<String> {
        let is_usable = |&(store, id): &(StoreId, FileId)| {
            let is_on = self.row(store).is_some_and(|row| row.redirects && row.stage == BucketStage::Active);
            is_on
                && record.size >= MIN_REDIRECT_BYTES
                && !self.is_failing(store)
                && !self.is_suspect(digest, (store, id))
        };
        let (store, id) = self.objects(record).into_iter().find(is_usable)?;
        if self.is_unreadable(digest, id) {
            return None;
        }
        // A client cannot decrypt an object, and a conversion deletes a plain one before its URL expires.
        if id.key_number().is_some() || !self.key_row().ok()?.accepts(EncryptionScope::Buckets, None) {
            return None;
        }
        self.get(store).ok()?.signed_url(ObjectKey::blob(digest, id)).await.ok()
    }
}
