//! Writes a part from an async task.
//!
//! While a batch is written and hashed on the blocking pool, the next bytes are collected. So batches grow with the
//! speed of the sender, and a slow sender occupies no thread. The first batch waits for 1 MiB, because most transfers
//! are shorter, and need no other one. After every [`crate::StoreConfig::sync_every_bytes`] a sync runs in parallel.
//!
//! A batch ends at a multiple of 1 MiB if it reaches one. The kernel keeps aligned writes in larger pieces of the page
//! cache, which cost less to fill, to store and to send.

use super::part::{Part, PartReader};
use crate::error::StoreError;
use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

/// Minimum number of bytes that a piece counts for, which also limits the number of tiny pieces.
const MIN_PIECE_BYTES: u64 = 512;

/// Number of bytes that wait for further ones before the first batch begins.
const FIRST_BATCH_BYTES: u64 = 1 << 20;

/// Number of bytes to whose multiples batches are aligned.
const ALIGNMENT_BYTES: u64 = 1 << 20;

type AppendedPart = (Part, Result<(), StoreError>);

/// The current user of the part.
#[derive(Debug)]
enum PartState {
    /// No batch is running.
    Free(Part),
    /// A thread appends a batch.
    Busy(JoinHandle<AppendedPart>),
    /// The thread that had the part has panicked.
    Lost,
}

/// What follows a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterBatch {
    /// Further bytes, so the waiting ones after the last boundary can wait for them.
    MoreBytes,
    /// A pause of the sender.
    Pause,
    /// Nothing.
    End,
}

/// Async writer of a [`Part`]. If it is dropped, running operations still finish; [`crate::Parts::wait_free`] waits for
/// them.
#[derive(Debug)]
pub struct PartWriter {
    state: PartState,
    syncing: Option<JoinHandle<Result<u64, StoreError>>>,
    /// Whether a batch has begun.
    begun: bool,
    /// A batch failed, so later bytes must not be appended after the gap.
    failed: bool,
    pending: Vec<Bytes>,
    pending_bytes: u64,
    limit_bytes: u64,
    sync_every_bytes: u64,
    /// Length of the part when the last sync began.
    sync_begun: u64,
    reader: PartReader,
    written: watch::Sender<u64>,
}

impl Part {
    /// Converts the part into an async writer.
    #[must_use]
    pub fn into_writer(self) -> PartWriter {
        PartWriter::new(self)
    }
}

impl PartWriter {
    fn new(part: Part) -> Self {
        let config = &part.folder.shared.config;
        Self {
            limit_bytes: config.writer_buffer_bytes.max(1),
            sync_every_bytes: config.sync_every_bytes.max(1),
            sync_begun: part.synced_len(),
            reader: part.reader(),
            written: watch::Sender::new(part.len()),
            state: PartState::Free(part),
            syncing: None,
            begun: false,
            failed: false,
            pending: Vec::new(),
            pending_bytes: 0,
        }
    }

