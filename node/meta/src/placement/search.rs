//! Finds the blobs whose placement depends on the policies of some prefixes.
//!
//! Pins have no index by repository. So the search reads the keys of all edges and pins in their order, which costs far
//! less than the placement of each blob.

use crate::codec::corrupt;
use crate::deletion::all_repos_below;
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::policy::RepoPrefix;
use crate::row::ChildKind;
use crate::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::{BTreeSet, HashSet};

/// Most repositories that a search remembers, in about 1 MiB. With more, it finds the blobs of all repositories.
const MAX_REPOS: usize = 100_000;

/// A blob and a repository that shows it, in the order of the keys of edges and pins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ShownBlob {
    /// The part of the key that has both.
    key: Vec<u8>,
    digest: Digest,
    repo: RepoId,
}

/// A search for the blobs that some repositories show. Each page may use a newer state.
#[derive(Debug)]
pub struct RepoBlobSearch {
    /// `None` for all repositories.
    repos: Option<HashSet<RepoId>>,
    /// The end of the previous page.
    after: Option<ShownBlob>,
}

impl RepoBlobSearch {
    /// Begins a search for the repositories that exist below these prefixes now. If there are very many, it also finds
    /// the blobs of all others.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn below(view: &dyn View, prefixes: &BTreeSet<RepoPrefix>) -> Result<Self, ViewError> {
        let mut repos = HashSet::new();
        for repo in prefixes.iter().flat_map(|prefix| all_repos_below(view, prefix, None)) {
            let (_, row) = repo?;
            repos.insert(row.id);
            if repos.len() > MAX_REPOS {
                return Ok(Self { repos: None, after: None });
            }
        }
        Ok(Self { repos: Some(repos), after: None })
    }

    /// Reads the next `limit` edges and pins. Returns the blobs found there, and the search unless it is complete. A
    /// blob with several repositories may be on several pages.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn next_page(self, view: &dyn View, limit: usize) -> Result<(Vec<Digest>, Option<Self>), ViewError> {
        if self.repos.as_ref().is_some_and(HashSet::is_empty) {
            return Ok((Vec::new(), None));
        }
        let edges = self.read(view, Family::Edges, &key::all_edges(ChildKind::Blob), limit)?;
        let pins = self.read(view, Family::Pins, &[], limit)?;
        // Both end at the same place. Otherwise an edge could replace a pin between two pages, and hide its blob.
        let end = [&edges, &pins].into_iter().filter_map(|rows| rows.get(limit.saturating_sub(1))).min().cloned();
        let on_page = edges.iter().chain(&pins).filter(|row| end.as_ref().is_none_or(|end| *row <= end));
        let covered = on_page.filter(|row| self.repos.as_ref().is_none_or(|repos| repos.contains(&row.repo)));
        let found: BTreeSet<Digest> = covered.map(|row| row.digest).collect();
        Ok((found.into_iter().collect(), end.map(|end| Self { after: Some(end), ..self })))
    }

    fn read(&self, view: &dyn View, family: Family, prefix: &[u8], limit: usize) -> Result<Vec<ShownBlob>, ViewError> {
        // This byte skips the further edges of the repository, because no digest begins with it.
        let after = self.after.as_ref().map(|after| [prefix, &after.key, &[u8::MAX]].concat());
        let shown = |key: &[u8]| {
            let (digest, rest) = key::split_digest(&key[prefix.len()..])?;
            let (repo, parent) = key::split_number(rest)?;
            Some(ShownBlob { key: key[prefix.len()..key.len() - parent.len()].to_vec(), digest, repo: RepoId(repo) })
        };
        let rows = view.scan(family, prefix, after.as_deref(), limit.max(1))?;
        let invalid = |key| corrupt(family, key, "the key does not contain a digest and a repository id");
        rows.iter().map(|(key, _)| shown(key).ok_or_else(|| invalid(key))).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::{MAX_REPOS, RepoBlobSearch};
    use crate::codec::encode;
    use crate::family::Family;
    use crate::id::RepoId;
    use crate::key;
    use crate::memory::MemoryState;
    use crate::policy::RepoPrefix;
    use crate::row::{ChildKind, RepoRow};
    use portolan_oci::Digest;
    use proptest::collection::vec;
    use proptest::{prop_assert_eq, proptest};
    use std::collections::BTreeSet;

    const NAMES: [&str; 5] = ["other", "team", "team-a", "team/app", "web/app"];
    /// The positions of the names that the search covers.
    const COVERED: [usize; 3] = [1, 3, 4];

    fn digest(number: usize) -> Digest {
        Digest::sha256_of(&number.to_be_bytes())
    }

    fn with_repos(names: &[impl AsRef<str>]) -> MemoryState {
        let mut state = MemoryState::new();
        for (id, name) in (0..).zip(names) {
            let row = RepoRow { id: RepoId(id), ever_held: true };
            state.put(Family::Repos, key::repo(&name.as_ref().parse().unwrap()), encode(&row));
        }
        state
    }

    /// Shows a blob in a repository by this many edges, or else by a pin.
    fn show(state: &mut MemoryState, (blob, repo, edges): (usize, usize, usize)) {
        let (blob, repo) = (digest(blob), RepoId(repo as u64));
        if edges == 0 {
            state.put(Family::Pins, key::pin(&blob, repo), Vec::new());
        }
        for parent in 0..edges {
            state.put(Family::Edges, key::edge(ChildKind::Blob, &blob, repo, &digest(parent)), Vec::new());
        }
    }

    /// Searches with one state after the other.
    fn search(states: &[MemoryState], limit: usize) -> BTreeSet<Digest> {
        let prefixes = ["team", "web"].map(|prefix| RepoPrefix::parse(prefix).unwrap()).into();
        let mut next = Some(RepoBlobSearch::below(&states[0], &prefixes).unwrap());
        let mut found = BTreeSet::new();
        for state in states.iter().cycle().take(1_000) {
            let Some(search) = next else { return found };
            let (page, rest) = search.next_page(state, limit).unwrap();
            found.extend(page);
            next = rest;
        }
        panic!("the search does not end");
    }

    proptest! {
        #[test]
        fn a_search_finds_exactly_the_blobs_of_its_repositories_while_edges_and_pins_replace_each_other(
            shown in vec((0..20_usize, 0..NAMES.len(), [0..4_usize, 0..4_usize]), 0..40),
            limit in 1..8_usize,
        ) {
            let states = [0, 1].map(|at| {
                let mut state = with_repos(&NAMES);
                shown.iter().for_each(|(blob, repo, edges)| show(&mut state, (*blob, *repo, edges[at])));
                state
            });
            let covered = shown.iter().filter(|(_, repo, _)| COVERED.contains(repo));
            prop_assert_eq!(search(&states, limit), covered.map(|(blob, ..)| digest(*blob)).collect::<BTreeSet<_>>());
        }
    }

    #[test]
    fn a_search_for_too_many_repositories_finds_the_blobs_of_all() {
        for (count, expected) in [(MAX_REPOS, &[7][..]), (MAX_REPOS + 1, &[7, 8])] {
            let below = (1..=count).map(|number| format!("team/{number:06}"));
            let names: Vec<String> = std::iter::once("other".to_owned()).chain(below).collect();
            let mut state = with_repos(&names);
            show(&mut state, (7, count, 1));
            show(&mut state, (8, 0, 1));
            assert_eq!(search(&[state], 1), expected.iter().copied().map(digest).collect(), "{count} repositories");
        }
    }
}
