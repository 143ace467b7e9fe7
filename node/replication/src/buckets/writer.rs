//! Writes a blob from the disk or the cache of this node into a bucket, and records the object.

use super::clients::BucketClients;
use crate::body::OpenedBlob;
use crate::error::BlobReadError;
use crate::holders::BlobRecord;
use crate::open::Opener;
use crate::outcome::TransferOutcome;
use bytes::Bytes;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_bucket::{BucketError, ObjectKey};
use portolan_consensus::ProposeError;
use portolan_meta::command::{Command, NewCopy};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::outcome::Outcome;
use portolan_meta::storage::{self, BucketStage};
use portolan_oci::{Digest, Hasher};
use portolan_sabotage::Sabotage;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{debug, info};

/// Interval at which a long write has the bucket probed, and checks whether it is still wanted.
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
/// Pause before a proposal without an outcome is repeated.
const COMMIT_PAUSE: Duration = Duration::from_millis(500);

/// Writes objects.
pub(crate) struct ObjectWriter {
    pub(crate) clients: Arc<BucketClients>,
    pub(crate) opener: Arc<Opener>,
}

impl ObjectWriter {
    /// Writes the object of a blob; `None` if this node has no file of it.
    pub(crate) async fn write(&self, store: StoreId, digest: Digest, record: &BlobRecord) -> Option<TransferOutcome> {
        let _write = self.clients.begin_write(digest);
        let blob = self.opener.open_local(&digest, 0..record.size).await.ok()??;
        let copy = NewCopy { digest, file: self.new_id(store), generation: record.generation };
        // Sabotaged: the object counts before it exists.
        if portolan_sabotage::is(Sabotage::RecordBeforePut) {
            self.record(store, &copy).await;
        }
        let key = ObjectKey::blob(digest, copy.file);
        let put = async { self.clients.get(store)?.put(key, record.size, self.verified(digest, blob)).await };
        let written = tokio::select! {
            written = put => written,
            () = self.wait_unwanted(store) => return Some(TransferOutcome::Unwanted),
        };
        let Err(error) = written else { return Some(self.record(store, &copy).await) };
        info!(%digest, %error, "cannot write a blob to the bucket; the node retries");
        if !matches!(error, BucketError::Source(_)) {
            self.clients.note_failure(store);
        }
        Some(TransferOutcome::Broken)
    }

    /// After a restore or a recovery, the floor may be ahead of the log.
    fn new_id(&self, store: StoreId) -> FileId {
        let consensus = &self.clients.consensus;
        let floor = consensus.local().read(|view| storage::details(view, store)).map_or(0, |row| row.floor);
        FileId::of_object(floor.max(*consensus.applied().borrow()), rand::random())
    }

    /// Ends the bytes with an error unless they have the digest. The object replaces all files of the region, so an
    /// earlier verification of this one is not sufficient.
    fn verified(&self, digest: Digest, blob: OpenedBlob) -> BoxStream<'static, io::Result<Bytes>> {
        let start = (blob.stream, Hasher::new(digest.algorithm()), Arc::clone(&self.opener));
        let pieces = try_unfold(start, move |(mut stream, mut hasher, opener)| async move {
            if let Some(bytes) = stream.try_next().await.map_err(io::Error::other)? {
                hasher.update(&bytes);
                return Ok(Some((bytes, (stream, hasher, opener))));
            }
            if hasher.finish() == digest {
                return Ok(None);
            }
            opener.replace_damaged(&digest).map_err(io::Error::other)?;
            Err(io::Error::other(BlobReadError::WrongBytes { digest }))
        });
        pieces.boxed()
    }

    /// Returns when this node is no writer of the bucket any more. A server that hangs would otherwise keep the slots
    /// that the copies on disks need during the outage.
    async fn wait_unwanted(&self, store: StoreId) {
        loop {
            sleep(WATCH_INTERVAL).await;
            let active = self.clients.row(store).filter(|row| row.stage == BucketStage::Active);
            if active.is_none_or(|row| row.failures.contains_key(&self.clients.me.node)) {
                return;
            }
            self.clients.note_failure(store);
        }
    }

    /// Proposes the location until the outcome is known. The apply marks a refused object for deletion.
    async fn record(&self, store: StoreId, copy: &NewCopy) -> TransferOutcome {
        loop {
            match self.clients.propose(Command::AddLocations { store, found: vec![copy.clone()] }).await {
                Ok(Outcome::LocationsAdded(accepted)) if accepted == [true] => {
                    return TransferOutcome::Sealed(copy.file);
                }
                Ok(_) => return TransferOutcome::Unwanted,
                Err(ProposeError::Stopped) => return TransferOutcome::Stopped,
                Err(error) => debug!(digest = %copy.digest, %error, "cannot record an object yet"),
            }
            sleep(COMMIT_PAUSE).await;
        }
    }
}
