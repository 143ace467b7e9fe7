//! The state of a transfer, shared by its readers and the tasks that fill its file.

use crate::outcome::TransferOutcome;
use crate::sources::relay_gate::RelayGate;
use crate::status::FetchStatus;
use crate::telemetry::ReadPurpose;
use crate::transfers::demand::RangeDemands;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::row::TrafficClass;
use portolan_oci::Digest;
use portolan_peer::ThroughputMeter;
use portolan_store::{ChunkReader, ChunkedPart, PartReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The bytes since the last start from zero. Readers must not mix the bytes of two attempts.
#[derive(Clone)]
pub(crate) struct FetchAttempt {
    /// Counts from 1.
    pub(crate) number: u32,
    /// Reads the growing file, even after it was sealed or removed.
    pub(crate) reader: PartReader,
    /// Number of bytes that can be read from the beginning.
    pub(crate) written: watch::Receiver<u64>,
    /// The chunks that are present, including those after a gap.
    pub(crate) chunks: ChunkReader,
}

/// The state of a transfer for its readers.
#[derive(Clone, Default)]
pub(crate) struct FetchProgress {
    pub(crate) attempt: Option<FetchAttempt>,
    /// The node that sends at the moment. With several sources, the last one to begin.
    pub(crate) from: Option<NodeId>,
    /// No further source will be tried. No more bytes arrive, and `end` follows once the received ones are saved.
    pub(crate) ending: bool,
    /// The digest is right, so readers may get the last bytes while the file is synced.
    pub(crate) is_verified: bool,
    pub(crate) end: Option<TransferOutcome>,
}

/// The readers of a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReaderCounts {
    /// Readers that follow the transfer from its beginning to its end.
    pub(crate) whole: usize,
    /// Readers of ranges, which request what they need ([`Fetch::demands`]).
    pub(crate) ranges: usize,
}

impl ReaderCounts {
    /// Total number of readers.
    pub(crate) const fn all(self) -> usize {
        self.whole + self.ranges
    }

    const fn of(&mut self, scope: ReadScope) -> &mut usize {
        match scope {
            ReadScope::Whole | ReadScope::LongRange => &mut self.whole,
            ReadScope::Range => &mut self.ranges,
        }
    }
}

/// The part of a blob that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadScope {
    /// The whole blob, from the front.
    Whole,
    /// The ranges that the reader requests.
    Range,
    /// These first, but further readers will request all others.
    LongRange,
}

/// A transfer. It fetches the whole blob while a policy or a reader needs that, and otherwise only the ranges that its
/// readers request.
pub(crate) struct Fetch {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    pub(crate) generation: u64,
    pub(crate) progress: watch::Sender<FetchProgress>,
    pub(crate) readers: watch::Sender<ReaderCounts>,
    pub(crate) demands: Arc<RangeDemands>,
    /// Whether a policy requires the copy, so that the transfer continues without readers.
    pub(crate) wanted: AtomicBool,
    /// Whether a push may be waiting for the copy.
    pub(crate) urgent: AtomicBool,
    /// Whether it receives a delta, or waits for one.
    pub(crate) is_delta: AtomicBool,
    /// Whether ranges were read, because further ones are likely then.
    ranged: AtomicBool,
    pub(crate) relay: Arc<RelayGate>,
    pub(crate) halt: CancellationToken,
    /// Received bytes of the current attempt, including those of incomplete chunks.
    received: AtomicU64,
    rate: Mutex<ThroughputMeter>,
}

/// The handle of a reader for a transfer. The transfer continues while a handle exists.
pub(crate) struct FetchHandle {
    fetch: Arc<Fetch>,
    scope: ReadScope,
    began: bool,
}

impl FetchHandle {
    /// `began` is set if this reader began the transfer.
    pub(crate) fn new(fetch: &Arc<Fetch>, scope: ReadScope, began: bool) -> Self {
        fetch.readers.send_modify(|readers| *readers.of(scope) += 1);
        fetch.ranged.fetch_or(scope != ReadScope::Whole, Ordering::AcqRel);
        fetch.demands.wake();
        Self { fetch: Arc::clone(fetch), scope, began }
    }

    /// Whether this reader began the transfer.
    pub(crate) fn began(&self) -> bool {
        self.began
    }

    pub(crate) fn fetch(&self) -> &Fetch {
        &self.fetch
    }

    pub(crate) fn progress(&self) -> watch::Receiver<FetchProgress> {
        self.fetch.progress.subscribe()
    }
}

impl Drop for FetchHandle {
    fn drop(&mut self) {
        self.fetch.readers.send_modify(|readers| *readers.of(self.scope) -= 1);
    }
}

