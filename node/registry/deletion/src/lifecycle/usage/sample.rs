//! Totals over any number of blobs with a limited amount of memory.

use portolan_oci::Digest;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Maximum number of blobs in a sample, such that the estimates are within about 2 %.
const MAX_BLOBS: usize = 200_000;

/// A value for each of many blobs. If there are too many, it keeps every second one, so that totals are estimates.
#[derive(Debug)]
pub(in crate::lifecycle) struct BlobSample<V> {
    blobs: HashMap<Digest, V>,
    limit: usize,
    /// Selects the blobs. Clients cannot predict it, so they cannot push blobs that are never counted.
    selection: RandomState,
    halvings: u32,
}

impl<V> Default for BlobSample<V> {
    fn default() -> Self {
        Self::new(MAX_BLOBS)
    }
}

impl<V> BlobSample<V> {
    fn new(limit: usize) -> Self {
        Self { blobs: HashMap::new(), limit, selection: RandomState::new(), halvings: 0 }
    }

    fn selects(&self, digest: &Digest) -> bool {
        self.selection.hash_one(digest).trailing_zeros() >= self.halvings
    }

    /// Returns the value of a blob; `None` if the blob is not in the sample.
    pub(in crate::lifecycle) fn entry(&mut self, digest: &Digest) -> Option<&mut V>
    where
        V: Default,
    {
        while self.selects(digest) && self.blobs.len() >= self.limit && !self.blobs.contains_key(digest) {
            self.halvings += 1;
            let mut blobs = std::mem::take(&mut self.blobs);
            blobs.retain(|digest, _| self.selects(digest));
            self.blobs = blobs;
        }
        if self.selects(digest) { Some(self.blobs.entry(*digest).or_default()) } else { None }
    }

    /// Returns the blobs in the sample.
    pub(in crate::lifecycle) fn iter(&self) -> impl Iterator<Item = (&Digest, &V)> {
        self.blobs.iter()
    }

    /// Whether the sample does not have all blobs.
    pub(in crate::lifecycle) const fn is_estimate(&self) -> bool {
        self.halvings > 0
    }

    /// Estimates the total of all blobs from that of the sample.
    pub(in crate::lifecycle) fn estimate(&self, total: u64) -> u64 {
        total.saturating_mul(1_u64.checked_shl(self.halvings).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BlobSample, Digest};

    #[test]
    fn totals_are_exact_for_few_blobs_and_estimated_for_many() {
        for (blobs, limit, tolerance) in [(1_000_u64, 1_000, 0), (100_000, 4_096, 15_000)] {
            let mut sample: BlobSample<u64> = BlobSample::new(limit);
            // Each blob occurs twice.
            for blob in (0..blobs).chain(0..blobs) {
                if let Some(size) = sample.entry(&Digest::sha256_of(&blob.to_be_bytes())) {
                    *size = 3;
                }
            }
            assert!(sample.iter().count() <= limit);
            assert_eq!(sample.is_estimate(), tolerance > 0);
            let total = sample.estimate(sample.iter().map(|(_, size)| *size).sum());
            assert!(total.abs_diff(3 * blobs) <= 3 * tolerance, "{total}");
        }
    }
}
