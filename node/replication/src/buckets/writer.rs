//! Writes a blob from the disk or the cache of this node into a bucket, and records the object.

use super::clients::BucketClients;
use crate::error::BlobReadError;
use crate::holders::BlobRecord;
use crate::open::Opener;
use crate::outcome::TransferOutcome;
use bytes::Bytes;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_bucket::BucketError;
use portolan_consensus::ProposeError;
use portolan_meta::command::{Command, NewCopy};
use portolan_meta::id::StoreId;
use portolan_meta::outcome::Outcome;
use portolan_meta::storage::BucketStage;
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
        let failed =
            |error: &BucketError| info!(%digest, %error, "cannot write a blob to the bucket; the node retries");
        let Ok((key, data_key)) = self.clients.begin_write(store, digest).inspect_err(failed) else {
            return Some(TransferOutcome::Broken);
        };
        let blob = self.opener.open_local(&digest, 0..record.size).await.ok()??;
        let copy = NewCopy { digest, file: key.id, generation: record.generation };
        // Sabotaged: the object counts before it exists.
        if portolan_sabotage::is(Sabotage::RecordBeforePut) {
            commit(&self.clients, store, &copy).await;
        }
        let repair = || self.opener.replace_damaged(&digest).map(drop).map_err(io::Error::other);
        let content = verified(digest, blob.stream.map_err(io::Error::other).boxed(), repair);
        let put = async { self.clients.get(store)?.put(*key, record.size, content, data_key.as_ref()).await };
        let written = tokio::select! {
            written = put => written,
            () = self.wait_unwanted(store) => return Some(TransferOutcome::Unwanted),
        };
        let Err(error) = written else { return Some(commit(&self.clients, store, &copy).await) };
        failed(&error);
        if !matches!(error, BucketError::Source(_)) {
            self.clients.note_failure(store);
        }
        Some(TransferOutcome::Broken)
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
}

/// Ends the bytes with an error unless they have the digest. The object replaces all other copies of the region, so an
/// earlier verification of the source is not sufficient.
pub(super) fn verified<'a>(
    digest: Digest,
    content: BoxStream<'a, io::Result<Bytes>>,
    on_damage: impl Fn() -> io::Result<()> + Copy + Send + 'a,
) -> BoxStream<'a, io::Result<Bytes>> {
    let pieces = try_unfold((content, Hasher::new(digest.algorithm())), move |(mut content, mut hasher)| async move {
        if let Some(bytes) = content.try_next().await? {
            hasher.update(&bytes);
            return Ok(Some((bytes, (content, hasher))));
        }
        if hasher.finish() == digest {
            return Ok(None);
        }
        on_damage()?;
        Err(io::Error::other(BlobReadError::WrongBytes { digest }))
    });
    pieces.boxed()
}

/// Proposes the location until the outcome is known. The apply marks a refused object for deletion.
pub(super) async fn commit(clients: &BucketClients, store: StoreId, copy: &NewCopy) -> TransferOutcome {
    loop {
        match clients.propose(Command::AddLocations { store, found: vec![copy.clone()] }).await {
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
