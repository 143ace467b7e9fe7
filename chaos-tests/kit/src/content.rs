//! Blobs whose content is generated from a seed, block by block, so that no test stores it.

use bytes::Bytes;
use portolan_oci::{Algorithm, Digest, Hasher};
use std::ops::Range;

/// Size of a generated block: small, so that a small blob is cheap, and a multiple of eight.
const BLOCK: usize = 32 << 10;

/// Blobs whose seeds have this upper half share seven of eight blocks, so that one is a base for the delta of another.
pub const SIMILAR_SEEDS: u64 = 0xde17_a5ed << 32;

/// A blob. Its seed and its size determine its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Blob {
    pub digest: Digest,
    pub seed: u64,
    /// Length in bytes.
    pub size: u64,
}

impl Blob {
    /// The blob with this seed and size. Computes its digest.
    #[must_use]
    pub fn new(seed: u64, size: u64) -> Self {
        let mut hasher = Hasher::new(Algorithm::Sha256);
        chunks(seed, 0..size).for_each(|chunk| hasher.update(&chunk));
        Self { digest: hasher.finish(), seed, size }
    }

    /// A part of the content, in chunks. The part beyond the end is omitted.
    pub fn chunks(self, range: Range<u64>) -> impl Iterator<Item = Bytes> + Send + Sync + 'static {
        chunks(self.seed, range.start..range.end.min(self.size))
    }

    /// Starts a comparison of received bytes that begin at offset `from`.
    #[must_use]
    pub fn compare(self, from: u64) -> Comparison {
        Comparison { blob: self, at: from, block: None, first_difference: None }
    }
}

/// Compares received bytes with the expected ones.
#[derive(Clone, Debug)]
pub struct Comparison {
    blob: Blob,
    at: u64,
    /// The latest generated block, with its number.
    block: Option<(u64, Box<[u8]>)>,
    first_difference: Option<u64>,
}

impl Comparison {
    /// Adds the next received bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.first_difference.is_none() {
            let (number, skipped) = (self.at / BLOCK as u64, self.at as usize % BLOCK);
            let left = self.blob.size.saturating_sub(self.at);
            let length = bytes.len().min(BLOCK - skipped).min(usize::try_from(left).unwrap_or(usize::MAX));
            if length == 0 {
                // There are more bytes than the blob has.
                self.first_difference = Some(self.at);
                return;
            }
            if self.block.as_ref().is_none_or(|(generated, _)| *generated != number) {
                self.block = Some((number, block(self.blob.seed, number)));
            }
            let Some((_, generated)) = &self.block else { return };
            let expected = &generated[skipped..skipped + length];
            // Comparing whole slices is much faster than finding the position.
            if *expected != bytes[..length] {
                let offset = expected.iter().zip(bytes).position(|(expected, received)| expected != received);
                self.first_difference = offset.map(|offset| self.at + offset as u64);
            }
            self.at += length as u64;
            bytes = &bytes[length..];
        }
    }

    /// Offset of the first wrong byte in the blob.
    #[must_use]
    pub fn first_difference(&self) -> Option<u64> {
        self.first_difference
    }
}

fn chunks(seed: u64, range: Range<u64>) -> impl Iterator<Item = Bytes> + Send + Sync + 'static {
    let size = BLOCK as u64;
    let numbers = range.start / size..range.end.max(range.start).div_ceil(size);
    numbers.map(move |number| {
        let within = |offset: u64| (offset.saturating_sub(number * size)).min(size) as usize;
        Bytes::from(block(seed, number)).slice(within(range.start)..within(range.end))
    })
}

/// A block of content: cheap to generate, and different from all others except those of [`SIMILAR_SEEDS`].
fn block(seed: u64, number: u64) -> Box<[u8]> {
    let mut bytes = vec![0; BLOCK];
    let seed = if seed >> 32 == SIMILAR_SEEDS >> 32 && !number.is_multiple_of(8) { SIMILAR_SEEDS } else { seed };
    let mut state = mix_bits(seed ^ mix_bits(number)) | 1;
    for word in bytes.as_chunks_mut::<8>().0 {
        state = next_word(state);
        *word = state.to_le_bytes();
    }
    bytes.into_boxed_slice()
}

