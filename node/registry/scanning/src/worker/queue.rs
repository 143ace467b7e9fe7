//! The images that this node has to look at. It only saves reads: the walk finds everything again.

use crate::telemetry;
use parking_lot::Mutex;
use portolan_meta::scan::ScanTarget;
use portolan_oci::Digest;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The walk pauses at this length. Pushes may double it.
pub(super) const QUEUE_IMAGES: usize = 20_000;

/// The order of the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScanPriority {
    /// A client may be waiting.
    Pushed,
    Walked,
    /// Its report is current, and its layers are to be read again.
    Refreshed,
}

#[derive(Default)]
pub(super) struct ScanQueue {
    entries: Mutex<QueueEntries>,
    pub(super) added: Notify,
}

#[derive(Default)]
struct QueueEntries {
    /// Each with the time from which it is due.
    waiting: HashMap<Digest, (ScanPriority, Instant, ScanTarget)>,
    running: HashSet<Digest>,
}

/// Keeps other jobs of this node from taking an image.
pub(super) struct TakenImage {
    pub(super) target: ScanTarget,
    pub(super) priority: ScanPriority,
    queue: Arc<ScanQueue>,
}

impl Drop for TakenImage {
    fn drop(&mut self) {
        self.queue.change(|entries| entries.running.remove(&self.target.image));
    }
}

impl ScanQueue {
    /// An image that waits already keeps the higher priority and the earlier time.
    pub(super) fn add(&self, target: ScanTarget, priority: ScanPriority, delay: Duration) {
        let due = Instant::now() + delay;
        self.change(|entries| {
            let known = entries.waiting.entry(target.image).or_insert((priority, due, target));
            *known = (known.0.min(priority), known.1.min(due), target);
        });
        self.added.notify_one();
    }

    pub(super) fn take(self: &Arc<Self>) -> Option<TakenImage> {
        let now = Instant::now();
        let (priority, _, target) = self.change(|QueueEntries { waiting, running }| {
            let due = waiting.values().filter(|(_, due, target)| *due <= now && !running.contains(&target.image));
            let image = due.min_by_key(|(priority, due, _)| (*priority, *due))?.2.image;
            running.insert(image);
            waiting.remove(&image)
        })?;
        Some(TakenImage { target, priority, queue: Arc::clone(self) })
    }

    pub(super) fn has(&self, image: &Digest) -> bool {
        let entries = self.entries.lock();
        entries.running.contains(image)
            || entries.waiting.get(image).is_some_and(|entry| entry.0 == ScanPriority::Pushed)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.lock().waiting.len()
    }

    pub(super) fn clear(&self) {
        self.change(|entries| entries.waiting = HashMap::new());
    }

    fn change<T>(&self, change: impl FnOnce(&mut QueueEntries) -> T) -> T {
        let mut entries = self.entries.lock();
        let result = change(&mut entries);
        telemetry::pending_images().set((entries.waiting.len() + entries.running.len()) as f64);
        result
    }
}
