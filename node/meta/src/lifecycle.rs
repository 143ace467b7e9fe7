//! All lifecycle settings at one moment, and the effective settings of a repository. They are inherited field by field:
//! the longest prefix that covers the repository and sets the field wins.

use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::key;
use crate::level::{FLEETS, level};
use crate::limits;
use crate::policy::RepoPrefix;
use crate::query::clock_ms;
use crate::row::{LifecycleRow, RetentionAge, RetentionKeep, RetentionRule};
use crate::tag_pattern::TagPattern;
use crate::upstream::{UpstreamRow, selects, upstream_of, upstreams};
use crate::view::{View, ViewError};
use portolan_oci::RepoName;

/// Effective lifecycle settings of a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lifecycle {
    /// Rules that delete images and tags.
    pub retention: Vec<RetentionRule>,
    /// Tags that can never point to another image.
    pub immutable: Option<TagPattern>,
    /// How long deleted images and tags can be restored, in milliseconds.
    pub restore_ms: u64,
    /// The prefix whose quota applies, and the quota in bytes. Shorter prefixes do not count the repository.
    pub quota: Option<(RepoPrefix, u64)>,
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self { retention: Vec::new(), immutable: None, restore_ms: limits::RESTORE_MS, quota: None }
    }
}

/// Lifecycle settings by prefix, in lexical order, and the upstreams whose rules are among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lifecycles(Vec<(RepoPrefix, LifecycleRow)>, Vec<KeptTags>);

/// The tags that an upstream never evicts. They depend on the name of the repository, so no prefix can have their rules.
#[derive(Clone, Debug, PartialEq, Eq)]
struct KeptTags {
    prefix: RepoPrefix,
    /// Globs of `--only`, each list with its tags.
    selections: Vec<(Vec<String>, Option<TagPattern>)>,
}

impl KeptTags {
    /// A site keeps its selection, and its former ones for `--keep`. Below level 5, `--only` does not count.
    fn of(view: &dyn View, upstream: &UpstreamRow) -> Result<Self, ViewError> {
        let mut selections = Vec::new();
        if let Some(follow) = upstream.follow.as_ref().filter(|_| evicts(upstream)) {
            let only = if level(view)? >= FLEETS { upstream.only.clone() } else { Vec::new() };
            selections.push((only, follow.tags.clone()));

            let recent = follow.recent_selections(upstream.keep_ms, clock_ms(view)?);
            selections.extend(recent.map(|former| (former.only.clone(), former.tags.clone())));
        }
        Ok(Self { prefix: upstream.prefix.clone(), selections })
    }

    fn rules(&self, name: &RepoName) -> impl Iterator<Item = RetentionRule> {
        let selecting = self.selections.iter().filter(|(only, _)| selects(&self.prefix, only, name));
        let patterns = selecting.filter_map(|(_, tags)| tags.clone().or(TagPattern::parse("*").ok()));
        patterns.map(|tags| RetentionRule::Keep { tags, what: RetentionKeep::Always })
    }
}

/// In a migration, and while the upstream fails, nothing expires.
const fn evicts(upstream: &UpstreamRow) -> bool {
    !upstream.migrates && !upstream.is_ending && upstream.trouble.is_none()
}

