//! Fills the file of one transfer. A large blob is read in segments from the front, over several parallel streams, each
//! from the best source that works. If a stream fails, it returns the rest of its segment, and another one continues at
//! the same offset. With a committed checksum table each chunk is verified before it is written, so that a source with
//! wrong bytes costs only one chunk.
//!
//! Ranges of waiting readers have priority over the front. They use separate streams, so that they do not wait for
//! running segments. If neither a reader nor a policy needs the whole blob, only these ranges are read.

use crate::config::ReplicationConfig;
use crate::sources::chunk_sums::{ChunkSums, ChunkSumsLookup};
use crate::sources::source::{BannedSources, FailoverReadError, FailoverReader, ReadStep, SourceClient};
use crate::transfers::segments::{OBJECT_SEGMENT_BYTES, Segments};
use crate::transfers::transfer::Fetch;
use bytes::Bytes;
use futures::future::{BoxFuture, FusedFuture, FutureExt, Shared, join};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::ConnectionClass;
use portolan_sabotage::Sabotage;
use portolan_store::{CHUNK_BYTES, ChunkedPart, PartChunk, StoreError};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio_util::task::TaskTracker;
use tracing::warn;

/// Number of chunks per stream that may be on their way to the disk.
const MAX_PENDING_WRITES: usize = 2;

/// Number of streams that read one object, because a bucket limits the rate of each connection.
const OBJECT_STREAMS: usize = 8;
/// Number of further streams for all objects together.
const ALL_OBJECT_STREAMS: usize = 32;

/// The checksum table of a transfer, which may still be loading.
pub(crate) type PendingChunkSums = Shared<BoxFuture<'static, Option<ChunkSums>>>;

/// The state that all transfers share.
pub(crate) struct PartFiller {
    sources: Arc<SourceClient>,
    tables: Arc<ChunkSumsLookup>,
    large_bytes: u64,
    segment_bytes: u64,
    parallel: usize,
    /// One permit for each stream of a transfer after its first.
    streams: Arc<Semaphore>,
    /// The same for transfers from a bucket.
    object_streams: Arc<Semaphore>,
    /// One permit for each stream that reads only the ranges of waiting readers.
    range_streams: Arc<Semaphore>,
    /// Number of the connection for the first stream of the next transfer.
    next_connection: AtomicUsize,
    tasks: TaskTracker,
}

/// How the attempt to fill a file ended. The transfer decides by the error whether to keep the file, and may begin
/// another attempt. Only then it has a [`crate::outcome::TransferOutcome`].
pub(crate) enum FillResult {
    /// All chunks are present.
    Whole {
        /// Nodes that sent the bytes.
        contributors: Vec<NodeId>,
    },
    /// No source delivers the missing bytes.
    Ended(FailoverReadError),
    /// All sources of the missing bytes sent wrong ones.
    Wrong,
    /// The transfer was cancelled.
    Halted,
    /// The disk failed.
    Disk(StoreError),
}

