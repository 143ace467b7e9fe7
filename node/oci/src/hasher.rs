//! Incremental computation of digests.

use crate::digest::{Algorithm, Digest, prefers_vectors};
use digest::common::hazmat::{SerializableState, SerializedState};
use sha2::{Digest as _, Sha256, Sha512};
use std::fmt;

/// Maximum number of blocks in a saved state: 16 PiB of SHA-256. The hash counts bits, and its counter must not
/// overflow. No real state exceeds this, so a state that does is damaged.
const MAX_BLOCKS: u128 = 1 << 48;

/// Computes a digest from pieces of content. The state can usually be saved and restored, so that an interrupted upload
/// continues without reading its first bytes again.
#[derive(Clone)]
pub struct Hasher(HashState);

#[derive(Clone)]
enum HashState {
    Sha256(Sha256),
    Sha512(Sha512),
    /// SHA-256 with vector instructions. `ring` does not expose its state.
    VectorSha256(ring::digest::Context),
}

impl Hasher {
    /// Creates the fastest hasher for this processor. It may not be [restorable](Self::is_restorable).
    #[must_use]
    pub fn new(algorithm: Algorithm) -> Self {
        if algorithm == Algorithm::Sha256 && prefers_vectors() {
            Self::with_vectors()
        } else {
            Self::restorable(algorithm)
        }
    }

    fn with_vectors() -> Self {
        Self(HashState::VectorSha256(ring::digest::Context::new(&ring::digest::SHA256)))
    }

    /// Creates a hasher whose state can be restored. Use it to hash content again, so that this happens only once.
    #[must_use]
    pub fn restorable(algorithm: Algorithm) -> Self {
        Self(match algorithm {
            Algorithm::Sha256 => HashState::Sha256(Sha256::new()),
            Algorithm::Sha512 => HashState::Sha512(Sha512::new()),
        })
    }

    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        match &self.0 {
            HashState::Sha256(_) | HashState::VectorSha256(_) => Algorithm::Sha256,
            HashState::Sha512(_) => Algorithm::Sha512,
        }
    }

    /// Whether [`Hasher::restore`] accepts the saved state.
    #[must_use]
    pub const fn is_restorable(&self) -> bool {
        !matches!(self.0, HashState::VectorSha256(_))
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            HashState::Sha256(hash) => hash.update(bytes),
            HashState::Sha512(hash) => hash.update(bytes),
            HashState::VectorSha256(hash) => hash.update(bytes),
        }
    }

    /// Returns the digest of all bytes.
    #[must_use]
    pub fn finish(self) -> Digest {
        match self.0 {
            HashState::Sha256(hash) => Digest::pad(Algorithm::Sha256, &hash.finalize()),
            HashState::Sha512(hash) => Digest::pad(Algorithm::Sha512, &hash.finalize()),
            HashState::VectorSha256(hash) => Digest::pad(Algorithm::Sha256, hash.finish().as_ref()),
        }
    }

    /// Returns the state: 104 bytes for SHA-256, 208 for SHA-512, none if it is not restorable. Only the same minor
    /// version of the `sha2` crate can read it. If [`Hasher::restore`] refuses it, hash the content again.
    #[must_use]
    pub fn save(&self) -> Vec<u8> {
        match &self.0 {
            HashState::Sha256(hash) => hash.serialize().to_vec(),
            HashState::Sha512(hash) => hash.serialize().to_vec(),
            HashState::VectorSha256(_) => Vec::new(),
        }
    }

    /// Continues from a saved state. Returns `None` if the state does not belong to the algorithm. The state is
    /// trusted: store it where only this process writes, with a checksum if the disk may be damaged. A wrong state
    /// leads to a wrong digest, but has no other effect.
    #[must_use]
    pub fn restore(algorithm: Algorithm, saved: &[u8]) -> Option<Self> {
        blocks(algorithm, saved).filter(|blocks| *blocks <= MAX_BLOCKS)?;
        Some(Self(match algorithm {
            Algorithm::Sha256 => HashState::Sha256(deserialize(saved)?),
            Algorithm::Sha512 => HashState::Sha512(deserialize(saved)?),
        }))
    }
}

