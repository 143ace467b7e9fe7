//! A checksum (CRC32C) per chunk of a file, computed while the file is written. It allows readers to verify any range
//! without reading the whole file.
//!
//! Format of the checksum file, little-endian: `PSUM1`, size (u64), one u32 per chunk, and a CRC32C (u32) over all of
//! this.

use super::forms::FileForms;
use crate::error::StoreError;
use crate::files;
use portolan_oci::Digest;
use std::path::Path;

/// Length in bytes of a chunk, the unit that has its own checksum.
pub const CHUNK_BYTES: u64 = portolan_cipher::CHUNK_BYTES;

const MAGIC: &[u8; 5] = b"PSUM1";
/// Length of all fields except the checksums of the chunks: magic, size, own checksum.
const FRAME_BYTES: usize = 5 + 8 + 4;

/// Computes the checksums of a growing file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ChunkSumsBuilder {
    /// Checksums of the complete chunks.
    pub(super) complete: Vec<u32>,
    /// Checksum of the incomplete chunk.
    pub(super) partial: u32,
    /// Length of the incomplete chunk in bytes.
    pub(super) partial_bytes: u64,
}

impl ChunkSumsBuilder {
    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = CHUNK_BYTES - self.partial_bytes;
            let take = bytes.len().min(usize::try_from(room).unwrap_or(usize::MAX));
            let (current, rest) = bytes.split_at(take);
            self.partial = crc32c::crc32c_append(self.partial, current);
            self.partial_bytes += take as u64;
            if self.partial_bytes == CHUNK_BYTES {
                self.complete.push(self.partial);
                (self.partial, self.partial_bytes) = (0, 0);
            }
            bytes = rest;
        }
    }

    /// Number of bytes so far.
    pub(super) fn bytes(&self) -> u64 {
        self.complete.len() as u64 * CHUNK_BYTES + self.partial_bytes
    }

    /// Returns the checksums of all bytes so far.
    pub(super) fn finish(&self) -> FileChunkSums {
        let mut chunks = self.complete.clone();
        if self.partial_bytes > 0 {
            chunks.push(self.partial);
        }
        FileChunkSums { size: self.bytes(), chunks }
    }
}

/// Returns the SHA-256 of a checksum table, as in [`portolan_meta::row::BlobRow::sums`]. The table has a little-endian
/// u32 per chunk.
#[must_use]
pub fn table_digest(chunks: &[u32]) -> Digest {
    let bytes: Vec<u8> = chunks.iter().flat_map(|sum| sum.to_le_bytes()).collect();
    Digest::sha256_of(&bytes)
}

/// The checksums of a complete file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileChunkSums {
    pub(super) size: u64,
    pub(super) chunks: Vec<u32>,
}

impl FileChunkSums {
    pub(super) fn into_chunks(self) -> Vec<u32> {
        self.chunks
    }