impl PartFiller {
    pub(crate) fn new(
        config: &ReplicationConfig,
        sources: Arc<SourceClient>,
        tables: Arc<ChunkSumsLookup>,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            sources,
            tables,
            large_bytes: config.large_bytes,
            segment_bytes: config.range_bytes.max(CHUNK_BYTES),
            parallel: config.parallel_ranges.max(1),
            streams: Arc::new(Semaphore::new(config.max_range_streams)),
            object_streams: Arc::new(Semaphore::new(ALL_OBJECT_STREAMS)),
            range_streams: Arc::new(Semaphore::new(config.max_range_streams)),
            next_connection: AtomicUsize::new(0),
            tasks,
        }
    }

    /// Returns the checksum table for a transfer. Drops the chunks of an earlier transfer that do not match it, so the
    /// part must not have readers yet.
    pub(crate) async fn table(&self, fetch: &Fetch, part: &ChunkedPart, trusted: bool) -> PendingChunkSums {
        // With a single chunk, a wrong source costs one chunk in any case.
        if !trusted || fetch.size <= CHUNK_BYTES || self.tables.committed(&fetch.digest).is_none() {
            return std::future::ready(None).boxed().shared();
        }
        let (tables, digest, size) = (Arc::clone(&self.tables), fetch.digest, fetch.size);
        let pending = async move { tables.of(digest, size).await }.boxed().shared();
        if part.bytes() > 0
            && let Some(Some(table)) = fetch.halt.run_until_cancelled(pending.clone()).await
        {
            let dropped = part.retain(table.sums());
            if dropped > 0 {
                warn!(%digest, dropped, "discarded chunks of an earlier transfer with wrong checksums");
            }
        }
        pending
    }

    /// Reads the missing bytes.
    pub(crate) async fn fill(&self, fetch: &Fetch, part: &ChunkedPart, table: PendingChunkSums) -> FillResult {
        let is_object = fetch.size > OBJECT_SEGMENT_BYTES && self.sources.has_object(&fetch.digest);
        let (parallel, segment_bytes) = match fetch.size {
            _ if is_object => (OBJECT_STREAMS, OBJECT_SEGMENT_BYTES),
            size if size >= self.large_bytes => (self.parallel, self.segment_bytes),
            _ => (1, self.segment_bytes),
        };
        let workers = FetchWorkers {
            filler: self,
            fetch,
            part,
            table,
            parallel,
            is_object,
            first_connection: self.next_connection.fetch_add(parallel, Ordering::Relaxed),
            segments: Mutex::new(Segments::new(part.missing(), segment_bytes, parallel)),
            banned: Arc::default(),
            contributors: Mutex::default(),
            progressed: Notify::new(),
        };
        tokio::select! {
            filled = workers.run() => filled,
            () = fetch.halt.cancelled() => FillResult::Halted,
        }
    }
}

/// The streams of one attempt, and their shared state.
struct FetchWorkers<'a> {
    filler: &'a PartFiller,
    fetch: &'a Fetch,
    part: &'a ChunkedPart,
    table: PendingChunkSums,
    parallel: usize,
    /// Whether the bucket of this region has the blob.
    is_object: bool,
    /// Number of the connection for the first stream.
    first_connection: usize,
    segments: Mutex<Segments>,
    banned: Arc<BannedSources>,
    contributors: Mutex<Vec<NodeId>>,
    /// Notified when a source begins to send or a segment is complete, because there may be work for another stream
    /// then.
    progressed: Notify,
}

/// The running streams of a transfer, and the free slots.
struct FetchStreams<'s> {
    running: FuturesUnordered<BoxFuture<'s, (usize, StreamEnd)>>,
    /// Slots for streams that also read the front.
    slots: Vec<usize>,
    /// Slots for streams that read only requested ranges.
    range_slots: Vec<usize>,
    /// Whether several streams may read the front.
    is_wide: bool,
}

/// Acquires the permit for a stream. The first one of its kind needs none. Fails if no permit is free.
fn permit(is_first: bool, permits: &Arc<Semaphore>) -> Result<Option<OwnedSemaphorePermit>, TryAcquireError> {
    if is_first { Ok(None) } else { Arc::clone(permits).try_acquire_owned().map(Some) }
}

/// Why a stream has ended.
enum StreamEnd {
    /// No segment is left for it.
    Done,
    /// No source delivers more bytes.
    Ended(FailoverReadError),
    /// A chunk was corrupt. Contains its sender, unless several nodes sent parts of it.
    Refused(Option<NodeId>),
    /// The disk failed.
    Disk(StoreError),
}

/// A segment that a stream reads, and its progress.
struct ActiveSegment {
    range: Range<u64>,
    offset: u64,
    /// Offset up to which its chunks are complete and on their way to the disk.
    submitted: u64,
}

impl ActiveSegment {
    fn new(range: Range<u64>) -> Self {
        Self { offset: range.start, submitted: range.start, range }
    }
}

/// The incomplete chunk of a stream, and its chunks on their way to the disk.
#[derive(Default)]
struct ChunkBuffer {
    pieces: Vec<Bytes>,
    from: Vec<NodeId>,
    last_from: Option<NodeId>,
    writes: FuturesUnordered<BoxFuture<'static, Result<(), StoreError>>>,
}

impl ChunkBuffer {
    /// Waits until at most `limit` chunks are on their way to the disk.
    async fn drain_writes(&mut self, limit: usize) -> Result<(), StoreError> {
        while self.writes.len() > limit {
            if let Some(written) = self.writes.next().await {
                written?;
            }
        }
        Ok(())
    }
}