impl Fetch {
    /// `policy` is set if the worker begins the transfer.
    pub(crate) fn new(
        digest: Digest,
        (size, generation): (u64, u64),
        policy: Option<TrafficClass>,
        halt: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            digest,
            size,
            generation,
            progress: watch::Sender::default(),
            readers: watch::Sender::default(),
            demands: Arc::default(),
            wanted: AtomicBool::new(policy.is_some()),
            urgent: AtomicBool::new(policy == Some(TrafficClass::Ack)),
            is_delta: AtomicBool::new(false),
            ranged: AtomicBool::new(false),
            relay: Arc::default(),
            halt,
            received: AtomicU64::new(0),
            rate: Mutex::new(ThroughputMeter::new(Instant::now())),
        })
    }

    /// Returns the purpose of the bytes that arrive at the moment. Readers have priority over policies.
    pub(crate) fn purpose(&self) -> ReadPurpose {
        match () {
            () if self.readers.borrow().all() > 0 => ReadPurpose::Pull,
            () if self.urgent.load(Ordering::Acquire) => ReadPurpose::Ack,
            () => ReadPurpose::Repair,
        }
    }

    /// Records that no policy requires the copy any more. The transfer continues while it has readers.
    pub(crate) fn mark_unwanted(&self) {
        self.wanted.store(false, Ordering::Release);
        // Wakes the task that waits in `wait_idle`.
        self.readers.send_modify(|_| {});
    }

    /// Whether the whole blob has to be fetched.
    pub(crate) fn is_whole(&self) -> bool {
        let is_wanted = self.wanted.load(Ordering::Acquire) || self.readers.borrow().whole > 0;
        is_wanted && !self.halt.is_cancelled()
    }

    /// Whether the transfer has no readers, and no policy requires it.
    pub(crate) fn is_idle(&self) -> bool {
        self.readers.borrow().all() == 0 && !self.outlasts_readers()
    }

    /// A complete file is worth its digest, although the hash may be minutes behind the readers of ranges.
    fn outlasts_readers(&self) -> bool {
        self.wanted.load(Ordering::Acquire) || self.chunks().is_some_and(|chunks| chunks.bytes() == self.size)
    }

    /// Waits until the transfer has no readers and no policy requires it. If ranges were read, this has to last for
    /// `pause`, because clients that read a blob in ranges pause between them.
    pub(crate) async fn wait_idle(&self, pause: Duration) {
        let mut readers = self.readers.subscribe();
        let is_idle = |readers: &ReaderCounts| readers.all() == 0 && !self.outlasts_readers();
        loop {
            // Cannot fail, because `self` has the sender.
            let _ = readers.wait_for(is_idle).await;
            let is_over = !self.ranged.load(Ordering::Acquire)
                || timeout(pause, readers.wait_for(|readers| !is_idle(readers))).await.is_err();
            if is_over {
                return;
            }
        }
    }

    pub(crate) fn begin_attempt(&self, number: u32, part: &ChunkedPart) {
        let chunks = part.reader();
        self.received.store(chunks.bytes(), Ordering::Relaxed);
        let attempt = FetchAttempt { number, reader: chunks.bytes_reader(), written: chunks.front(), chunks };
        self.progress.send_modify(|progress| progress.attempt = Some(attempt));
        // Wakes the task in `wait_idle`, because the previous attempt may have outlasted its readers.
        self.readers.send_modify(|_| {});
    }

    pub(crate) fn receiving_from(&self, node: NodeId) {
        self.progress.send_if_modified(|progress| progress.from.replace(node) != Some(node));
    }

    /// Counts received bytes.
    pub(crate) fn note_received(&self, bytes: u64) {
        self.received.fetch_add(bytes, Ordering::Relaxed);
        self.rate.lock().note(bytes, Instant::now());
    }

    /// Subtracts received bytes that were discarded.
    pub(crate) fn note_dropped(&self, bytes: u64) {
        self.received.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether a peer reads through this transfer, which must not use a relay then.
    pub(crate) fn served(&self) -> bool {
        self.relay.is_served()
    }

    /// Returns the present chunks.
    pub(crate) fn chunks(&self) -> Option<ChunkReader> {
        self.progress.borrow().attempt.as_ref().map(|attempt| attempt.chunks.clone())
    }

    pub(crate) fn status(&self) -> FetchStatus {
        let from = self.progress.borrow().from;
        FetchStatus {
            digest: self.digest,
            size: self.size,
            received: self.received.load(Ordering::Relaxed),
            from,
            readers: self.readers.borrow().all(),
            bytes_per_second: self.rate.lock().per_second(Instant::now()),
        }
    }
}
