//! All policies at one moment, in memory. [`crate::policies`] reads them from the state.

use crate::name_ranges::NameRanges;
use crate::policy::{Policy, PolicyRow, RepoPrefix};
use portolan_oci::RepoName;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// A prefix with its own policy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PolicyEntry {
    pub(crate) prefix: RepoPrefix,
    pub(crate) row: PolicyRow,
}

/// Policies by prefix, in lexical order.
///
/// There may be thousands, and each push needs them. So clones share everything, and the policies after a change share
/// all other entries with those before it.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    entries: Arc<Vec<Arc<PolicyEntry>>>,
    placements: Arc<OnceLock<Vec<Policy>>>,
    ranges: Arc<OnceLock<NameRanges>>,
}

impl PartialEq for Policies {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries
    }
}

impl Eq for Policies {}

impl Policies {
    pub(crate) fn new(entries: Vec<Arc<PolicyEntry>>) -> Self {
        Self { entries: Arc::new(entries), ..Self::default() }
    }

    /// Returns the prefixes with their policies, in lexical order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&RepoPrefix, &PolicyRow)> {
        self.entries.iter().map(|entry| (&entry.prefix, &entry.row))
    }

    /// Returns the own policy of a prefix.
    #[must_use]
    pub fn own(&self, prefix: &RepoPrefix) -> Option<&PolicyRow> {
        self.position(prefix.as_str()).ok().map(|at| &self.entries[at].row)
    }

    fn position(&self, prefix: &str) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&prefix, |entry| entry.prefix.as_str())
    }

    /// Returns the policies of a prefix, and of those above and below it.
    #[must_use]
    pub fn around(&self, prefix: &RepoPrefix) -> Self {
        if prefix.as_str().is_empty() {
            return self.clone();
        }

        let first_below = self.position(&format!("{prefix}/")).unwrap_or_else(|next| next);
        let below = self.entries[first_below..].iter().take_while(|entry| prefix.contains(&entry.prefix));
        Self::new(self.covering(prefix.as_str()).chain(below).cloned().collect())
    }

    /// Returns the prefixes whose own regions or copies differ in other policies.
    #[must_use]
    pub fn placed_differently(&self, other: &Self) -> BTreeSet<RepoPrefix> {
        let mut changed = BTreeSet::new();
        if Arc::ptr_eq(&self.entries, &other.entries) {
            return changed;
        }

        // Only the entries between the first and the last change need a lookup.
        let front = self.entries.iter().zip(other.entries.iter()).take_while(|(one, two)| one == two).count();
        let from_back = self.entries[front..].iter().rev().zip(other.entries[front..].iter().rev());
        let back = from_back.take_while(|(one, two)| one == two).count();
        let unset = PolicyRow::default();
        for entry in [self, other].into_iter().flat_map(|all| &all.entries[front..all.entries.len() - back]) {
            let before = self.own(&entry.prefix).unwrap_or(&unset);
            let after = other.own(&entry.prefix).unwrap_or(&unset);
            if before.regions != after.regions || before.copies != after.copies {
                changed.insert(entry.prefix.clone());
            }
        }
        changed
    }

    /// Returns one effective policy for each combination of regions and copies that a repository may have.
    pub(crate) fn placements(&self) -> &[Policy] {
        self.placements.get_or_init(|| {
            let mut found = vec![self.inherit("")];
            for policy in self.placing_prefixes().map(|prefix| self.below(prefix)) {
                if !found.iter().any(|known| known.regions == policy.regions && known.copies == policy.copies) {
                    found.push(policy);
                }
            }
            found
        })
    }

    pub(crate) fn name_ranges(&self) -> &NameRanges {
        self.ranges.get_or_init(|| NameRanges::new(self.placing_prefixes(), |name| self.inherit(name)))
    }

    fn placing_prefixes(&self) -> impl Iterator<Item = &RepoPrefix> {
        self.iter().filter(|(_, row)| row.regions.is_some() || row.copies.is_some()).map(|(prefix, _)| prefix)
    }

    /// Whether no prefix has a policy.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the effective policy of a repository.
    #[must_use]
    pub fn of(&self, name: &RepoName) -> Policy {
        self.inherit(name.as_str())
    }

    /// Returns the entries at and above a name, the shortest prefix first.
    fn covering(&self, name: &str) -> impl Iterator<Item = &Arc<PolicyEntry>> {
        let ends = [0].into_iter().chain(name.match_indices('/').map(|(end, _)| end)).chain([name.len()]);
        ends.filter_map(|end| self.position(&name[..end]).ok()).map(|at| &self.entries[at])
    }

    /// Merges the policies at and above a name. The longest prefix wins.
    fn inherit(&self, name: &str) -> Policy {
        let mut policy = Policy::default();
        for row in self.covering(name).map(|entry| &entry.row) {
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
        self.replaced(prefix, Some(PolicyEntry { prefix: prefix.clone(), row: row.clone() }))
    }

    pub(crate) fn replaced(&self, prefix: &RepoPrefix, entry: Option<PolicyEntry>) -> Self {
        let place = match self.position(prefix.as_str()) {
            Ok(at) => at..at + 1,
            Err(next) => next..next,
        };
        let mut entries = self.entries.to_vec();
        entries.splice(place, entry.map(Arc::new));
        Self::new(entries)
    }
}
