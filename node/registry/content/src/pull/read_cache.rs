//! Manifests and small blobs that clients have pulled lately, in memory.
//!
//! Results of reads of the state are kept with their stamps, and used only if a new read would return the same. So they
//! are as fresh as the view for which they are used, and need no rules about deletions, policies or time. The bytes of
//! a blob never change. They are used only after such a read has found the blob in the repository.

use bytes::Bytes;
use lru::LruCache;
use metrics::Counter;
use parking_lot::Mutex;
use portolan_consensus::StateView;
use portolan_meta::gate;
use portolan_meta::query::{self, VisibleBlob};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::telemetry;
use portolan_replication::BlobRecord;
use portolan_store::Stamp;

/// Size of the largest blob whose bytes are kept. With larger ones, opening the file is a small part of the work.
const MAX_CONTENT_BYTES: u64 = 256 << 10;
/// Memory of an entry besides its content, approximately: the key, the stamp, and its place in the map.
const ENTRY_BYTES: u64 = 512;

/// A manifest with its original bytes.
#[derive(Clone)]
pub(super) struct StoredManifest {
    pub(super) digest: Digest,
    pub(super) media_type: String,
    pub(super) bytes: Bytes,
}

/// A blob that a repository shows, with at least one copy.
#[derive(Clone)]
pub(super) struct PullableBlob {
    pub(super) record: BlobRecord,
    /// See [`VisibleBlob::until_ms`].
    pub(super) until_ms: Option<u64>,
}

impl PullableBlob {
    /// A blob without copies counts as unknown, so that clients push it again.
    fn read(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<Self>, ViewError> {
        let Some(VisibleBlob { row, until_ms }) = query::visible_blob(view, repo, digest)? else { return Ok(None) };
        let locations = query::locations(view, digest)?;
        let record = BlobRecord { size: row.size, generation: row.generation, locations };
        Ok((!record.locations.is_empty()).then_some(Self { record, until_ms }))
    }
}

#[derive(PartialEq, Eq, Hash)]
enum ReadKey {
    Manifest(RepoName, Reference),
    Blob(RepoName, Digest),
    Content(Digest),
}

enum CachedRead {
    Manifest(StoredManifest, Stamp),
    Blob(PullableBlob, Stamp),
    Content(Bytes),
}

impl CachedRead {
    /// Memory of the entry in bytes, approximately.
    fn size(&self) -> u64 {
        let content = match self {
            Self::Manifest(manifest, _) => manifest.bytes.len(),
            Self::Blob(blob, _) => size_of_val(blob.record.locations.as_slice()),
            Self::Content(bytes) => bytes.len(),
        };
        content as u64 + ENTRY_BYTES
    }
}

/// The entries, least recently used first, and the sum of their sizes.
struct CacheEntries {
    reads: LruCache<ReadKey, CachedRead>,
    bytes: u64,
}

/// The counters of one kind of reads.
struct ReadCounters {
    hits: Counter,
    misses: Counter,
}

impl ReadCounters {
    fn of(kind: &'static str) -> Self {
        Self { hits: telemetry::kept_reads(kind, "hit"), misses: telemetry::kept_reads(kind, "miss") }
    }
}

/// The results of reads, by their keys; see the module.
pub(super) struct ReadCache {
    entries: Mutex<CacheEntries>,
    /// Maximum size of all entries in bytes.
    limit: u64,
    manifests: ReadCounters,
    blobs: ReadCounters,
    contents: ReadCounters,
}

impl ReadCache {
    pub(super) fn new(limit: u64) -> Self {
        Self {
            entries: Mutex::new(CacheEntries { reads: LruCache::unbounded(), bytes: 0 }),
            limit,
            manifests: ReadCounters::of("manifest"),
            blobs: ReadCounters::of("blob"),
            contents: ReadCounters::of("content"),
        }
    }