impl Lifecycles {
    /// Reads the settings of all prefixes.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(view: &dyn View) -> Result<Self, ViewError> {
        Self::scan(view, &key::deletion::lifecycles())
    }

    /// Reads the settings of a prefix, and of those above and below it.
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn around(view: &dyn View, prefix: &RepoPrefix) -> Result<Self, ViewError> {
        let Self(mut rows, _) = Self::of_prefixes(view, prefix.with_ancestors())?;
        let mut start = key::deletion::lifecycle(prefix);
        start.extend(prefix.parent().map(|_| b'/'));
        let Self(longer, _) = Self::scan(view, &start)?;
        rows.extend(longer.into_iter().filter(|(other, _)| other != prefix));
        Ok(Self(rows, Vec::new()))
    }

    /// Reads the settings of some prefixes, which must be in lexical order.
    fn of_prefixes(view: &dyn View, prefixes: Vec<RepoPrefix>) -> Result<Self, ViewError> {
        let keys: Vec<Vec<u8>> = prefixes.iter().map(key::deletion::lifecycle).collect();
        let mut found = Vec::new();
        for ((prefix, key), value) in prefixes.into_iter().zip(&keys).zip(view.multi_get(Family::Repos, &keys)?) {
            if let Some(value) = value {
                found.push((prefix, decode(Family::Repos, key, &value)?));
            }
        }
        Ok(Self(found, Vec::new()))
    }

    /// Reads the settings whose keys begin with `start`.
    fn scan(view: &dyn View, start: &[u8]) -> Result<Self, ViewError> {
        let prefix = key::deletion::lifecycles();
        let mut found = Vec::new();
        for (key, value) in view.scan(Family::Repos, start, None, limits::LIFECYCLES)? {
            let text = std::str::from_utf8(&key[prefix.len()..]).ok().and_then(|text| RepoPrefix::parse(text).ok());
            let name = text.ok_or_else(|| corrupt(Family::Repos, &key, "the key does not end in a prefix"))?;
            found.push((name, decode(Family::Repos, &key, &value)?));
        }
        Ok(Self(found, Vec::new()))
    }

    /// Returns the prefixes with their own settings, in lexical order.
    pub fn iter(&self) -> impl Iterator<Item = (&RepoPrefix, &LifecycleRow)> {
        self.0.iter().map(|(prefix, row)| (prefix, row))
    }

    /// Returns the effective settings of a repository.
    #[must_use]
    pub fn of(&self, name: &RepoName) -> Lifecycle {
        let mut effective = self.inherit(&RepoPrefix::covering(name));
        if let Some(kept) = self.1.iter().rfind(|kept| kept.prefix.covers(name)) {
            effective.retention.extend(kept.rules(name));
        }
        effective
    }

    /// Returns the effective settings of repositories directly below a prefix.
    #[must_use]
    pub fn below(&self, prefix: &RepoPrefix) -> Lifecycle {
        self.inherit(&prefix.with_ancestors())
    }

    /// Merges the settings of these prefixes. They are in the order of their length, and the longest one wins.
    fn inherit(&self, covering: &[RepoPrefix]) -> Lifecycle {
        let mut effective = Lifecycle::default();
        let position = |wanted: &RepoPrefix| self.0.binary_search_by(|(prefix, _)| prefix.cmp(wanted)).ok();
        for (prefix, row) in covering.iter().filter_map(position).map(|at| &self.0[at]) {
            effective.retention = row.retention.clone().unwrap_or(effective.retention);
            effective.immutable = row.immutable.clone().or(effective.immutable);
            effective.restore_ms = row.restore_ms.unwrap_or(effective.restore_ms);
            effective.quota = row.quota_bytes.map(|bytes| (prefix.clone(), bytes)).or(effective.quota);
        }
        effective
    }

    /// Returns all settings after a change of one prefix.
    #[must_use]
    pub fn with(&self, prefix: &RepoPrefix, row: &LifecycleRow) -> Self {
        let mut rows = self.0.clone();
        rows.retain(|(known, _)| known != prefix);
        if !row.is_empty() {
            rows.push((prefix.clone(), row.clone()));
        }
        rows.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self(rows, self.1.clone())
    }

    /// [`Self::read`], with the rules of upstreams in place of those that operators have set.
    ///
    /// # Errors
    /// See [`ViewError`].
    pub fn with_upstreams(view: &dyn View) -> Result<Self, ViewError> {
        upstreams(view)?.iter().try_fold(Self::read(view)?, |all, upstream| all.with_upstream(view, upstream))
    }

    /// Eviction is retention without a restore window.
    fn with_upstream(mut self, view: &dyn View, upstream: &UpstreamRow) -> Result<Self, ViewError> {
        let mut own =
            self.iter().find(|(prefix, _)| **prefix == upstream.prefix).map(|(_, row)| row.clone()).unwrap_or_default();
        self.0
            .iter_mut()
            .filter(|(prefix, _)| upstream.prefix.contains(prefix))
            .for_each(|(_, row)| row.retention = None);
        let rules = own.retention.insert(Vec::new());
        if evicts(upstream) {
            let ms = upstream.keep_ms;
            rules.extend(TagPattern::parse("*").map(|tags| RetentionRule::Expire {
                tags,
                after: RetentionAge::Unused,
                ms,
            }));
            rules.push(RetentionRule::Untagged { ms });
            own.restore_ms = Some(0);
        }
        self.1.push(KeptTags::of(view, upstream)?);
        Ok(self.with(&upstream.prefix, &own))
    }
}

