//! Opens a blob wherever its bytes are: the entry point for pulls.

use crate::buckets::writer::ObjectContent;
use crate::deltas::SizedBlob;
use crate::disk::body::{BlobSource, OpenedBlob};
use crate::disk::local::{LocalFile, LocalFiles};
use crate::error::{BlobOpenError, BlobReadError};
use crate::fetch::{FetchReason, Fetches};
use crate::holders::{BlobAvailability, BlobRecord, Holders, LocalCopies};
use crate::outcome::TransferOutcome;
use crate::serving::follow::FollowingReader;
use crate::serving::passthrough::PassthroughReads;
use crate::serving::ranged::{RangeReads, chunk_of, clip};
use crate::serving::steer::SteeringReader;
use crate::sources::source::FailoverReadError;
use crate::telemetry;
use crate::transfers::segments::OBJECT_SEGMENT_BYTES;
use crate::transfers::transfer::{FetchHandle, FetchProgress};
use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use futures::stream::{empty, iter, try_unfold};
use metrics::Counter;
use portolan_meta::id::NodeId;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::field::Empty;
use tracing::{Instrument, debug, debug_span};

/// Opens blobs for clients of this node, and for other nodes of the region.
pub(crate) struct Opener {
    holders: Arc<Holders>,
    local: Arc<LocalFiles>,
    fetches: Arc<Fetches>,
    passthrough: Arc<PassthroughReads>,
    ranges: RangeReads,
    /// Counts the blobs that the caller has in memory.
    memory_reads: Counter,
}

impl Opener {
    pub(crate) fn new(
        holders: Arc<Holders>,
        local: Arc<LocalFiles>,
        fetches: Arc<Fetches>,
        passthrough: Arc<PassthroughReads>,
        ranges: RangeReads,
    ) -> Arc<Self> {
        let memory_reads = telemetry::opened("memory");
        Arc::new(Self { holders, local, fetches, passthrough, ranges, memory_reads })
    }

    /// See [`crate::Replication::open_in_memory`].
    pub(crate) fn open_in_memory(&self, bytes: Bytes) -> OpenedBlob {
        self.memory_reads.increment(1);
        OpenedBlob::in_memory(bytes)
    }

    /// See [`crate::Replication::open`]. `record` is the record of the blob if the caller has just read it. `relay` is
    /// set if another node of the region reads through this one.
    pub(crate) async fn open(
        &self,
        digest: &Digest,
        record: Option<BlobRecord>,
        range: Option<Range<u64>>,
        relay: bool,
    ) -> Result<OpenedBlob, BlobOpenError> {
        let span = debug_span!("open", %digest, source = Empty);
        let mut result = self.find(digest, record, range, relay).instrument(span.clone()).await;
        if let Ok(body) = &mut result
            && matches!(body.source, BlobSource::Peer(node) | BlobSource::Through(node) if self.holders.is_me(node))
        {
            body.source = BlobSource::Bucket;
        }
        let label = match &result {
            Ok(body) => body.source.label(),
            Err(BlobOpenError::NotFound) => "not_found",
            Err(_) => "failed",
        };
        span.record("source", label);
        telemetry::opened(label).increment(1);
        result
    }

    /// Opens a blob if this node has a recorded or a cached copy.
    pub(crate) async fn open_local(
        &self,
        digest: &Digest,
        range: Range<u64>,
    ) -> Result<Option<OpenedBlob>, BlobOpenError> {
        let Some(copies) = self.holders.local_copies(digest)? else { return Ok(None) };
        let range = checked(copies.size, Some(range))?;
        let span = debug_span!("open", %digest, source = BlobSource::Local.label());
        Ok(self.on_disk(digest, &copies, &range).instrument(span).await)
    }

    /// Opens a complete local file of a blob, with or without a location. `pick` chooses the range by the length of the
    /// blob.
    pub(crate) async fn open_unrecorded<E>(
        &self,
        digest: &Digest,
        pick: impl FnOnce(u64) -> Result<Range<u64>, E>,
    ) -> Result<Option<OpenedBlob>, E> {
        let span = debug_span!("open", %digest, source = BlobSource::Local.label());
        let Some(file) = self.local.open_any(digest).instrument(span).await else { return Ok(None) };
        let range = pick(file.size())?;
        Ok(Some(file.read(range)))
    }

