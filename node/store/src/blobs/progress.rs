//! The progress of a part, which resumes it after a crash.
//!
//! Format of the state file, little-endian: `PPRT1`, algorithm (u8), offset (u64), checksum of the incomplete chunk
//! (u32), length of the hash state (u16), hash state, one u32 per complete chunk, and a CRC32C (u32) over all of this.
//! It is written only for durable bytes.

use super::chunks::ReceivedChunks;
use super::state_file;
use super::sums::{CHUNK_BYTES, ChunkSumsBuilder};
use portolan_oci::{Algorithm, Hasher};

const MAGIC: &[u8; 5] = b"PPRT1";

/// The hash and checksums of a prefix.
#[derive(Clone, Debug)]
pub(super) struct PartProgress {
    pub(super) hasher: Hasher,
    pub(super) sums: ChunkSumsBuilder,
}

/// An earlier point of a [`PartProgress`] to return to. It does not copy the checksums, because a large file has many.
#[derive(Debug)]
pub(super) struct ProgressMark {
    hasher: Hasher,
    complete: usize,
    partial: u32,
    partial_bytes: u64,
}

/// The contents of a state file.
pub(super) enum SavedProgress {
    /// All bytes of the file count; see [`super::unsynced`].
    Unsynced(Algorithm),
    Complete(Box<PartProgress>),
    /// Only the length of the durable prefix, because the state of the hash is missing or of another version. Hash
    /// the prefix again.
    OffsetOnly(Algorithm, u64),
    /// The state of a chunked part.
    Chunks(Box<ReceivedChunks>),
}

impl SavedProgress {
    /// Number of durable bytes; `None` if all bytes of the file count.
    pub(super) fn offset(&self) -> Option<u64> {
        match self {
            Self::Unsynced(_) => None,
            Self::Complete(progress) => Some(progress.offset()),
            Self::OffsetOnly(_, offset) => Some(*offset),
            Self::Chunks(chunks) => Some(chunks.bytes()),
        }
    }
}

impl PartProgress {
    pub(super) fn new(algorithm: Algorithm) -> Self {
        Self { hasher: Hasher::new(algorithm), sums: ChunkSumsBuilder::default() }
    }

    /// Like [`Self::new`], for a part that is hashed again; see [`Hasher::restorable`].
    pub(super) fn restorable(algorithm: Algorithm) -> Self {
        Self { hasher: Hasher::restorable(algorithm), sums: ChunkSumsBuilder::default() }
    }

    /// Length of the prefix in bytes.
    pub(super) fn offset(&self) -> u64 {
        self.sums.bytes()
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        // Hasher and checksums process each piece while it is in the cache of the processor.
        for piece in bytes.chunks(64 << 10) {
            self.hasher.update(piece);
            self.sums.update(piece);
        }
    }

    pub(super) fn mark(&self) -> ProgressMark {
        let ChunkSumsBuilder { complete, partial, partial_bytes } = &self.sums;
        ProgressMark {
            hasher: self.hasher.clone(),
            complete: complete.len(),
            partial: *partial,
            partial_bytes: *partial_bytes,
        }
    }

    /// Returns to an earlier point.
    pub(super) fn rewind(&mut self, mark: ProgressMark) {
        self.hasher = mark.hasher;
        self.sums.complete.truncate(mark.complete);
        (self.sums.partial, self.sums.partial_bytes) = (mark.partial, mark.partial_bytes);
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = state_file::begin(MAGIC, self.hasher.algorithm());
        out.extend_from_slice(&self.offset().to_le_bytes());
        out.extend_from_slice(&self.sums.partial.to_le_bytes());
        state_file::push_hash(&mut out, &self.hasher);
        out.extend(self.sums.complete.iter().flat_map(|sum| sum.to_le_bytes()));
        state_file::finish(out)
    }

    /// Parses a state file; `None` if it is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<SavedProgress> {
        let (algorithm, rest) = state_file::open(bytes, MAGIC)?;
        let (offset, rest) = rest.split_first_chunk::<8>()?;
        let (partial, rest) = rest.split_first_chunk::<4>()?;
        let (hash, sums) = state_file::split_hash(rest)?;
        let offset = u64::from_le_bytes(*offset);
        let (complete, remainder) = sums.as_chunks::<4>();
        if !remainder.is_empty() || complete.len() as u64 != offset / CHUNK_BYTES {
            return None;
        }
        let Some(hasher) = Hasher::restore(algorithm, hash) else {
            return Some(SavedProgress::OffsetOnly(algorithm, offset));
        };
        let complete = complete.iter().map(|sum| u32::from_le_bytes(*sum)).collect();
        let sums =
            ChunkSumsBuilder { complete, partial: u32::from_le_bytes(*partial), partial_bytes: offset % CHUNK_BYTES };
        Some(SavedProgress::Complete(Box::new(Self { hasher, sums })))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{PartProgress, SavedProgress};
    use portolan_oci::{Algorithm, Digest};

    #[test]
    fn a_restored_progress_yields_the_same_digest_and_sums() {
        let bytes: Vec<u8> = (0..700_001_u32).map(|index| (index % 253) as u8).collect();
        for algorithm in Algorithm::ALL {
            for cut in [0, 1, 262_143, 262_144, 262_145, 700_000] {
                let mut progress = PartProgress::restorable(algorithm);
                progress.update(&bytes[..cut]);
                let Some(SavedProgress::Complete(mut resumed)) = PartProgress::decode(&progress.encode()) else {
                    panic!("cut {cut}")
                };
                assert_eq!(resumed.offset(), cut as u64);
                resumed.update(&bytes[cut..]);
                progress.update(&bytes[cut..]);
                assert_eq!(resumed.sums, progress.sums);
                assert_eq!(resumed.hasher.finish(), Digest::of(algorithm, &bytes));
            }
        }
    }

    #[test]
    fn rewinding_to_a_mark_discards_later_bytes() {
        let bytes = vec![9; 900_000];
        for cut in [0, 1, 262_144, 300_000, 800_000] {
            let mut progress = PartProgress::restorable(Algorithm::Sha256);
            progress.update(&bytes[..cut]);
            let (mark, before) = (progress.mark(), progress.encode());
            progress.update(&bytes[cut..]);
            assert_ne!(progress.encode(), before);
            progress.rewind(mark);
            assert_eq!(progress.encode(), before, "cut {cut}");
        }
    }

    #[test]
    fn a_damaged_state_is_detected() {
        let encoded = PartProgress::restorable(Algorithm::Sha256).encode();
        for bit in 0..encoded.len() * 8 {
            let mut damaged = encoded.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(PartProgress::decode(&damaged).is_none(), "bit {bit}");
        }
    }
}
