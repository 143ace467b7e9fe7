//! Keeps the surplus copies that clients pull, so that a region fetches them only once.

use crate::config::ReplicationConfig;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_store::{Blobs, StoreError};
use portolan_units::time::now_ms;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;

/// The file is written again when a time in it is this much out of date, and for a new copy.
const SAVED_WITHIN_MS: u64 = 600_000;
/// Maximum space that stays free beyond the reserve, for the writes until the next round.
const MAX_HEADROOM_BYTES: u64 = 4 << 30;

/// The last pulls of blobs at this node. It records all, because a copy becomes known as surplus only after its pull.
pub(crate) struct PulledCopies {
    blobs: Arc<Blobs>,
    keep_ms: u64,
    pulls: Mutex<LruCache<Digest, u64>>,
    saved: Mutex<HashMap<Digest, u64>>,
}

impl PulledCopies {
    pub(crate) fn open(config: &ReplicationConfig, blobs: &Arc<Blobs>) -> Self {
        let mut pulls = LruCache::sparse(NonZeroUsize::new(config.max_planned).unwrap_or(NonZeroUsize::MIN));
        let saved = blobs.saved_pulls();
        for (digest, at_ms) in saved.iter().rev() {
            pulls.put(*digest, *at_ms);
        }
        Self {
            blobs: Arc::clone(blobs),
            keep_ms: config.pulled_keep_ms,
            pulls: Mutex::new(pulls),
            saved: Mutex::new(saved.into_iter().collect()),
        }
    }

    pub(crate) fn note(&self, digest: &Digest) {
        self.pulls.lock().put(*digest, now_ms());
    }

    /// Returns, for each of these surplus copies that was pulled recently, whether there is room for it. Blocks.
    pub(crate) fn judge(&self, surplus: Vec<(Digest, u64)>) -> Result<HashMap<Digest, bool>, StoreError> {
        let since_ms = now_ms().saturating_sub(self.keep_ms);
        let with_time = |(digest, size)| {
            Some((digest, size, self.pulls.lock().peek(&digest).copied().filter(|at_ms| *at_ms > since_ms)?))
        };
        let mut pulled: Vec<(Digest, u64, u64)> = surplus.into_iter().filter_map(with_time).collect();
        pulled.sort_unstable_by_key(|(_, _, at_ms)| Reverse(*at_ms));
        self.save(pulled.iter().map(|(digest, _, at_ms)| (*digest, *at_ms)).collect());
        let limit = self.blobs.pulled_limit_bytes()?;
        let usable = self.blobs.free_bytes()? + pulled.iter().map(|(_, size, _)| size).sum::<u64>();
        let kept_free = self.blobs.reserve_bytes().saturating_add(MAX_HEADROOM_BYTES.min(limit / 4));
        let mut room = limit.min(usable.saturating_sub(kept_free));
        Ok(pulled
            .into_iter()
            .map(|(digest, size, _)| (digest, room.checked_sub(size).map(|left| room = left).is_some()))
            .collect())
    }

    fn save(&self, times: Vec<(Digest, u64)>) {
        let mut saved = self.saved.lock();
        if times
            .iter()
            .all(|(digest, at_ms)| saved.get(digest).is_some_and(|saved| saved.abs_diff(*at_ms) < SAVED_WITHIN_MS))
        {
            return;
        }
        match self.blobs.save_pulls(&times) {
            Ok(()) => *saved = times.into_iter().collect(),
            Err(error) => tracing::warn!(%error, "cannot save the times of pulls"),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Blobs, Digest, PulledCopies, ReplicationConfig, now_ms};
    use portolan_store::StoreConfig;

    #[test]
    fn the_latest_pulls_stay_within_the_limit_and_the_reserve_also_after_a_restart() {
        let (folder, digests) = (tempfile::tempdir().unwrap(), [0, 1, 2, 3, 4].map(|seed| Digest::sha256_of(&[seed])));
        let open = |reserve_bytes| {
            let config = StoreConfig { cache_bytes: Some(250), reserve_bytes, ..StoreConfig::default() };
            PulledCopies::open(&ReplicationConfig::default(), &Blobs::open(folder.path(), &config).unwrap())
        };
        let judge = |copies: PulledCopies| {
            let verdicts = copies.judge(digests.map(|digest| (digest, 100)).into()).unwrap();
            digests.map(|digest| verdicts.get(&digest).copied())
        };
        let copies = open(0);
        for (digest, days) in digests.into_iter().zip([1, 6, 2, 8]) {
            copies.pulls.lock().put(digest, now_ms() - days * 86_400_000);
        }
        let expected = [Some(true), Some(false), Some(true), None, None];
        assert_eq!((judge(copies), judge(open(0))), (expected, expected));
        assert_eq!(judge(open(1 << 60))[..3], [Some(false); 3]);
    }
}
