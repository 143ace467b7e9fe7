//! Manifests and tags in the trash.

use crate::codec::{corrupt, decode, read};
use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::level::{DELETION, level};
use crate::limits::PARENTS_PER_DELETION;
use crate::manifest_tree;
use crate::query;
use crate::row::{ChildKind, GcRow, ManifestPlace, ManifestRow, TagHistoryRow, TrashRow};
use crate::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, Tag};

/// Number of edges per page in a search for manifests that list a child.
const PARENTS_PER_PAGE: usize = 64;

/// Where a manifest is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestState {
    /// Clients can read the manifest.
    Active,
    /// The manifest is in the trash.
    Trashed,
}

impl ManifestState {
    /// Returns the key of the row of a manifest in this state.
    pub fn key(self, place: &ManifestPlace) -> Vec<u8> {
        match self {
            Self::Active => key::manifest(place.repo, &place.digest),
            Self::Trashed => key::deletion::trashed_manifest(place),
        }
    }
}

/// A manifest or a tag in the trash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrashEntry {
    pub manifest: ManifestPlace,
    /// The tag, if this is one.
    pub tag: Option<Tag>,
    pub row: TrashRow,
}

/// Whether deleted content goes to the trash, and blobs can be collected. Before that, deletion works as in the first
/// release, because its manifests may lack edges to some of their layers.
///
/// # Errors
/// All queries return [`ViewError::Read`] if a read fails, and [`ViewError::Corrupt`] if a row is invalid.
pub fn is_ready(view: &dyn View) -> Result<bool, ViewError> {
    Ok(level(view)? >= DELETION && manifest_tree::edge_repair(view)?.is_done)
}

/// Returns the state of the garbage collection.
///
/// # Errors
/// See [`is_ready`].
pub fn gc(view: &dyn View) -> Result<GcRow, ViewError> {
    Ok(read(view, Family::Sys, key::deletion::GC)?.unwrap_or_default())
}

/// Returns the row of a manifest that is active or in the trash.
///
/// # Errors
/// See [`is_ready`].
pub fn stored_manifest(
    view: &dyn View,
    place: &ManifestPlace,
) -> Result<Option<(ManifestState, ManifestRow)>, ViewError> {
    for state in [ManifestState::Active, ManifestState::Trashed] {
        if let Some(row) = read(view, Family::Manifests, &state.key(place))? {
            return Ok(Some((state, row)));
        }
    }
    Ok(None)
}

/// Returns the rows of a manifest in the trash.
///
/// # Errors
/// See [`is_ready`].
pub fn trashed(view: &dyn View, place: &ManifestPlace) -> Result<Option<(TrashRow, ManifestRow)>, ViewError> {
    let Some(trash) = read(view, Family::Sys, &key::deletion::trash(place))? else { return Ok(None) };
    let row: Option<ManifestRow> = read(view, Family::Manifests, &ManifestState::Trashed.key(place))?;
    Ok(row.map(|row| (trash, row)))
}

/// Returns the trash of all repositories, in the order of the keys: a manifest, and then its tags.
///
/// # Errors
/// See [`is_ready`].
pub fn trash_after(view: &dyn View, after: Option<&TrashEntry>, limit: usize) -> Result<Vec<TrashEntry>, ViewError> {
    entries(view, key::deletion::TRASH, after, limit)
}

/// Returns the trash of a repository, in the order of the keys: a manifest, and then its tags.
///
/// # Errors
/// See [`is_ready`].
pub fn trash_of(
    view: &dyn View,
    repo: RepoId,
    after: Option<&TrashEntry>,
    limit: usize,
) -> Result<Vec<TrashEntry>, ViewError> {
    entries(view, &key::deletion::trash_in(repo), after, limit)
}

fn entries(
    view: &dyn View,
    prefix: &[u8],
    after: Option<&TrashEntry>,
    limit: usize,
) -> Result<Vec<TrashEntry>, ViewError> {
    let after = after.map(|entry| match &entry.tag {
        Some(tag) => key::deletion::trashed_tag(&entry.manifest, tag),
        None => key::deletion::trash(&entry.manifest),
    });
    let mut found = Vec::new();
    for (key, value) in view.scan(Family::Sys, prefix, after.as_deref(), limit)? {
        let Some((manifest, tag)) = key::deletion::split_trash(&key) else {
            return Err(corrupt(Family::Sys, &key, "the key does not contain a manifest in the trash"));
        };
        found.push(TrashEntry { manifest, tag, row: decode(Family::Sys, &key, &value)? });
    }
    Ok(found)
}

/// Returns the deleted tag or manifest that a reference names, if it is in the trash. Its restore window may have
/// ended.
///
/// # Errors
/// See [`is_ready`].
pub fn trashed_reference(
    view: &dyn View,
    name: &RepoName,
    reference: &Reference,
) -> Result<Option<TrashEntry>, ViewError> {
    let Some(repo) = query::repo(view, name)?.map(|repo| repo.id) else { return Ok(None) };
    match reference {
        Reference::Digest(digest) => {
            let manifest = ManifestPlace { repo, digest: *digest };
            let row: Option<TrashRow> = read(view, Family::Sys, &key::deletion::trash(&manifest))?;
            Ok(row.map(|row| TrashEntry { manifest, tag: None, row }))
        }
        Reference::Tag(tag) => trashed_tag(view, repo, tag),
    }
}

fn trashed_tag(view: &dyn View, repo: RepoId, tag: &Tag) -> Result<Option<TrashEntry>, ViewError> {
    // The latest move is the deletion. The one before it has the manifest.
    let moves = query::tag_moves(view, repo, tag, 2)?;
    let [(revision, TagHistoryRow { digest: None, .. }), (_, TagHistoryRow { digest: Some(digest), .. })] = &moves[..]
    else {
        return Ok(None);
    };
    let manifest = ManifestPlace { repo, digest: *digest };
    let row: Option<TrashRow> = read(view, Family::Sys, &key::deletion::trashed_tag(&manifest, tag))?;
    let row = row.filter(|row| row.revision == *revision);
    Ok(row.map(|row| TrashEntry { manifest, tag: Some(tag.clone()), row }))
}

/// Returns manifests that list a child, and that are active or being pushed. After [`PARENTS_PER_DELETION`] manifests
/// in the trash, all others count as active, so that the child is kept in case of doubt.
///
/// # Errors
/// See [`is_ready`].
pub fn active_parents(
    view: &dyn View,
    kind: ChildKind,
    child: &Digest,
    repo: RepoId,
    limit: usize,
) -> Result<Vec<Digest>, ViewError> {
    let prefix = key::edges_in(kind, child, repo);
    let (mut active, mut trashed) = (Vec::new(), 0);
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = view.scan(Family::Edges, &prefix, after.as_deref(), PARENTS_PER_PAGE)?;
        for (key, _) in &page {
            if active.len() == limit {
                return Ok(active);
            }
            let Some((digest, _)) = key::split_digest(&key[prefix.len()..]) else {
                return Err(corrupt(Family::Edges, key, "the key does not end in a digest"));
            };
            let is_in_trash = trashed < PARENTS_PER_DELETION
                && view.get(Family::Sys, &key::deletion::trash(&ManifestPlace { repo, digest }))?.is_some();
            if is_in_trash {
                trashed += 1;
            } else {
                active.push(digest);
            }
        }
        if page.len() < PARENTS_PER_PAGE {
            return Ok(active);
        }
        after = page.last().map(|(key, _)| key.to_vec());
    }
}
