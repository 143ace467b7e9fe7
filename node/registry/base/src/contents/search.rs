//! Finds the images that contain a blob.

use portolan_meta::codec::corrupt;
use portolan_meta::deletion::owning_subject;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::query;
use portolan_meta::row::ChildKind;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImageName {
    /// Repository of the image.
    pub repo: RepoName,
    /// Tag of the image, or its digest if it has no tag.
    pub reference: Reference,
}

impl std::fmt::Display for ImageName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mark = match self.reference {
            Reference::Tag(_) => ':',
            Reference::Digest(_) => '@',
        };
        write!(f, "{}{mark}{}", self.repo, self.reference)
    }
}

/// Finds the images that contain blobs, with bounded cost. Each manifest is read only once, so the search for all blobs
/// of an image costs little more than the search for one.
#[derive(Debug)]
pub struct ImageSearch {
    found: BTreeSet<(RepoId, Digest)>,
    steps: usize,
    is_truncated: bool,
}

impl ImageSearch {
    /// Creates a search with a budget of `steps` for all blobs together. Each visited manifest and each row costs one
    /// step.
    #[must_use]
    pub fn new(steps: usize) -> Self {
        Self { found: BTreeSet::new(), steps, is_truncated: false }
    }

    /// Returns the images that contain a blob and were not found for an earlier blob, ordered by name. The search goes
    /// from the blob to its manifests, and from a manifest to the indexes that list it and to its subject. It visits at
    /// most `limit` manifests, and reads at most `limit` tags of each.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn of(&mut self, view: &dyn View, blob: &Digest, limit: usize) -> Result<BTreeSet<ImageName>, ViewError> {
        let mut names = BTreeSet::new();
        let mut pending = self.parents_of(view, ChildKind::Blob, blob, None, limit)?;
        pending.retain(|parent| self.found.insert(*parent));
        let mut visited = 0;
        while let Some((repo, manifest)) = pending.pop() {
            if visited == limit || self.is_exhausted() {
                self.is_truncated = true;
                break;
            }
            visited += 1;
            self.steps -= 1;
            let Some(name) = query::repo_name(view, repo)? else { continue };
            // The push of the manifest is unfinished, or the manifest is being deleted.
            let Some(row) = query::manifest_row(view, repo, &manifest)? else { continue };
            let mut tags = query::tags_of(view, repo, &manifest, limit.saturating_add(1))?;
            self.count(&mut tags, limit);
            let mut parents = self.parents_of(view, ChildKind::Manifest, &manifest, Some(repo), limit)?;
            if let Some(subject) = owning_subject(view, &row)?
                && query::manifest_row(view, repo, &subject)?.is_some()
            {
                parents.push((repo, subject));
            }
            if tags.is_empty() && parents.is_empty() {
                names.insert(ImageName { repo: name.clone(), reference: Reference::Digest(manifest) });
            }
            let name = |(tag, _)| ImageName { repo: name.clone(), reference: Reference::Tag(tag) };
            names.extend(tags.into_iter().map(name));
            pending.extend(parents.into_iter().filter(|parent| self.found.insert(*parent)));
        }
        Ok(names)
    }

    /// Whether a limit ended a search, so that images may be missing.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Whether the budget is used up. Further searches find nothing.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.steps == 0
    }

    /// Number of remaining steps.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.steps
    }

    /// Counts one step per row, and truncates the rows to the limit.
    fn count<T>(&mut self, rows: &mut Vec<T>, limit: usize) {
        self.is_truncated |= rows.len() > limit;
        rows.truncate(limit);
        self.steps = self.steps.saturating_sub(rows.len());
    }

    /// Returns the manifests that list a child, in all repositories or in one.
    fn parents_of(
        &mut self,
        view: &dyn View,
        kind: ChildKind,
        child: &Digest,
        repo: Option<RepoId>,
        limit: usize,
    ) -> Result<Vec<(RepoId, Digest)>, ViewError> {
        let all_repos = key::edges(kind, child);
        let prefix = repo.map_or_else(|| all_repos.clone(), |repo| key::edges_in(kind, child, repo));
        let mut rows = view.scan(Family::Edges, &prefix, None, limit.saturating_add(1))?;
        self.count(&mut rows, limit);
        let entry = |key: &[u8]| {
            let (repo, rest) = key::split_number(&key[all_repos.len()..])?;
            Some((RepoId(repo), key::split_digest(rest)?.0))
        };
        rows.iter()
            .map(|(key, _)| entry(key).ok_or_else(|| corrupt(Family::Edges, key, "the key has an unexpected form")))
            .collect()
    }
}
