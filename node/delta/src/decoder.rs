//! The receiver of a delta.

use crate::error::DeltaError;
use crate::rebuild::rebuild;
use crate::segment::{DeltaSegment, SegmentBody};
use crate::window::BaseWindow;
use std::io::Read;
use zstd_safe::DCtx;

/// Rebuilds a blob from its base and untrusted segments.
pub struct DeltaDecoder {
    window: BaseWindow,
    context: DCtx<'static>,
    checksum: u32,
    missing_bytes: u64,
}

impl DeltaDecoder {
    /// Reads nothing yet. `base` reads the base from its start, and `blob_size` is the size of the new blob in bytes.
    pub fn new(base: Box<dyn Read + Send>, blob_size: u64) -> Self {
        Self { window: BaseWindow::new(base), context: DCtx::create(), checksum: 0, missing_bytes: blob_size }
    }

    /// Returns the next bytes of the blob, at least one, after their CRC32C has matched. The sender supplies that
    /// checksum, so it does not replace the check of the digest.
    ///
    /// Fails with [`DeltaError::Read`], [`DeltaError::InvalidSegment`] or [`DeltaError::WrongChecksum`].
    pub fn decode(&mut self, segment: &[u8]) -> Result<Vec<u8>, DeltaError> {
        let segment = DeltaSegment::read(segment, &mut self.context).ok_or(DeltaError::InvalidSegment)?;
        let bytes = match segment.body {
            SegmentBody::Verbatim(bytes) => bytes.to_vec(),
            SegmentBody::Patched { blob_bytes, window_start, framing, patch } => {
                if window_start < self.window.start() {
                    return Err(DeltaError::InvalidSegment);
                }
                self.window.advance(window_start)?;
                let tokens = patch.apply(self.window.tokens()).ok_or(DeltaError::InvalidSegment)?;
                rebuild(&tokens, &framing, blob_bytes).ok_or(DeltaError::InvalidSegment)?
            }
        };
        if bytes.is_empty() || bytes.len() as u64 > self.missing_bytes {
            return Err(DeltaError::InvalidSegment);
        }
        if crc32c::crc32c_append(self.checksum, &bytes) != segment.checksum {
            return Err(DeltaError::WrongChecksum);
        }
        self.checksum = segment.checksum;
        self.missing_bytes -= bytes.len() as u64;
        Ok(bytes)
    }

    /// Whether the decoder has returned all bytes of the blob.
    pub fn is_complete(&self) -> bool {
        self.missing_bytes == 0
    }
}