    /// Accepts the next bytes. Waits while [`crate::StoreConfig::writer_buffer_bytes`] wait for the disk. A cancelled
    /// call has accepted its bytes.
    ///
    /// # Errors
    /// The error of these or of earlier bytes. The writer then accepts no more, and [`PartWriter::finish`] returns the
    /// part with the bytes before the error.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Closed { what: "the partial file" });
        }
        if !bytes.is_empty() {
            self.pending_bytes += counted_bytes(&bytes);
            self.pending.push(bytes);
        }
        let full = self.pending_bytes >= self.limit_bytes;
        if full || matches!(&self.state, PartState::Busy(batch) if batch.is_finished()) {
            self.finish_batch().await?;
        }
        if self.begun || self.pending_bytes > FIRST_BATCH_BYTES.min(self.limit_bytes) {
            self.begin_batch(AfterBatch::MoreBytes);
        }
        Ok(())
    }

    /// Waits until all accepted bytes can be read, but not until they are durable. Call this when the sender pauses:
    /// otherwise its last bytes would wait for the next ones. A cancelled call can be repeated.
    ///
    /// # Errors
    /// As [`PartWriter::write`].
    pub async fn flush(&mut self) -> Result<(), StoreError> {
        self.write_pending(AfterBatch::Pause).await
    }

    async fn write_pending(&mut self, after: AfterBatch) -> Result<(), StoreError> {
        while !self.pending.is_empty() || matches!(self.state, PartState::Busy(_)) {
            self.finish_batch().await?;
            self.begin_batch(after);
        }
        Ok(())
    }

    /// Returns the number of bytes that a [`PartReader`] can read. The channel closes when the writer is dropped, for
    /// any reason.
    #[must_use]
    pub fn written(&self) -> watch::Receiver<u64> {
        self.written.subscribe()
    }

    /// Returns a reader of the growing file.
    #[must_use]
    pub fn reader(&self) -> PartReader {
        self.reader.clone()
    }

    /// Waits until all bytes are in the file, but not until they are durable: the disk only begins to store them.
    /// Returns the part.
    ///
    /// # Errors
    /// The error of accepted bytes that no [`PartWriter::write`] has returned. The part is closed then, in the state of
    /// its last sync.
    pub async fn finish(mut self) -> Result<Part, StoreError> {
        self.write_pending(AfterBatch::End).await?;
        let PartState::Free(mut part) = self.state else { return Err(StoreError::Closed { what: "the partial file" }) };
        // The last batch may have begun before it was known to be the last one.
        part.begin_write_back(part.len(), true);
        if let Some(sync) = self.syncing.take() {
            finish_sync(&mut part, sync.await);
        }
        Ok(part)
    }

    /// Waits for the running batch, if there is one.
    async fn finish_batch(&mut self) -> Result<(), StoreError> {
        let PartState::Busy(batch) = &mut self.state else { return Ok(()) };
        let result = match batch.await {
            Ok((part, result)) => {
                self.written.send_replace(part.len());
                self.state = PartState::Free(part);
                result
            }
            Err(_) => {
                self.state = PartState::Lost;
                Err(StoreError::Closed { what: "the partial file" })
            }
        };
        if result.is_err() {
            self.failed = true;
            self.pending.clear();
        }
        result
    }

    /// Hands the waiting bytes to the blocking pool, unless a batch is running.
    fn begin_batch(&mut self, after: AfterBatch) {
        match std::mem::replace(&mut self.state, PartState::Lost) {
            PartState::Free(mut part) => {
                self.begin_sync(&mut part);
                if self.pending.is_empty() {
                    self.state = PartState::Free(part);
                    return;
                }
                let mut pieces = std::mem::take(&mut self.pending);
                if after == AfterBatch::MoreBytes {
                    self.pending = split_off_unaligned(&mut pieces, part.len());
                }
                (self.pending_bytes, self.begun) = (self.pending.iter().map(counted_bytes).sum(), true);
                self.state = PartState::Busy(spawn_blocking(move || {
                    let result = part.append_pieces(&pieces, after == AfterBatch::End);
                    (part, result)
                }));
            }
            other => self.state = other,
        }
    }

    /// Starts a parallel sync if enough bytes have arrived since the last one, and that one has finished.
    fn begin_sync(&mut self, part: &mut Part) {
        if part.len() - self.sync_begun < self.sync_every_bytes {
            return;
        }
        if let Some(sync) = self.syncing.take() {
            if !sync.is_finished() {
                self.syncing = Some(sync);
                return;
            }
            if let Some(result) = sync.now_or_never() {
                finish_sync(part, result);
            }
        }
        self.sync_begun = part.len();
        let save_point = part.save_point();
        self.syncing = Some(spawn_blocking(move || save_point.persist()));
    }
}

fn counted_bytes(piece: &Bytes) -> u64 {
    (piece.len() as u64).max(MIN_PIECE_BYTES)
}

