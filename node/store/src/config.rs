//! The settings of this crate: the `[storage]` table.

use serde::Deserialize;

/// When reads of a blob file verify its bytes against the checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VerifyReads {
    /// On every read.
    Always,
    /// If the last verification is older than [`StoreConfig::verify_interval_ms`].
    #[default]
    Interval,
    /// Only on request ([`crate::Blobs::verify_whole`]).
    Never,
}

/// The settings of this crate. Every value of every field is valid.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreConfig {
    /// Free disk space that is reserved for metadata. If the disk has less free space than this, the node stops storing
    /// uploads and replicated blobs.
    pub reserve_bytes: u64,
    /// Disk space for the blobs that a node keeps only because clients pull them. The node evicts the least recently
    /// used blobs first. In a region with a bucket, the node uses this space to cache the blobs of the bucket.
    pub cache_bytes: Option<u64>,
    /// When the node verifies a blob file against its checksums during a read: `always`, `interval` (if the file was
    /// last verified more than `verify_interval_ms` ago) or `never`.
    pub verify_reads: VerifyReads,
    /// Time after the last verification of a blob file from which the next read verifies the file again, if
    /// `verify_reads` is `interval`.
    pub verify_interval_ms: u64,
    /// Maximum amount of received data that one transfer buffers in memory until it is written to disk. When the buffer
    /// is full, the node slows the sender down.
    pub writer_buffer_bytes: u64,
    /// Amount of received data after which the node fsyncs a running transfer in the background. A crash loses at most
    /// this much of the transfer.
    pub sync_every_bytes: u64,
    /// Amount of blob data that the node reads from disk per batch. At most 16 downloads read ahead of their clients, and
    /// each of those downloads keeps three times this amount in memory.
    pub read_batch_bytes: u64,
    /// Size of the RocksDB block cache for the metadata.
    pub state_cache_bytes: u64,
    /// Size of the RocksDB block cache for the Raft log. The cache can be small, because RocksDB serves most reads of
    /// the log from the write buffer.
    pub raft_cache_bytes: u64,
    /// Maximum number of writes to the Raft log that are queued for one fsync. Further writes wait until the queue has
    /// room.
    pub raft_queue: u32,
    /// Size of a RocksDB write buffer for the Raft log. Up to two such buffers exist at the same time.
    pub raft_write_buffer_bytes: u64,
    /// Total size of the RocksDB write buffers for the metadata, over all column families.
    pub state_write_buffer_bytes: u64,
    /// Maximum total size of the write-ahead logs of one RocksDB database. At this size, RocksDB flushes column
    /// families so that it can delete the oldest logs.
    pub max_wal_bytes: u64,
    /// Maximum number of files that each RocksDB database keeps open.
    pub max_open_files: u32,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            reserve_bytes: 1 << 30,
            cache_bytes: None,
            verify_reads: VerifyReads::Interval,
            verify_interval_ms: 24 * 60 * 60 * 1000,
            writer_buffer_bytes: 2 << 20,
            sync_every_bytes: 32 << 20,
            read_batch_bytes: 512 << 10,
            state_cache_bytes: 32 << 20,
            raft_cache_bytes: 4 << 20,
            raft_queue: 4096,
            raft_write_buffer_bytes: 8 << 20,
            state_write_buffer_bytes: 16 << 20,
            max_wal_bytes: 64 << 20,
            max_open_files: 512,
        }
    }
}
