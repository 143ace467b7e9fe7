//! All policies at one moment, and the effective policy of a repository.

use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::key;
use crate::limits;
use crate::policy::{Policy, PolicyRow, RepoPrefix};
use crate::view::{View, ViewError};
use portolan_oci::RepoName;
use std::sync::Arc;

/// Policies by prefix, in lexical order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies(Arc<[(RepoPrefix, PolicyRow)]>);

impl Policies {
    /// Reads all policies.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(view: &dyn View) -> Result<Self, ViewError> {
        let cache = view.policy_cache();
        if let Some(rows) = cache.get() {
            return Ok(Self(Arc::clone(rows)));
        }
        let prefix = key::policies();
        let mut found = Vec::new();
        for (key, value) in view.scan(Family::Repos, &prefix, None, limits::POLICIES)? {
            let text = std::str::from_utf8(&key[prefix.len()..]).ok().and_then(|text| RepoPrefix::parse(text).ok());
            let name = text.ok_or_else(|| corrupt(Family::Repos, &key, "the key does not end in a prefix"))?;
            found.push((name, decode(Family::Repos, &key, &value)?));
        }
        Ok(Self(Arc::clone(cache.get_or_init(|| found.into()))))
    }

    /// Returns the prefixes with their policies, in lexical order.
    pub fn iter(&self) -> impl Iterator<Item = (&RepoPrefix, &PolicyRow)> {
        self.0.iter().map(|(prefix, row)| (prefix, row))
    }

    /// Whether no prefix has a policy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the effective policy of a repository.
    #[must_use]
    pub fn of(&self, name: &RepoName) -> Policy {
        self.inherit(name.as_str())
    }

    /// Merges the policies at and above a name. The longest prefix wins.
    fn inherit(&self, name: &str) -> Policy {
        let ends = [0].into_iter().chain(name.match_indices('/').map(|(end, _)| end)).chain([name.len()]);
        let find = |end: usize| self.0.binary_search_by_key(&&name[..end], |(prefix, _)| prefix.as_str()).ok();
        let mut policy = Policy::default();
        for (_, row) in ends.filter_map(find).map(|at| &self.0[at]) {
            policy.regions = row.regions.clone().unwrap_or(policy.regions);
            policy.copies = row.copies.unwrap_or(policy.copies);
            policy.ack = row.ack.or(policy.ack);
            policy.tag_reads = row.tag_reads.unwrap_or(policy.tag_reads);
            policy.partition = row.partition.or(policy.partition);
            policy.blob_checks = row.blob_checks.or(policy.blob_checks);
        }
        policy
    }

    /// Returns the effective policy of repositories directly below a prefix.
    #[must_use]
    pub fn below(&self, prefix: &RepoPrefix) -> Policy {
        self.inherit(prefix.as_str())
    }

    /// Returns all policies after a change of one prefix.
    #[must_use]
    pub fn with(&self, prefix: &RepoPrefix, row: &PolicyRow) -> Self {
        let mut rows = self.0.to_vec();
        rows.retain(|(known, _)| known != prefix);
        rows.push((prefix.clone(), row.clone()));
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self(rows.into())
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
            found.push((prefix, decode(Family::Repos, key, &value)?));
        }
    }
    Ok(Policies(found.into()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Family, Policies, Policy, PolicyRow, RepoPrefix, effective, for_all, key};
    use crate::codec::encode;
    use crate::memory::MemoryState;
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
        let policies = Policies(rows.into());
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
