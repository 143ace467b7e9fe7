//! Descriptions of blob files.

use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::path::PathBuf;
use std::time::SystemTime;

/// A new blob file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredFile {
    /// Digest of the blob.
    pub digest: Digest,
    /// Length in bytes.
    pub size: u64,
    /// Id of the file. A digest may have several files.
    pub file: FileId,
    /// SHA-256 of the checksum table, by which other nodes verify ranges of the blob.
    pub sums: Digest,
}

/// The length and the last use of a blob file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobFileUsage {
    /// Length in bytes.
    pub size: u64,
    /// Time of the last recorded use ([`crate::BlobReader::record_use`]), or of a later read.
    pub used_at: SystemTime,
}

/// A blob file that has to be converted.
#[derive(Clone, Debug)]
pub struct OutdatedFile {
    pub digest: Digest,
    pub file: FileId,
    /// Length on the disk. At least 1, so that a total of 0 means no files.
    pub bytes: u64,
    pub(super) path: PathBuf,
    pub(super) is_quarantined: bool,
}
