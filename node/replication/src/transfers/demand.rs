//! The ranges of a blob that readers wait for, which its transfer fetches first.

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Notify;

/// The requests of all readers of one transfer.
#[derive(Debug, Default)]
pub(crate) struct RangeDemands {
    queue: Mutex<DemandQueue>,
    /// Notified when there may be more to fetch.
    grown: Notify,
}

#[derive(Debug, Default)]
struct DemandQueue {
    next_reader: u64,
    /// One range per reader. The reader that was served last is at the end.
    ranges: VecDeque<(u64, Range<u64>)>,
}

impl RangeDemands {
    /// Calls `take` with one range after the other until it returns something to fetch. The next call begins with the
    /// other readers.
    pub(crate) fn serve<T>(&self, mut take: impl FnMut(&Range<u64>) -> Option<T>) -> Option<T> {
        let ranges = &mut self.lock().ranges;
        let (position, taken) =
            ranges.iter().enumerate().find_map(|(position, (_, range))| take(range).map(|taken| (position, taken)))?;
        let served = ranges.remove(position);
        ranges.extend(served);
        Some(taken)
    }

    /// Makes the transfer look for bytes to fetch again.
    pub(crate) fn wake(&self) {
        self.grown.notify_one();
    }

    /// Waits until there may be more to fetch. For one task at a time.
    pub(crate) async fn grown(&self) {
        self.grown.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, DemandQueue> {
        self.queue.lock()
    }
}

/// The request of one reader, until this is dropped.
#[derive(Debug)]
pub(crate) struct RangeDemand {
    demands: Arc<RangeDemands>,
    reader: u64,
    range: Range<u64>,
}

impl RangeDemand {
    /// Registers a reader without a request.
    pub(crate) fn new(demands: &Arc<RangeDemands>) -> Self {
        let mut queue = demands.lock();
        let reader = queue.next_reader;
        queue.next_reader += 1;
        queue.ranges.push_back((reader, 0..0));
        drop(queue);
        Self { demands: Arc::clone(demands), reader, range: 0..0 }
    }

    /// Returns the requested range.
    pub(crate) fn range(&self) -> &Range<u64> {
        &self.range
    }

    /// Replaces the requested range.
    pub(crate) fn set(&mut self, range: Range<u64>) {
        self.range = range.clone();
        if let Some((_, known)) = self.demands.lock().ranges.iter_mut().find(|(reader, _)| *reader == self.reader) {
            *known = range;
        }
        self.demands.wake();
    }
}

impl Drop for RangeDemand {
    fn drop(&mut self) {
        self.demands.lock().ranges.retain(|(reader, _)| *reader != self.reader);
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, RangeDemand, RangeDemands};

    #[test]
    fn readers_are_served_round_robin_if_they_lack_bytes() {
        let demands = Arc::<RangeDemands>::default();
        let mut readers: Vec<RangeDemand> = (0..3).map(|_| RangeDemand::new(&demands)).collect();
        for (index, reader) in readers.iter_mut().enumerate() {
            reader.set(index as u64 * 10..index as u64 * 10 + 5);
        }
        let serve = |complete: u64| demands.serve(|range| (range.start != complete).then_some(range.start));
        assert_eq!([serve(99), serve(99), serve(99), serve(99)], [Some(0), Some(10), Some(20), Some(0)]);
        assert_eq!([serve(10), serve(10), serve(10)], [Some(20), Some(0), Some(20)]);
        readers.truncate(1);
        assert_eq!([serve(99), serve(99), serve(0)], [Some(0), Some(0), None]);
    }
}
