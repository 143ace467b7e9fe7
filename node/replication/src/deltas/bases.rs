//! Finds candidates for a base, and reads blobs without leaving the region.
//!
//! A copy begins before the manifest of its blob exists, so its tag and its position in the image are unknown.

use super::node::{Deltas, MAX_CANDIDATES, NearbyBlobs, SizedBlob};
use crate::planning::plan::MissingCopies;
use crate::sources::source::FailoverReader;
use crate::telemetry::ReadPurpose;
use bytes::Bytes;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_meta::id::{RepoId, StoreId};
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::placement::{self, Topology};
use portolan_meta::query;
use portolan_meta::recent;
use portolan_meta::row::{BlobState, Child, ChildKind, ManifestRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_peer::ConnectionClass;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::io;
use std::sync::Arc;

/// Limits of the search: repositories, indexed and other manifests of each, and blobs whose copies are looked up.
const MAX_REPOS: usize = 2;
const LATEST_IMAGES: usize = 48;
const MAX_MANIFESTS: usize = 2_000;
const MAX_EXAMINED: usize = 1_024;
const MANIFESTS_PER_PAGE: usize = 100;
/// The first candidates are the nearest in size among the layers of the recent images.
const NEAREST_IN_SIZE: usize = 4;
const RECENT_IMAGES: usize = 16;

pub(super) type BlobBytes = BoxStream<'static, io::Result<Bytes>>;

/// The layers of an image that have about the size of the new blob, the nearest first.
struct SimilarLayers {
    at_ms: u64,
    layers: Vec<SizedBlob>,
}

impl Deltas {
    /// Returns possible bases of a blob from these repositories that this region has, the likeliest first.
    pub async fn candidates(self: &Arc<Self>, blob: SizedBlob, repos: Vec<RepoName>) -> Vec<SizedBlob> {
        let own = Arc::clone(self);
        let search = move || {
            own.region.read(|view, topology| {
                let images = similar_layers(view, blob, &repos)?;
                Ok(rank(blob, images, |layer| own.region.find(view, topology, layer.digest).ok().flatten()))
            })
        };
        self.tasks.spawn_blocking(search).await.unwrap_or_default()
    }

    /// Returns a blob if this region stores it.
    #[must_use]
    pub fn held(&self, digest: Digest) -> Option<SizedBlob> {
        self.region.read(|view, topology| self.region.find(view, topology, digest))
    }
}

impl SimilarLayers {
    /// `None` if the image has no such layer, apart from the blob itself.
    fn of(image: &ManifestRow, blob: SizedBlob) -> Option<Self> {
        let sizes = blob.size / 2..=blob.size.saturating_mul(2);
        let others = image.children.iter().filter(|child| child.kind == ChildKind::Blob && child.digest != blob.digest);
        let mut similar: Vec<&Child> = others.filter(|child| sizes.contains(&child.size)).collect();
        similar.sort_by_key(|child| child.size.abs_diff(blob.size));

        let layers = similar.iter().map(|child| SizedBlob { digest: child.digest, size: child.size });
        (!similar.is_empty()).then(|| Self { at_ms: image.at_ms, layers: layers.take(2 * MAX_CANDIDATES).collect() })
    }
}

fn similar_layers(view: &dyn View, blob: SizedBlob, repos: &[RepoName]) -> Result<Vec<SimilarLayers>, ViewError> {
    let mut images = Vec::new();
    for name in repos {
        let Some(repo) = query::repo(view, name)? else { continue };
        let latest = recent::images(view, repo.id, LATEST_IMAGES)?;
        let similar: Vec<_> = latest.iter().filter_map(|image| SimilarLayers::of(image, blob)).collect();

        let needs_older = similar.is_empty() && latest.len() < LATEST_IMAGES;
        images.extend(if needs_older { unindexed_layers(view, blob, repo.id)? } else { similar });
    }
    Ok(images)
}

/// Searches a sample of all manifests, because the index lacks those from before level 5. A miss costs only the delta.
fn unindexed_layers(view: &dyn View, blob: SizedBlob, repo: RepoId) -> Result<Vec<SimilarLayers>, ViewError> {
    let mut images = Vec::new();
    let mut after = None;
    for _ in 0..MAX_MANIFESTS / MANIFESTS_PER_PAGE {
        let page = manifests_in(view, repo, after.as_ref(), MANIFESTS_PER_PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        images.extend(page.iter().filter_map(|(_, image)| SimilarLayers::of(image, blob)));
    }
    Ok(images)
}

fn rank(
    blob: SizedBlob,
    mut images: Vec<SimilarLayers>,
    held: impl Fn(SizedBlob) -> Option<SizedBlob>,
) -> Vec<SizedBlob> {
    images.sort_by_key(|image| Reverse(image.at_ms));
    let mut seen = HashSet::from([blob.digest]);
    let new_layers = images.into_iter().map(|image| -> Vec<SizedBlob> {
        let unseen = image.layers.into_iter().filter(|layer| seen.len() < MAX_EXAMINED && seen.insert(layer.digest));
        unseen.filter_map(&held).collect()
    });
    let mut latest: Vec<_> = new_layers.filter(|layers| !layers.is_empty()).take(RECENT_IMAGES).flatten().collect();
    let mut nearest = latest.clone();
    nearest.sort_by_key(|layer| layer.size.abs_diff(blob.size));
    nearest.truncate(NEAREST_IN_SIZE);
    latest.retain(|layer| !nearest.contains(layer));
    nearest.into_iter().chain(latest).take(MAX_CANDIDATES).collect()
}

impl NearbyBlobs {
    /// An unreadable state yields the default, and the ordinary transfer then reports the error.
    fn read<T: Default>(&self, read: impl FnOnce(&dyn View, &Topology) -> Result<T, ViewError>) -> T {
        self.consensus.local().read(|view| read(view, &Topology::read(view)?)).unwrap_or_default()
    }

    fn serves(&self, topology: &Topology, store: StoreId) -> bool {
        topology.region_of(store) == Some(&self.name) && topology.serves(store)
    }

    fn find(&self, view: &dyn View, topology: &Topology, digest: Digest) -> Result<Option<SizedBlob>, ViewError> {
        let Some(row) = query::blob(view, &digest)?.filter(|row| row.state == BlobState::Live) else { return Ok(None) };
        let mut copies = query::locations(view, &digest)?.into_iter().filter(|copy| copy.generation == row.generation);
        let is_held = self.cache.contains(&digest) || copies.any(|copy| self.serves(topology, copy.store));
        Ok(is_held.then_some(SizedBlob { digest, size: row.size }))
    }

    pub(super) fn repos_showing(&self, digest: &Digest) -> Vec<RepoName> {
        self.read(|view, _| query::repos_showing(view, digest, MAX_REPOS))
    }

    /// Whether a push to one of these repositories has to wait for a copy in a further region.
    pub(super) fn delays_push(&self, digest: &Digest, repos: &[RepoName]) -> bool {
        self.read(|view, topology| {
            for policy in repos.iter().map(|repo| topology.policies().of(repo)) {
                if let Some(ack) = placement::ack_across_regions(topology, &policy)
                    && !placement::durable(view, topology, digest, &policy.regions, ack)?
                {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// Whether this region is about to get a copy.
    pub(super) fn expects(&self, digest: &Digest) -> bool {
        self.read(|view, topology| {
            let status = placement::placement_status(view, topology, digest)?;
            let missing = status.and_then(|status| MissingCopies::of(&status, self.consensus.node()));
            Ok(missing.is_some_and(|missing| missing.stores.iter().any(|store| self.serves(topology, *store))))
        })
    }

    /// Has the files of a blob on this node hashed again.
    pub(super) fn verify(&self, digest: &Digest) {
        let recorded = self.holders.local_copies(digest).ok().flatten().into_iter().flat_map(|copies| copies.own);
        for file in recorded.chain(self.cache.open(digest).map(|cached| cached.file())) {
            self.local.accuse(*digest, file);
        }
    }

    /// Reads a blob up to `end`: from this node, or from a node or the bucket of its region. Stores nothing.
    pub(super) async fn open(&self, SizedBlob { digest, size }: SizedBlob, end: u64) -> BlobBytes {
        let recorded = self.holders.local_copies(&digest).ok().flatten().map(|copies| copies.own).unwrap_or_default();
        let file = match self.cache.open(&digest) {
            Some(cached) => self.local.open_cached(&digest, size, cached).await,
            None if recorded.is_empty() => self.local.open_any(&digest).await.filter(|file| file.size() == size),
            None => self.local.open(&digest, size, &recorded).await,
        };
        if let Some(file) = file {
            return file.read(0..end).stream.map_err(io::Error::other).boxed();
        }
        let reader = FailoverReader::new(Arc::clone(&self.sources), digest, size, Arc::default());
        let reader = reader.within_region().over(ConnectionClass::Paced);
        let pieces = try_unfold((reader, 0), move |(mut reader, offset)| async move {
            if offset == end {
                return Ok(None);
            }
            let read = reader.next(offset, end, ReadPurpose::Through).await;
            let (_, bytes) = read.map_err(|error| io::Error::other(error.read_error(digest)))?;
            let next = offset + bytes.len() as u64;
            Ok(Some((bytes, (reader, next))))
        });
        pieces.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Child, ChildKind, Digest, ManifestRow, RepoId, RepoName, SimilarLayers, SizedBlob, rank, similar_layers,
    };
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key;
    use portolan_meta::memory::{CountingView, MemoryState};
    use portolan_meta::row::{ManifestPlace, RepoRow};

    #[test]
    fn the_candidates_are_the_four_nearest_in_size_of_recent_images_and_then_the_latest() {
        let layer = |size: u64| SizedBlob { digest: Digest::sha256_of(&size.to_le_bytes()), size };
        let images = (0..=30).map(|at_ms| SimilarLayers { at_ms, layers: vec![layer(100 + at_ms), layer(100)] });
        let ranked = rank(layer(100), images.collect(), |layer| (layer.size != 129).then_some(layer));
        let sizes: Vec<u64> = ranked.iter().map(|layer| layer.size).collect();
        assert_eq!(sizes[..8], [114, 115, 116, 117, 130, 128, 127, 126]);
    }

    #[test]
    fn the_last_release_of_20_000_is_found_in_200_rows() -> Result<(), Box<dyn std::error::Error>> {
        let layer = |number: u64| SizedBlob { digest: Digest::sha256_of(&number.to_le_bytes()), size: 1 << 20 };
        let name: RepoName = "app".parse()?;
        let repo = RepoId(1);
        let mut state = MemoryState::new();
        state.put(Family::Repos, key::repo(&name), encode(&RepoRow { id: repo, ever_held: true }));
        for at_ms in 1..=20_000 {
            let SizedBlob { digest, size } = layer(at_ms);
            let children = vec![Child { kind: ChildKind::Blob, digest, size }];
            let row = ManifestRow { children, at_ms, ..ManifestRow::default() };
            state.put(Family::Manifests, key::manifest(repo, &digest), encode(&row));
            state.put(Family::Manifests, key::recent_image(&ManifestPlace { repo, digest }, at_ms), Vec::new());
        }
        let view = CountingView::new(&state);

        let images = similar_layers(&view, layer(0), &[name.clone(), name])?;

        assert_eq!(rank(layer(0), images, Some)[0], layer(20_000));
        assert!(view.rows() <= 200, "{} rows", view.rows());
        Ok(())
    }
}
