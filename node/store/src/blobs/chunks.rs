//! The chunks of a blob that have arrived, in any order. This state resumes a chunked part after a crash.
//!
//! Format of the state file, little-endian: `PCHK1`, algorithm (u8), size (u64), number of hashed chunks (u64), length
//! of the hash state (u16), hash state, one bit per chunk (padded to whole bytes), one u32 per present chunk, and a
//! CRC32C (u32) over all of this. It is written only for durable chunks.

use super::state_file;
use super::sums::{CHUNK_BYTES, FileChunkSums};
use portolan_oci::{Algorithm, Hasher};
use std::ops::Range;

const MAGIC: &[u8; 5] = b"PCHK1";

/// The present chunks with their checksums, and the hash of the front: the chunks from the first on without a gap.
#[derive(Clone, Debug)]
pub(super) struct ReceivedChunks {
    size: u64,
    /// One bit per chunk: whether it is present.
    present: Vec<u8>,
    /// One per chunk; undefined for a missing chunk.
    sums: Vec<u32>,
    /// Total length of the present chunks.
    bytes: u64,
    /// Number of chunks of the front that are hashed.
    pub(super) hashed: u64,
    pub(super) hasher: Hasher,
}

impl ReceivedChunks {
    pub(super) fn new(algorithm: Algorithm, size: u64) -> Self {
        let count = as_index(size.div_ceil(CHUNK_BYTES));
        Self {
            size,
            present: vec![0; count.div_ceil(8)],
            sums: vec![0; count],
            bytes: 0,
            hashed: 0,
            hasher: Hasher::new(algorithm),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Number of chunks of the complete blob.
    pub(super) fn count(&self) -> u64 {
        self.size.div_ceil(CHUNK_BYTES)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_complete(&self) -> bool {
        self.bytes == self.size
    }

    /// Length of a chunk in bytes. The last one may be shorter.
    pub(super) fn length_of(&self, index: u64) -> u64 {
        (self.size - index * CHUNK_BYTES).min(CHUNK_BYTES)
    }

    pub(super) fn has(&self, index: u64) -> bool {
        let index = as_index(index);
        self.present.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
    }

    pub(super) fn has_range(&self, range: &Range<u64>) -> bool {
        range.is_empty() || (range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)).all(|index| self.has(index))
    }

    /// Returns the index after the last chunk of the contiguous run that begins at `index`.
    pub(super) fn run_end(&self, index: u64) -> u64 {
        (index..self.count()).find(|index| !self.has(*index)).unwrap_or(self.count()).max(index)
    }

    /// Returns the missing bytes as ordered ranges of whole chunks.
    pub(super) fn missing(&self) -> Vec<Range<u64>> {
        let mut found = Vec::new();
        let mut index = 0;
        while index < self.count() {
            index = self.run_end(index);
            let begin = index;
            while index < self.count() && !self.has(index) {
                index += 1;
            }
            if begin < index {
                found.push(begin * CHUNK_BYTES..(index * CHUNK_BYTES).min(self.size));
            }
        }
        found
    }

    /// Length of the hashed front in bytes.
    pub(super) fn front(&self) -> u64 {
        (self.hashed * CHUNK_BYTES).min(self.size)
    }

    /// Offset after the last present chunk.
    pub(super) fn end(&self) -> u64 {
        let last = (0..self.count()).rev().find(|index| self.has(*index));
        last.map_or(0, |last| last * CHUNK_BYTES + self.length_of(last))
    }

    /// Marks a chunk as present.
    pub(super) fn mark(&mut self, index: u64, sum: u32) {
        if !self.has(index) {
            self.bytes += self.length_of(index);
            self.present[as_index(index) / 8] |= 1 << (index % 8);
        }
        self.sums[as_index(index)] = sum;
    }

    /// Drops chunks whose checksum differs from `table`, and returns their number. If one of them was hashed, hashing
    /// starts again.
    pub(super) fn retain(&mut self, table: &[u32]) -> u64 {
        let mut dropped = 0;
        for index in 0..self.count() {
            if self.has(index) && table.get(as_index(index)) != Some(&self.sums[as_index(index)]) {
                dropped += 1;
                self.bytes -= self.length_of(index);
                self.present[as_index(index) / 8] &= !(1 << (index % 8));
                if index < self.hashed {
                    (self.hashed, self.hasher) = (0, Hasher::new(self.hasher.algorithm()));
                }
            }
        }
        dropped
    }

    /// Returns the checksums of the blob. All chunks must be present.
    pub(super) fn finish(&self) -> FileChunkSums {
        FileChunkSums { size: self.size, chunks: self.sums.clone() }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = state_file::begin(MAGIC, self.hasher.algorithm());
        out.extend_from_slice(&self.size.to_le_bytes());
        out.extend_from_slice(&self.hashed.to_le_bytes());
        state_file::push_hash(&mut out, &self.hasher);
        out.extend_from_slice(&self.present);
        let sums = (0..self.count()).zip(&self.sums).filter(|(index, _)| self.has(*index));
        out.extend(sums.flat_map(|(_, sum)| sum.to_le_bytes()));
        state_file::finish(out)
    }

    /// Parses a state file; `None` if it is damaged or not that of a chunked part.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (algorithm, rest) = state_file::open(bytes, MAGIC)?;
        let (size, rest) = rest.split_first_chunk::<8>()?;
        let (hashed, rest) = rest.split_first_chunk::<8>()?;
        let (hash, rest) = state_file::split_hash(rest)?;
        let (size, hashed) = (u64::from_le_bytes(*size), u64::from_le_bytes(*hashed));
        // Checks the length first, because `size` decides how much is allocated.
        let (present, sums) = rest.split_at_checked(as_index(size.div_ceil(CHUNK_BYTES).div_ceil(8)))?;
        let mut chunks = Self::new(algorithm, size);
        let mut sums = sums.as_chunks::<4>().0.iter();
        for index in 0..chunks.count() {
            if present[as_index(index) / 8] >> (index % 8) & 1 == 1 {
                chunks.mark(index, u32::from_le_bytes(*sums.next()?));
            }
        }
        if chunks.present != present || sums.next().is_some() || hashed > chunks.run_end(0) {
            return None;
        }
        match Hasher::restore(algorithm, hash) {
            Some(hasher) => (chunks.hashed, chunks.hasher) = (hashed, hasher),
            // The state is missing or of another version, so the front is hashed again.
            None if hashed > 0 => chunks.hasher = Hasher::restorable(algorithm),
            None => {}
        }
        Some(chunks)
    }
}

fn as_index(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CHUNK_BYTES, ReceivedChunks};
    use portolan_oci::{Algorithm, Hasher};

