//! Awaited blobs: layers that a manifest lists, that need not be pushed, and that were not. Clients may push such a
//! layer later without the manifest. The manifest then protects it like any other layer.

use super::tx::ApplyTransaction;
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::row::{AwaitedRow, ManifestPlace};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// Records that a manifest, or one group of its children, awaits these blobs.
pub(super) fn add(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    group: Option<u16>,
    absent: &[Digest],
) -> Result<(), ViewError> {
    if absent.is_empty() {
        return Ok(());
    }
    let key = key::manifest_awaited(place, group);
    let mut digests: Vec<Digest> = read(tx.view(), Family::Manifests, &key)?.unwrap_or_default();
    let before = digests.len();
    let mut seen: BTreeSet<Digest> = digests.iter().copied().collect();
    for digest in absent.iter().filter(|digest| seen.insert(**digest)) {
        digests.push(*digest);
        tx.put(Family::Edges, key::awaited(digest, place.repo, &place.digest), &AwaitedRow { group });
    }
    if digests.len() > before {
        tx.put(Family::Manifests, key, &digests);
    }
    Ok(())
}

/// Removes the awaited blobs of a manifest or of one group.
pub(super) fn remove(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    group: Option<u16>,
) -> Result<(), ViewError> {
    let key = key::manifest_awaited(place, group);
    let Some(digests) = read::<Vec<Digest>>(tx.view(), Family::Manifests, &key)? else { return Ok(()) };
    for digest in &digests {
        tx.delete(Family::Edges, key::awaited(digest, place.repo, &place.digest));
    }
    tx.delete(Family::Manifests, key);
    Ok(())
}