impl FetchWorkers<'_> {
    async fn run(&self) -> FillResult {
        // The table is loaded while the first bytes arrive. A stream with a complete chunk waits for it.
        let mut table = self.table.clone().fuse();
        let mut failed = None;
        let mut streams = FetchStreams {
            running: FuturesUnordered::new(),
            slots: (0..self.parallel).rev().collect(),
            range_slots: (self.parallel..self.parallel + self.filler.parallel).rev().collect(),
            is_wide: self.is_wide(),
        };
        self.begin_streams(&mut streams);
        while !streams.running.is_empty() || failed.is_none() && !self.segments.lock().is_empty() {
            tokio::select! {
                Some((slot, end)) = streams.running.next() => {
                    let slots = if slot < self.parallel { &mut streams.slots } else { &mut streams.range_slots };
                    slots.push(slot);
                    match end {
                        StreamEnd::Done => failed = None,
                        StreamEnd::Disk(error) => return FillResult::Disk(error),
                        StreamEnd::Ended(FailoverReadError::Lost { asked }) => {
                            // The other streams may still deliver the segment that this one returned.
                            failed = failed.max(Some(asked));
                            continue;
                        }
                        StreamEnd::Ended(end) => return FillResult::Ended(end),
                        StreamEnd::Refused(node) => node.into_iter().for_each(|node| self.ban(node)),
                    }
                    self.begin_streams(&mut streams);
                }
                () = self.progressed.notified() => {
                    streams.is_wide = true;
                    self.begin_streams(&mut streams);
                }
                () = self.fetch.demands.grown() => self.begin_streams(&mut streams),
                _ = &mut table, if !table.is_terminated() => {}
            }
        }
        match (self.segments.lock().is_empty(), self.banned.is_empty()) {
            (true, _) => FillResult::Whole { contributors: self.contributors.lock().clone() },
            (false, true) => FillResult::Ended(FailoverReadError::Lost { asked: failed.unwrap_or_default() }),
            (false, false) => FillResult::Wrong,
        }
    }

    /// Whether all streams may begin immediately, because the first source is no relay and so has the bytes after the
    /// front.
    fn is_wide(&self) -> bool {
        self.parallel > 1 && (self.fetch.served() || !self.filler.sources.relays_first(&self.fetch.digest))
    }

    /// Starts streams while there are segments and permits for them. The first stream of a transfer, and the first that
    /// reads its front, need no permit.
    fn begin_streams<'s>(&'s self, streams: &mut FetchStreams<'s>) {
        while let Some(slot) = streams.range_slots.last().copied() {
            let Ok(permit) = permit(streams.running.is_empty(), &self.filler.range_streams) else { break };
            let Some(claim) = self.claim_demanded() else { break };
            streams.range_slots.pop();
            streams.running.push(self.stream(slot, claim, permit).boxed());
        }
        while let Some(slot) = streams.slots.last().copied() {
            // Only one while the source is a relay, because that has no bytes after its own front.
            let limit = if streams.is_wide && !self.fetch.relay.is_relaying() { self.parallel } else { 1 };
            if self.parallel - streams.slots.len() >= limit {
                break;
            }
            let permits = if self.is_object { &self.filler.object_streams } else { &self.filler.streams };
            let Ok(permit) = permit(streams.slots.len() == self.parallel, permits) else { break };
            let Some(claim) = self.claim(slot) else { break };
            streams.slots.pop();
            streams.running.push(self.stream(slot, claim, permit).boxed());
        }
    }

    /// Excludes a node that sent a corrupt chunk, and notifies it.
    fn ban(&self, node: NodeId) {
        self.banned.add(node);
        let (sources, digest) = (Arc::clone(&self.filler.sources), self.fetch.digest);
        self.filler.tasks.spawn(async move { sources.wrong_bytes(&digest, &[node]).await });
    }

    async fn stream(
        &self,
        slot: usize,
        first: ActiveSegment,
        _permit: Option<OwnedSemaphorePermit>,
    ) -> (usize, StreamEnd) {
        let mut buffer = ChunkBuffer::default();
        let end = self.read_segments(slot, first, &mut buffer).await;
        match buffer.drain_writes(0).await {
            Ok(()) => (slot, end),
            Err(error) => (slot, StreamEnd::Disk(error)),
        }
    }

    async fn read_segments(&self, slot: usize, first: ActiveSegment, buffer: &mut ChunkBuffer) -> StreamEnd {
        // Two reads, so that the next segment is requested while the current one arrives.
        let (mut reader, mut ahead) = (self.source_reader(slot), self.source_reader(slot));
        let mut next = Some(first);
        loop {
            let Some(mut claim) = next.take().or_else(|| self.claim(slot)) else { return StreamEnd::Done };
            let read = self.read_segment((buffer, slot), &mut claim, &mut next, (&mut reader, &mut ahead)).await;
            if let Err(end) = read {
                self.give_back(&claim);
                if let Some(mut next) = next {
                    // Bytes that are already on their way are not requested again.
                    let is_arriving =
                        matches!(end, StreamEnd::Ended(FailoverReadError::Lost { .. })) && ahead.is_connected();
                    if !is_arriving || self.read(buffer, &mut ahead, &mut next, u64::MAX).await.is_err() {
                        self.give_back(&next);
                    }
                }
                return end;
            }
            reader.finish();
            std::mem::swap(&mut reader, &mut ahead);
            self.progressed.notify_one();
        }
    }

    async fn read_segment(
        &self,
        (buffer, slot): (&mut ChunkBuffer, usize),
        claim: &mut ActiveSegment,
        next: &mut Option<ActiveSegment>,
        (reader, ahead): (&mut FailoverReader, &mut FailoverReader),
    ) -> Result<(), StreamEnd> {
        if !reader.is_connected() {
            self.connect(reader, claim).await?;
        }
        // The source has begun to send. Request the next segment now, so that the sender never waits for a round trip:
        // it sends that segment immediately after this one, and the window of the stream holds it meanwhile.
        self.read(buffer, reader, claim, claim.offset + 1).await?;
        if !reader.is_relayed() {
            *next = self.claim_next(slot);
        }
        let connecting = async {
            if let Some(next) = next {
                // An error appears when that segment is read.
                let _ = self.connect(ahead, next).await;
            }
        };
        join(self.read(buffer, reader, claim, u64::MAX), connecting).await.0
    }

    /// Connects a source for the rest of a segment. If that is a relay, extends the segment as far as possible, because
    /// several streams have no advantage there: a relay has no bytes after its own front.
    async fn connect(&self, reader: &mut FailoverReader, claim: &mut ActiveSegment) -> Result<(), StreamEnd> {
        let offset = claim.offset;
        let mut end_of = |relayed| {
            let mut segments = self.segments.lock();
            if relayed {
                segments.extend(&mut claim.range);
            } else {
                segments.shorten(&mut claim.range, offset);
            }
            claim.range.end
        };
        reader.connect(offset, &mut end_of).await.map_err(StreamEnd::Ended)
    }

    /// Continues to read a segment, up to `until` or its end.
    async fn read(
        &self,
        buffer: &mut ChunkBuffer,
        reader: &mut FailoverReader,
        claim: &mut ActiveSegment,
        until: u64,
    ) -> Result<(), StreamEnd> {
        while claim.offset < claim.range.end.min(until) {
            if !reader.is_connected() {
                self.connect(reader, claim).await?;
            }
            match reader.step(claim.offset, claim.range.end, self.fetch.purpose()).await {
                ReadStep::Bytes(from, bytes) => self.take(buffer, claim, from, bytes).await?,
                ReadStep::Failed => {}
            }
        }
        Ok(())
    }

    /// Processes received bytes at the offset of the segment. Verifies complete chunks and writes them to the disk.
    async fn take(
        &self,
        buffer: &mut ChunkBuffer,
        claim: &mut ActiveSegment,
        from: NodeId,
        mut bytes: Bytes,
    ) -> Result<(), StreamEnd> {
        if buffer.last_from.replace(from) != Some(from) {
            self.fetch.receiving_from(from);
            let mut contributors = self.contributors.lock();
            if !contributors.contains(&from) {
                contributors.push(from);
            }
            drop(contributors);
            self.progressed.notify_one();
        }
        while !bytes.is_empty() {
            let index = claim.offset / CHUNK_BYTES;
            let chunk_end = ((index + 1) * CHUNK_BYTES).min(self.fetch.size);
            let piece =
                bytes.split_to(bytes.len().min(usize::try_from(chunk_end - claim.offset).unwrap_or(usize::MAX)));
            claim.offset += piece.len() as u64;
            self.fetch.note_received(piece.len() as u64);
            buffer.pieces.push(piece);
            if !buffer.from.contains(&from) {
                buffer.from.push(from);
            }
            if claim.offset == chunk_end {
                let chunk = PartChunk::new(index, std::mem::take(&mut buffer.pieces));
                let from = std::mem::take(&mut buffer.from);
                self.write(buffer, claim, chunk, &from).await?;
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        buffer: &mut ChunkBuffer,
        claim: &mut ActiveSegment,
        chunk: PartChunk,
        from: &[NodeId],
    ) -> Result<(), StreamEnd> {
        // Sabotaged: chunks are not verified.
        let table = self.table.clone().await.filter(|_| !portolan_sabotage::is(Sabotage::TrustPeerBytes));
        if table.is_some_and(|table| table.sum(chunk.index()) != Some(chunk.sum())) {
            warn!(digest = %self.fetch.digest, chunk = chunk.index(), sources = ?from, "discarded a corrupt chunk");
            return Err(StreamEnd::Refused(if let [node] = from { Some(*node) } else { None }));
        }
        claim.submitted = claim.offset;
        buffer.writes.push(self.part.write_chunk_async(chunk).boxed());
        buffer.drain_writes(MAX_PENDING_WRITES).await.map_err(StreamEnd::Disk)
    }

    /// Returns the next segment for the stream in this slot: ranges of waiting readers first, then the front if the
    /// whole blob is needed.
    fn claim(&self, slot: usize) -> Option<ActiveSegment> {
        // A relay delivers its bytes in order.
        let demanded = if self.fetch.relay.is_relaying() { None } else { self.claim_demanded() };
        let is_front_reader = slot < self.parallel && self.fetch.is_whole();
        demanded.or_else(|| is_front_reader.then(|| self.claim_front()).flatten())
    }

    /// Returns the segment that the stream in this slot reads after its current one. Ranges of waiting readers must not
    /// wait for the current segment, unless there is no permit for a separate stream.
    fn claim_next(&self, slot: usize) -> Option<ActiveSegment> {
        let reads_front = slot < self.parallel && self.fetch.is_whole();
        if reads_front && self.filler.range_streams.available_permits() > 0 {
            return self.claim_front();
        }
        self.claim(slot)
    }

    fn claim_front(&self) -> Option<ActiveSegment> {
        let mut segments = self.segments.lock();
        let front = if self.is_object { segments.take_aligned(&(0..self.fetch.size)) } else { segments.take() };
        front.map(ActiveSegment::new)
    }

    fn claim_demanded(&self) -> Option<ActiveSegment> {
        let mut segments = self.segments.lock();
        // Only the short ranges of a lazy pull are worth short requests to a bucket.
        let take = if self.is_object && self.fetch.is_whole() { Segments::take_aligned } else { Segments::take_within };
        self.fetch.demands.serve(|range| take(&mut segments, range)).map(ActiveSegment::new)
    }

    /// Returns the rest of a segment for other streams, including the incomplete chunk.
    fn give_back(&self, claim: &ActiveSegment) {
        self.fetch.note_dropped(claim.offset - claim.submitted);
        self.segments.lock().give_back(claim.submitted..claim.range.end);
    }

    /// Creates a read for the stream in this slot. It always uses the same connection of each peer: otherwise several
    /// segments could share one, while another is idle and its congestion window shrinks.
    fn source_reader(&self, slot: usize) -> FailoverReader {
        let Fetch { digest, size, relay, .. } = self.fetch;
        let reader = FailoverReader::new(Arc::clone(&self.filler.sources), *digest, *size, Arc::clone(relay));
        let reader = reader.with_banned(&self.banned);
        if slot >= self.parallel {
            // Separate connections, so that a range does not queue behind running segments.
            return reader.direct().over(ConnectionClass::Paced);
        }
        reader.over(ConnectionClass::Pinned(self.first_connection.wrapping_add(slot)))
    }
}