    /// Reports the recorded files of a blob on this node as damaged, so that they are verified soon. Returns their
    /// number; `None` if no Live blob has the digest.
    pub(crate) fn accuse_local(&self, digest: &Digest) -> Result<Option<usize>, ViewError> {
        let Some(copies) = self.holders.local_copies(digest)? else { return Ok(None) };
        for file in &copies.own {
            self.local.accuse(*digest, *file);
        }
        Ok(Some(copies.own.len()))
    }

    /// Like [`Self::accuse_local`], after this node has read wrong bytes. So a file in the cache of an edge node is
    /// deleted immediately, and the next pull fetches the blob again.
    pub(crate) fn replace_damaged(&self, digest: &Digest) -> Result<Option<usize>, ViewError> {
        if let Some(cached) = self.fetches.cache().open(digest) {
            self.local.delete_cached(*digest, &cached);
        }
        self.accuse_local(digest)
    }

    async fn find(
        &self,
        digest: &Digest,
        record: Option<BlobRecord>,
        range: Option<Range<u64>>,
        relay: bool,
    ) -> Result<OpenedBlob, BlobOpenError> {
        match self.find_once(digest, record, range.clone(), relay).await {
            // The second attempt can only join a transfer that began after this reader arrived, so its failure is
            // final.
            Err(LookupError::TooEarly(error)) => {
                debug!(%digest, %error, "the joined transfer failed; starting another one");
                self.find_once(digest, None, range, relay).await.map_err(LookupError::into_error)
            }
            found => found.map_err(LookupError::into_error),
        }
    }

    async fn find_once(
        &self,
        digest: &Digest,
        record: Option<BlobRecord>,
        range: Option<Range<u64>>,
        relay: bool,
    ) -> Result<OpenedBlob, LookupError> {
        let wants_range = range.is_some() && !relay;
        let record = match record {
            Some(record) => record,
            None => self.holders.record(digest)?.ok_or(BlobOpenError::NotFound)?,
        };
        let copies = self.holders.local_copies_of(&record);
        let range = checked(copies.size, range)?;
        if let Some(body) = self.on_disk(digest, &copies, &range).await {
            return Ok(body);
        }
        let mut known = self.holders.of_record(digest, record)?;
        if !known.recorded {
            return Err(BlobOpenError::NotFound.into());
        }
        known.can_store &= !self.fetches.cache().is_on() || self.fetches.cache().accepts(known.size);
        // A transfer would wait for the disk, or fail.
        known.can_store &= self.local.blobs.write_fault().is_none();
        // containerd requests a whole layer as a range from 0, and a transfer of ranges uses no delta.
        let is_whole = known.can_store && range == (0..known.size);
        if wants_range
            && !(is_whole && self.fetches.deltas.is_likely(SizedBlob { digest: *digest, size: known.size }).await)
            && self.ranges.can_verify(digest, &range)
            && let Some(body) = self.range(digest, &known, range.clone()).await?
        {
            return Ok(body);
        }
        if !known.can_store {
            return Ok(self.pass_through(digest, known.size, range, relay).await?);
        }
        match self.join(digest, &known, if relay { FetchReason::Relay } else { FetchReason::Pull }).await {
            Ok(Some(handle)) => self.follow(digest, handle, range, relay).await,
            // The file may have left the cache of an edge node already.
            Ok(None) => self.just_finished(digest, &range).await.map_err(LookupError::TooEarly),
            // A peer can ask other nodes, but a client cannot.
            Err(BlobOpenError::Busy(_)) if !relay => Ok(self.pass_through(digest, known.size, range, relay).await?),
            Err(error) => Err(error.into()),
        }
    }

    /// Joins the transfer of a blob to this node, or begins it; `None` if it has just finished.
    async fn join(
        &self,
        digest: &Digest,
        known: &BlobAvailability,
        reason: FetchReason,
    ) -> Result<Option<FetchHandle>, BlobOpenError> {
        // A peer that gets "busy" waits on its own.
        match reason {
            FetchReason::Relay | FetchReason::RelayRange => {
                self.fetches.join(*digest, known.size, known.generation, reason)
            }
            _ => self.fetches.join_soon(*digest, known.size, known.generation, reason).await,
        }
    }

    /// Opens the file of a transfer that finished between two checks.
    async fn just_finished(&self, digest: &Digest, range: &Range<u64>) -> Result<OpenedBlob, BlobOpenError> {
        let copies = self.holders.local_copies(digest)?.ok_or(BlobOpenError::NotFound)?;
        self.on_disk(digest, &copies, range).await.ok_or(BlobOpenError::Unreachable { asked: 0 })
    }