    /// The manifest with a tag or a digest, unless it is quarantined.
    pub(super) fn manifest(
        &self,
        view: &StateView,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<StoredManifest>, RegistryError> {
        let key = ReadKey::Manifest(repo.clone(), reference.clone());
        let cached = self.get(&key, &self.manifests, |read| match read {
            CachedRead::Manifest(manifest, stamp) if view.holds(stamp) => Some(manifest.clone()),
            _ => None,
        });
        if cached.is_some() {
            return Ok(cached);
        }
        let (found, stamp) = view.read_stamped(|view| {
            let Some(manifest) = query::resolve(view, repo, reference)? else { return Ok(None) };
            // Part of the stamp, so that a quarantine ends the entry, and a hit reads nothing.
            Ok::<_, ViewError>(Some((gate::quarantine(view, repo, &manifest.digest)?, manifest)))
        });
        let Some((quarantine, query::Manifest { digest, row, bytes, .. })) = found? else { return Ok(None) };
        if let Some(quarantine) = quarantine {
            return Err(GateError::from(quarantine.refusal(repo, digest)).into());
        }
        let manifest = StoredManifest { digest, media_type: row.media_type, bytes };
        self.put(key, CachedRead::Manifest(manifest.clone(), stamp));
        Ok(Some(manifest))
    }

    /// The record of a blob that the repository shows.
    pub(super) fn blob(
        &self,
        view: &StateView,
        repo: &RepoName,
        digest: &Digest,
    ) -> Result<Option<PullableBlob>, ViewError> {
        let key = ReadKey::Blob(repo.clone(), *digest);
        let cached = self.get(&key, &self.blobs, |read| match read {
            CachedRead::Blob(blob, stamp) if view.holds(stamp) => Some(blob.clone()),
            _ => None,
        });
        if cached.is_some() {
            return Ok(cached);
        }
        let (found, stamp) = view.read_stamped(|view| PullableBlob::read(view, repo, digest));
        let found = found?;
        if let Some(blob) = &found {
            self.put(key, CachedRead::Blob(blob.clone(), stamp));
        }
        Ok(found)
    }

    /// Whether the bytes of a blob of this size can be kept.
    pub(super) fn accepts(&self, size: u64) -> bool {
        size <= MAX_CONTENT_BYTES && size + ENTRY_BYTES <= self.limit
    }

    /// The bytes of a blob. The caller has to know that the client may read it.
    pub(super) fn content(&self, digest: &Digest) -> Option<Bytes> {
        self.get(&ReadKey::Content(*digest), &self.contents, |read| match read {
            CachedRead::Content(bytes) => Some(bytes.clone()),
            _ => None,
        })
    }

    /// Keeps the bytes of a blob, which the caller has verified.
    pub(super) fn keep_content(&self, digest: &Digest, bytes: Bytes) {
        self.put(ReadKey::Content(*digest), CachedRead::Content(bytes));
    }

    fn get<T>(&self, key: &ReadKey, counters: &ReadCounters, pick: impl FnOnce(&CachedRead) -> Option<T>) -> Option<T> {
        let found = self.entries.lock().reads.get(key).and_then(pick);
        let counter = if found.is_some() { &counters.hits } else { &counters.misses };
        counter.increment(1);
        found
    }

    fn put(&self, key: ReadKey, read: CachedRead) {
        let size = read.size();
        if size > self.limit {
            return;
        }
        let mut entries = self.entries.lock();
        let CacheEntries { reads, bytes } = &mut *entries;
        *bytes += size;
        if let Some(replaced) = reads.put(key, read) {
            *bytes -= replaced.size();
        }
        while *bytes > self.limit
            && let Some((_, oldest)) = reads.pop_lru()
        {
            *bytes -= oldest.size();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, CachedRead, Digest, ENTRY_BYTES, MAX_CONTENT_BYTES, ReadCache, ReadKey};

    #[test]
    fn the_least_recently_used_entry_makes_room_for_a_new_one() {
        const LIMIT: u64 = 50_000;
        let blob = |seed: u8| {
            let bytes = Bytes::from(vec![seed; 100 * usize::from(seed)]);
            (Digest::sha256_of(&bytes), bytes)
        };
        let cache = ReadCache::new(LIMIT);
        let (popular, bytes) = blob(0);
        cache.keep_content(&popular, bytes);
        // Each blob is put twice, as by concurrent readers.
        for (digest, bytes) in (1..=100).flat_map(|seed| [blob(seed), blob(seed)]) {
            cache.keep_content(&digest, bytes.clone());
            assert_eq!(cache.content(&digest), Some(bytes));
            assert!(cache.content(&popular).is_some(), "the blob was read before each new one");
            let entries = cache.entries.lock();
            assert_eq!(entries.bytes, entries.reads.iter().map(|(_, read)| read.size()).sum::<u64>());
            assert!(entries.bytes <= LIMIT, "{} bytes", entries.bytes);
        }
        assert!(cache.content(&blob(90).0).is_none());
        assert!(cache.content(&blob(99).0).is_some());
    }

    #[test]
    fn large_blobs_are_not_kept() {
        for (limit, size, expected) in [
            (0, 0, false),
            (ENTRY_BYTES, 0, true),
            (ENTRY_BYTES + 10, 10, true),
            (ENTRY_BYTES + 10, 11, false),
            (u64::MAX, MAX_CONTENT_BYTES, true),
            (u64::MAX, MAX_CONTENT_BYTES + 1, false),
            (u64::MAX, u64::MAX, false),
        ] {
            let cache = ReadCache::new(limit);
            assert_eq!(cache.accepts(size), expected, "{size} bytes with a limit of {limit}");
            if size <= MAX_CONTENT_BYTES {
                let bytes = Bytes::from(vec![0_u8; usize::try_from(size).expect("a small size")]);
                cache.put(ReadKey::Content(Digest::sha256_of(b"")), CachedRead::Content(bytes));
                assert_eq!(!cache.entries.lock().reads.is_empty(), expected, "{size} bytes with a limit of {limit}");
            }
        }
    }
}
