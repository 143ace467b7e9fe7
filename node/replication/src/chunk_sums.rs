//! The checksum table of a blob, whose digest is committed with the blob. It verifies any chunk from a peer on arrival,
//! without the rest of the blob.

use crate::holders::Holders;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::query;
use portolan_oci::Digest;
use portolan_peer::{PeerError, Peers};
use portolan_store::{CHUNK_BYTES, table_digest};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, warn};

/// Maximum number of holders that are asked for a table.
const MAX_HOLDERS: usize = 4;

/// Number of cached tables, because clients that read a layer in ranges need each of them many times.
const MAX_CACHED: usize = 64;

/// Longer tables (of blobs above 64 GiB) are not cached.
const MAX_CACHED_CHUNKS: usize = 256 << 10;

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

/// Loads checksum tables.
pub(crate) struct ChunkSumsLookup {
    consensus: Arc<Consensus>,
    holders: Arc<Holders>,
    peers: Arc<Peers>,
    timeout: Duration,
    cache: Mutex<VecDeque<(Digest, ChunkSums)>>,
}

impl ChunkSumsLookup {
    /// `timeout` limits the time for one table, for all holders together.
    pub(crate) fn new(consensus: Arc<Consensus>, holders: Arc<Holders>, peers: Arc<Peers>, timeout: Duration) -> Self {
        Self { consensus, holders, peers, timeout, cache: Mutex::default() }
    }

    /// Returns the committed digest of the table of a blob; `None` for blobs of older versions.
    pub(crate) fn committed(&self, digest: &Digest) -> Option<Digest> {
        let row = self.consensus.local().read(|view| query::blob(view, digest));
        row.ok().flatten().and_then(|row| row.sums)
    }

    /// Returns the table of a blob; `None` if none is committed, or no node sends the right one in time.
    pub(crate) async fn of(&self, digest: Digest, size: u64) -> Option<ChunkSums> {
        let committed = self.committed(&digest)?;
        if let Some(table) = self.cached(&digest) {
            return Some(table);
        }
        let table = self.request(digest, size, committed).await?;
        self.store(digest, &table);
        Some(table)
    }

    async fn request(&self, digest: Digest, size: u64, committed: Digest) -> Option<ChunkSums> {
        let (deadline, chunks) = (Instant::now() + self.timeout, size.div_ceil(CHUNK_BYTES));
        let known = self.holders.of(&digest).ok().flatten()?;
        // A relay has no table before it has the blob.
        let holders = known.candidates.iter().filter(|candidate| !candidate.relay);
        for holder in holders.take(MAX_HOLDERS) {
            let until = deadline.min(Instant::now() + self.timeout / 3);
            match timeout_at(until, self.peers.blob_sums(holder.node, &digest, chunks))
                .await
                .unwrap_or(Err(PeerError::Deadline))
            {
                Ok(sums) if sums.len() as u64 == chunks && table_digest(&sums) == committed => {
                    return Some(ChunkSums(sums.into()));
                }
                Ok(_) => warn!(%digest, peer = %holder.node, "a peer's checksum table differs from the committed one"),
                Err(error) => debug!(%digest, peer = %holder.node, %error, "a peer did not send the checksum table"),
            }
        }
        None
    }

    fn cached(&self, digest: &Digest) -> Option<ChunkSums> {
        let cache = self.cache.lock();
        cache.iter().find(|(known, _)| known == digest).map(|(_, table)| table.clone())
    }

    fn store(&self, digest: Digest, table: &ChunkSums) {
        if table.0.len() > MAX_CACHED_CHUNKS {
            return;
        }
        let mut cache = self.cache.lock();
        cache.retain(|(known, _)| *known != digest);
        if cache.len() >= MAX_CACHED {
            cache.pop_front();
        }
        cache.push_back((digest, table.clone()));
    }
}
