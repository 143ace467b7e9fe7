//! Limits the number of streams that read ahead of their clients, because the batches of a stalled client stay in memory.
//! More streams than that keep the disk and the cores busy without reading ahead.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) const READ_AHEAD_STREAMS: usize = 16;

/// One slot for each stream that reads ahead.
#[derive(Clone, Debug)]
pub(super) struct ReadAheadSlots(Arc<Semaphore>);

impl Default for ReadAheadSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(READ_AHEAD_STREAMS)))
    }
}

impl ReadAheadSlots {
    pub(super) fn try_take(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }
}
