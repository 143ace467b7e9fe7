//! A part whose chunks arrive in any order, and its conversion into a blob.
//!
//! Several threads may write chunks at the same time. A chunk is written first, and then marked as present. If a thread
//! finds that the front (the chunks from the first on without a gap) has grown, it continues the hash of the front, and
//! reads chunks that arrived out of order from the page cache. A sync first makes the data durable, and then saves the
//! list of present chunks with their checksums and the hash of the front ([`super::chunks`]). After a crash exactly
//! these chunks are kept, and other bytes in the file are ignored.

use super::chunks::ReceivedChunks;
use super::data_file::{DataFile, FileTail};
use super::install::install;
use super::part::PartReader;
use super::part_folder::{PartFolder, STATE};
use super::stored::StoredFile;
use super::sums::CHUNK_BYTES;
use crate::error::StoreError;
use crate::files;
use crate::telemetry::{DiskOperation, timed};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use portolan_oci::{Digest, Hasher};
use portolan_sabotage::Sabotage;
use std::collections::HashSet;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

/// Number of chunks that are hashed before the new length of the front is published.
const HASH_RUN: u64 = 16;

/// A complete chunk of a blob, with its CRC32C.
#[derive(Clone, Debug)]
pub struct PartChunk {
    index: u64,
    pieces: Vec<Bytes>,
    length: u64,
    sum: u32,
}

impl PartChunk {
    /// Combines the pieces of the chunk with this index.
    #[must_use]
    pub fn new(index: u64, pieces: Vec<Bytes>) -> Self {
        let sum = pieces.iter().fold(0, |sum, piece| crc32c::crc32c_append(sum, piece));
        let length = pieces.iter().map(|piece| piece.len() as u64).sum();
        Self { index, pieces, length, sum }
    }

    /// Returns the index of the chunk. The chunk begins at byte `index * CHUNK_BYTES`.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the CRC32C of the chunk.
    #[must_use]
    pub fn sum(&self) -> u32 {
        self.sum
    }
}

/// A part whose chunks may arrive in any order. Cheap to clone. Dropping the last clone closes the part, which stays on
/// the disk in the state of its last sync.
#[derive(Clone, Debug)]
pub struct ChunkedPart {
    folder: Arc<PartFolder>,
    growth: Arc<GrowingFile>,
}

/// Reads the present chunks of a [`ChunkedPart`]. Cheap to clone. Continues to work after the part is sealed or
/// removed.
#[derive(Clone, Debug)]
pub struct ChunkReader {
    growth: Arc<GrowingFile>,
}

#[derive(Debug)]
struct GrowingFile {
    file: Arc<DataFile>,
    state: Mutex<ChunkedPartState>,
    /// Wakes threads that wait until no other thread works on the file.
    idle: Condvar,
    front: watch::Sender<u64>,
    /// Total length of the present chunks.
    present_bytes: watch::Sender<u64>,
}

#[derive(Debug)]
struct ChunkedPartState {
    chunks: ReceivedChunks,
    /// Chunks that are being written.
    writing: HashSet<u64>,
    hashing: bool,
    syncing: bool,
    /// Length of the present chunks when the last sync began.
    sync_begun: u64,
    /// Set when the part is sealed: it accepts no more chunks.
    closed: bool,
}

impl ChunkedPartState {
    fn is_idle(&self) -> bool {
        self.writing.is_empty() && !self.hashing && !self.syncing
    }
}

impl GrowingFile {
    fn lock(&self) -> MutexGuard<'_, ChunkedPartState> {
        self.state.lock()
    }

    /// Waits until no thread works on the file.
    fn wait_idle<'a>(&'a self, mut state: MutexGuard<'a, ChunkedPartState>) -> MutexGuard<'a, ChunkedPartState> {
        while !state.is_idle() {
            self.idle.wait(&mut state);
        }
        state
    }
}

impl ChunkedPart {
    pub(super) fn new(folder: Arc<PartFolder>, file: DataFile, chunks: ReceivedChunks) -> Self {
        let front = watch::Sender::new(chunks.front());
        let present_bytes = watch::Sender::new(chunks.bytes());
        let state = Mutex::new(ChunkedPartState {
            sync_begun: chunks.bytes(),
            chunks,
            writing: HashSet::new(),
            hashing: false,
            syncing: false,
            closed: false,
        });
        let growth = GrowingFile { file: Arc::new(file), state, idle: Condvar::new(), front, present_bytes };
        Self { folder, growth: Arc::new(growth) }
    }

