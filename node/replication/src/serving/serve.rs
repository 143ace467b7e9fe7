//! Serves the blob reads of other nodes.

use crate::buckets::clients::BucketClients;
use crate::deltas::with_heartbeat;
use crate::disk::body::{BlobSource, OpenedBlob};
use crate::disk::local::{BlobTooLarge, LocalFiles};
use crate::error::{BlobOpenError, BlobReadError};
use crate::fetch::Fetches;
use crate::holders::Holders;
use crate::planning::inventory::CopyInventory;
use crate::serving::open::Opener;
use crate::sources::chunk_sums::ChunkSumsLookup;
use crate::status::FetchStatus;
use crate::telemetry;
use crate::upkeep::erase::BlobEraser;
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use portolan_oci::Digest;
use portolan_peer::{
    BlobHandler, DeltaFrames, HandlerFuture, MAX_BATCH_BLOB_BYTES, PeerError, PeerIdentity, ReadBlobCall,
    ReadDeltaCall, RelayMode, RemoteBlob, TransferState,
};
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tracing::{debug, info, warn};

/// The handler for blob calls.
#[derive(Clone)]
pub(crate) struct BlobReadHandler {
    pub(crate) opener: Arc<Opener>,
    pub(crate) holders: Arc<Holders>,
    pub(crate) local: Arc<LocalFiles>,
    pub(crate) fetches: Arc<Fetches>,
    pub(crate) eraser: Arc<BlobEraser>,
    pub(crate) inventory: Arc<CopyInventory>,
    pub(crate) buckets: Arc<BucketClients>,
    pub(crate) tables: Arc<ChunkSumsLookup>,
    pub(crate) permits: Arc<Semaphore>,
}

/// Number of small blobs that one blocking task reads.
const SMALL_PER_READ: usize = 16;
/// Number of such tasks that run or have finished ahead of the receiver.
const SMALL_READS_AHEAD: usize = 4;

impl BlobReadHandler {
    /// Sends small blobs to a peer, and reads some of them ahead.
    fn read_small(&self, from: &PeerIdentity, digests: &[Digest]) -> Result<SmallBlobs, PeerError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| PeerError::Busy)?;
        debug!(peer = %from.node, blobs = digests.len(), "sending small blobs to a peer");
        let groups: Vec<Vec<Digest>> = digests.chunks(SMALL_PER_READ).map(<[Digest]>::to_vec).collect();
        let (local, fetches) = (Arc::clone(&self.local), Arc::clone(&self.fetches));
        let read = move |group| {
            let (local, fetches) = (Arc::clone(&local), Arc::clone(&fetches));
            async move {
                let reading = tokio::task::spawn_blocking(move || small_blobs(&local, &fetches, group));
                reading.await.unwrap_or_else(|_| vec![Err(PeerError::Remote("the reader thread panicked".to_owned()))])
            }
        };
        let blobs = futures::stream::iter(groups).map(read).buffered(SMALL_READS_AHEAD).flat_map(futures::stream::iter);
        let counted = blobs.inspect(move |item| {
            let _permit = &permit;
            if let Ok(Some(bytes)) = item {
                telemetry::served_bytes().increment(bytes.len() as u64);
            }
        });
        Ok(counted.boxed())
    }

    fn transfer_states(&self, digests: &[Digest]) -> Vec<TransferState> {
        let requested: HashSet<&Digest> = digests.iter().collect();
        let states = self.fetches.status().into_iter().filter(|fetch| requested.contains(&fetch.digest));
        let state = |fetch: FetchStatus| TransferState {
            digest: fetch.digest,
            received: fetch.received,
            from: fetch.from,
            bytes_per_second: fetch.bytes_per_second,
        };
        states.map(state).collect()
    }

    async fn read(&self, from: PeerIdentity, read: ReadBlobCall) -> Result<RemoteBlob, PeerError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| PeerError::Busy)?;
        // A copy is not listed as surplus while a target lacks the blob, so this is no repair.
        if self.inventory.surplus().contains(&read.digest) && self.holders.is_neighbour(from.node) {
            self.inventory.pulled.note(&read.digest);
        }
        let body = match self.recorded(&read).await? {
            Some(body) => body,
            // The peer may have applied a log entry that this node has not: the one that records this very file. The
            // file was durable before that was proposed, so the disk can answer without a delay and without a quorum.
            // Whether the blob exists was decided by the peer, from its newer state.
            None => {
                let found = self.opener.open_unrecorded(&read.digest, |size| range_of(&read, size)).await?;
                // "Not found" would mean that this version does not relay ranges.
                found.ok_or(if read.relay == RelayMode::Range { PeerError::Busy } else { PeerError::NotFound })?
            }
        };
        debug!(digest = %read.digest, peer = %from.node, source = body.source.label(), "sending a blob to a peer");
        let stream = body.stream.map(move |item| {
            let _permit = &permit;
            if let Ok(bytes) = &item {
                telemetry::served_bytes().increment(bytes.len() as u64);
            }
            item.map_err(|error| stream_error(&error))
        });
        if read.relay == RelayMode::Never {
            return Ok(RemoteBlob { size: body.size, stream: stream.boxed() });
        }
        // Otherwise the neighbour would give up during a delta, and cross the WAN itself.
        let fetches = Arc::clone(&self.fetches);
        let stream = with_heartbeat(stream, move || fetches.receives_delta(&read.digest).then(|| Ok(Bytes::new())));
        Ok(RemoteBlob { size: body.size, stream })
    }

    /// Opens the blob if the state records a copy on this node, or if this node may fetch it for the peer.
    async fn recorded(&self, read: &ReadBlobCall) -> Result<Option<OpenedBlob>, PeerError> {
        if let Some(arriving) = self.fetches.arriving.open(&read.digest, read.offset) {
            return Ok(Some(arriving));
        }
        let copies = self.holders.local_copies(&read.digest).map_err(|error| PeerError::Remote(error.to_string()))?;
        let Some(copies) = copies else { return Ok(None) };
        let range = range_of(read, copies.size)?;
        let opened = match read.relay {
            RelayMode::Whole => self.opener.open(&read.digest, None, Some(range), true).await.map(Some),
            RelayMode::Range => self.opener.relay_range(&read.digest, range).await.map(Some),
            // Only complete local copies, because this node may send the same request to the peer at the same moment.
            RelayMode::Never => match self.opener.open_local(&read.digest, range.clone()).await {
                Ok(None) => Ok(self.object(read.digest, range).await),
                opened => opened,
            },
        };
        opened.map_err(|error| refusal(&error))
    }

    /// Streams a range from the bucket. A transfer into the cache could fall back to the peer, which waits for this node.
    async fn object(&self, digest: Digest, range: Range<u64>) -> Option<OpenedBlob> {
        let record = self.holders.record(&digest).ok()??;
        let object =
            self.buckets.objects(&record).into_iter().find(|object| !self.buckets.is_suspect(digest, *object))?;
        let remote = self.buckets.read(object, (digest, record.size), range.clone()).await.ok()?;
        let stream = remote.stream.map_err(move |_| BlobReadError::SourcesLost { digest });
        Some(OpenedBlob::new(record.size, range, BlobSource::Bucket, stream))
    }

    fn note_accusation(&self, from: &PeerIdentity, digest: Digest) -> Result<(), PeerError> {
        let files = self.opener.accuse_local(&digest).map_err(|error| PeerError::Remote(error.to_string()))?;
        let files = files.ok_or(PeerError::NotFound)?;
        if let Some(cached) = self.fetches.cache().open(&digest) {
            self.local.accuse(digest, cached.file());
        }
        if let (0, Ok(Some(record))) = (files, self.holders.record(&digest)) {
            self.buckets.accuse_all(digest, &record);
        }
        info!(%digest, peer = %from.node, files, "a peer reported wrong content from this node");
        Ok(())
    }
}

