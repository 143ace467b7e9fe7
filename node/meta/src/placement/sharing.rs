//! Searches the policies of the repositories that show a blob.
//!
//! A base layer may be in tens of thousands of repositories, and each push of it computes its placement again. But
//! after the first of them, only a repository with a wider policy can change the result. So the search runs from two
//! sides in turn: through the repositories of the blob, and through the repositories with such a policy. Each side alone
//! finds everything, so the search ends with the shorter one.
//!
//! Expired pins count too: the expiry changes no row, so no node would plan the blob again.

use super::topology::Topology;
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::level::COMPLETE_SCANS;
use crate::limits;
use crate::policy::Policy;
use crate::query;
use crate::row::{ChildKind, RepoRow};
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use std::collections::VecDeque;
use std::sync::Arc;

/// Number of rows in the first read of a blob's repositories. Most blobs have fewer.
const FIRST_ROWS: usize = 4;
/// Number of rows in further reads.
const MORE_ROWS: usize = 64;
/// Number of the blob's repositories after which the search by name joins in.
const FEW_REPOS: usize = 16;

enum SearchStep {
    Found(Arc<Policy>),
    Continue,
    End,
}

/// See the module.
pub(super) struct PolicySearch<'a> {
    view: &'a dyn View,
    topology: &'a Topology,
    digest: &'a Digest,
    edges: RepoScan<'a>,
    pins: RepoScan<'a>,
    /// The cursor in the repositories of the blob, and their number up to it.
    last_id: Option<RepoId>,
    visited: usize,
    /// The cursor in the names of all repositories.
    last_name: String,
}

impl<'a> PolicySearch<'a> {
    pub(super) fn new(view: &'a dyn View, topology: &'a Topology, digest: &'a Digest) -> Self {
        let edges = RepoScan::new(view, Family::Edges, key::edges(ChildKind::Blob, digest));
        let pins = RepoScan::new(view, Family::Pins, key::pins(digest));
        Self { view, topology, digest, edges, pins, last_id: None, visited: 0, last_name: String::new() }
    }

    /// Returns the policy of a further repository that shows the blob, if its regions and copies are wanted. The search
    /// never goes back, so a later call must not want a policy that an earlier one has rejected.
    pub(super) fn find(&mut self, is_wanted: &dyn Fn(&Policy) -> bool) -> Result<Option<Arc<Policy>>, ViewError> {
        if !self.topology.policies().placements().iter().any(is_wanted) {
            return Ok(None);
        }

        let is_complete = self.topology.level() >= COMPLETE_SCANS;
        while is_complete || self.visited < limits::PLACEMENT_REPOS {
            let mut step = self.step_by_blob(is_wanted)?;
            if matches!(step, SearchStep::Continue) && is_complete && self.visited > FEW_REPOS {
                step = self.step_by_name(is_wanted)?;
            }
            match step {
                SearchStep::Found(policy) => return Ok(Some(policy)),
                SearchStep::Continue => {}
                SearchStep::End => break,
            }
        }
        Ok(None)
    }

    fn step_by_blob(&mut self, is_wanted: &dyn Fn(&Policy) -> bool) -> Result<SearchStep, ViewError> {
        let next = [self.edges.next(self.last_id)?, self.pins.next(self.last_id)?];
        let Some(repo) = next.into_iter().flatten().min() else { return Ok(SearchStep::End) };
        self.last_id = Some(repo);
        self.visited += 1;

        let policy = self.topology.policy_of(self.view, repo)?;
        Ok(if is_wanted(&policy) { SearchStep::Found(policy) } else { SearchStep::Continue })
    }

    fn step_by_name(&mut self, is_wanted: &dyn Fn(&Policy) -> bool) -> Result<SearchStep, ViewError> {
        let policies = self.topology.policies();
        let Some(after) = policies.name_ranges().skip(&self.last_name, is_wanted) else { return Ok(SearchStep::End) };
        let Some(repo) = repo_after(self.view, after)? else { return Ok(SearchStep::End) };
        self.last_name = repo.name.to_string();

        let policy = policies.of(&repo.name);
        let is_found = is_wanted(&policy) && self.is_shown_by(repo.id)?;
        Ok(if is_found { SearchStep::Found(Arc::new(policy)) } else { SearchStep::Continue })
    }

    fn is_shown_by(&self, repo: RepoId) -> Result<bool, ViewError> {
        Ok(self.view.get(Family::Pins, &key::pin(self.digest, repo))?.is_some()
            || has_row(self.view, Family::Edges, &key::edges_in(ChildKind::Blob, self.digest, repo))?)
    }
}

struct NamedRepo {
    name: RepoName,
    id: RepoId,
}

/// Returns the first repository whose name sorts after a text.
fn repo_after(view: &dyn View, text: &str) -> Result<Option<NamedRepo>, ViewError> {
    let after = [&key::repos(), text.as_bytes()].concat();
    let mut next = query::list(view, Family::Repos, &key::repos(), Some(&after), 1, |name, row: RepoRow| {
        Some(NamedRepo { name: std::str::from_utf8(name).ok()?.parse().ok()?, id: row.id })
    })?;
    Ok(next.pop())
}

/// Whether a repository shows a blob, if only by an expired pin.
pub(super) fn has_repository(view: &dyn View, digest: &Digest) -> Result<bool, ViewError> {
    Ok(has_row(view, Family::Edges, &key::edges(ChildKind::Blob, digest))?
        || has_row(view, Family::Pins, &key::pins(digest))?)
}

fn has_row(view: &dyn View, family: Family, prefix: &[u8]) -> Result<bool, ViewError> {
    Ok(!view.scan(family, prefix, None, 1)?.is_empty())
}

/// Iterates in batches over the repositories in rows whose keys are `prefix`, a repository, and possibly more.
struct RepoScan<'a> {
    view: &'a dyn View,
    family: Family,
    prefix: Vec<u8>,
    /// Repositories that were read but not returned yet, in ascending order.
    read: VecDeque<RepoId>,
    /// Repository of the last row that was read; `None` before the first read.
    last: Option<RepoId>,
    is_at_end: bool,
}

impl<'a> RepoScan<'a> {
    fn new(view: &'a dyn View, family: Family, prefix: Vec<u8>) -> Self {
        Self { view, family, prefix, read: VecDeque::new(), last: None, is_at_end: false }
    }

    /// Returns the first repository after `after`, and discards all before it.
    fn next(&mut self, after: Option<RepoId>) -> Result<Option<RepoId>, ViewError> {
        loop {
            while self.read.front().is_some_and(|repo| Some(*repo) <= after) {
                self.read.pop_front();
            }
            if !self.read.is_empty() || self.is_at_end {
                return Ok(self.read.front().copied());
            }
            let limit = if self.last.is_none() { FIRST_ROWS } else { MORE_ROWS };
            let rows = query::repos_after(self.view, self.family, &self.prefix, after.max(self.last), limit)?;
            self.is_at_end = rows.len() < limit;
            self.last = rows.last().copied().max(self.last);
            self.read.extend(rows);
        }
    }
}
