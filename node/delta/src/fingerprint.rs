//! Samples of tokens. Their content selects them, so equal tokens have the same ones at any position.

use crate::bits::word_at;
use std::collections::HashSet;

/// 2^64 divided by the golden ratio. The high bits of a product depend on all bits of the other factor.
pub(crate) const HASH_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ContentFingerprint {
    /// Of 16 bytes.
    pub(crate) hash: u64,
    pub(crate) position: usize,
}

/// Returns about one fingerprint per `spacing` bytes, and at most four times as many. Their hashes differ.
pub(crate) fn fingerprints(tokens: &[u8], spacing: usize) -> Vec<ContentFingerprint> {
    let threshold = u64::MAX / spacing as u64;
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    for (position, bytes) in tokens.windows(16).enumerate() {
        // The subtraction excludes zeros, such as the padding of a tar.
        let selector = word_at(bytes, 0).wrapping_mul(HASH_FACTOR);
        if selector.wrapping_sub(1) < threshold {
            if found.len() >= 4 * tokens.len() / spacing {
                break;
            }
            let hash = selector.wrapping_mul(HASH_FACTOR) ^ word_at(bytes, 8);
            if seen.insert(hash) {
                found.push(ContentFingerprint { hash, position });
            }
        }
    }
    found
}
