//! The damaged files that readers may still have open.

use parking_lot::Mutex;
use portolan_meta::id::FileId;
use std::collections::HashMap;
use std::time::Instant;

/// Files that were found damaged and removed from service. Readers that still have one open are cut short.
pub(crate) struct DamagedFiles {
    /// Files with the time when their damage was found: at most `limit`, the latest ones.
    found: Mutex<HashMap<FileId, Instant>>,
    limit: usize,
}

impl DamagedFiles {
    pub(crate) fn new(limit: usize) -> Self {
        Self { found: Mutex::default(), limit }
    }

    pub(crate) fn contains(&self, file: FileId) -> bool {
        self.found.lock().contains_key(&file)
    }

    pub(crate) fn add(&self, file: FileId) {
        self.add_at(file, Instant::now());
    }

    /// Adds a file. At the limit, it replaces the oldest entry, which the fewest readers still have open.
    fn add_at(&self, file: FileId, now: Instant) {
        let mut found = self.found.lock();
        if found.len() >= self.limit
            && !found.contains_key(&file)
            && let Some(oldest) = found.iter().min_by_key(|(_, found_at)| **found_at).map(|(file, _)| *file)
        {
            found.remove(&oldest);
        }
        found.insert(file, now);
    }
}

#[cfg(test)]
mod tests {
    use super::{DamagedFiles, FileId, Instant};
    use std::time::Duration;

    #[test]
    fn at_the_limit_only_the_oldest_damaged_file_is_forgotten() {
        let (damaged, start) = (DamagedFiles::new(3), Instant::now());
        // The damage of the first file is found again before the limit is reached.
        for (second, file) in (0..).zip([1, 2, 3, 1, 4, 5]) {
            damaged.add_at(FileId(file), start + Duration::from_secs(second));
        }
        let left = (1..=5).map(FileId).filter(|file| damaged.contains(*file));
        assert_eq!(left.collect::<Vec<_>>(), [1, 4, 5].map(FileId));
    }
}
