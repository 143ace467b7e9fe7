//! The files of a cache in the order of their last use, and the space that they take. Pure: the caller deletes files.

use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// The cached blobs, at most one file for each.
#[derive(Debug)]
pub(super) struct CacheIndex {
    limit_bytes: u64,
    files: HashMap<Digest, CachedFile>,
    /// Files without readers, the least recently used first.
    idle: BTreeSet<(u64, Digest)>,
    /// Length of all files in bytes.
    stored_bytes: u64,
    /// Length of the files with readers in bytes.
    open_bytes: u64,
    /// Space for running transfers in bytes.
    reserved_bytes: u64,
    /// The beginning of this start in milliseconds.
    started_ms: u64,
    /// The latest use. It counts from `started_ms`, so that every use of this start is later than those of earlier
    /// ones, whatever the clock shows.
    latest_use: u64,
}

#[derive(Debug)]
struct CachedFile {
    file: FileId,
    /// Length in bytes.
    size: u64,
    last_use: u64,
    /// Number of readers. The file is kept while there are any.
    readers: usize,
    /// When a use was last recorded on the disk.
    recorded_at: Option<Instant>,
}

/// Files that left the index and have to be deleted.
pub(super) type EvictedFiles = Vec<(Digest, FileId)>;

impl CacheIndex {
    pub(super) fn new(limit_bytes: u64, started_ms: u64) -> Self {
        Self {
            limit_bytes,
            files: HashMap::new(),
            idle: BTreeSet::new(),
            stored_bytes: 0,
            open_bytes: 0,
            reserved_bytes: 0,
            started_ms,
            latest_use: started_ms,
        }
    }

    pub(super) fn contains(&self, digest: &Digest) -> bool {
        self.files.contains_key(digest)
    }

    pub(super) fn digests(&self) -> Vec<Digest> {
        self.files.keys().copied().collect()
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// Reserves space for a transfer. Returns the files that make room for it; `None` if the files with readers and the
    /// other transfers leave too little.
    pub(super) fn reserve(&mut self, bytes: u64) -> Option<EvictedFiles> {
        let needed = self.open_bytes.saturating_add(self.reserved_bytes).saturating_add(bytes);
        if needed > self.limit_bytes {
            return None;
        }
        self.reserved_bytes += bytes;
        Some(self.evict_excess())
    }

    /// Returns reserved space.
    pub(super) fn release(&mut self, bytes: u64) {
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes);
    }

    /// Adds a new file. Returns the file of the same blob that it replaces.
    pub(super) fn insert(&mut self, digest: Digest, file: FileId, size: u64) -> Option<FileId> {
        let replaced = self.take(&digest);
        let last_use = self.next_use();
        self.add(digest, CachedFile { file, size, last_use, readers: 0, recorded_at: None });
        replaced
    }

    /// Adds a file of an earlier start. Returns whether the blob had none.
    pub(super) fn adopt(&mut self, digest: Digest, file: FileId, size: u64, used_ms: u64) -> bool {
        let is_new = !self.contains(&digest);
        if is_new {
            self.add(
                digest,
                CachedFile { file, size, last_use: used_ms.min(self.started_ms), readers: 0, recorded_at: None },
            );
        }
        is_new
    }

    /// Returns the file of a blob for a reader, who has to call [`Self::close`] at the end.
    pub(super) fn open(&mut self, digest: &Digest) -> Option<FileId> {
        let last_use = self.next_use();
        let found = self.files.get_mut(digest)?;
        if found.readers == 0 {
            self.idle.remove(&(found.last_use, *digest));
            self.open_bytes += found.size;
        }
        (found.readers, found.last_use) = (found.readers + 1, last_use);
        Some(found.file)
    }

    /// Makes a file the most recently used one.
    pub(super) fn touch(&mut self, digest: &Digest) {
        if let Some(file) = self.open(digest) {
            self.close(digest, file);
        }
    }

    /// Returns true at most once per file and interval.
    pub(super) fn claim_record(&mut self, digest: &Digest, now: Instant, interval: Duration) -> bool {
        let due = self.files.get_mut(digest).filter(|found| found.recorded_at.is_none_or(|at| at + interval <= now));
        due.map(|found| found.recorded_at = Some(now)).is_some()
    }

    /// Ends a reader. The file may have been removed meanwhile.
    pub(super) fn close(&mut self, digest: &Digest, file: FileId) {
        let found = self.files.get_mut(digest).filter(|found| found.file == file && found.readers > 0);
        let Some(found) = found else { return };
        found.readers -= 1;
        if found.readers == 0 {
            self.open_bytes -= found.size;
            self.idle.insert((found.last_use, *digest));
        }
    }

    /// Removes a file, even if it has readers. Returns whether it was in the index.
    pub(super) fn remove(&mut self, digest: &Digest, file: FileId) -> bool {
        let Some(found) = self.files.get(digest).filter(|found| found.file == file) else { return false };
        let (size, last_use, readers) = (found.size, found.last_use, found.readers);
        self.files.remove(digest);
        self.stored_bytes -= size;
        if readers > 0 {
            self.open_bytes -= size;
        } else {
            self.idle.remove(&(last_use, *digest));
        }
        true
    }

