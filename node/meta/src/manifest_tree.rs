//! Queries about the children of manifests, and about incomplete manifests.

use crate::codec::{self, corrupt, decode};
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::limits;
use crate::query::{self, list};
use crate::row::{
    BlobState, Child, ChildKind, EdgeRepairRow, ManifestPlace, ManifestRow, PartialManifestRow, StagedRow,
};
use crate::view::{View, ViewError};
use bytes::Bytes;
use portolan_oci::{Digest, RepoName};
use std::collections::{BTreeSet, HashSet};

/// Number of repositories per page in a scan over all manifests.
const REPOS_AT_ONCE: usize = 256;

/// Whether a manifest may have groups of children besides those in its row. Only a manifest that is too large for its
/// put can have them, so the groups of all others are never read.
#[must_use]
pub fn may_have_groups(row: &ManifestRow) -> bool {
    row.size > limits::MANIFEST_INLINE_BYTES as u64
}

/// Calls `each` with the children of a manifest, group by group, until it returns false. A child may occur twice.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn for_each_group(
    view: &dyn View,
    repo: RepoId,
    digest: &Digest,
    row: ManifestRow,
    mut each: impl FnMut(Vec<Child>) -> bool,
) -> Result<(), ViewError> {
    let has_groups = may_have_groups(&row);
    if !each(row.children) || !has_groups {
        return Ok(());
    }
    let prefix = key::manifest_groups(repo, digest);
    let mut after: Option<Bytes> = None;
    while let Some((key, value)) = view.scan(Family::Manifests, &prefix, after.as_deref(), 1)?.pop() {
        if !each(decode(Family::Manifests, &key, &value)?) {
            break;
        }
        after = Some(key);
    }
    Ok(())
}

/// Returns all blobs below a manifest with these children, including those of child manifests in the same repository,
/// each once. Returns `None` if there are more than [`limits::ACK_CLOSURE`] manifests and blobs. Skips child manifests
/// that the repository lacks.
///
/// # Errors
/// See [`for_each_group`].
pub fn blobs_below(view: &dyn View, repo: RepoId, children: &[Child]) -> Result<Option<Vec<Digest>>, ViewError> {
    let mut blobs = Vec::new();
    let mut seen: BTreeSet<(bool, Digest)> = BTreeSet::new();
    let mut pending: Vec<Vec<Child>> = vec![children.to_vec()];
    while let Some(children) = pending.pop() {
        for child in children {
            let is_blob = child.kind == ChildKind::Blob;
            if !seen.insert((is_blob, child.digest)) {
                continue;
            }
            if seen.len() > limits::ACK_CLOSURE {
                return Ok(None);
            }
            if is_blob {
                blobs.push(child.digest);
            } else if let Some(row) = query::manifest_row(view, repo, &child.digest)? {
                let mut read = 0;
                for_each_group(view, repo, &child.digest, row, |children| {
                    read += children.len();
                    pending.push(children);
                    read <= limits::ACK_CLOSURE
                })?;
            }
        }
    }
    Ok(Some(blobs))
}

/// Number of digests that a walk remembers to avoid visiting them again.
const MAX_SEEN: usize = 1 << 17;

/// A walk over everything below a manifest, of any size. Its memory is bounded, so it may return a blob twice.
#[derive(Debug)]
pub struct ManifestWalk {
    pending: Vec<Child>,
    seen: HashSet<Digest>,
}

impl ManifestWalk {
    /// Starts a walk at the children of a manifest.
    #[must_use]
    pub fn new(children: Vec<Child>) -> Self {
        Self { pending: children, seen: HashSet::new() }
    }

    /// Whether the walk has visited everything.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.pending.is_empty()
    }

    /// Visits up to `limit` manifests and blobs, and returns the blobs.
    ///
    /// # Errors
    /// See [`for_each_group`].
    pub fn step(&mut self, view: &dyn View, repo: &RepoName, limit: usize) -> Result<Vec<Digest>, ViewError> {
        let repo = query::repo(view, repo)?.map(|repo| repo.id);
        let mut blobs = Vec::new();
        for _ in 0..limit {
            let Some(child) = self.pending.pop() else { break };
            if self.seen.len() >= MAX_SEEN {
                self.seen.clear();
            }
            if !self.seen.insert(child.digest) {
                continue;
            }
            if child.kind == ChildKind::Blob {
                blobs.push(child.digest);
            } else if let Some(repo) = repo
                && let Some(row) = query::manifest_row(view, repo, &child.digest)?
            {
                for_each_group(view, repo, &child.digest, row, |children| {
                    self.pending.extend(children);
                    true
                })?;
            }
        }
        Ok(blobs)
    }
}

/// Returns incomplete manifests, ordered by place.
///
/// # Errors
/// See [`for_each_group`].
pub fn partial_manifests(
    view: &dyn View,
    after: Option<&ManifestPlace>,
    limit: usize,
) -> Result<Vec<(ManifestPlace, PartialManifestRow)>, ViewError> {
    let after = after.map(|place| key::partial_manifest(place.repo, &place.digest));
    list(view, Family::Sys, key::PARTIAL, after.as_deref(), limit, |rest, row| {
        let (repo, rest) = key::split_number(rest)?;
        Some((ManifestPlace { repo: RepoId(repo), digest: key::split_digest(rest)?.0 }, row))
    })
}