/// Returns the effective settings of a repository. Reads only the prefixes that cover it, in one batch.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn effective(view: &dyn View, name: &RepoName) -> Result<Lifecycle, ViewError> {
    let covering = Lifecycles::of_prefixes(view, RepoPrefix::covering(name))?;
    let all = upstream_of(view, name)?.iter().try_fold(covering, |all, upstream| all.with_upstream(view, upstream))?;
    Ok(all.of(name))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Family, Lifecycle, LifecycleRow, Lifecycles, RepoPrefix, RetentionRule, TagPattern, effective, key};
    use crate::codec::encode;
    use crate::memory::MemoryState;

    fn prefix(text: &str) -> RepoPrefix {
        RepoPrefix::parse(text).unwrap()
    }

    #[test]
    fn each_field_comes_from_the_longest_prefix_that_sets_it() {
        let rules = vec![RetentionRule::Untagged { ms: 1 }];
        let releases = TagPattern::parse("v*").unwrap();
        let rows = [
            ("", LifecycleRow { retention: Some(rules.clone()), quota_bytes: Some(9), ..LifecycleRow::default() }),
            (
                "team",
                LifecycleRow { immutable: Some(releases.clone()), restore_ms: Some(5), ..LifecycleRow::default() },
            ),
            ("team/ci", LifecycleRow { retention: Some(Vec::new()), quota_bytes: Some(3), ..LifecycleRow::default() }),
        ];
        let settings = rows.iter().fold(Lifecycles::default(), |all, (text, row)| all.with(&prefix(text), row));
        let of = |name: &str| settings.of(&name.parse().unwrap());
        let root = Lifecycle { retention: rules, quota: Some((prefix(""), 9)), ..Lifecycle::default() };
        assert_eq!(of("other"), root);
        let team = Lifecycle { immutable: Some(releases), restore_ms: 5, ..root };
        assert_eq!(of("team/app"), team);
        assert_eq!(settings.below(&prefix("team")), team);
        // An empty list of rules ends the inherited ones, and a quota replaces that of the shorter prefix.
        assert_eq!(of("team/ci/job"), Lifecycle { retention: Vec::new(), quota: Some((prefix("team/ci"), 3)), ..team });
    }

    #[test]
    fn a_change_replaces_the_settings_of_its_prefix_only() {
        let row = |restore_ms| LifecycleRow { restore_ms: Some(restore_ms), ..LifecycleRow::default() };
        let settings = Lifecycles::default().with(&prefix("b"), &row(1)).with(&prefix("a"), &row(2));
        let found = |settings: &Lifecycles| {
            settings.iter().map(|(prefix, row)| (prefix.to_string(), row.restore_ms)).collect::<Vec<_>>()
        };
        assert_eq!(found(&settings), [("a".to_owned(), Some(2)), ("b".to_owned(), Some(1))]);
        assert_eq!(found(&settings.with(&prefix("a"), &row(3)))[0], ("a".to_owned(), Some(3)));
        assert_eq!(found(&settings.with(&prefix("a"), &LifecycleRow::default())), [("b".to_owned(), Some(1))]);
    }

    #[test]
    fn effective_returns_the_same_settings_as_a_lookup_in_all_of_them() {
        let mut state = MemoryState::new();
        for (restore_ms, text) in (1..).zip(["", "a", "a-b", "a.b/c", "a/b", "a/b/c/d", "a/bc", "b"]) {
            let row = LifecycleRow { restore_ms: Some(restore_ms), ..LifecycleRow::default() };
            state.put(Family::Repos, key::deletion::lifecycle(&prefix(text)), encode(&row));
        }
        for name in ["a", "a/b", "a/b/c", "a/b/c/d/e", "a/bc", "a/bd", "a-b/x", "a.b", "a.b/c/d", "b/a", "c"] {
            let name = name.parse().unwrap();
            assert_eq!(effective(&state, &name).unwrap(), Lifecycles::read(&state).unwrap().of(&name), "{name}");
        }
        let around = Lifecycles::around(&state, &prefix("a/b")).unwrap();
        assert_eq!(around.iter().map(|(prefix, _)| prefix.as_str()).collect::<Vec<_>>(), ["", "a", "a/b", "a/b/c/d"]);
        assert_eq!(Lifecycles::around(&state, &prefix("")).unwrap(), Lifecycles::read(&state).unwrap());
        assert_eq!(effective(&MemoryState::new(), &"a".parse().unwrap()).unwrap(), Lifecycle::default());
    }
}
