//! Receives a delta from another region into the file of a transfer.

use super::coding::DeltaRebuilder;
use super::links::DeltaPlan;
use super::node::{DeltaOutcome, Deltas, HEARTBEAT, SizedBlob};
use crate::telemetry;
use crate::transfers::fill::PendingChunkSums;
use crate::transfers::transfer::Fetch;
use bytes::BytesMut;
use futures::TryStreamExt;
use portolan_delta::FORMAT;
use portolan_oci::Digest;
use portolan_peer::{DeltaFrame, DeltaFrames, PeerError, ReadDeltaCall};
use portolan_store::{CHUNK_BYTES, ChunkedPart, PartChunk};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

/// Bounds of the wait for a job. The upper one also applies to each segment.
const MIN_WAIT: Duration = Duration::from_secs(3);
const MAX_WAIT: Duration = Duration::from_secs(60);
/// A reader of a range that begins further ahead does not wait for the delta.
const MAX_LEAD_BYTES: u64 = 32 << 20;

struct DeltaReception<'a> {
    deltas: &'a Arc<Deltas>,
    fetch: &'a Fetch,
    part: &'a ChunkedPart,
    table: &'a PendingChunkSums,
    plan: DeltaPlan,
    began: Instant,
    base: Option<Digest>,
    received_bytes: u64,
    /// The end of the last rebuilt chunk.
    front: u64,
    /// Rebuilt bytes after the last complete chunk.
    unwritten: BytesMut,
}

impl Deltas {
    /// Writes the missing chunks from the front of a file, as far as a delta yields them.
    pub(crate) async fn receive(self: &Arc<Self>, fetch: &Fetch, part: &ChunkedPart, table: &PendingChunkSums) {
        let blob = SizedBlob { digest: fetch.digest, size: fetch.size };
        let Some(source) = self.distant_source(blob, fetch.served()) else { return };
        let plan = match self.plan(blob, source, fetch.purpose().traffic()).await {
            Ok(plan) => plan,
            Err(outcome) => return outcome.count(),
        };
        let mut reception = DeltaReception {
            deltas: self,
            fetch,
            part,
            table,
            plan,
            began: Instant::now(),
            base: None,
            received_bytes: 0,
            front: 0,
            unwritten: BytesMut::new(),
        };
        let present = part.bytes();
        fetch.is_delta.store(true, Ordering::Relaxed);
        let outcome = reception.run().await.err().unwrap_or(DeltaOutcome::Used);
        fetch.is_delta.store(false, Ordering::Relaxed);
        tracing::debug!(?outcome, received = reception.received_bytes, rebuilt = reception.front, "a delta ended");
        match reception.base {
            Some(base) => self.record(&base, outcome, part.bytes().saturating_sub(present + reception.received_bytes)),
            None => outcome.count(),
        }
    }
}

