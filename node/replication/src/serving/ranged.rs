//! Reads a range of a blob that is not stored here. Each chunk is verified against the committed checksum table, so the
//! reader need not wait for the digest of the whole blob. The chunks come from the transfer of this node if it may
//! store the blob and no other node of the region fetches it for all. Otherwise they come from peers, and are not
//! stored.

use crate::disk::body::{BlobSource, SequentialReader};
use crate::error::{BlobOpenError, BlobReadError};
use crate::fetch::Fetches;
use crate::serving::direct::{DirectReadError, DirectReader, DirectReads, is_valid_chunk};
use crate::serving::read_ahead::ReadAheadBudget;
use crate::serving::steer::SteeringReader;
use crate::sources::chunk_sums::{ChunkSums, ChunkSumsLookup};
use crate::sources::source::{FailoverReadError, SourceClient};
use crate::transfers::transfer::FetchHandle;
use bytes::Bytes;
use portolan_oci::Digest;
use portolan_store::{CHUNK_BYTES, ChunkReader};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

/// Opens ranges of blobs.
pub(crate) struct RangeReads {
    direct: Arc<DirectReads>,
    tables: Arc<ChunkSumsLookup>,
    fetches: Arc<Fetches>,
}

impl RangeReads {
    pub(crate) fn new(
        budget: ReadAheadBudget,
        sources: Arc<SourceClient>,
        tables: Arc<ChunkSumsLookup>,
        fetches: Arc<Fetches>,
        owner: (TaskTracker, CancellationToken),
    ) -> Self {
        Self { direct: Arc::new(DirectReads::new(budget, sources, owner)), tables, fetches }
    }

    /// Whether a range can be verified without the rest of the blob, because a checksum table is committed.
    pub(crate) fn can_verify(&self, digest: &Digest, range: &Range<u64>) -> bool {
        !range.is_empty() && self.tables.committed(digest).is_some()
    }

    /// Begins to read a range, from the transfer of this node if the reader has joined it. Returns once the first
    /// chunk is verified; `None` if no node sends the checksum table.
    pub(crate) async fn read(
        &self,
        digest: Digest,
        size: u64,
        range: Range<u64>,
        transfer: Option<SteeringReader>,
        whole: Option<FetchHandle>,
    ) -> Result<Option<RangeReader>, BlobOpenError> {
        let mut direct = self.direct.reader(digest, size);
        let local_chunks = self.fetches.chunks(&digest);
        let first = chunk_of(range.start, size);
        let is_local = local_chunks.as_ref().is_some_and(|local_chunks| local_chunks.has(&first));
        // Requests the first bytes while the checksum table is loaded.
        let connecting = async {
            if transfer.is_none() && !is_local {
                direct.connect_ahead(first.start..missing_end(local_chunks.as_ref(), &range, size, first.start)).await;
            }
        };
        let (table, ()) = futures::join!(self.tables.of(digest, size), connecting);
        let Some(table) = table else {
            debug!(%digest, "no node sent the checksum table of a blob; fetching the whole blob");
            return Ok(None);
        };
        let fetches = Arc::clone(&self.fetches);
        let next = first.start;
        let mut reader = RangeReader {
            transfer,
            _whole: whole,
            local_chunks,
            direct,
            fetches,
            digest,
            size,
            range,
            table,
            next,
            first: None,
            source: None,
        };
        match reader.next_chunk().await {
            Ok(first) => reader.first = Some(first),
            Err(DirectReadError::Ended(error)) => return Err(error.open_error()),
            Err(DirectReadError::Stopped) => return Err(BlobOpenError::Stopped),
        }
        Ok(Some(reader))
    }
}

/// A reader of a range. It advances only while its caller asks for more.
pub(crate) struct RangeReader {
    /// The transfer of this node, if the reader has joined it, until that ends without having delivered everything.
    transfer: Option<SteeringReader>,
    /// A transfer that the reader keeps running, without waiting for it.
    _whole: Option<FetchHandle>,
    /// The chunks of a transfer for other readers.
    local_chunks: Option<ChunkReader>,
    direct: DirectReader,
    fetches: Arc<Fetches>,
    digest: Digest,
    size: u64,
    range: Range<u64>,
    table: ChunkSums,
    /// Offset of the next chunk.
    next: u64,
    /// Verified bytes that were not returned yet.
    first: Option<VecDeque<Bytes>>,
    /// Source of the first chunk.
    source: Option<BlobSource>,
}

