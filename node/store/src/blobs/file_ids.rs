//! The ids of blob files, which also show whether the running start created a file.
//!
//! An id is a ULID. Its 80 bits after the time are a random mark of the start, and a counter. The time could not
//! distinguish starts, because the clock may have been ahead during an earlier one, or be set back during this one.

use portolan_meta::id::FileId;
use std::sync::atomic::{AtomicU64, Ordering};
use ulid::Ulid;

/// Length of the counter in bits. The mark has the same length. If an earlier start had the same mark, its unrecorded
/// files only wait for the next start.
const COUNTER_BITS: u32 = 40;

/// Creates the file ids of one start.
#[derive(Debug)]
pub(super) struct FileIdSource {
    mark: u128,
    counter: AtomicU64,
}

impl FileIdSource {
    pub(super) fn new() -> Self {
        Self { mark: mark_of(Ulid::generate()), counter: AtomicU64::new(0) }
    }

    /// Returns an id that no other file has.
    pub(super) fn create(&self) -> FileId {
        let count = self.counter.fetch_add(1, Ordering::Relaxed) % (1 << COUNTER_BITS);
        FileId(Ulid::from_parts(Ulid::generate().timestamp_ms(), (self.mark << COUNTER_BITS) | u128::from(count)).0)
    }

    /// Whether this start created an id.
    pub(super) fn has_created(&self, file: FileId) -> bool {
        mark_of(Ulid(file.0)) == self.mark
    }
}

fn mark_of(id: Ulid) -> u128 {
    id.random() >> COUNTER_BITS
}

#[cfg(test)]
mod tests {
    use super::{FileId, FileIdSource, Ulid};
    use std::collections::HashSet;

    #[test]
    fn a_start_recognizes_only_its_own_ids_whatever_the_clock_showed() {
        let (earlier, running) = (FileIdSource::new(), FileIdSource::new());
        let now_ms = Ulid::generate().timestamp_ms();
        for clock_ms in [0, now_ms - 86_400_000, now_ms, now_ms + 3_600_000] {
            let create = |ids: &FileIdSource| FileId(Ulid::from_parts(clock_ms, Ulid(ids.create().0).random()).0);
            assert!(running.has_created(create(&running)), "clock at {clock_ms}");
            assert!(!running.has_created(create(&earlier)), "clock at {clock_ms}");
        }
    }

    #[test]
    fn ids_differ_even_if_the_clock_stands_still() {
        let starts = [FileIdSource::new(), FileIdSource::new()];
        let without_time: HashSet<u128> = (0..2_000).map(|n| Ulid(starts[n % 2].create().0).random()).collect();
        assert_eq!(without_time.len(), 2_000);
    }
}