    /// Returns the id of the part.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.folder.id
    }

    /// Returns the length of the complete blob in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.growth.lock().chunks.size()
    }

    /// Returns the total length of the present chunks in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.growth.lock().chunks.bytes()
    }

    /// Returns the missing bytes as ordered ranges of whole chunks.
    #[must_use]
    pub fn missing(&self) -> Vec<Range<u64>> {
        self.growth.lock().chunks.missing()
    }

    /// Writes a chunk, unless it is present already. Blocks: the thread may also hash or sync chunks that other threads
    /// wrote. If the write fails, the part lacks the chunk and remains usable.
    ///
    /// # Errors
    /// [`StoreError::Full`] if the disk is full or only its reserve is left; [`StoreError::Busy`] while another thread
    /// writes the same chunk; [`StoreError::BadChunk`] if the blob has no such chunk.
    pub fn write_chunk(&self, chunk: &PartChunk) -> Result<(), StoreError> {
        let Some(present_bytes) = self.reserve_chunk(chunk)? else { return Ok(()) };
        let written = self.folder.shared.space.check_step(present_bytes, chunk.length).and_then(|()| {
            let write = || self.growth.file.write(&chunk.pieces, chunk.index * CHUNK_BYTES);
            timed(DiskOperation::Append, write).map_err(|source| self.folder.write_error(source))
        });
        {
            let mut state = self.growth.lock();
            state.writing.remove(&chunk.index);
            if written.is_ok() {
                state.chunks.mark(chunk.index, chunk.sum);
                self.growth.present_bytes.send_replace(state.chunks.bytes());
            }
            if state.is_idle() {
                self.growth.idle.notify_all();
            }
        }
        written?;
        self.advance()?;
        self.sync_when_due();
        Ok(())
    }

    /// Runs [`ChunkedPart::write_chunk`] on the blocking pool. It starts immediately: dropping the future discards only
    /// the result.
    pub fn write_chunk_async(&self, chunk: PartChunk) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
        let part = self.clone();
        let job = spawn_blocking(move || part.write_chunk(&chunk));
        async move { job.await.unwrap_or(Err(StoreError::Closed { what: "the partial file" })) }
    }

    /// Reserves a chunk for this thread. Returns the total length of the present chunks, or `None` if this chunk is one
    /// of them.
    fn reserve_chunk(&self, chunk: &PartChunk) -> Result<Option<u64>, StoreError> {
        self.folder.check_synced()?;
        let mut state = self.growth.lock();
        if state.closed {
            return Err(StoreError::Closed { what: "the partial file" });
        }
        let fits = chunk.index < state.chunks.count() && chunk.length == state.chunks.length_of(chunk.index);
        if !fits {
            return Err(StoreError::BadChunk { index: chunk.index, length: chunk.length });
        }
        if state.chunks.has(chunk.index) {
            return Ok(None);
        }
        if !state.writing.insert(chunk.index) {
            return Err(StoreError::Busy { id: self.folder.id.clone() });
        }
        Ok(Some(state.chunks.bytes()))
    }

    /// Hashes the new chunks of the front, unless another thread does. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn advance(&self) -> Result<(), StoreError> {
        let growth = &self.growth;
        let mut state = growth.lock();
        if state.hashing {
            // The other thread checks for new chunks before it stops.
            return Ok(());
        }
        state.hashing = true;
        let result = loop {
            let from = state.chunks.hashed;
            let to = state.chunks.run_end(from).min(from + HASH_RUN);
            if from == to {
                break Ok(());
            }
            let (mut hasher, end) = (state.chunks.hasher.clone(), (to * CHUNK_BYTES).min(state.chunks.size()));
            drop(state);
            let hashed = self.hash(&mut hasher, from * CHUNK_BYTES..end);
            state = growth.lock();
            if let Err(error) = hashed {
                break Err(error);
            }
            (state.chunks.hashed, state.chunks.hasher) = (to, hasher);
            growth.front.send_replace(end);
        };
        state.hashing = false;
        if state.is_idle() {
            growth.idle.notify_all();
        }
        result
    }

    fn hash(&self, hasher: &mut Hasher, range: Range<u64>) -> Result<(), StoreError> {
        let reader = self.bytes_reader();
        let mut offset = range.start;
        while offset < range.end {
            let length =
                usize::try_from((range.end - offset).min(CHUNK_BYTES)).expect("the length of a chunk fits into usize");
            let bytes = reader.read_at(offset, length)?;
            if bytes.is_empty() {
                let what = self.growth.file.path.display().to_string();
                return Err(StoreError::Corrupt { what, reason: format!("it ends early, at byte {offset}") });
            }
            hasher.update(&bytes);
            offset += bytes.len() as u64;
        }
        Ok(())
    }

    /// Syncs if enough bytes have arrived since the last sync, unless another thread does.
    fn sync_when_due(&self) {
        {
            let mut state = self.growth.lock();
            let due =
                state.chunks.bytes().saturating_sub(state.sync_begun) >= self.folder.shared.config.sync_every_bytes;
            if !due || state.syncing || state.closed {
                return;
            }
            state.syncing = true;
        }
        // After an error, a resumed transfer starts further back. If written bytes may be lost, the part refuses
        // further use.
        if let Err(error) = self.save() {
            tracing::warn!(%error, part = self.id(), "cannot save the progress of a transfer");
        }
    }

    /// Makes all present chunks durable. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error. After a failed sync the part can only be removed.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.folder.check_synced()?;
        let mut state = self.growth.lock();
        while state.syncing {
            self.growth.idle.wait(&mut state);
        }
        state.syncing = true;
        drop(state);
        self.save()
    }

    /// Runs [`ChunkedPart::sync`] on the blocking pool.
    ///
    /// # Errors
    /// As [`ChunkedPart::sync`].
    pub async fn sync_async(self) -> Result<(), StoreError> {
        spawn_blocking(move || self.sync()).await.unwrap_or(Err(StoreError::Closed { what: "the partial file" }))
    }

    /// Syncs the data, and then saves the list of durable chunks. The caller has set `syncing`.
    fn save(&self) -> Result<(), StoreError> {
        let chunks = {
            let mut state = self.growth.lock();
            state.sync_begun = state.chunks.bytes();
            state.chunks.clone()
        };
        let result = timed(DiskOperation::Sync, || {
            self.sync_data()?;
            let state = self.folder.stored_state(chunks.encode(), &FileTail::default());
            // A crash may restore the previous state file. That is safe, because both describe durable bytes.
            files::replace_unsynced_name(&self.folder.dir.join(STATE), &state)?;
            self.folder.sync_names()
        });
        self.growth.lock().syncing = false;
        self.growth.idle.notify_all();
        result
    }

    /// Drops chunks whose checksum differs from `table`, which has one per chunk in order. Returns their number. Only
    /// for a part without readers, because the front may shrink.
    pub fn retain(&self, table: &[u32]) -> u64 {
        let mut state = self.growth.wait_idle(self.growth.lock());
        let dropped = state.chunks.retain(table);
        self.growth.front.send_replace(state.chunks.front());
        dropped
    }

    /// Verifies the digest and turns the part into a blob. On return the blob is durable and readable under `expected`,
    /// but no location records it yet. Readers of the part continue to work. Blocks.
    ///
    /// # Errors
    /// [`StoreError::DigestMismatch`] if the digest is another; [`StoreError::Closed`] if chunks are missing.
    pub fn seal(self, expected: &Digest) -> Result<StoredFile, StoreError> {
        timed(DiskOperation::Seal, || self.become_blob(expected))
    }

    fn become_blob(&self, expected: &Digest) -> Result<StoredFile, StoreError> {
        self.folder.check_synced()?;
        self.advance()?;
        // All threads have to finish their work before the file gets the name of a blob, and no new work may begin.
        let mut state = self.growth.lock();
        state.closed = true;
        let state = self.growth.wait_idle(state);
        if !state.chunks.is_complete() || state.chunks.hashed != state.chunks.count() {
            return Err(StoreError::Closed { what: "the partial file, which lacks chunks," });
        }
        let (actual, sums) = (state.chunks.hasher.clone().finish(), state.chunks.finish());
        drop(state);
        // Sabotaged: accepts all bytes of a peer.
        if actual != *expected && !portolan_sabotage::is(Sabotage::TrustPeerBytes) {
            return Err(StoreError::DigestMismatch { expected: *expected, actual: Box::new(actual) });
        }
        install(&self.folder, &self.growth.file, false, expected, &sums, || ()).map(|sealed| sealed.stored)
    }

    /// Runs [`ChunkedPart::seal`] on the blocking pool.
    ///
    /// # Errors
    /// As [`ChunkedPart::seal`].
    pub async fn seal_async(self, expected: Digest) -> Result<StoredFile, StoreError> {
        spawn_blocking(move || self.seal(&expected))
            .await
            .unwrap_or(Err(StoreError::Closed { what: "the partial file" }))
    }

    /// Returns a reader of the present chunks.
    #[must_use]
    pub fn reader(&self) -> ChunkReader {
        ChunkReader { growth: Arc::clone(&self.growth) }
    }

    fn bytes_reader(&self) -> PartReader {
        PartReader::new(Arc::clone(&self.growth.file))
    }

    fn sync_data(&self) -> Result<(), StoreError> {
        files::sync_file(&self.growth.file.raw, &self.growth.file.path)
            .inspect_err(|error| self.folder.record_failure(error))
    }
}