    fn sample() -> ReceivedChunks {
        let mut chunks = ReceivedChunks::new(Algorithm::Sha256, 20 * CHUNK_BYTES + 7);
        for index in [0, 1, 5, 6, 7, 8, 20] {
            chunks.mark(index, 1000 + u32::try_from(index).unwrap());
        }
        chunks
    }

    #[test]
    fn present_and_missing_ranges_are_complementary() {
        let chunks = sample();
        let missing = [2..5, 9..20].map(|run| run.start * CHUNK_BYTES..run.end * CHUNK_BYTES);
        assert_eq!(chunks.missing(), missing);
        assert_eq!(chunks.bytes(), 6 * CHUNK_BYTES + 7);
        assert_eq!(chunks.end(), chunks.size());
        assert_eq!((chunks.run_end(0), chunks.run_end(2), chunks.run_end(5), chunks.run_end(20)), (2, 2, 9, 21));
        assert!(chunks.has_range(&(CHUNK_BYTES - 1..2 * CHUNK_BYTES)));
        assert!(!chunks.has_range(&(CHUNK_BYTES - 1..2 * CHUNK_BYTES + 1)));
        assert!(chunks.has_range(&(chunks.size() - 7..chunks.size())));
        assert_eq!(ReceivedChunks::new(Algorithm::Sha256, 0).missing(), []);
    }

    #[test]
    fn a_saved_state_round_trips() {
        let mut chunks = sample();
        chunks.hasher = Hasher::restorable(Algorithm::Sha256);
        chunks.hasher.update(&[7; 256 << 10]);
        chunks.hashed = 1;
        let restored = ReceivedChunks::decode(&chunks.encode()).unwrap();
        assert_eq!((restored.missing(), restored.bytes(), restored.hashed), (chunks.missing(), chunks.bytes(), 1));
        assert_eq!(restored.hasher.clone().finish(), chunks.hasher.clone().finish());
        assert_eq!(restored.encode(), chunks.encode());
        chunks.hashed = 3;
        assert!(
            ReceivedChunks::decode(&chunks.encode()).is_none(),
            "a state with more hashed than present chunks must be refused"
        );
    }

    #[test]
    fn a_damaged_state_is_detected() {
        let encoded = sample().encode();
        for bit in 0..encoded.len() * 8 {
            let mut damaged = encoded.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(ReceivedChunks::decode(&damaged).is_none(), "bit {bit}");
        }
        (0..encoded.len())
            .for_each(|length| assert!(ReceivedChunks::decode(&encoded[..length]).is_none(), "cut to {length}"));
    }

    #[test]
    fn chunks_that_differ_from_the_table_are_dropped() {
        let mut chunks = sample();
        chunks.hashed = 2;
        let mut table: Vec<u32> = (1000..1021).collect();
        assert_eq!((chunks.retain(&table), chunks.hashed), (0, 2));
        table[6] = 0;
        assert_eq!((chunks.retain(&table), chunks.hashed, chunks.has(6)), (1, 2, false));
        table[1] = 0;
        assert_eq!((chunks.retain(&table), chunks.hashed, chunks.has(1)), (1, 0, false));
        assert_eq!(chunks.bytes(), 4 * CHUNK_BYTES + 7);
    }
}