/// Takes the bytes after the last boundary from pieces that begin at `offset`. Takes none if they reach no boundary.
fn split_off_unaligned(pieces: &mut Vec<Bytes>, offset: u64) -> Vec<Bytes> {
    let end = offset + pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
    let boundary = end - end % ALIGNMENT_BYTES;
    let mut position = offset;
    for (index, piece) in pieces.iter_mut().enumerate() {
        match usize::try_from(boundary.saturating_sub(position)) {
            Ok(kept) if (1..=piece.len()).contains(&kept) => {
                let rest = Some(piece.split_off(kept)).filter(|rest| !rest.is_empty());
                return rest.into_iter().chain(pieces.drain(index + 1..)).collect();
            }
            _ => position += piece.len() as u64,
        }
    }
    Vec::new()
}

/// Processes the result of a sync. After an error, a resumed transfer starts further back. If written bytes may be
/// lost, the part refuses further use.
fn finish_sync(part: &mut Part, result: Result<Result<u64, StoreError>, JoinError>) {
    match result {
        Ok(Ok(synced_len)) => part.record_synced(synced_len),
        Ok(Err(error)) => tracing::warn!(%error, part = part.id(), "cannot save the progress of a transfer"),
        Err(error) => tracing::warn!(%error, part = part.id(), "cannot save the progress of a transfer"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{ALIGNMENT_BYTES, split_off_unaligned};
    use crate::blobs::{Blobs, PartKind};
    use crate::config::StoreConfig;
    use bytes::Bytes;
    use portolan_oci::{Algorithm, Digest};

    #[test]
    fn a_batch_ends_at_the_last_boundary_that_it_reaches() {
        let unit = usize::try_from(ALIGNMENT_BYTES).unwrap();
        let cases: [(usize, &[usize], &[usize]); 7] = [
            (0, &[10, 20], &[]),
            (unit, &[10, 20], &[]),
            (unit + 5, &[10], &[]),
            (unit - 30, &[10, 20], &[]),
            (unit - 10, &[10, 20], &[20]),
            (unit - 15, &[10, 20, 30], &[15, 30]),
            (7, &[unit, unit, 1], &[7, 1]),
        ];
        for (offset, lengths, expected) in cases {
            let numbered = |length: &usize| (0..=250).cycle().take(*length).collect::<Bytes>();
            let all: Vec<Bytes> = lengths.iter().map(numbered).collect();
            let mut batch = all.clone();
            let rest = split_off_unaligned(&mut batch, offset as u64);
            assert_eq!(rest.iter().map(Bytes::len).collect::<Vec<_>>(), expected, "{lengths:?} at {offset}");
            assert!([batch, rest].concat().concat() == all.concat(), "{lengths:?} at {offset}");
        }
    }

    #[tokio::test]
    async fn the_bytes_after_a_boundary_wait_for_further_ones_or_a_flush() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let mut writer = blobs.parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap().into_writer();
        writer.write(Bytes::from(vec![5; 1_400_000])).await.unwrap();
        writer.finish_batch().await.unwrap();
        assert_eq!(*writer.written().borrow(), ALIGNMENT_BYTES);
        writer.flush().await.unwrap();
        assert_eq!(*writer.written().borrow(), 1_400_000);
    }

    #[tokio::test]
    async fn the_first_bytes_wait_for_further_ones_a_flush_or_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let piece = Bytes::from(vec![5; 400_000]);
        for flushes in [false, true] {
            let part = blobs.parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap();
            let mut writer = part.into_writer();
            writer.write(piece.clone()).await.unwrap();
            writer.write(piece.clone()).await.unwrap();
            assert!(writer.reader().read_at(0, 1).unwrap().is_empty(), "a batch has begun too early");
            if flushes {
                writer.flush().await.unwrap();
                assert_eq!((*writer.written().borrow(), writer.reader().read_at(0, 1).unwrap().len()), (800_000, 1));
            }
            writer.write(piece.clone()).await.unwrap();
            let part = writer.finish().await.unwrap();
            part.seal_async(Digest::sha256_of(&piece.repeat(3))).await.unwrap();
            blobs.parts(PartKind::Upload).wait_free("u").await;
        }
    }
}