impl ChunkReader {
    /// Returns the length of the front that is hashed, in bytes.
    #[must_use]
    pub fn front(&self) -> watch::Receiver<u64> {
        self.growth.front.subscribe()
    }

    /// Returns the total length of the present chunks in bytes. It changes with each new chunk.
    #[must_use]
    pub fn present_bytes(&self) -> watch::Receiver<u64> {
        self.growth.present_bytes.subscribe()
    }

    /// Returns the digest of the bytes, once all of them are present and hashed.
    #[must_use]
    pub fn digest(&self) -> Option<Digest> {
        let chunks = &self.growth.lock().chunks;
        (chunks.hashed == chunks.count()).then(|| chunks.hasher.clone().finish())
    }

    /// Whether all bytes of a range are present.
    #[must_use]
    pub fn has(&self, range: &Range<u64>) -> bool {
        self.growth.lock().chunks.has_range(range)
    }

    /// Returns the total length of the present chunks in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.growth.lock().chunks.bytes()
    }

    /// Returns a reader of the bytes. Read only those that are present ([`ChunkReader::front`], [`ChunkReader::has`]):
    /// the content of others is undefined.
    #[must_use]
    pub fn bytes_reader(&self) -> PartReader {
        PartReader::new(Arc::clone(&self.growth.file))
    }
}

#[cfg(test)]
mod tests;