fn next_word(mut word: u64) -> u64 {
    word ^= word << 13;
    word ^= word >> 7;
    word ^ (word << 17)
}

/// Whether the bytes contain a part of any generated blob. Each word of a block determines the next one, so the search
/// needs no seeds, and finds every part of 32 bytes or more.
#[must_use]
pub fn contains_generated(bytes: &[u8]) -> bool {
    let (mut first, mut second) = (0_u64, 0_u64);
    bytes.iter().any(|byte| {
        (first, second) = ((first >> 8) | (second << 56), (second >> 8) | (u64::from(*byte) << 56));
        first != 0 && next_word(first) == second
    })
}

/// Distributes similar numbers over all 64 bits (the finalizer of SplitMix64).
#[must_use]
pub fn mix_bits(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::{BLOCK, Blob, contains_generated};

    fn content(blob: Blob) -> Vec<u8> {
        blob.chunks(0..blob.size).flatten().collect()
    }

    #[test]
    fn a_range_equals_the_same_range_of_the_whole_blob() {
        let blob = Blob::new(7, 3 * BLOCK as u64 + 5);
        let bytes = content(blob);
        assert_eq!(bytes.len() as u64, blob.size);
        assert_eq!(portolan_oci::Digest::sha256_of(&bytes), blob.digest);
        for range in [0..0, 0..1, 5..BLOCK as u64 + 1, BLOCK as u64..2 * BLOCK as u64, 90_000..blob.size + 9] {
            let part: Vec<u8> = blob.chunks(range.clone()).flatten().collect();
            let end = range.end.min(blob.size);
            assert_eq!(part, bytes[range.start as usize..end as usize], "{range:?}");
        }
    }

    #[test]
    fn seeds_sizes_and_blocks_have_different_content() {
        let (a, b, c) = (Blob::new(1, 70_000), Blob::new(2, 70_000), Blob::new(1, 70_001));
        assert!(a.digest != b.digest && a.digest != c.digest);
        let bytes = content(a);
        assert_ne!(bytes[..BLOCK], bytes[BLOCK..2 * BLOCK]);
    }

    #[test]
    fn a_wrong_byte_is_located_for_any_chunk_size() {
        let blob = Blob::new(3, 2 * BLOCK as u64 + 100);
        for (from, wrong) in [(0, None), (0, Some(0)), (100, Some(BLOCK)), (BLOCK, Some(2 * BLOCK + 99))] {
            for step in [1, 1000, BLOCK + 1, usize::MAX] {
                let mut bytes = content(blob);
                if let Some(at) = wrong {
                    bytes[at] ^= 1;
                }
                let mut comparison = blob.compare(from as u64);
                bytes[from..].chunks(step).for_each(|chunk| comparison.update(chunk));
                assert_eq!(comparison.first_difference(), wrong.map(|at| at as u64), "from {from} by {step}");
            }
        }
    }

    #[test]
    fn any_32_bytes_of_a_blob_are_found_among_other_bytes() {
        let bytes = content(Blob::new(5, 2 * BLOCK as u64));
        let other: Vec<u8> = bytes.iter().rev().take(999).chain(&[0; 99]).chain(&[255; 99]).copied().collect();
        assert!(!contains_generated(&other));
        for part in bytes[BLOCK - 64..BLOCK + 64].windows(32) {
            assert!(contains_generated(&[&other, part, &other].concat()));
        }
    }

    #[test]
    fn a_byte_after_the_end_is_wrong() {
        let blob = Blob::new(3, 10);
        let mut comparison = blob.compare(0);
        comparison.update(&content(blob));
        assert_eq!(comparison.first_difference(), None);
        comparison.update(&[0]);
        assert_eq!(comparison.first_difference(), Some(10));
    }
}