impl DeltaReception<'_> {
    async fn run(&mut self) -> Result<(), DeltaOutcome> {
        let (fetch, source, sources) = (self.fetch, self.plan.source, &self.deltas.region.sources);
        let job = self.unless_overtaken(self.wait_for_job()).await??;
        let candidates = self.plan.candidates.iter().map(|candidate| candidate.digest).collect();
        let call = ReadDeltaCall { digest: fetch.digest, size: fetch.size, candidates, format: FORMAT };
        let opening = self.response(self.deltas.config.open_timeout(), sources.peers.read_delta(source, &call));
        let (frames, _) = futures::join!(opening, self.unless_overtaken(self.table.clone()));
        let mut frames = frames?;
        let DeltaFrame::Base(chosen) = self.next_frame(&mut frames).await? else { return Err(DeltaOutcome::Partial) };
        let base = self.plan.candidates.iter().find(|one| one.digest == chosen).ok_or(DeltaOutcome::Partial)?;
        let mut rebuilder = DeltaRebuilder::new(self.deltas, *base, fetch.size, job);
        self.base = Some(chosen);
        while self.part.bytes() < fetch.size {
            if let Some(rebuilt) = self.unless_overtaken(rebuilder.next()).await?? {
                self.write(&rebuilt).await?;
                continue;
            }
            let DeltaFrame::Bytes(bytes) = self.next_frame(&mut frames).await? else { return Err(DeltaOutcome::Wrong) };
            rebuilder.push(&bytes);
            self.received_bytes += bytes.len() as u64;
            telemetry::fetched(source, fetch.purpose(), bytes.len());
            self.unless_overtaken(sources.bandwidth.take(source, fetch.purpose().traffic(), bytes.len() as u64))
                .await?;
        }
        Ok(())
    }

    /// Gives up when the transfer ends, or a reader needs distant bytes. Writes are not interrupted, because the
    /// ordinary transfer has to know which chunks are missing.
    async fn unless_overtaken<T>(&self, step: impl Future<Output = T>) -> Result<T, DeltaOutcome> {
        let (demands, reach) = (&self.fetch.demands, self.front + MAX_LEAD_BYTES);
        let overtaken = async {
            while demands.serve(|range| (range.start > reach).then_some(())).is_none() {
                demands.grown().await;
            }
        };
        tokio::select! {
            biased;
            () = self.fetch.halt.cancelled() => Err(DeltaOutcome::Partial),
            () = overtaken => Err(DeltaOutcome::Partial),
            result = step => Ok(result),
        }
    }

    async fn wait_for_job(&self) -> Result<OwnedSemaphorePermit, DeltaOutcome> {
        let mut job = std::pin::pin!(Arc::clone(&self.deltas.receiving).acquire_owned());
        loop {
            if let Ok(job) = timeout(HEARTBEAT, &mut job).await {
                return job.map_err(|_| DeltaOutcome::Busy);
            }
            // Lets a relay answer its neighbours before their timeouts.
            self.fetch.receiving_from(self.plan.source);
            self.check_queue_time()?;
        }
    }

    /// A reader waits for a job about as long as it would wait for the blob itself.
    fn check_queue_time(&self) -> Result<(), DeltaOutcome> {
        let has_readers = self.fetch.readers.borrow().all() > 0;
        let limit = if has_readers { self.plan.ordinary_time.clamp(MIN_WAIT, MAX_WAIT) } else { MAX_WAIT };
        if self.began.elapsed() < limit { Ok(()) } else { Err(DeltaOutcome::Busy) }
    }

    /// Returns the base or bytes.
    async fn next_frame(&self, frames: &mut DeltaFrames) -> Result<DeltaFrame, DeltaOutcome> {
        let (asked, limit) = (Instant::now(), self.deltas.config.stall_timeout().max(2 * HEARTBEAT));
        loop {
            let frame = self.response(limit, frames.try_next()).await?.ok_or(DeltaOutcome::Partial)?;
            self.fetch.receiving_from(self.plan.source);
            match frame {
                DeltaFrame::Queued => self.check_queue_time()?,
                DeltaFrame::Working if asked.elapsed() < MAX_WAIT => {}
                DeltaFrame::Working => return Err(DeltaOutcome::Busy),
                DeltaFrame::Base(_) | DeltaFrame::Bytes(_) => return Ok(frame),
            }
        }
    }

    /// A failure does not count against the source, which may still send the blob itself.
    async fn response<T>(
        &self,
        limit: Duration,
        response: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, DeltaOutcome> {
        let limit = self.deltas.region.sources.peers.blob_timeout(self.plan.source, limit);
        let result = tokio::select! {
            result = self.unless_overtaken(limit.wait_for(response)) => result?.flatten(),
            () = self.deltas.region.holders.wait_silent(self.plan.source) => Err(PeerError::Deadline),
        };
        result.map_err(|error| match error {
            PeerError::NotFound => DeltaOutcome::NoBase,
            PeerError::Busy => DeltaOutcome::Busy,
            PeerError::Malformed(_) => {
                self.deltas.refused_at.lock().insert(self.plan.source, Instant::now());
                DeltaOutcome::Unsupported
            }
            _ => DeltaOutcome::Partial,
        })
    }

    async fn write(&mut self, rebuilt: &[u8]) -> Result<(), DeltaOutcome> {
        self.unwritten.extend_from_slice(rebuilt);
        let table = self.table.clone().await;
        loop {
            let offset = self.front;
            let length = CHUNK_BYTES.min(self.fetch.size - offset);
            if length == 0 || (self.unwritten.len() as u64) < length {
                return Ok(());
            }
            let chunk = PartChunk::new(offset / CHUNK_BYTES, vec![self.unwritten.split_to(length as usize).freeze()]);
            if table.as_ref().is_some_and(|table| table.sum(chunk.index()) != Some(chunk.sum())) {
                return Err(DeltaOutcome::Wrong);
            }
            self.front += length;
            if self.part.reader().has(&(offset..self.front)) {
                continue;
            }
            // The ordinary transfer meets the same error of the disk, and reports it.
            self.part.write_chunk_async(chunk).await.map_err(|_| DeltaOutcome::Partial)?;
            self.fetch.note_received(length);
        }
    }
}
