//! Queries of the state. Each function reads one view. Lists have a limit; `after` is the last entry of the previous
//! page.

use crate::codec::{corrupt, decode, decode_name, read};
use crate::family::Family;
use crate::id::{FileId, NodeId, RepoId, StoreId};
use crate::key;
use crate::limits;
use crate::row::{
    BandwidthRow, BlobRow, BlobState, ChildKind, ClusterRow, Location, LocationRow, ManifestPlace, ManifestRow,
    NodeRow, PinRow, ReclaimRow, ReferrerRow, RepoRow, StartRow, StoreRow, TagEntry, TagHistoryRow, TagRow,
};
use crate::time_lead::{Calendar, TimeLead};
use crate::view::{Row, View, ViewError};
use bytes::{Bytes, BytesMut};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use serde::de::DeserializeOwned;

/// A manifest with its bytes, exactly as the client pushed them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub digest: Digest,
    /// Parsed content of the manifest.
    pub row: ManifestRow,
    pub bytes: Bytes,
    /// Row of the tag, if the manifest was requested by tag.
    pub tag: Option<TagRow>,
}

/// A copy of a blob in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredCopy {
    /// Digest of the blob.
    pub digest: Digest,
    /// Id of the file.
    pub file: FileId,
    /// Generation of the blob when the location was recorded.
    pub generation: u64,
}

/// A Live blob that a repository shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VisibleBlob {
    pub row: BlobRow,
    /// End of the pin because of which the repository shows the blob. `None`: a manifest lists it.
    pub until_ms: Option<u64>,
}

