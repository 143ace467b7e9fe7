//! Readers of a growing file, each at its own speed: the transfer never waits for a reader.

use crate::disk::body::SequentialReader;
use crate::error::BlobReadError;
use crate::outcome::TransferOutcome;
use crate::serving::passthrough::{PassthroughReader, PassthroughReads};
use crate::transfers::transfer::{FetchAttempt, FetchHandle, FetchProgress};
use bytes::Bytes;
use futures::FutureExt;
use portolan_sabotage::Sabotage;
use portolan_store::CHUNK_BYTES;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;

/// Follows a transfer over a range of the blob. The last chunk of any range is held back until the digest of the whole
/// blob is verified (P4 in `node/ARCHITECTURE.md`).
pub(crate) struct FollowingReader {
    handle: FetchHandle,
    progress: watch::Receiver<FetchProgress>,
    range: Range<u64>,
    position: u64,
    attempt: Option<FetchAttempt>,
    /// Whether the bytes of that attempt have the digest.
    is_verified: bool,
    passthrough: Arc<PassthroughReads>,
    /// Reads the rest without the transfer and without local storage.
    rest: Option<PassthroughReader>,
}

impl SequentialReader for FollowingReader {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobReadError> {
        loop {
            if self.position >= self.range.end {
                return Ok(None);
            }
            if let Some(rest) = &mut self.rest {
                return rest.next().await;
            }
            let end = self.refresh()?;
            let limit = self.limit(end);
            if self.position < limit {
                return self.read(limit).await.map(Some);
            }
            let Some(end) = end else {
                self.wait().await?;
                continue;
            };
            match end.read_error(self.handle.fetch().digest) {
                _ if end.is_unstored() => self.rest = Some(self.pass_through()),
                // The transfer began earlier, and may have asked holders that were not ready yet. Readers often have no
                // byte at that time, because the last chunk is held back.
                BlobReadError::SourcesLost { .. } if !self.handle.began() && self.position == self.range.start => {
                    self.rest = Some(self.pass_through());
                }
                error => return Err(error),
            }
        }
    }
}

impl FollowingReader {
    /// Creates a reader. If it did not begin the transfer, and that fails before the reader has received a byte, it
    /// continues without the transfer.
    pub(crate) fn new(handle: FetchHandle, range: Range<u64>, passthrough: Arc<PassthroughReads>) -> Self {
        let progress = handle.progress();
        Self {
            progress,
            handle,
            position: range.start,
            range,
            attempt: None,
            is_verified: false,
            passthrough,
            rest: None,
        }
    }

    /// Reads the state of the transfer. The bytes of two attempts must not be mixed, so a reader that has returned
    /// bytes of an earlier attempt fails.
    fn refresh(&mut self) -> Result<Option<TransferOutcome>, BlobReadError> {
        let progress = self.progress.borrow_and_update();
        if let Some(current) = &progress.attempt {
            let known = self.attempt.as_ref().map(|attempt| attempt.number);
            if known != Some(current.number) {
                if known.is_some() && self.position > self.range.start {
                    return Err(BlobReadError::WrongBytes { digest: self.handle.fetch().digest });
                }
                self.attempt = Some(current.clone());
            }
        }
        self.is_verified = progress.is_verified;
        Ok(progress.end)
    }

    /// Returns the offset up to which bytes may be returned now.
    fn limit(&mut self, end: Option<TransferOutcome>) -> u64 {
        let Some(attempt) = &mut self.attempt else { return self.position };
        match end {
            Some(TransferOutcome::Sealed(_)) => self.range.end,
            _ if self.is_verified => self.range.end,
            // Sabotaged: no bytes are held back.
            _ if portolan_sabotage::is(Sabotage::CompleteUnproven) => {
                (*attempt.written.borrow_and_update()).min(self.range.end)
            }
            _ => (*attempt.written.borrow_and_update()).min(self.range.end.saturating_sub(CHUNK_BYTES)),
        }
    }

    async fn read(&mut self, limit: u64) -> Result<Bytes, BlobReadError> {
        let digest = self.handle.fetch().digest;
        let len = (limit - self.position).min(CHUNK_BYTES);
        let reader = self.attempt.as_ref().map(|attempt| attempt.reader.clone());
        let reader = reader.ok_or(BlobReadError::SourcesLost { digest })?;
        let len = usize::try_from(len).expect("the length of a chunk fits into usize");
        let bytes = reader
            .read(self.position, len)
            .await
            .map_err(|error| BlobReadError::Disk { digest, reason: error.to_string() })?;
        if bytes.is_empty() {
            return Err(BlobReadError::Disk { digest, reason: "the partial file is shorter than expected".to_owned() });
        }
        self.position += bytes.len() as u64;
        Ok(bytes)
    }

    async fn wait(&mut self) -> Result<(), BlobReadError> {
        let grown = match &mut self.attempt {
            // A closed channel means only that the writer has ended. The state of the transfer follows separately.
            Some(attempt) => attempt.written.changed().map(|result| result.is_ok()).boxed(),
            None => std::future::ready(false).boxed(),
        };
        tokio::select! {
            true = grown => Ok(()),
            changed = self.progress.changed() => changed.map_err(|_| BlobReadError::Stopped),
        }
    }

    fn pass_through(&self) -> PassthroughReader {
        let fetch = self.handle.fetch();
        let prefix = self.attempt.as_ref().map(|attempt| (attempt.reader.clone(), *attempt.written.borrow()));
        self.passthrough.read(fetch.digest, fetch.size, self.position..self.range.end, prefix, fetch.served())
    }
}
