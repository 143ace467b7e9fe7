//! The checksum table of a blob, whose digest is committed with the blob. It verifies any chunk from a peer on arrival,
//! without the rest of the blob.

use crate::buckets::clients::BucketClients;
use crate::holders::{Holders, SourceCandidate};
use lru::LruCache;
use parking_lot::Mutex;
use portolan_bucket::SINGLE_PUT_BYTES;
use portolan_meta::query;
use portolan_oci::Digest;
use portolan_peer::{PeerError, Peers};
use portolan_store::{CHUNK_BYTES, table_digest};
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

/// Maximum number of holders that are asked for a table.
const MAX_HOLDERS: usize = 4;

/// Memory for cached tables, because clients that read a layer in ranges need each of them many times.
const CACHED_BYTES: usize = 64 << 20;

/// Number of cached tables. Most are short, and needed by one transfer only.
const CACHED_TABLES: usize = 256;

/// The CRC32C of each chunk, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChunkSums(Arc<[u32]>);

impl ChunkSums {
    pub(crate) fn sum(&self, index: u64) -> Option<u32> {
        usize::try_from(index).ok().and_then(|index| self.0.get(index).copied())
    }

    pub(crate) fn sums(&self) -> &[u32] {
        &self.0
    }
}

type TableRequest = OnceCell<Option<ChunkSums>>;

/// Loads checksum tables.
pub(crate) struct ChunkSumsLookup {
    buckets: Arc<BucketClients>,
    /// Held while a table is read from a bucket, so that concurrent readers of a blob share one request.
    reading: [tokio::sync::Mutex<()>; 32],
    holders: Arc<Holders>,
    peers: Arc<Peers>,
    timeout: Duration,
    requests: Mutex<HashMap<Digest, Weak<TableRequest>>>,
    cache: TableCache,
}

impl ChunkSumsLookup {
    /// `timeout` limits the time for one table, for all holders together.
    pub(crate) fn new(
        buckets: Arc<BucketClients>,
        holders: Arc<Holders>,
        peers: Arc<Peers>,
        timeout: Duration,
    ) -> Self {
        Self {
            buckets,
            reading: Default::default(),
            holders,
            peers,
            timeout,
            requests: Mutex::default(),
            cache: TableCache::new(CACHED_BYTES),
        }
    }

    /// Returns the committed digest of the table of a blob; `None` for blobs of older versions, and for short ones
    /// that come from a bucket, which has no table for them.
    pub(crate) fn committed(&self, digest: &Digest) -> Option<Digest> {
        let row = self.buckets.consensus.local().read(|view| query::blob(view, digest)).ok()??;
        let record = self.holders.record(digest).ok()??;
        let is_object =
            record.locations.iter().all(|copy| copy.store.is_bucket()) || !self.buckets.objects(&record).is_empty();
        row.sums.filter(|_| !is_object || row.size > SINGLE_PUT_BYTES)
    }

    /// Returns the table from a bucket of this region.
    pub(crate) async fn of_object(&self, digest: Digest) -> Option<ChunkSums> {
        let (committed, record) = (self.committed(&digest)?, self.holders.record(&digest).ok()??);
        let object =
            self.buckets.objects(&record).into_iter().find(|object| !self.buckets.is_suspect(digest, *object))?;
        let _reading = self.reading[usize::from(digest.raw()[0]) % self.reading.len()].lock().await;
        if let Some(table) = self.cache.get(&digest) {
            return Some(table);
        }
        let sums = self.buckets.table(object, digest).await.filter(|sums| table_digest(sums) == committed)?;
        let table = ChunkSums(sums.into());
        self.cache.store(digest, &table);
        Some(table)
    }

    async fn ask(&self, holder: &SourceCandidate, digest: Digest, chunks: u64) -> Result<Vec<u32>, PeerError> {
        if holder.object.is_none() {
            return self.peers.blob_sums(holder.node, &digest, chunks).await;
        }
        Box::pin(self.of_object(digest)).await.map(|table| table.sums().to_vec()).ok_or(PeerError::NotFound)
    }

    /// Returns the table of a blob; `None` if none is committed, or no node sends the right one in time.
    pub(crate) async fn of(&self, digest: Digest, size: u64) -> Option<ChunkSums> {
        let committed = self.committed(&digest)?;
        let load = || async {
            if let Some(table) = self.cache.get(&digest) {
                return Some(table);
            }
            self.request(digest, size, committed).await.inspect(|table| self.cache.store(digest, table))
        };
        self.shared_request(digest).get_or_init(load).await.clone()
    }

    async fn request(&self, digest: Digest, size: u64, committed: Digest) -> Option<ChunkSums> {
        let (deadline, chunks) = (Instant::now() + self.timeout, size.div_ceil(CHUNK_BYTES));
        let known = self.holders.of(&digest).ok().flatten()?;
        // A relay has no table before it has the blob, unless it can read one from the bucket.
        let holders = known.candidates.iter().filter(|candidate| !candidate.relay || known.has_object());
        for holder in holders.take(MAX_HOLDERS) {
            let until = deadline.min(Instant::now() + self.timeout / 3);
            match timeout_at(until, self.ask(holder, digest, chunks)).await.unwrap_or(Err(PeerError::Deadline)) {
                Ok(sums) if sums.len() as u64 == chunks && table_digest(&sums) == committed => {
                    return Some(ChunkSums(sums.into()));
                }
                Ok(_) => warn!(%digest, peer = %holder.node, "a peer's checksum table differs from the committed one"),
                Err(error) => debug!(%digest, peer = %holder.node, %error, "a peer did not send the checksum table"),
            }
        }
        None
    }

    /// Returns the result that the concurrent readers of a table share.
    fn shared_request(&self, digest: Digest) -> Arc<TableRequest> {
        let mut requests = self.requests.lock();
        requests.retain(|_, request| request.strong_count() > 0);
        let request = requests.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
        requests.insert(digest, Arc::downgrade(&request));
        request
    }
}

/// The tables that were used last.
struct TableCache {
    max_bytes: usize,
    tables: Mutex<LruCache<Digest, ChunkSums>>,
}

impl TableCache {
    fn new(max_bytes: usize) -> Self {
        Self { max_bytes, tables: Mutex::new(LruCache::unbounded()) }
    }

    fn get(&self, digest: &Digest) -> Option<ChunkSums> {
        self.tables.lock().get(digest).cloned()
    }

    fn store(&self, digest: Digest, table: &ChunkSums) {
        let mut tables = self.tables.lock();
        tables.put(digest, table.clone());
        let mut bytes: usize = tables.iter().map(|(_, table)| size_of_val(table.sums())).sum();
        while (bytes > self.max_bytes || tables.len() > CACHED_TABLES)
            && let Some((_, oldest)) = tables.pop_lru()
        {
            bytes -= size_of_val(oldest.sums());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CACHED_BYTES, CHUNK_BYTES, ChunkSums, Digest, TableCache};

    #[test]
    fn the_table_of_a_model_stays_while_it_is_used_and_the_memory_is_limited() {
        let (cache, digest) = (TableCache::new(CACHED_BYTES), |number: u8| Digest::sha256_of(&[number]));
        let table = ChunkSums(vec![0; ((100 << 30) / CHUNK_BYTES) as usize].into());
        for number in 0..100 {
            cache.store(digest(number), &table);
            assert!(cache.get(&digest(0)).is_some(), "after {number} others");
        }
        assert_eq!((0..100).filter_map(|number| cache.get(&digest(number))).count(), 40);
    }
}