impl BlobHandler for BlobReadHandler {
    fn read_blob(&self, from: PeerIdentity, read: ReadBlobCall) -> HandlerFuture<'_, RemoteBlob> {
        self.read(from, read).boxed()
    }

    fn read_delta(&self, call: ReadDeltaCall) -> Result<DeltaFrames, PeerError> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| PeerError::Busy)?;
        let frames = self.fetches.deltas.send(&call)?.inspect(move |_| {
            let _permit = &permit;
        });
        Ok(frames.boxed())
    }

    fn accuse(&self, from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, ()> {
        std::future::ready(self.note_accusation(&from, digest)).boxed()
    }

    fn sums(&self, _from: PeerIdentity, digest: Digest) -> HandlerFuture<'_, Vec<u32>> {
        async move {
            let _permit = self.permits.try_acquire().map_err(|_| PeerError::Busy)?;
            match self.local.sums(digest, self.fetches.unrecorded(&digest)).await {
                Some(sums) => Ok(sums),
                None => Ok(self.tables.of_object(digest).await.ok_or(PeerError::NotFound)?.sums().to_vec()),
            }
        }
        .boxed()
    }

    fn read_many(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, SmallBlobs> {
        std::future::ready(self.read_small(&from, &digests)).boxed()
    }

    fn transfers(&self, _from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<TransferState>> {
        std::future::ready(Ok(self.transfer_states(&digests))).boxed()
    }

    fn erase(&self, from: PeerIdentity, digests: Vec<Digest>) -> HandlerFuture<'_, Vec<Digest>> {
        debug!(peer = %from.node, blobs = digests.len(), "deleting the remains of collected blobs");
        async move { Ok(self.eraser.erase(digests).await) }.boxed()
    }
}

type SmallBlobs = BoxStream<'static, Result<Option<Bytes>, PeerError>>;

fn small_blobs(
    local: &Arc<LocalFiles>,
    fetches: &Fetches,
    digests: Vec<Digest>,
) -> Vec<Result<Option<Bytes>, PeerError>> {
    let read = |digest: Digest| {
        let found = local.read_small(digest, fetches.unrecorded(&digest), MAX_BATCH_BLOB_BYTES);
        found.map_err(|BlobTooLarge { size }| PeerError::Malformed(format!("{digest} is too large: {size} bytes")))
    };
    digests.into_iter().map(read).collect()
}

/// Returns the requested range of a blob with this length.
fn range_of(read: &ReadBlobCall, size: u64) -> Result<Range<u64>, PeerError> {
    if read.offset > size {
        return Err(PeerError::Malformed(format!("offset {} is beyond the {size} bytes of the blob", read.offset)));
    }
    let end = read.limit.map_or(size, |limit| read.offset.saturating_add(limit).min(size));
    Ok(read.offset..end)
}

fn refusal(error: &BlobOpenError) -> PeerError {
    match error {
        // The peer tries the next holder. The failure of another node is no failure of this one.
        BlobOpenError::NotFound | BlobOpenError::Unreachable { .. } => PeerError::NotFound,
        BlobOpenError::Busy(_) | BlobOpenError::Stopped => PeerError::Busy,
        BlobOpenError::Range { .. } => PeerError::Malformed(error.to_string()),
        BlobOpenError::Store(_) | BlobOpenError::View(_) => {
            warn!(%error, "cannot send a blob to a peer");
            PeerError::Remote("cannot read the blob or the state".to_owned())
        }
    }
}

/// Converts an error in the middle of a stream. The peer always continues with another holder.
fn stream_error(error: &BlobReadError) -> PeerError {
    PeerError::Remote(error.to_string())
}
