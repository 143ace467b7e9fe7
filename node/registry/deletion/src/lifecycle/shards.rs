//! Maps that every request uses. Each thread has its own, so requests do not wait for each other.

use foldhash::fast::RandomState;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Further threads share the shards.
const SHARDS: usize = 32;

static THREADS: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static SHARD: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
}

/// The default hash is slow for a name and a digest.
type ShardEntries<K, V> = HashMap<K, V, RandomState>;

/// Aligned, so that two threads do not share a cache line.
#[repr(align(128))]
struct ThreadMap<K, V>(Mutex<ShardEntries<K, V>>);

pub(super) struct ThreadMaps<K, V>(Box<[ThreadMap<K, V>; SHARDS]>);

impl<K, V> Default for ThreadMaps<K, V> {
    fn default() -> Self {
        Self(Box::new(std::array::from_fn(|_| ThreadMap(Mutex::default()))))
    }
}

impl<K, V> ThreadMaps<K, V> {
    /// Locks the map of this thread.
    pub(super) fn lock(&self) -> MutexGuard<'_, ShardEntries<K, V>> {
        self.0[SHARD.with(|shard| *shard)].0.lock()
    }

    /// Empties all maps at the same moment, and returns their entries.
    pub(super) fn take(&self) -> [ShardEntries<K, V>; SHARDS] {
        // The new maps have room for as many entries, so that steady traffic allocates nothing.
        let sizes = self.0.each_ref().map(|shard| shard.0.lock().len());
        let mut taken = sizes.map(|size| HashMap::with_capacity_and_hasher(size, RandomState::default()));
        for (mut shard, map) in self.0.each_ref().map(|shard| shard.0.lock()).into_iter().zip(&mut taken) {
            std::mem::swap(&mut *shard, map);
        }
        taken
    }
}
