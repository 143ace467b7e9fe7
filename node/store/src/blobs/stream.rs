//! Streams a blob file. The blocking pool reads up to two batches ahead, so that a slow client occupies no thread and a
//! fast one does not wait for the disk.
//! A stream without a slot of [`super::read_ahead`] reads one chunk when its client asks for it.

use super::reader::BlobReader;
use super::sums::CHUNK_BYTES;
use crate::error::StoreError;
use bytes::Bytes;
use futures::Stream;
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinHandle, spawn_blocking};

/// Number of batches that are read ahead.
const READ_AHEAD: usize = 2;

/// The stream of [`BlobReader::stream`]. It ends after an error. A running read finishes even if the stream is dropped.
#[derive(Debug)]
pub struct BlobStream {
    reader: BlobReader,
    /// Offset of the next batch.
    next: u64,
    end: u64,
    pending_reads: VecDeque<JoinHandle<Result<Bytes, StoreError>>>,
    batch: Bytes,
    chunk_bytes: usize,
    slot: Option<OwnedSemaphorePermit>,
}

impl BlobReader {
    /// Streams a range in pieces of at most `chunk_bytes`. The range is limited to the length of the file. The blocking
    /// pool reads ahead, and the stream holds at most three batches of [`crate::StoreConfig::read_batch_bytes`]. Needs
    /// a tokio runtime when polled.
    #[must_use]
    pub fn stream(self, range: Range<u64>, chunk_bytes: usize) -> BlobStream {
        BlobStream::new(self, range, chunk_bytes)
    }
}

impl BlobStream {
    fn new(reader: BlobReader, range: Range<u64>, chunk_bytes: usize) -> Self {
        let end = range.end.min(reader.size());
        Self {
            next: range.start,
            end,
            reader,
            pending_reads: VecDeque::with_capacity(READ_AHEAD),
            batch: Bytes::new(),
            chunk_bytes: chunk_bytes.max(1),
            slot: None,
        }
    }

    fn read_ahead(&mut self) {
        if self.slot.is_none() && self.next < self.end {
            self.slot = self.reader.read_ahead_slots().try_take();
        }

        let (reads, batch_bytes) = match self.slot {
            Some(_) => (READ_AHEAD, self.reader.batch_bytes()),
            None => (usize::from(self.batch.is_empty()), CHUNK_BYTES),
        };
        while self.pending_reads.len() < reads && self.next < self.end {
            // Batches end at the boundaries of chunks, so that no chunk is read twice for its checksum.
            let boundary = (self.next + 1).next_multiple_of(batch_bytes).min(self.end);
            let (reader, offset) = (self.reader.clone(), self.next);
            let length = usize::try_from(boundary - offset).unwrap_or(usize::MAX);
            self.next = boundary;
            self.pending_reads.push_back(spawn_blocking(move || reader.read_at(offset, length)));
        }
    }

    fn fail(&mut self, error: StoreError) -> Poll<Option<Result<Bytes, StoreError>>> {
        self.next = self.end;
        self.pending_reads.clear();
        Poll::Ready(Some(Err(error)))
    }
}

impl Stream for BlobStream {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        this.read_ahead();
        if this.batch.is_empty() {
            let Some(front) = this.pending_reads.front_mut() else { return Poll::Ready(None) };
            let read = ready!(Pin::new(front).poll(context));
            this.pending_reads.pop_front();
            match read {
                Ok(Ok(batch)) => this.batch = batch,
                Ok(Err(error)) => return this.fail(error),
                Err(_) => return this.fail(StoreError::Closed { what: "the blob reader" }),
            }
            this.read_ahead();
        }
        let length = this.batch.len().min(this.chunk_bytes);
        Poll::Ready(Some(Ok(this.batch.split_to(length))))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{Bytes, CHUNK_BYTES};
    use crate::blobs::read_ahead::READ_AHEAD_STREAMS;
    use crate::blobs::tests::{noise, open, store};
    use futures::StreamExt;

    #[tokio::test]
    async fn only_a_few_streams_read_ahead_of_their_clients() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = open(dir.path());
        let bytes = noise(4 << 20);
        let stored = store(&blobs, &bytes);
        let begin = async || {
            let mut stream = blobs.reader(&stored.digest, stored.file).unwrap().stream(0..u64::MAX, 100_000);
            assert_eq!(stream.next().await.unwrap().unwrap(), bytes[..100_000]);
            stream
        };
        let mut stalled = Vec::new();
        for _ in 0..READ_AHEAD_STREAMS {
            stalled.push(begin().await);
        }

        let further = begin().await;

        assert!(stalled.iter().all(|stream| stream.next > 2 * CHUNK_BYTES));
        assert_eq!(further.next, CHUNK_BYTES);
        let rest: Vec<Bytes> = further.map(Result::unwrap).collect().await;
        assert!(rest.concat() == bytes[100_000..]);

        stalled.pop();
        assert!(begin().await.next > 2 * CHUNK_BYTES, "the slot of an ended stream is free");
    }
}