/// Number of blocks in a saved state: a little-endian number after the words of the hash.
fn blocks(algorithm: Algorithm, saved: &[u8]) -> Option<u128> {
    let count = match algorithm {
        Algorithm::Sha256 => saved.get(32..40)?,
        Algorithm::Sha512 => saved.get(64..80)?,
    };
    Some(count.iter().rev().fold(0, |sum, byte| sum << 8 | u128::from(*byte)))
}

fn deserialize<T: SerializableState>(saved: &[u8]) -> Option<T> {
    let saved: &SerializedState<T> = saved.try_into().ok()?;
    T::deserialize(saved).ok()
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hasher({})", self.algorithm())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::Hasher;
    use crate::digest::{Algorithm, Digest};
    use proptest::collection::vec;
    use proptest::{prelude::any, prop_assert_eq, proptest};

    #[test]
    fn a_state_of_another_algorithm_or_length_is_refused() {
        let sha256 = Hasher::restorable(Algorithm::Sha256).save();
        let sha512 = Hasher::restorable(Algorithm::Sha512).save();
        assert_eq!((sha256.len(), sha512.len()), (104, 208));
        assert!(Hasher::restore(Algorithm::Sha512, &sha256).is_none());
        assert!(Hasher::restore(Algorithm::Sha256, &sha512).is_none());
        assert!(Hasher::restore(Algorithm::Sha256, &sha256[1..]).is_none());
        assert!(Hasher::restore(Algorithm::Sha256, &[]).is_none());
        assert!(
            Hasher::restore(Algorithm::Sha256, &[0xff; 104]).is_none(),
            "a state with an invalid buffer position must be refused"
        );
    }

    #[test]
    fn a_state_with_an_impossible_block_count_is_refused() {
        for algorithm in Algorithm::ALL {
            let mut hasher = Hasher::restorable(algorithm);
            hasher.update(&[7; 3 * 128]);
            let saved = hasher.save();
            let (words, block) = if algorithm == Algorithm::Sha256 { (32, 64) } else { (64, 128) };
            assert_eq!(
                saved[words..words + 8],
                (3 * 128 / block as u64).to_le_bytes(),
                "unexpected position of the block count"
            );
            for (bit, is_valid) in [(48, true), (49, false), (63, false)] {
                let mut saved = saved.clone();
                saved[words..words + 8].copy_from_slice(&(1u64 << bit).to_le_bytes());
                let restored = Hasher::restore(algorithm, &saved);
                assert_eq!(restored.is_some(), is_valid, "{algorithm} after 2^{bit} blocks");
                if let Some(mut hasher) = restored {
                    hasher.update(&[0; 300]);
                    assert_eq!(hasher.finish().algorithm(), algorithm);
                }
            }
        }
    }

    proptest! {
        #[test]
        fn both_implementations_of_sha256_agree(pieces in vec(vec(any::<u8>(), 0..200), 0..8)) {
            let [vectors, restorable] = [Hasher::with_vectors(), Hasher::restorable(Algorithm::Sha256)].map(|mut hasher| {
                pieces.iter().for_each(|piece| hasher.update(piece));
                assert_eq!(Hasher::restore(Algorithm::Sha256, &hasher.save()).is_some(), hasher.is_restorable());
                hasher.finish()
            });
            prop_assert_eq!(vectors, restorable);
        }

        #[test]
        fn a_resumed_hash_of_pieces_equals_the_digest_of_the_whole(
            pieces in vec(vec(any::<u8>(), 0..200), 0..8),
            pause in 0usize..8,
        ) {
            for algorithm in Algorithm::ALL {
                let mut hasher = Hasher::restorable(algorithm);
                for (index, piece) in pieces.iter().enumerate() {
                    if index == pause {
                        hasher = Hasher::restore(algorithm, &hasher.save()).unwrap();
                    }
                    hasher.update(piece);
                }
                prop_assert_eq!(hasher.algorithm(), algorithm);
                prop_assert_eq!(hasher.finish(), Digest::of(algorithm, &pieces.concat()));
            }
        }
    }
}
