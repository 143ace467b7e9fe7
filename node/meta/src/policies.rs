//! Reads all policies, or the effective policy of a repository.

use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::key;
use crate::limits;
use crate::policy::{Policy, RepoPrefix};
pub use crate::policy_table::Policies;
use crate::policy_table::PolicyEntry;
use crate::view::{PolicyCache, View, ViewError};
use portolan_oci::RepoName;
use std::sync::{Arc, OnceLock};

impl PolicyEntry {
    fn decode(key: &[u8], value: &[u8]) -> Result<Self, ViewError> {
        let prefix = prefix_in(key).ok_or_else(|| corrupt(Family::Repos, key, "the key does not end in a prefix"))?;
        Ok(Self { prefix, row: decode(Family::Repos, key, value)? })
    }
}

fn prefix_in(key: &[u8]) -> Option<RepoPrefix> {
    RepoPrefix::parse(std::str::from_utf8(&key[key::policies().len()..]).ok()?).ok()
}

impl Policies {
    /// Reads all policies.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(view: &dyn View) -> Result<Self, ViewError> {
        let cache = view.policy_cache();
        if let Some(known) = cache.get() {
            return Ok(known.clone());
        }

        let mut entries = Vec::new();
        for (key, value) in view.scan(Family::Repos, &key::policies(), None, limits::POLICIES)? {
            entries.push(Arc::new(PolicyEntry::decode(&key, &value)?));
        }
        Ok(cache.get_or_init(|| Self::new(entries)).clone())
    }

    /// Returns the cache for the state after a write of one policy; `None` stands for its removal. The cache is empty
    /// if the row is invalid, so that the next read reports that.
    #[must_use]
    pub fn cache_after(before: &PolicyCache, key: &[u8], value: Option<&[u8]>) -> PolicyCache {
        let changed = before.get().and_then(|policies| {
            let entry = value.map(|value| PolicyEntry::decode(key, value)).transpose().ok()?;
            Some(policies.replaced(&prefix_in(key)?, entry))
        });
        Arc::new(changed.map_or_else(OnceLock::new, OnceLock::from))
    }
}

/// Returns the effective policy of a repository. Reads only the prefixes that cover it.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn effective(view: &dyn View, name: &RepoName) -> Result<Policy, ViewError> {
    Ok(of_prefixes(view, RepoPrefix::covering(name))?.of(name))
}

/// Returns the effective policy of repositories that no prefix but the empty one covers.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn for_all(view: &dyn View) -> Result<Policy, ViewError> {
    below(view, &RepoPrefix::default())
}

/// Returns the effective policy of repositories directly below a prefix.
pub(crate) fn below(view: &dyn View, prefix: &RepoPrefix) -> Result<Policy, ViewError> {
    Ok(of_prefixes(view, prefix.with_ancestors())?.below(prefix))
}

/// Reads the policies of some prefixes, which must be in lexical order.
fn of_prefixes(view: &dyn View, prefixes: Vec<RepoPrefix>) -> Result<Policies, ViewError> {
    let keys: Vec<Vec<u8>> = prefixes.iter().map(key::policy).collect();
    let mut found = Vec::new();
    for ((prefix, key), value) in prefixes.into_iter().zip(&keys).zip(view.multi_get(Family::Repos, &keys)?) {
        if let Some(value) = value {
            found.push(Arc::new(PolicyEntry { prefix, row: decode(Family::Repos, key, &value)? }));
        }
    }
    Ok(Policies::new(found))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Family, Policies, Policy, RepoPrefix, effective, for_all, key};
    use crate::codec::encode;
    use crate::memory::MemoryState;
    use crate::policy::PolicyRow;
    use crate::policy::{PartitionContract, TagReads};
    use crate::row::AckPolicy;

    #[test]
    fn each_field_comes_from_the_longest_prefix_that_sets_it() {
        let ack = AckPolicy { regions: 2, copies: 1 };
        let rows = [
            ("", PolicyRow { copies: Some(3), partition: Some(PartitionContract::Fail), ..PolicyRow::default() }),
            ("team", PolicyRow { ack: Some(ack), copies: Some(1), ..PolicyRow::default() }),
            ("team/prod", PolicyRow { tag_reads: Some(TagReads::Bounded { ms: 5 }), ..PolicyRow::default() }),
        ];
        let rows = rows.map(|(prefix, row)| (RepoPrefix::parse(prefix).unwrap(), row));
        let policies = rows.iter().fold(Policies::default(), |all, (prefix, row)| all.with(prefix, row));
        let of = |name: &str| policies.of(&name.parse().unwrap());
        let root = Policy { copies: 3, partition: Some(PartitionContract::Fail), ..Policy::default() };
        assert_eq!(of("other"), root);
        let team = Policy { copies: 1, ack: Some(ack), ..root };
        assert_eq!(of("team/test"), team);
        assert_eq!(of("team/prod/app"), Policy { tag_reads: TagReads::Bounded { ms: 5 }, ..team });
    }

    #[test]
    fn effective_returns_the_same_policy_as_a_lookup_in_all_policies() {
        let mut state = MemoryState::new();
        for (copies, prefix) in (1..).zip(["", "a", "a-b", "a.b/c", "a/b", "a/b/c/d", "a/bc", "b"]) {
            let row = PolicyRow { copies: Some(copies), ..PolicyRow::default() };
            state.put(Family::Repos, key::policy(&RepoPrefix::parse(prefix).unwrap()), encode(&row));
        }
        for name in ["a", "a/b", "a/b/c", "a/b/c/d", "a/b/c/d/e", "a/bc", "a/bd", "a-b/x", "a.b", "a.b/c/d", "b/a", "c"]
        {
            let name = name.parse().unwrap();
            assert_eq!(effective(&state, &name).unwrap(), Policies::read(&state).unwrap().of(&name), "{name}");
        }
        assert_eq!(for_all(&state).unwrap(), Policy { copies: 1, ..Policy::default() });
        assert_eq!(for_all(&MemoryState::new()).unwrap(), Policy::default());
    }
}
