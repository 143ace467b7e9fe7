//! Streams a blob file. The blocking pool reads up to two batches ahead, so that a slow client occupies no thread and a
//! fast one does not wait for the disk.

use super::reader::BlobReader;
use crate::error::StoreError;
use bytes::Bytes;
use futures::Stream;
use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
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
        }
    }

    fn read_ahead(&mut self) {
        while self.pending_reads.len() < READ_AHEAD && self.next < self.end {
            // Batches end at the boundaries of chunks, so that no chunk is read twice for its checksum.
            let boundary = (self.next + 1).next_multiple_of(self.reader.batch_bytes()).min(self.end);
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