/// Returns the state's clock: the highest time stamp of an applied entry, in milliseconds since the Unix epoch, or 0
/// before the first entry.
///
/// # Errors
/// All queries return [`ViewError::Read`] if a read fails, and [`ViewError::Corrupt`] if a row is invalid.
pub fn clock_ms(view: &dyn View) -> Result<u64, ViewError> {
    let Some(bytes) = view.get(Family::Sys, key::CLOCK)? else {
        return Ok(0);
    };
    let bytes: [u8; 8] =
        bytes.as_ref().try_into().map_err(|_| corrupt(Family::Sys, key::CLOCK, "the clock must have 8 bytes"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Returns the digest over all changes since the cluster reached level 2. It is the same on all nodes that have applied
/// the same entries. `None` below level 2.
///
/// # Errors
/// See [`clock_ms`].
pub fn replica_digest(view: &dyn View) -> Result<Option<[u8; 32]>, ViewError> {
    let Some(bytes) = view.get(Family::Sys, key::REPLICA_DIGEST)? else { return Ok(None) };
    let digest = bytes.as_ref().try_into();
    digest.map(Some).map_err(|_| corrupt(Family::Sys, key::REPLICA_DIGEST, "a SHA-256 digest must have 32 bytes"))
}

/// Returns the latest start of a node. `None` below level 2, and until the node starts again after that.
///
/// # Errors
/// See [`clock_ms`].
pub fn start(view: &dyn View, node: NodeId) -> Result<Option<StartRow>, ViewError> {
    read(view, Family::Sys, &key::start(node))
}

/// Returns the identity of the cluster. `None` before its first command.
///
/// # Errors
/// See [`clock_ms`].
pub fn cluster(view: &dyn View) -> Result<Option<ClusterRow>, ViewError> {
    read(view, Family::Sys, key::CLUSTER)
}

/// Returns the bandwidth limits between regions.
///
/// # Errors
/// See [`clock_ms`].
pub fn bandwidth(view: &dyn View) -> Result<BandwidthRow, ViewError> {
    Ok(read(view, Family::Sys, key::BANDWIDTH)?.unwrap_or_default())
}

/// Returns all nodes, by id.
///
/// # Errors
/// See [`clock_ms`].
pub fn nodes(view: &dyn View) -> Result<Vec<NodeRow>, ViewError> {
    list(view, Family::Nodes, &[], None, limits::NODES, |_, row| Some(row))
}

/// Returns a node.
///
/// # Errors
/// See [`clock_ms`].
pub fn node(view: &dyn View, id: NodeId) -> Result<Option<NodeRow>, ViewError> {
    read(view, Family::Nodes, &key::node(id))
}

/// Returns all stores, by id.
///
/// # Errors
/// See [`clock_ms`].
pub fn stores(view: &dyn View) -> Result<Vec<(StoreId, StoreRow)>, ViewError> {
    // Each node may be a region with two buckets, and an abandoned one.
    list(view, Family::Stores, &[], None, 4 * limits::NODES, |rest, row| {
        Some((StoreId(key::split_number(rest)?.0), row))
    })
}

/// Returns a repository. It exists from its first upload, mount or manifest on.
///
/// # Errors
/// See [`clock_ms`].
pub fn repo(view: &dyn View, name: &RepoName) -> Result<Option<RepoRow>, ViewError> {
    read(view, Family::Repos, &key::repo(name))
}

/// Returns the name of a repository.
///
/// # Errors
/// See [`clock_ms`].
pub fn repo_name(view: &dyn View, id: RepoId) -> Result<Option<RepoName>, ViewError> {
    let name = view.get(Family::Repos, &key::repo_by_id(id))?;
    Ok(name.and_then(|name| std::str::from_utf8(&name).ok()?.parse().ok()))
}

/// Returns the names of the repositories with a manifest, in lexical order.
///
/// # Errors
/// See [`clock_ms`].
pub fn catalog(view: &dyn View, after: Option<&RepoName>, limit: usize) -> Result<Vec<RepoName>, ViewError> {
    let after = after.map(key::repo_listed);
    let rows = view.scan(Family::Repos, &key::repos_listed(), after.as_deref(), limit)?;
    rows.iter().map(|(key, _)| decode_name(Family::Repos, key, 1)).collect()
}

/// Returns the row of a tag.
///
/// # Errors
/// See [`clock_ms`].
pub fn tag(view: &dyn View, name: &RepoName, tag: &Tag) -> Result<Option<TagRow>, ViewError> {
    match repo(view, name)? {
        Some(repo) => read(view, Family::Tags, &key::tag(repo.id, tag)),
        None => Ok(None),
    }
}

/// Returns the tags of a repository in lexical order. `None` if the repository never had a manifest.
///
/// # Errors
/// See [`clock_ms`].
pub fn tags(
    view: &dyn View,
    name: &RepoName,
    after: Option<&Tag>,
    limit: usize,
) -> Result<Option<Vec<Tag>>, ViewError> {
    let Some(repo) = repo(view, name)?.filter(|repo| repo.ever_held) else {
        return Ok(None);
    };
    let prefix = key::tags(repo.id);
    let after = after.map(|tag| key::tag(repo.id, tag));
    let rows = view.scan(Family::Tags, &prefix, after.as_deref(), limit)?;
    let tags: Result<Vec<Tag>, ViewError> =
        rows.iter().map(|(key, _)| decode_name(Family::Tags, key, prefix.len())).collect();
    tags.map(Some)
}

/// Returns the tags that point to a manifest.
///
/// # Errors
/// See [`clock_ms`].
pub fn tags_of(view: &dyn View, repo: RepoId, digest: &Digest, limit: usize) -> Result<Vec<TagEntry>, ViewError> {
    let prefix = key::tags_of_manifest(repo, digest);
    let mut found = Vec::new();
    for (key, _) in view.scan(Family::TagsByManifest, &prefix, None, limit)? {
        let tag: Tag = decode_name(Family::TagsByManifest, &key, prefix.len())?;
        let row = read(view, Family::Tags, &key::tag(repo, &tag))?
            .ok_or_else(|| corrupt(Family::TagsByManifest, &key, "the tag has no row in column family tags"))?;
        found.push((tag, row));
    }
    Ok(found)
}

/// Returns `None` while the cluster time follows the clocks.
///
/// # Errors
/// See [`clock_ms`].
pub fn time_lead(view: &dyn View) -> Result<Option<TimeLead>, ViewError> {
    read(view, Family::Sys, key::TIME_LEAD)
}

/// Returns the conversion between the cluster time and the dates of the clocks.
///
/// # Errors
/// See [`clock_ms`].
pub fn calendar(view: &dyn View) -> Result<Calendar, ViewError> {
    time_lead(view).map(Calendar::new)
}

/// Returns all tags that begin with a text, such as those that attach something to one image.
///
/// # Errors
/// See [`clock_ms`].
pub fn tags_with_stem(view: &dyn View, repo: RepoId, stem: &Tag) -> Result<Vec<TagEntry>, ViewError> {
    let entry = |rest: &[u8], row| Some((format!("{stem}{}", std::str::from_utf8(rest).ok()?).parse().ok()?, row));
    list(view, Family::Tags, &key::tag(repo, stem), None, usize::MAX, entry)
}

/// Returns the stored moves of a tag with their revisions, latest first.
///
/// # Errors
/// See [`clock_ms`].
pub fn tag_history(
    view: &dyn View,
    name: &RepoName,
    tag: &Tag,
    limit: usize,
) -> Result<Vec<(u64, TagHistoryRow)>, ViewError> {
    match repo(view, name)? {
        Some(repo) => tag_moves(view, repo.id, tag, limit),
        None => Ok(Vec::new()),
    }
}

/// [`tag_history`] by the id of the repository.
///
/// # Errors
/// See [`clock_ms`].
pub fn tag_moves(
    view: &dyn View,
    repo: RepoId,
    tag: &Tag,
    limit: usize,
) -> Result<Vec<(u64, TagHistoryRow)>, ViewError> {
    list(view, Family::TagHistory, &key::tag_moves(repo, tag), None, limit, |rest, row| {
        Some((!key::split_number(rest)?.0, row))
    })
}

/// Returns the parsed content of a manifest, without its bytes.
///
/// # Errors
/// See [`clock_ms`].
pub fn manifest_row(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<Option<ManifestRow>, ViewError> {
    read(view, Family::Manifests, &key::manifest(repo, digest))
}

/// Returns the digest of the manifest that a tag points to. Without a tag, returns `digest` if that manifest exists.
///
/// # Errors
/// See [`clock_ms`].
pub fn current_manifest(
    view: &dyn View,
    repo: RepoId,
    tag: Option<&Tag>,
    digest: &Digest,
) -> Result<Option<Digest>, ViewError> {
    Ok(match tag {
        Some(tag) => read::<TagRow>(view, Family::Tags, &key::tag(repo, tag))?.map(|row| row.digest),
        None => manifest_row(view, repo, digest)?.map(|_| *digest),
    })
}

/// Returns a manifest by digest and the id of its repository.
///
/// # Errors
/// See [`clock_ms`].
pub fn manifest_in(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<Option<Manifest>, ViewError> {
    read_manifest(view, repo, *digest, None)
}

/// Returns a manifest by digest.
///
/// # Errors
/// See [`clock_ms`].
pub fn manifest(view: &dyn View, name: &RepoName, digest: &Digest) -> Result<Option<Manifest>, ViewError> {
    match repo(view, name)? {
        Some(repo) => read_manifest(view, repo.id, *digest, None),
        None => Ok(None),
    }
}

/// Returns a manifest by tag or digest.
///
/// # Errors
/// See [`clock_ms`].
pub fn resolve(view: &dyn View, name: &RepoName, reference: &Reference) -> Result<Option<Manifest>, ViewError> {
    let Some(repo) = repo(view, name)? else {
        return Ok(None);
    };
    match reference {
        Reference::Digest(digest) => read_manifest(view, repo.id, *digest, None),
        Reference::Tag(tag) => match read::<TagRow>(view, Family::Tags, &key::tag(repo.id, tag))? {
            Some(row) => read_manifest(view, repo.id, row.digest, Some(row)),
            None => Ok(None),
        },
    }
}

fn read_manifest(
    view: &dyn View,
    repo: RepoId,
    digest: Digest,
    tag: Option<TagRow>,
) -> Result<Option<Manifest>, ViewError> {
    let Some(row) = manifest_row(view, repo, &digest)? else {
        return Ok(None);
    };
    let keys: Vec<Vec<u8>> = (0..row.parts).map(|part| key::manifest_part(repo, &digest, part)).collect();
    let parts = view.multi_get(Family::Manifests, &keys)?;
    let parts: Option<Vec<Bytes>> = parts.into_iter().collect();
    let bytes = parts.map(|mut parts| match parts.len() {
        1 => parts.remove(0),
        _ => parts
            .iter()
            .fold(BytesMut::with_capacity(usize::try_from(row.size).unwrap_or_default()), |mut bytes, part| {
                bytes.extend_from_slice(part);
                bytes
            })
            .freeze(),
    });
    match bytes {
        Some(bytes) if bytes.len() as u64 == row.size => Ok(Some(Manifest { digest, row, bytes, tag })),
        _ => Err(corrupt(Family::Manifests, &key::manifest(repo, &digest), "parts of the manifest are missing")),
    }
}

/// Returns the referrers of a subject, ordered by digest. `artifact_type` restricts them to one type. The subject
/// itself need not exist.
///
/// # Errors
/// See [`clock_ms`].
pub fn referrers(
    view: &dyn View,
    name: &RepoName,
    subject: &Digest,
    artifact_type: Option<&str>,
    after: Option<&Digest>,
    limit: usize,
) -> Result<Vec<(Digest, ReferrerRow)>, ViewError> {
    let Some(repo) = repo(view, name)? else {
        return Ok(Vec::new());
    };
    let prefix = key::referrers(repo.id, subject);
    let mut after = after.map(|after| key::referrer(repo.id, subject, after));
    let mut found = Vec::new();
    while found.len() < limit {
        let page: Vec<(Digest, ReferrerRow)> =
            list(view, Family::Referrers, &prefix, after.as_deref(), limit, |rest, row| {
                Some((key::split_digest(rest)?.0, row))
            })?;
        let last_page = page.len() < limit;
        after = page.last().map(|(digest, _)| key::referrer(repo.id, subject, digest));
        found.extend(
            page.into_iter()
                .filter(|(_, row)| artifact_type.is_none_or(|wanted| row.artifact_type.as_deref() == Some(wanted))),
        );
        if last_page {
            break;
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// Returns a blob in any state, even if no repository shows it.
///
/// # Errors
/// See [`clock_ms`].
pub fn blob(view: &dyn View, digest: &Digest) -> Result<Option<BlobRow>, ViewError> {
    read(view, Family::Blobs, &key::blob(digest))
}

/// Returns a Live blob if the repository shows it: it has an edge or an unexpired pin, and no client has deleted it.
///
/// # Errors
/// See [`clock_ms`].
pub fn visible_blob(view: &dyn View, name: &RepoName, digest: &Digest) -> Result<Option<VisibleBlob>, ViewError> {
    match repo(view, name)? {
        Some(repo) => visible_blob_in(view, repo.id, digest),
        None => Ok(None),
    }
}

/// [`visible_blob`] by the id of the repository.
///
/// # Errors
/// See [`clock_ms`].
pub fn visible_blob_in(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<Option<VisibleBlob>, ViewError> {
    match kept_blob(view, repo, digest)? {
        Some(blob) if blob.until_ms.is_none() && is_hidden(view, repo, digest)? => Ok(None),
        found => Ok(found),
    }
}

/// Whether a client has deleted a blob, and only images in the trash list it.
fn is_hidden(view: &dyn View, repo: RepoId, blob: &Digest) -> Result<bool, ViewError> {
    if view.get(Family::Sys, &key::deletion::hidden_blob(blob, repo))?.is_none() {
        return Ok(false);
    }

    // The restore of a manifest with groups of children leaves their marks, because it may write only so many rows.
    for digest in parents(view, ChildKind::Blob, blob, repo, usize::MAX)? {
        if view.get(Family::Sys, &key::deletion::trash(&ManifestPlace { repo, digest }))?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns a Live blob if it has an edge or an unexpired pin in the repository.
fn kept_blob(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<Option<VisibleBlob>, ViewError> {
    let Some(row) = blob(view, digest)?.filter(|row| row.state == BlobState::Live) else {
        return Ok(None);
    };
    if !parents(view, ChildKind::Blob, digest, repo, 1)?.is_empty() {
        return Ok(Some(VisibleBlob { row, until_ms: None }));
    }
    let end = pin_end(view, repo, digest)?;
    Ok(end.map(|end| VisibleBlob { row, until_ms: Some(end) }))
}

/// Returns at most `limit` repositories that show a blob or hide it for their trash, oldest first.
///
/// # Errors
/// See [`clock_ms`].
pub fn repos_showing(view: &dyn View, digest: &Digest, limit: usize) -> Result<Vec<RepoName>, ViewError> {
    let mut shown = Vec::new();
    let mut after = None;
    while shown.len() < limit {
        let prefixes = [(Family::Edges, key::edges(ChildKind::Blob, digest)), (Family::Pins, key::pins(digest))];
        let mut next = None;
        for (family, prefix) in prefixes {
            next = [next, repo_after(view, family, &prefix, after)?].into_iter().flatten().min();
        }
        let Some(id) = next else { break };
        after = Some(id);
        if let Some(name) = repo_name(view, id)?
            && kept_blob(view, id, digest)?.is_some()
        {
            shown.push(name);
        }
    }
    Ok(shown)
}

/// Returns the next repository in rows whose keys are `prefix`, a repository, and more.
pub(crate) fn repo_after(
    view: &dyn View,
    family: Family,
    prefix: &[u8],
    after: Option<RepoId>,
) -> Result<Option<RepoId>, ViewError> {
    Ok(repos_after(view, family, prefix, after, 1)?.first().copied())
}

/// Returns the repositories of the next `limit` rows, one per row. The rows have keys as in [`repo_after`].
pub(crate) fn repos_after(
    view: &dyn View,
    family: Family,
    prefix: &[u8],
    after: Option<RepoId>,
    limit: usize,
) -> Result<Vec<RepoId>, ViewError> {
    // After the repository, a key ends or continues with a digest, which never begins with this byte. So the scan
    // continues at the next repository.
    let last = after.map(|RepoId(id)| [prefix, &id.to_be_bytes(), &[u8::MAX]].concat());
    let rows = view.scan(family, prefix, last.as_deref(), limit)?;
    let repo = |key: &[u8]| match key::split_number(&key[prefix.len()..]) {
        Some((id, _)) => Ok(RepoId(id)),
        None => Err(corrupt(family, key, "the key does not contain a repository id")),
    };
    rows.iter().map(|(key, _)| repo(key)).collect()
}

/// Returns the end of the repository's pin of a blob. `None` if there is none, or if it has expired.
fn pin_end(view: &dyn View, repo: RepoId, digest: &Digest) -> Result<Option<u64>, ViewError> {
    let pin: Option<PinRow> = read(view, Family::Pins, &key::pin(digest, repo))?;
    Ok(match pin {
        Some(pin) if pin.until_ms > clock_ms(view)? => Some(pin.until_ms),
        _ => None,
    })
}

/// Returns manifests of a repository that list a child.
///
/// # Errors
/// See [`clock_ms`].
pub fn parents(
    view: &dyn View,
    kind: ChildKind,
    child: &Digest,
    repo: RepoId,
    limit: usize,
) -> Result<Vec<Digest>, ViewError> {
    let prefix = key::edges_in(kind, child, repo);
    let rows = view.scan(Family::Edges, &prefix, None, limit)?;
    rows.iter()
        .map(|(key, _)| match key::split_digest(&key[prefix.len()..]) {
            Some((parent, _)) => Ok(parent),
            None => Err(corrupt(Family::Edges, key, "the key does not end in a digest")),
        })
        .collect()
}

/// Returns all locations of a blob, by store.
///
/// # Errors
/// See [`clock_ms`].
pub fn locations(view: &dyn View, digest: &Digest) -> Result<Vec<Location>, ViewError> {
    list(view, Family::Loc, &key::locations(digest), None, limits::NODES, |rest, row: LocationRow| {
        let (store, rest) = key::split_number(rest)?;
        let (file, _) = key::split_file(rest)?;
        Some(Location { store: StoreId(store), file, generation: row.generation })
    })
}

/// Returns the file of a blob in a store.
///
/// # Errors
/// See [`clock_ms`].
pub fn copy_in(view: &dyn View, digest: &Digest, store: StoreId) -> Result<Option<FileId>, ViewError> {
    let files = list(view, Family::Loc, &key::locations_in(digest, store), None, 1, |rest, _: LocationRow| {
        Some(key::split_file(rest)?.0)
    })?;
    Ok(files.first().copied())
}

/// Returns the copies in a store, ordered by digest. `after` is the last digest and file of the previous page.
///
/// # Errors
/// See [`clock_ms`].
pub fn copies_in(
    view: &dyn View,
    store: StoreId,
    after: Option<(&Digest, FileId)>,
    limit: usize,
) -> Result<Vec<StoredCopy>, ViewError> {
    let after = after.map(|(digest, file)| key::location_by_store(store, digest, file));
    let prefix = key::locations_by_store(store);
    list(view, Family::LocByStore, &prefix, after.as_deref(), limit, |rest, row: LocationRow| {
        let (digest, rest) = key::split_digest(rest)?;
        Some(StoredCopy { digest, file: key::split_file(rest)?.0, generation: row.generation })
    })
}

/// Whether a file is marked for unlinking.
///
/// # Errors
/// See [`clock_ms`].
pub fn must_unlink(view: &dyn View, store: StoreId, file: FileId) -> Result<bool, ViewError> {
    Ok(view.get(Family::Reclaim, &key::reclaim(store, file))?.is_some())
}

/// A file that a node has to unlink, with its row or the error of a damaged one.
pub type ListedFile = (FileId, Result<ReclaimRow, ViewError>);

/// Returns the files that the node of the store has to unlink. A damaged row does not hide those after it.
///
/// # Errors
/// See [`clock_ms`].
pub fn reclaims(
    view: &dyn View,
    store: StoreId,
    after: Option<FileId>,
    limit: usize,
) -> Result<Vec<ListedFile>, ViewError> {
    let (prefix, after) = (key::reclaims(store), after.map(|file| key::reclaim(store, file)));
    let rows = view.scan(Family::Reclaim, &prefix, after.as_deref(), limit)?;
    let listed = |(key, value): &Row| -> Result<ListedFile, ViewError> {
        let file = key::split_file(&key[prefix.len()..]);
        let (file, _) = file.ok_or_else(|| corrupt(Family::Reclaim, key, "the key does not end in a file id"))?;
        Ok((file, decode(Family::Reclaim, key, value)))
    };
    rows.iter().map(listed).collect()
}

/// Returns blobs in any state, ordered by digest. For scans that plan all copies again.
///
/// # Errors
/// See [`clock_ms`].
pub fn blobs_after(view: &dyn View, after: Option<&Digest>, limit: usize) -> Result<Vec<(Digest, BlobRow)>, ViewError> {
    let after = after.map(key::blob);
    list(view, Family::Blobs, &[], after.as_deref(), limit, |rest, row| Some((key::split_digest(rest)?.0, row)))
}

/// Scans a prefix, and builds an entry from the rest of each key and the row.
pub fn list<T, R: DeserializeOwned>(
    view: &dyn View,
    family: Family,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
    entry: impl Fn(&[u8], R) -> Option<T>,
) -> Result<Vec<T>, ViewError> {
    let rows = view.scan(family, prefix, after, limit)?;
    rows.iter()
        .map(|(key, value)| {
            let row = decode(family, key, value)?;
            entry(&key[prefix.len()..], row).ok_or_else(|| corrupt(family, key, "the key has an unexpected form"))
        })
        .collect()
}