    async fn on_disk(&self, digest: &Digest, copies: &LocalCopies, range: &Range<u64>) -> Option<OpenedBlob> {
        let mut files = copies.own.clone();
        files.extend(self.fetches.finished(digest));
        let file = match self.local.open(digest, copies.size, &files).await {
            Some(file) => file,
            None => self.cached(digest, copies.size).await?,
        };
        Some(file.read(range.clone()))
    }

    /// Opens a blob in the cache.
    async fn cached(&self, digest: &Digest, size: u64) -> Option<LocalFile> {
        let cache = self.fetches.cache();
        match cache.open(digest) {
            Some(cached) => self.local.open_cached(digest, size, cached).await,
            // After a restart the files are found one folder after the other, and only with a quorum.
            None if cache.is_loading() => self.local.open_any(digest).await.filter(|file| file.size() == size),
            None => None,
        }
    }

    /// Reads a range without the rest of the blob; `None` if the range cannot be verified alone.
    async fn range(
        &self,
        digest: &Digest,
        known: &BlobAvailability,
        range: Range<u64>,
    ) -> Result<Option<OpenedBlob>, BlobOpenError> {
        // Such clients want the whole blob.
        let is_long = range.end - range.start >= OBJECT_SEGMENT_BYTES && known.has_object();
        let transfer = if known.can_store && known.is_relay {
            match self.join(digest, known, if is_long { FetchReason::LongRange } else { FetchReason::Range }).await {
                Ok(Some(handle)) => Some(SteeringReader::new(handle, range.clone())),
                // If the file has left the cache of an edge node already, the caller fetches the blob again.
                Ok(None) => return Ok(self.just_finished(digest, &range).await.ok()),
                Err(BlobOpenError::Busy(_)) => None,
                Err(error) => return Err(error),
            }
        } else {
            None
        };
        // Its reads are short, so only a transfer of this node makes the relay fetch the whole blob.
        let needs_transfer = is_long && known.can_store && !known.is_relay;
        let join = || self.fetches.join(*digest, known.size, known.generation, FetchReason::LongRange).ok().flatten();
        let whole = needs_transfer.then(join).flatten();
        if let Some(whole) = &whole {
            // If the range reached the relay before that transfer, the relay would fetch it in many short requests. If
            // the transfer fails, the range finds its own sources.
            let _ = wait_for_start(whole.progress()).await;
        }

        let reader = self.ranges.read(*digest, known.size, range.clone(), transfer, whole).await?;
        let Some(reader) = reader else { return Ok(None) };
        Ok(Some(OpenedBlob::read(known.size, range, reader.source(), reader)))
    }

    /// Opens a range for another node of the region that reads through this one. Returns before the first byte arrives,
    /// because that delay says nothing about this node. The other node verifies each chunk.
    pub(crate) async fn relay_range(&self, digest: &Digest, range: Range<u64>) -> Result<OpenedBlob, BlobOpenError> {
        let copies = self.holders.local_copies(digest)?.ok_or(BlobOpenError::NotFound)?;
        if let Some(body) = self.on_disk(digest, &copies, &range).await {
            return Ok(body);
        }
        let known = self
            .holders
            .of(digest)?
            .filter(|known| known.recorded && known.can_store)
            .ok_or(BlobOpenError::NotFound)?;
        let Some(handle) = self.join(digest, &known, FetchReason::RelayRange).await? else {
            return self.just_finished(digest, &range).await;
        };
        let (size, digest, wanted) = (known.size, *digest, range.clone());
        let reader = SteeringReader::new(handle, range.clone());
        let chunks = try_unfold((reader, range.start), move |(mut reader, at)| {
            let wanted = wanted.clone();
            async move {
                if at >= wanted.end {
                    return Ok(None);
                }
                let chunk = chunk_of(at, size);
                let bytes = reader.chunk(&chunk).await.ok_or(BlobReadError::SourcesLost { digest })?;
                Ok(Some((iter(clip(&wanted, chunk.start, vec![bytes]).into_iter().map(Ok)), (reader, chunk.end))))
            }
        });
        Ok(OpenedBlob::new(size, range, BlobSource::Following, chunks.try_flatten()))
    }

