//! Errors of this crate. Each variant says how the caller can react.

use portolan_oci::Digest;
use std::path::PathBuf;

/// An error of the disk, or of the data on it.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The disk is full, or only the reserve for metadata is left. Free space, then retry.
    #[error("the disk is full: {free_bytes} bytes free, of which {reserve_bytes} are reserved for metadata")]
    Full {
        /// Free bytes of the file system.
        free_bytes: u64,
        /// Free bytes that uploads and transfers must leave for the metadata.
        reserve_bytes: u64,
    },
    /// The bytes do not match the expected digest. The part keeps them: append more, or remove it.
    #[error("digest mismatch: expected {expected}, got {actual}")]
    DigestMismatch {
        /// The expected digest.
        expected: Digest,
        /// The digest of the bytes.
        actual: Box<Digest>,
    },
    /// Data is damaged. Do not use it: repair it from a peer, or rejoin with an empty folder.
    #[error("{what} is corrupt: {reason}")]
    Corrupt {
        /// The damaged file, folder or database.
        what: String,
        /// Details of the damage.
        reason: String,
    },
    /// A later version has closed the data folder to this one. That is no damage: install the later version.
    #[error(
        "the data folder {} needs portolan {version} or newer, because the cluster's upgrade is finished; install \
         that version: the folder is sound",
        path.display()
    )]
    NeedsLaterVersion {
        /// The data folder.
        path: PathBuf,
        /// The oldest version that may open it.
        version: String,
    },
    /// This node lacks the key of a file. That is no damage: retry when it has fetched the key.
    #[error("this node lacks the data key {key}; see `portolan cluster encryption status`")]
    KeyMissing {
        /// Id of the data key.
        key: String,
    },
    /// The file or part does not exist.
    #[error("{what} does not exist")]
    NotFound {
        /// The missing file or part.
        what: String,
    },
    /// The part, or a chunk of it, is in use elsewhere in this process. Wait for the part with
    /// [`crate::Parts::wait_free`], then retry.
    #[error("partial file {id} is in use")]
    Busy {
        /// Id of the part.
        id: String,
    },
    /// Another process uses the data folder.
    #[error("another process uses the data folder {}", path.display())]
    Locked {
        /// The data folder.
        path: PathBuf,
    },
    /// The file system of the data folder cannot make snapshots. Use another one.
    #[error(
        "the file system of {} has no hard links, which snapshots need; put the data folder on ext4, XFS or Btrfs",
        path.display()
    )]
    NoHardLinks {
        /// The data folder.
        path: PathBuf,
    },
    /// The name is not allowed as a file name.
    #[error("{name:?} is not a valid file name")]
    BadName {
        /// The refused name.
        name: String,
    },
    /// The blob has no chunk with this index and length.
    #[error("the blob has no chunk {index} of {length} bytes")]
    BadChunk {
        /// Index of the chunk.
        index: u64,
        /// Length in bytes.
        length: u64,
    },
    /// The log or file is closed, or the thread that used it has ended.
    #[error("{what} is closed")]
    Closed {
        /// The closed resource.
        what: &'static str,
    },
    /// The operating system returned an error.
    #[error("{action} {} failed: {source}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// RocksDB returned an error.
    #[error("{action} failed in the {database} database: {source}")]
    Rocks {
        /// The failed action.
        action: &'static str,
        /// Name of the database.
        database: &'static str,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
}

impl StoreError {
    /// Whether the disk is full.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }
}
