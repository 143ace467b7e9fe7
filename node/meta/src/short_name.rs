//! In a cache of Docker Hub, `PREFIX/alpine` is the short name of `PREFIX/library/alpine`.
//!
//! Requests for a short name go to the long one. Version 0.3 has stored images under both, and may have the last copy
//! there, so these stay in use under their short name until they are evicted. A migration has no short names, because
//! clients may push different images to both.

use crate::deletion::trashed_reference;
use crate::family::Family;
use crate::row::ChildKind;
use crate::upstream::{UpstreamRow, awaiting_manifest, below, is_stored, joined, upstream_of};
use crate::view::{View, ViewError};
use crate::{gate, key, query};
use portolan_oci::{Digest, Reference, RepoName};

impl UpstreamRow {
    /// The long name for a short one.
    #[must_use]
    pub fn long_name(&self, repo: &RepoName) -> Option<RepoName> {
        let rest = below(self.prefix.as_str(), repo.as_str()).filter(|rest| !self.migrates && self.is_short(rest))?;
        joined(self.prefix.as_str(), &format!("library/{rest}")).parse().ok()
    }

    /// The long name for a short one, and the short name for a long one.
    #[must_use]
    pub fn other_name(&self, repo: &RepoName) -> Option<RepoName> {
        self.long_name(repo).or_else(|| {
            let rest = below(self.prefix.as_str(), repo.as_str())?.strip_prefix("library/")?;
            joined(self.prefix.as_str(), rest).parse().ok().filter(|_| !self.migrates && self.is_short(rest))
        })
    }
}

/// Returns the other name of a repository, if both belong to the same cache.
pub fn other_name(view: &dyn View, repo: &RepoName) -> Result<Option<RepoName>, ViewError> {
    let Some(row) = upstream_of(view, repo)? else { return Ok(None) };
    let Some(other) = row.other_name(repo) else { return Ok(None) };
    Ok(upstream_of(view, &other)?.is_some_and(|found| found.id == row.id).then_some(other))
}

/// Whether a request has to keep its short name, because its subject is stored there. Without a reference, the subject
/// is the whole repository. A digest may be that of a manifest or of a blob.
pub fn is_in_use(view: &dyn View, short: &RepoName, reference: Option<&Reference>) -> Result<bool, ViewError> {
    let Some(reference) = reference else { return Ok(view.get(Family::Repos, &key::repo_listed(short))?.is_some()) };
    let is_active = match reference {
        Reference::Tag(tag) => query::tag(view, short, tag)?.is_some(),
        Reference::Digest(digest) => knows(view, short, digest)?,
    };
    Ok(is_active || trashed_reference(view, short, reference)?.is_some())
}

fn knows(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
    Ok(is_stored(view, repo, ChildKind::Manifest, digest)?
        || is_stored(view, repo, ChildKind::Blob, digest)?
        || awaiting_manifest(view, repo, digest)?.is_some()
        || gate::quarantines_of(view, digest)?.iter().any(|row| row.repo == *repo))
}