    /// Whether the file has at most one chunk. Hashing it then costs no more than reading its checksum file.
    pub(super) fn is_one_chunk(&self) -> bool {
        self.size <= CHUNK_BYTES
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FRAME_BYTES + 4 * self.chunks.len());
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.size.to_le_bytes());
        out.extend(self.chunks.iter().flat_map(|sum| sum.to_le_bytes()));
        out.extend_from_slice(&crc32c::crc32c(&out).to_le_bytes());
        out
    }

    /// Returns the checksum file in the form of new files. The checksum of a short chunk would reveal its bytes.
    pub(super) fn stored(&self, forms: &FileForms, blob: &Digest) -> Result<Vec<u8>, StoreError> {
        forms.encode(&format!("{blob}.sum"), self.encode())
    }

    /// Reads a checksum file in either form; `None` if it is missing or cannot be decoded.
    pub(super) fn read(forms: &FileForms, path: &Path, blob: &Digest) -> Result<Option<Self>, StoreError> {
        let decode = |stored| Self::decode(&forms.decode(path, &format!("{blob}.sum"), stored).ok()?);
        Ok(files::read_optional(path)?.and_then(decode))
    }

    /// Returns the SHA-256 of the checksum table, which is equal for files with equal bytes.
    pub(super) fn digest(&self) -> Digest {
        table_digest(&self.chunks)
    }

    /// Parses a checksum file; `None` if it is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (size, sums) = body.strip_prefix(MAGIC)?.split_first_chunk::<8>()?;
        let size = u64::from_le_bytes(*size);
        let chunks: Vec<u32> = sums.as_chunks::<4>().0.iter().map(|sum| u32::from_le_bytes(*sum)).collect();
        let fits = sums.len() % 4 == 0 && chunks.len() as u64 == size.div_ceil(CHUNK_BYTES);
        fits.then_some(Self { size, chunks })
    }

    /// Verifies bytes from `offset` on. They must begin with a chunk, and end with a chunk or the file.
    pub(super) fn check(&self, path: &Path, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let first = usize::try_from(offset / CHUNK_BYTES).unwrap_or(usize::MAX);
        let chunk_bytes = usize::try_from(CHUNK_BYTES).unwrap_or(usize::MAX);
        for (number, chunk) in (first..).zip(bytes.chunks(chunk_bytes)) {
            if self.chunks.get(number) != Some(&crc32c::crc32c(chunk)) {
                let reason = format!("checksum mismatch in chunk {number} ({CHUNK_BYTES} bytes per chunk)");
                return Err(StoreError::Corrupt { what: path.display().to_string(), reason });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CHUNK_BYTES, ChunkSumsBuilder, FileChunkSums};
    use crate::error::StoreError;
    use std::path::Path;

    fn sums_of(bytes: &[u8], piece: usize) -> FileChunkSums {
        let mut builder = ChunkSumsBuilder::default();
        bytes.chunks(piece).for_each(|piece| builder.update(piece));
        builder.finish()
    }

    #[test]
    fn the_sums_do_not_depend_on_the_size_of_the_pieces() {
        let chunk = usize::try_from(CHUNK_BYTES).unwrap();
        for length in [0, 1, chunk - 1, chunk, chunk + 1, 3 * chunk] {
            let bytes: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
            let sums = sums_of(&bytes, usize::MAX >> 1);
            assert_eq!(sums.chunks.len(), length.div_ceil(chunk));
            for piece in [1000, chunk - 1, chunk, chunk + 7] {
                assert_eq!(sums_of(&bytes, piece), sums, "length {length}, piece {piece}");
            }
            assert_eq!(FileChunkSums::decode(&sums.encode()), Some(sums.clone()));
            sums.check(Path::new("x"), 0, &bytes).unwrap();
        }
    }

    #[test]
    fn any_flipped_bit_in_a_checksum_file_is_detected() {
        let encoded = sums_of(&[7; 300_000], 1 << 20).encode();
        for bit in 0..encoded.len() * 8 {
            let mut damaged = encoded.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FileChunkSums::decode(&damaged), None, "bit {bit}");
        }
        for length in 0..encoded.len() {
            assert_eq!(FileChunkSums::decode(&encoded[..length]), None, "cut to {length}");
        }
    }

    #[test]
    fn a_flipped_bit_fails_only_its_own_chunk() {
        let mut bytes = vec![3; 600_000];
        let sums = sums_of(&bytes, 1 << 20);
        bytes[300_000] ^= 1;
        let chunk = usize::try_from(CHUNK_BYTES).unwrap();
        sums.check(Path::new("x"), 0, &bytes[..chunk]).unwrap();
        sums.check(Path::new("x"), 2 * CHUNK_BYTES, &bytes[2 * chunk..]).unwrap();
        let result = sums.check(Path::new("x"), CHUNK_BYTES, &bytes[chunk..2 * chunk]);
        assert!(matches!(result, Err(StoreError::Corrupt { .. })), "{result:?}");
        assert!(sums.check(Path::new("x"), 3 * CHUNK_BYTES, &[1]).is_err(), "bytes after the end must be refused");
    }
}
