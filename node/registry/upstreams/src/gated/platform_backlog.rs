//! The memory of a resolver for the work in `other_platforms`.

use super::watch_memory::MAX_TAGS;
use crate::chores::CHORE_PAUSE;
use crate::flights::Remembered;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

/// The tags whose platforms the resolver still has to fetch. A new resolver finds them with a search.
pub(crate) struct PlatformBacklog {
    /// The tags whose images may lack platforms. The one that was requested last comes first.
    tags: Mutex<LruCache<(RepoName, Tag), ()>>,
    /// Valid until the next search is due, for one revision of the gates.
    pub(super) searched: Remembered<(), u64>,
    pub(super) refused: Remembered<(), (RepoName, Digest)>,
    pub(super) sizes: Remembered<u64, (RepoName, Digest)>,
    /// The bytes of recent platforms, which the measured use of a quota may still lack.
    pub(super) reserved: Remembered<u64, ()>,
    /// The tags that could not be completed, with the reasons.
    postponed: Mutex<BTreeMap<(RepoName, Tag), String>>,
    /// Valid until the postponed tags are tried again.
    retried: Remembered<(), ()>,
}

impl PlatformBacklog {
    pub(crate) fn new() -> Self {
        let limit = NonZeroUsize::new(MAX_TAGS).unwrap_or(NonZeroUsize::MIN);
        Self {
            tags: Mutex::new(LruCache::sparse(limit)),
            searched: Remembered::new(1),
            refused: Remembered::new(MAX_TAGS),
            sizes: Remembered::new(MAX_TAGS),
            reserved: Remembered::new(1),
            postponed: Mutex::default(),
            retried: Remembered::new(1),
        }
    }

    /// Describes the postponed tags for `upstream ls`.
    pub(crate) fn wait(&self) -> Option<String> {
        let postponed = self.postponed.lock();
        let ((repo, tag), reason) = postponed.first_key_value()?;
        Some(match postponed.len() - 1 {
            0 => format!("{repo}:{tag}: {reason}"),
            others => format!("{repo}:{tag} and {others} more: {reason}"),
        })
    }

    pub(super) fn add(&self, repo: &RepoName, tag: &Tag) {
        self.tags.lock().put((repo.clone(), tag.clone()), ());
    }

    pub(super) fn take_newest(&self) -> Option<(RepoName, Tag)> {
        self.tags.lock().pop_mru().map(|(name, ())| name)
    }

    pub(super) fn record(&self, name: (RepoName, Tag), result: Result<(), RegistryError>) {
        let mut postponed = self.postponed.lock();
        postponed.remove(&name);

        let reason = match result {
            Ok(()) => return,
            Err(RegistryError::Upstream(UpstreamError::Failed(reason))) => reason,
            Err(error) => error.to_string(),
        };
        if postponed.len() < MAX_TAGS {
            postponed.insert(name, reason);
        }
    }

    pub(super) fn retry_postponed(&self) {
        if self.retried.get(&()).is_some() {
            return;
        }

        for (repo, tag) in self.postponed.lock().keys() {
            self.add(repo, tag);
        }
        self.retried.put((), (), CHORE_PAUSE);
    }
}
