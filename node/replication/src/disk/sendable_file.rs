//! Local files that the kernel can copy to a socket.

use crate::disk::cache::OpenCacheFile;
use crate::disk::damaged_files::DamagedFiles;
use crate::error::BlobReadError;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use portolan_store::BlobReader;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use tracing::warn;

/// A range of a local blob file whose bytes need no verification now. Cheap to clone. It can be read after the file was
/// deleted.
#[derive(Clone)]
pub struct SendableFile {
    digest: Digest,
    file: FileId,
    reader: BlobReader,
    range: Range<u64>,
    damaged: Arc<DamagedFiles>,
    /// Keeps the file in the cache while it is read.
    _cached: Option<Arc<OpenCacheFile>>,
}

/// The whole file. Only [`SendableFile::range`] of it belongs to the response.
impl AsFd for SendableFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }
}

impl SendableFile {
    /// `reader` must not have to verify its reads.
    pub(crate) fn new(
        (digest, file, reader): (Digest, FileId, BlobReader),
        range: Range<u64>,
        damaged: &Arc<DamagedFiles>,
        cached: Option<Arc<OpenCacheFile>>,
    ) -> Self {
        Self { digest, file, reader, range, damaged: Arc::clone(damaged), _cached: cached }
    }

    /// Returns the range to send.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// Fails once another task has found damage in the file. Call this before each piece: a response with damaged bytes
    /// must not be completed (P4 in `node/ARCHITECTURE.md`).
    ///
    /// # Errors
    /// [`BlobReadError::WrongBytes`].
    pub fn check(&self) -> Result<(), BlobReadError> {
        if self.damaged.contains(self.file) { Err(BlobReadError::WrongBytes { digest: self.digest }) } else { Ok(()) }
    }

    /// Whether a piece of the file can be sent without waiting for the disk. Does not block.
    #[must_use]
    pub fn is_cached(&self, piece: &Range<u64>) -> bool {
        self.reader.is_cached(piece)
    }

    /// Reads a piece of the file into memory. Blocks.
    ///
    /// # Errors
    /// [`BlobReadError::Disk`].
    pub fn load(&self, piece: &Range<u64>) -> Result<(), BlobReadError> {
        let digest = self.digest;
        self.reader.load(piece).map_err(|error| {
            warn!(%digest, %error, "cannot read a local file");
            BlobReadError::Disk { digest, reason: error.to_string() }
        })
    }

    /// Logs that the file ends before its range. The next read that opens it reports the damage. The current response
    /// must not be completed.
    pub fn report_truncation(&self) {
        warn!(digest = %self.digest, "a local file became shorter while it was sent");
    }
}