/// Returns large manifests of the next repositories that were not put in time after their parts; and the last one of
/// these repositories, if there may be more.
///
/// # Errors
/// See [`for_each_group`].
pub fn abandoned_parts(
    view: &dyn View,
    after: RepoId,
    now_ms: u64,
) -> Result<(Vec<ManifestPlace>, Option<RepoId>), ViewError> {
    // An empty repository has no rows in this family, so it costs no read.
    let mut repos = Vec::new();
    while repos.len() < REPOS_AT_ONCE {
        let last = repos.last().copied().unwrap_or(after);
        let Some(next) = query::repos_after(view, Family::Manifests, &[], Some(last), 1)?.pop() else { break };
        repos.push(next);
    }

    let mut found = Vec::new();
    for repo in &repos {
        let prefix = key::manifests_staged(*repo);
        let staged = list(view, Family::Manifests, &prefix, None, limits::TRASH_PER_FORGET, |rest, row: StagedRow| {
            Some((ManifestPlace { repo: *repo, digest: key::split_digest(rest)?.0 }, row.until_ms))
        })?;
        found.extend(staged.into_iter().filter(|(_, until_ms)| *until_ms <= now_ms).map(|(place, _)| place));
    }
    let next = repos.last().filter(|_| repos.len() == REPOS_AT_ONCE).copied();
    Ok((found, next))
}

/// Returns a blob that a repository shows although manifests there still await it, because one apply could not update
/// them all. Skips blobs that the repository has stopped showing: their next push updates the manifests.
///
/// # Errors
/// See [`for_each_group`].
pub fn next_awaited_blob(view: &dyn View) -> Result<Option<(RepoId, Digest)>, ViewError> {
    let split = |rest: &[u8]| {
        let (digest, rest) = key::split_digest(rest)?;
        Some((RepoId(key::split_number(rest)?.0), digest))
    };
    let mut after: Option<Vec<u8>> = None;
    while let Some((key, _)) = view.scan(Family::Sys, key::ARRIVED, after.as_deref(), 1)?.pop() {
        let Some((repo, digest)) = split(&key[key::ARRIVED.len()..]) else {
            return Err(corrupt(Family::Sys, &key, "the key does not contain a repository and a digest"));
        };
        if query::visible_blob_in(view, repo, &digest)?.is_some() {
            return Ok(Some((repo, digest)));
        }
        after = Some(key.to_vec());
    }
    Ok(None)
}

/// Returns the progress of [`crate::command::Command::RepairEdges`].
///
/// # Errors
/// See [`for_each_group`].
pub fn edge_repair(view: &dyn View) -> Result<EdgeRepairRow, ViewError> {
    Ok(codec::read(view, Family::Sys, key::EDGE_REPAIR)?.unwrap_or_default())
}

/// Returns manifests of all repositories, ordered by place.
///
/// # Errors
/// See [`for_each_group`].
pub fn manifests_after(
    view: &dyn View,
    after: Option<&ManifestPlace>,
    limit: usize,
) -> Result<Vec<(ManifestPlace, ManifestRow)>, ViewError> {
    let in_repo = |repo| move |(digest, row)| (ManifestPlace { repo, digest }, row);
    let mut found = Vec::new();
    if let Some(after) = after {
        found.extend(manifests_in(view, after.repo, Some(&after.digest), limit)?.into_iter().map(in_repo(after.repo)));
    }
    let mut last = after.map_or(RepoId(0), |after| after.repo);
    while found.len() < limit {
        let page = repos_after(view, last, REPOS_AT_ONCE)?;
        let Some(next) = page.last() else { break };
        last = *next;
        for repo in page {
            let room = limit - found.len();
            found.extend(manifests_in(view, repo, None, room)?.into_iter().map(in_repo(repo)));
            if found.len() == limit {
                break;
            }
        }
    }
    Ok(found)
}

/// Returns manifests of one repository, ordered by digest. Those in the trash are not among them.
pub fn manifests_in(
    view: &dyn View,
    repo: RepoId,
    after: Option<&Digest>,
    limit: usize,
) -> Result<Vec<(Digest, ManifestRow)>, ViewError> {
    let after = after.map(|digest| key::manifest(repo, digest));
    list(view, Family::Manifests, &key::manifests(repo), after.as_deref(), limit, |rest, row| {
        Some((key::split_digest(rest)?.0, row))
    })
}

fn repos_after(view: &dyn View, after: RepoId, limit: usize) -> Result<Vec<RepoId>, ViewError> {
    let prefix = key::repos_by_id();
    let rows = view.scan(Family::Repos, &prefix, Some(&key::repo_by_id(after)), limit)?;
    let repo = |key: &[u8]| match key::split_number(&key[prefix.len()..]) {
        Some((id, _)) => Ok(RepoId(id)),
        None => Err(corrupt(Family::Repos, key, "the key does not contain a repository id")),
    };
    rows.iter().map(|(key, _)| repo(key)).collect()
}

/// Whether a blob was pushed to a repository, is still Live, and was not deleted there. An expired pin is sufficient,
/// because until the repair is done, only the deletion of the blob removes a pin.
///
/// # Errors
/// See [`for_each_group`].
pub fn was_pushed(view: &dyn View, repo: RepoId, blob: &Digest) -> Result<bool, ViewError> {
    if query::blob(view, blob)?.is_none_or(|row| row.state != BlobState::Live) {
        return Ok(false);
    }
    let is_pinned = view.get(Family::Pins, &key::pin(blob, repo))?.is_some();
    Ok(is_pinned || query::visible_blob_in(view, repo, blob)?.is_some())
}
