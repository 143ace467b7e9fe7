//! The manifests that a client has pushed or pulled. It uses them to pull by digest, to move tags and to attach
//! artifacts.

use crate::run_content::Manifest;
use rand::RngExt;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum number of manifests. The oldest one is dropped first.
const MAX_MANIFESTS: usize = 48;

/// Number of manifests among which [`Memory::choose_recent`] chooses.
const RECENT: usize = 6;

/// A manifest in a repository.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) repo: String,
    pub(super) manifest: Arc<Manifest>,
}

/// A manifest that a client has sent, with any outcome.
pub(super) struct SentManifest {
    pub(super) repo: String,
    pub(super) digest: String,
}

/// Manifests that existed when the client last saw them.
#[derive(Default)]
pub(super) struct Memory(VecDeque<Known>);

impl Memory {
    pub(super) fn remember(&mut self, repo: &str, manifest: &Arc<Manifest>) {
        if self.0.iter().any(|known| known.repo == repo && known.manifest.digest == manifest.digest) {
            return;
        }
        if self.0.len() == MAX_MANIFESTS {
            self.0.pop_front();
        }
        self.0.push_back(Known { repo: repo.to_owned(), manifest: Arc::clone(manifest) });
    }

    pub(super) fn forget(&mut self, known: &Known) {
        self.0.retain(|other| other.repo != known.repo || other.manifest.digest != known.manifest.digest);
    }

    /// A random one of the latest manifests that pass the test.
    pub(super) fn choose_recent(&self, rng: &mut impl RngExt, test: impl Fn(&Known) -> bool) -> Option<Known> {
        let candidates: Vec<_> = self.0.iter().rev().filter(|known| test(known)).take(RECENT).collect();
        let random = rng.random_range(0..RECENT);
        (!candidates.is_empty()).then(|| candidates[random % candidates.len()].clone())
    }

    /// A random manifest that passes the test.
    pub(super) fn choose(&self, rng: &mut impl RngExt, test: impl Fn(&Manifest) -> bool) -> Option<Known> {
        let candidates: Vec<_> = self.0.iter().filter(|known| test(&known.manifest)).collect();
        // The random number is drawn in any case, so that later choices do not depend on the result.
        let random = rng.random_range(0..MAX_MANIFESTS);
        (!candidates.is_empty()).then(|| candidates[random % candidates.len()].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_MANIFESTS, Memory, RECENT};
    use crate::run_content::{Manifest, Parts};
    use portolan_test_kit::content::Blob;
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use std::sync::Arc;

    #[test]
    fn the_oldest_manifest_is_dropped_first_and_forgotten_ones_are_gone() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut memory = Memory::default();
        let manifests: Vec<_> = (0..=MAX_MANIFESTS as u64)
            .map(|number| {
                let parts = Parts::Image { config: Blob::new(number, 1), layers: Vec::new() };
                Arc::new(Manifest::new(number.to_string(), parts))
            })
            .collect();
        manifests.iter().chain(&manifests[5..]).for_each(|manifest| memory.remember("r", manifest));
        assert!(memory.choose(&mut rng, |manifest| manifest.digest == manifests[0].digest).is_none());
        let second = memory.choose(&mut rng, |manifest| manifest.digest == manifests[1].digest);
        assert!(second.as_ref().is_some_and(|known| known.repo == "r"));
        second.iter().for_each(|known| memory.forget(known));
        assert!(memory.choose(&mut rng, |manifest| manifest.digest == manifests[1].digest).is_none());
        assert_eq!(memory.0.len(), MAX_MANIFESTS - 1);
        let latest = memory.choose_recent(&mut rng, |known| known.manifest.digest != manifests[MAX_MANIFESTS].digest);
        let position = latest.and_then(|latest| manifests.iter().position(|other| *other == latest.manifest));
        assert!(position.is_some_and(|position| (MAX_MANIFESTS - RECENT..MAX_MANIFESTS).contains(&position)));
    }
}
