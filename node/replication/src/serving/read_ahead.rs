//! The memory for bytes that a source has sent, and that wait for a client without being stored.
//!
//! A reader holds its share at the pace of its client, so no reader waits for another one. Each may request one chunk,
//! which counts among the buffers of its download. The budget only makes requests longer, and thus reads faster.

use portolan_store::CHUNK_BYTES;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Longest request, in bytes.
pub(crate) const MAX_REQUEST_BYTES: u64 = 4 << 20;
/// A request gets at most 1/`SHARE` of the free budget, so that requests shrink before it is used up.
const SHARE: usize = 16;

#[derive(Clone)]
pub(crate) struct ReadAheadBudget {
    chunks: Arc<Semaphore>,
}

/// The memory for one request. Dropping it returns the memory to the budget.
pub(crate) struct ReadAheadShare(Option<OwnedSemaphorePermit>);

impl ReadAheadBudget {
    pub(crate) fn new(bytes: u64) -> Self {
        let chunks = usize::try_from(bytes / CHUNK_BYTES).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self { chunks: Arc::new(Semaphore::new(chunks)) }
    }

    pub(crate) fn take(&self, wanted_bytes: u64) -> ReadAheadShare {
        let further_chunks = wanted_bytes.min(MAX_REQUEST_BYTES).div_ceil(CHUNK_BYTES).saturating_sub(1);
        let granted = further_chunks.min(self.chunks.available_permits().div_ceil(SHARE) as u64);
        ReadAheadShare(Arc::clone(&self.chunks).try_acquire_many_owned(granted as u32).ok())
    }
}

impl ReadAheadShare {
    /// The length that the request may have: whole chunks, and at least one.
    pub(crate) fn bytes(&self) -> u64 {
        (1 + self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) as u64) * CHUNK_BYTES
    }
}