    /// Removes the file of a blob, even if it has readers.
    pub(super) fn take(&mut self, digest: &Digest) -> Option<FileId> {
        let file = self.files.get(digest)?.file;
        self.remove(digest, file);
        Some(file)
    }

    /// Removes the least recently used files until the others and the running transfers fit.
    pub(super) fn evict_excess(&mut self) -> EvictedFiles {
        let used = self.stored_bytes.saturating_add(self.reserved_bytes);
        self.evict(used.saturating_sub(self.limit_bytes))
    }

    /// Removes the least recently used files without readers that take at least this much space, or all of them.
    pub(super) fn evict(&mut self, bytes: u64) -> EvictedFiles {
        let (mut evicted, until) = (Vec::new(), self.stored_bytes.saturating_sub(bytes));
        while self.stored_bytes > until
            && let Some((_, digest)) = self.idle.pop_first()
        {
            if let Some(found) = self.files.remove(&digest) {
                self.stored_bytes -= found.size;
                evicted.push((digest, found.file));
            }
        }
        evicted
    }

    fn add(&mut self, digest: Digest, added: CachedFile) {
        self.stored_bytes += added.size;
        self.idle.insert((added.last_use, digest));
        self.files.insert(digest, added);
    }

    fn next_use(&mut self) -> u64 {
        self.latest_use += 1;
        self.latest_use
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CacheIndex, Digest, FileId};

    const STARTED_MS: u64 = 1_000;

    fn digest(seed: u8) -> Digest {
        Digest::sha256_of(&[seed])
    }

    fn file(seed: u8) -> FileId {
        FileId(u128::from(seed))
    }

    /// An index with room for 100 bytes and these blobs of 30 bytes, the oldest first.
    fn index(blobs: &[u8]) -> CacheIndex {
        let mut index = CacheIndex::new(100, STARTED_MS);
        for &seed in blobs {
            assert_eq!(index.insert(digest(seed), file(seed), 30), None);
        }
        index
    }

    fn evicted(seeds: &[u8]) -> Vec<(Digest, FileId)> {
        seeds.iter().map(|seed| (digest(*seed), file(*seed))).collect()
    }

    #[test]
    fn the_least_recently_used_files_make_room_for_a_transfer() {
        let mut index = index(&[1, 2, 3]);
        assert_eq!(index.reserve(10), Some(vec![]), "ten bytes are free");
        assert_eq!(index.open(&digest(1)), Some(file(1)));
        index.close(&digest(1), file(1));
        assert_eq!(index.reserve(40), Some(evicted(&[2, 3])));
        index.release(50);
        assert_eq!(index.insert(digest(4), file(4), 50), None);
        assert_eq!((index.stored_bytes(), index.contains(&digest(1))), (80, true));
    }

    #[test]
    fn files_with_readers_and_running_transfers_stay() {
        let mut index = index(&[1, 2, 3]);
        for reader in [1, 1, 2] {
            index.open(&digest(reader)).unwrap();
        }
        assert_eq!(index.reserve(101), None);
        assert_eq!(index.reserve(41), None, "only 40 bytes have no readers");
        assert_eq!(index.stored_bytes(), 90, "a transfer that does not fit must evict nothing");
        assert_eq!(index.reserve(40), Some(evicted(&[3])));
        assert_eq!(index.reserve(1), None);
        index.close(&digest(1), file(1));
        assert_eq!(index.evict(1_000), [], "both blobs still have a reader");
        index.close(&digest(1), file(1));
        assert_eq!(index.evict(1), evicted(&[1]));
    }

    #[test]
    fn files_of_earlier_starts_are_older_than_every_use_of_this_start() {
        let mut index = index(&[1]);
        // The second file was used while the clock was ahead.
        for (seed, used_ms) in [(2, 500), (3, STARTED_MS * 2), (4, 400)] {
            assert!(index.adopt(digest(seed), file(seed), 30, used_ms));
        }
        assert!(!index.adopt(digest(1), file(9), 30, 600), "the blob has a newer file");
        assert_eq!(index.evict_excess(), evicted(&[4]));
        assert_eq!(index.evict(60), evicted(&[2, 3]));
        assert!(index.contains(&digest(1)));
    }

    #[test]
    fn a_removed_or_replaced_file_may_still_have_readers() {
        let mut index = index(&[1, 2]);
        index.open(&digest(1)).unwrap();
        index.open(&digest(2)).unwrap();
        assert!(!index.remove(&digest(1), file(9)));
        assert!(index.remove(&digest(1), file(1)));
        assert_eq!(index.insert(digest(2), file(7), 50), Some(file(2)));
        assert_eq!(index.stored_bytes(), 50);
        index.close(&digest(1), file(1));
        index.close(&digest(2), file(2));
        assert_eq!(index.reserve(100), Some(vec![(digest(2), file(7))]));
    }
}