    async fn follow(
        &self,
        digest: &Digest,
        handle: FetchHandle,
        range: Range<u64>,
        relay: bool,
    ) -> Result<OpenedBlob, LookupError> {
        let (size, began) = (handle.fetch().size, handle.began());
        let source = match wait_for_start(handle.progress()).await {
            Ok(TransferStart::From(node)) if began => BlobSource::Peer(node),
            Ok(TransferStart::From(_) | TransferStart::Sealed) => BlobSource::Following,
            Ok(TransferStart::Unstored) => {
                drop(handle);
                return Ok(self.pass_through(digest, size, range, relay).await?);
            }
            Err(error @ (BlobOpenError::NotFound | BlobOpenError::Unreachable { .. })) if !began => {
                return Err(LookupError::TooEarly(error));
            }
            Err(error) => return Err(error.into()),
        };
        let reader = FollowingReader::new(handle, range.clone(), Arc::clone(&self.passthrough));
        Ok(OpenedBlob::read(size, range, source, reader))
    }

    async fn pass_through(
        &self,
        digest: &Digest,
        size: u64,
        range: Range<u64>,
        relay: bool,
    ) -> Result<OpenedBlob, BlobOpenError> {
        if size == 0 {
            // There is no first byte to wait for, so any source would seem to fail.
            return Ok(OpenedBlob::new(size, range, BlobSource::Local, empty()));
        }
        let mut reader = self.passthrough.read(*digest, size, range.clone(), None, relay);
        let source = BlobSource::Through(reader.begin().await.map_err(FailoverReadError::open_error)?);
        Ok(OpenedBlob::read(size, range, source, reader))
    }
}

impl ObjectContent for Opener {
    fn open_file(&self, digest: Digest, size: u64) -> BoxFuture<'_, Option<OpenedBlob>> {
        Box::pin(async move { self.open_local(&digest, 0..size).await.ok().flatten() })
    }

    fn report_damage(&self, digest: &Digest) -> Result<(), ViewError> {
        self.replace_damaged(digest).map(drop)
    }
}

fn checked(size: u64, range: Option<Range<u64>>) -> Result<Range<u64>, BlobOpenError> {
    let range = range.unwrap_or(0..size);
    if range.start > range.end || range.end > size {
        return Err(BlobOpenError::Range { end: range.end.max(range.start), size });
    }
    Ok(range)
}

/// Why one attempt to open a blob failed.
enum LookupError {
    /// A transfer failed that had begun before this reader arrived, or its file is gone again. A holder that lacked the
    /// blob then, or was unreachable, may serve it now.
    TooEarly(BlobOpenError),
    /// The error is final.
    Failed(BlobOpenError),
}

impl LookupError {
    fn into_error(self) -> BlobOpenError {
        match self {
            Self::TooEarly(error) | Self::Failed(error) => error,
        }
    }
}

impl<E: Into<BlobOpenError>> From<E> for LookupError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

enum TransferStart {
    From(NodeId),
    Sealed,
    Unstored,
}

/// Waits until a transfer receives bytes or ends, so that a failure before the first byte is reported as an error, and
/// not as an aborted response. A transfer that is ending delivers nothing, even if it has received bytes before.
async fn wait_for_start(mut progress: watch::Receiver<FetchProgress>) -> Result<TransferStart, BlobOpenError> {
    let seen = progress
        .wait_for(|progress| (progress.from.is_some() && !progress.ending) || progress.end.is_some())
        .await
        .map_err(|_| BlobOpenError::Stopped)?;
    match (seen.end, seen.from) {
        (Some(TransferOutcome::Sealed(_)), _) => Ok(TransferStart::Sealed),
        (Some(end), _) if end.is_unstored() => Ok(TransferStart::Unstored),
        (Some(end), _) => Err(end.open_error()),
        (None, Some(node)) => Ok(TransferStart::From(node)),
        (None, None) => Err(BlobOpenError::Stopped),
    }
}

#[cfg(test)]
mod tests {
    use super::{BlobOpenError, FetchProgress, NodeId, TransferOutcome, TransferStart, wait_for_start, watch};
    use futures::FutureExt;

    #[tokio::test]
    async fn readers_wait_for_the_result_of_a_transfer_that_is_ending() {
        let (sender, progress) = watch::channel(FetchProgress { from: Some(NodeId(1)), ..FetchProgress::default() });
        assert!(matches!(wait_for_start(progress.clone()).await, Ok(TransferStart::From(NodeId(1)))));
        sender.send_modify(|progress| progress.ending = true);
        let mut late = Box::pin(wait_for_start(progress));
        assert!(late.as_mut().now_or_never().is_none(), "a reader must not join a transfer that is ending");
        sender.send_modify(|progress| progress.end = Some(TransferOutcome::Lost { asked: 2 }));
        assert!(matches!(late.await, Err(BlobOpenError::Unreachable { asked: 2 })));
    }
}
