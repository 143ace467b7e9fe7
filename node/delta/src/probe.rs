//! Chooses a base by content.

use crate::error::DeltaError;
use crate::fingerprint::fingerprints;
use crate::tokenizer::BlobTokenizer;
use std::collections::HashSet;
use std::io::Read;

const PROBED_PIECES: usize = 2;
const SPACING_BYTES: usize = 256;
const MIN_SHARED_PERCENT: usize = 10;

/// Fingerprints of the beginning of a blob. The default has none, and is never the best base.
#[derive(Clone, Debug, Default)]
pub struct BlobProbe {
    hashes: HashSet<u64>,
}

impl BlobProbe {
    /// Reads at most 2.25 MiB from the start of a blob. A prefix of the blob also works.
    ///
    /// Fails only with [`DeltaError::Read`].
    pub fn read(blob: impl Read) -> Result<Self, DeltaError> {
        let mut tokenizer = BlobTokenizer::new(blob);
        let mut hashes = HashSet::new();
        for _ in 0..PROBED_PIECES {
            let tokens = tokenizer.next_tokens()?.unwrap_or_default();
            hashes.extend(fingerprints(tokens, SPACING_BYTES).iter().map(|fingerprint| fingerprint.hash));
        }
        Ok(Self { hashes })
    }

    /// Returns the index of the candidate that shares most with this blob, the first of equals, or `None` if all share
    /// less than 10 %.
    pub fn best_base(&self, candidates: &[BlobProbe]) -> Option<usize> {
        let counts = candidates.iter().map(|candidate| self.hashes.intersection(&candidate.hashes).count());
        let (index, shared) = counts.enumerate().rev().max_by_key(|(_, shared)| *shared)?;
        (shared > 0 && 100 * shared >= MIN_SHARED_PERCENT * self.hashes.len()).then_some(index)
    }
}