impl SequentialReader for RangeReader {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobReadError> {
        loop {
            if let Some(bytes) = self.first.as_mut().and_then(VecDeque::pop_front) {
                return Ok(Some(bytes));
            }
            if self.next >= self.range.end {
                return Ok(None);
            }
            let digest = self.digest;
            let chunk = self.next_chunk().await.map_err(|stop| match stop {
                DirectReadError::Stopped => BlobReadError::Stopped,
                DirectReadError::Ended(FailoverReadError::Gone | FailoverReadError::Lost { .. })
                    if self.direct.received_wrong_bytes() =>
                {
                    BlobReadError::WrongBytes { digest }
                }
                DirectReadError::Ended(error) => error.read_error(digest),
            })?;
            self.first = Some(chunk);
        }
    }
}

impl RangeReader {
    /// Returns the source of the first chunk.
    pub(crate) fn source(&self) -> BlobSource {
        self.source.unwrap_or(BlobSource::Following)
    }

    /// Returns the bytes of the next chunk that belong to the range, verified against the table.
    async fn next_chunk(&mut self) -> Result<VecDeque<Bytes>, DirectReadError> {
        let bytes = chunk_of(self.next, self.size);
        let (source, pieces) = match self.local_chunk(&bytes).await {
            Some(found) => found,
            None => {
                let wanted = bytes.start..missing_end(self.local_chunks.as_ref(), &self.range, self.size, bytes.start);
                let (node, pieces) = self.direct.chunk(wanted, &self.table).await?;
                (BlobSource::Through(node), pieces)
            }
        };
        self.source.get_or_insert(source);
        self.next = bytes.end;
        Ok(clip(&self.range, bytes.start, pieces))
    }

    /// Returns a chunk that a transfer of this node has or receives.
    async fn local_chunk(&mut self, bytes: &Range<u64>) -> Option<(BlobSource, Vec<Bytes>)> {
        // A transfer that began without a table may have wrong chunks.
        let matches =
            |piece: &Bytes| is_valid_chunk(&self.table, bytes.start / CHUNK_BYTES, std::slice::from_ref(piece));
        if let Some(transfer) = &mut self.transfer {
            let found = transfer.chunk(bytes).await;
            let source = transfer.from().map_or(BlobSource::Following, BlobSource::Peer);
            if let Some(piece) = found.filter(matches) {
                return Some((source, vec![piece]));
            }
            self.transfer = None;
        }
        // Another transfer may have begun meanwhile. The file of an earlier one remains readable.
        if let Some(chunks) = self.fetches.chunks(&self.digest) {
            self.local_chunks = Some(chunks);
        }
        let local_chunks = self.local_chunks.as_ref().filter(|local_chunks| local_chunks.has(bytes))?;
        let length = usize::try_from(bytes.end - bytes.start).ok()?;
        let piece = local_chunks.bytes_reader().read(bytes.start, length).await.ok().filter(matches)?;
        Some((BlobSource::Following, vec![piece]))
    }
}

/// Returns the range of the chunk that contains a byte.
pub(crate) fn chunk_of(at: u64, size: u64) -> Range<u64> {
    let start = at - at % CHUNK_BYTES;
    start..(start + CHUNK_BYTES).min(size)
}

/// Cuts `pieces`, which begin at `at`, to a range.
pub(crate) fn clip(range: &Range<u64>, mut at: u64, pieces: Vec<Bytes>) -> VecDeque<Bytes> {
    let mut cut = VecDeque::with_capacity(pieces.len());
    for piece in pieces {
        let (begin, end) = (at, at + piece.len() as u64);
        at = end;
        let (from, to) = (begin.max(range.start), end.min(range.end));
        if from < to {
            let index = |offset: u64| usize::try_from(offset - begin).expect("the offset is within the chunk");
            cut.push_back(piece.slice(index(from)..index(to)));
        }
    }
    cut
}

/// Returns the end of the run of chunks, from the one at `start` on, that a range needs and no transfer has.
fn missing_end(local_chunks: Option<&ChunkReader>, range: &Range<u64>, size: u64, start: u64) -> u64 {
    let end = chunk_of(range.end - 1, size).end;
    let Some(local_chunks) = local_chunks else { return end };
    let mut later =
        (start / CHUNK_BYTES + 1..end.div_ceil(CHUNK_BYTES)).map(|index| chunk_of(index * CHUNK_BYTES, size));
    later.find(|chunk| local_chunks.has(chunk)).map_or(end, |chunk| chunk.start)
}
