//! What the writer of the log tells others.

use parking_lot::Mutex;
use portolan_audit::{ChainHead, last_sequence};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

pub(super) struct LogState {
    failure: Mutex<Option<String>>,
    /// Number of the last line in the files.
    last: AtomicU64,
    /// Whether the node had no leader when it wrote a line.
    cut_off: AtomicBool,
    /// The last line that is on the disk.
    synced: watch::Sender<ChainHead>,
}

impl LogState {
    pub(super) fn new(folder: &Path) -> Self {
        // Unreadable files cannot be written either, which the writer reports.
        let last = last_sequence(folder).unwrap_or_default();
        let synced = watch::Sender::new(ChainHead::default());
        Self { failure: Mutex::new(None), last: AtomicU64::new(last), cut_off: AtomicBool::new(false), synced }
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Stores the reason why the log cannot be written, or `None`. Returns the previous value.
    pub(super) fn set_failure(&self, failure: Option<String>) -> Option<String> {
        std::mem::replace(&mut *self.failure.lock(), failure)
    }

    pub(super) fn last(&self) -> u64 {
        self.last.load(Ordering::Relaxed)
    }

    pub(super) fn set_last(&self, sequence: u64) {
        self.last.store(sequence, Ordering::Relaxed);
    }

    pub(super) fn note_cut_off(&self) {
        self.cut_off.store(true, Ordering::Relaxed);
    }

    /// Whether the node has written a line without a leader since the last call.
    pub(super) fn was_cut_off(&self) -> bool {
        self.cut_off.swap(false, Ordering::Relaxed)
    }

    pub(super) fn synced(&self) -> watch::Receiver<ChainHead> {
        self.synced.subscribe()
    }

    pub(super) fn set_synced(&self, head: ChainHead) {
        self.synced.send_replace(head);
    }
}
