//! The changes with which a site takes over the quarantines and purges of its hub.

use super::lost::taken_over;
use super::memory::{OpenOrders, PurgeOrders};
use super::terms::{HubOrder, SiteFacts};
use portolan_meta::deletion::{hold_names, owning_subject, stored_manifest, unfinished_purges};
use portolan_meta::gate::QuarantineRow;
use portolan_meta::id::RepoId;
use portolan_meta::level::{FLEETS, level};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::site::{self, FollowChange, ITEMS_PER_CHANGE, KeptLayers, LostOrder};
use portolan_meta::site_images::subject_of;
use portolan_meta::upstream::{UPSTREAM_AUTHOR, UpstreamRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_registry_base::inventory::{
    InventoryPurgedBlobs, InventoryQuarantine, MAX_KEEPING_IMAGES, MAX_KEPT_LAYERS,
};
use portolan_units::text::printable;
use std::collections::{BTreeMap, BTreeSet};

/// Returns what the state lacks of the orders.
pub(super) fn lacking(site: &SiteFacts<'_>, open: &OpenOrders) -> Result<Vec<HubOrder>, ViewError> {
    let lost = site::lost_orders(site.view, &site.row.prefix)?;
    let mut orders = Vec::new();
    if let Some(listed) = &open.quarantines {
        orders.extend(quarantine_changes(site, listed, &lost)?.into_iter().map(HubOrder::Change));
    }

    let listed = open.blobs.as_ref().map(|listed| with_local_names(site.row, listed));
    let recorded = recorded_blobs(site.view, site.row)?;

    // The order that names a layer may arrive one inventory after the list with that layer.
    let mut named = listed.as_ref().unwrap_or(&recorded).clone();
    named.retain(|blob, repos| repos.iter().any(|repo| is_ordered(open, repo, blob)));
    let blobs = listed.as_ref().unwrap_or(&named);
    let BlobRemovals { manifests: with_blobs, deletions: blob_deletions } = BlobRemovals::of(site, open, blobs)?;

    let unfinished = unfinished_purges(site.view, site.now_ms)?;
    let interrupted: Vec<ManifestPlace> =
        unfinished.into_iter().filter(|(_, purge)| purge.nodes.contains(&site.node)).map(|(image, _)| image).collect();
    for name in BTreeSet::from_iter(open.purges.keys().chain(with_blobs.keys())) {
        let purges = RepoPurges { view: site.view, name, interrupted: &interrupted, lost: &lost };
        let unnamed = with_blobs.get(name).map_or(&[][..], Vec::as_slice);
        orders.extend(purges.orders(open.purges.get(name).unwrap_or(&PurgeOrders::default()), unnamed)?);
    }

    orders.extend(blob_deletions);
    if level(site.view)? >= FLEETS {
        let mut records = listed.map(|listed| blob_records(&listed, recorded, &lost)).unwrap_or_default();

        // While this site kept such a layer, its inventories omitted it. A new record informs its own sites about the layer.
        records.extend(named.into_iter().map(|(blob, repos)| FollowChange::BarBlobs { repos, blobs: vec![blob] }));
        orders.extend(records.into_iter().map(HubOrder::Change));
    }
    Ok(orders)
}

/// Lifts only quarantines that have come from the hub, and that the hub has not lost.
fn quarantine_changes(
    site: &SiteFacts<'_>,
    listed: &[InventoryQuarantine],
    lost: &BTreeSet<LostOrder>,
) -> Result<Vec<FollowChange>, ViewError> {
    let by_subject = |row: QuarantineRow| ((row.prefix.clone(), row.image), row);
    let wanted: BTreeMap<_, _> =
        listed.iter().filter_map(|one| local_quarantine(site.row, one)).map(by_subject).collect();
    let mut known: BTreeMap<_, _> = taken_over(site.view, site.row)?.into_iter().map(by_subject).collect();

    let mut changes = Vec::new();
    for (subject, row) in wanted {
        if known.remove(&subject).is_none_or(|old| QuarantineRow { at_ms: 0, ..old } != row) {
            changes.push(FollowChange::Quarantine(row));
        }
    }

    let mut ended: BTreeSet<_> = lost.iter().filter(|order| matches!(order, LostOrder::Quarantine(..))).collect();
    for (prefix, image) in known.into_keys() {
        if !ended.remove(&LostOrder::Quarantine(prefix.clone(), image)) {
            changes.push(FollowChange::Lift { prefix, image });
        }
    }
    changes.extend(in_chunks(ended.into_iter().cloned().collect(), FollowChange::UnmarkLost));
    Ok(changes)
}

fn local_quarantine(own: &UpstreamRow, listed: &InventoryQuarantine) -> Option<QuarantineRow> {
    let prefix = RepoPrefix::parse(&own.local_name(listed.prefix.as_str())?).ok()?;
    let named = listed.repository.as_ref().and_then(|repo| own.local_name(repo.as_str()));
    // The hub names no repository outside the prefix.
    let repo = named.as_deref().into_iter().chain([prefix.as_str(), "hub"]).find_map(|name| name.parse().ok())?;
    Some(QuarantineRow {
        repo,
        prefix,
        image: listed.digest,
        platforms: listed.platforms.clone(),
        reason: format!("{:.512}", printable(&listed.reason)),
        by: UPSTREAM_AUTHOR.to_owned(),
        at_ms: 0,
    })
}

fn with_local_names(own: &UpstreamRow, listed: &InventoryPurgedBlobs) -> InventoryPurgedBlobs {
    let local = |repo: &RepoName| own.local_name(repo.as_str())?.parse().ok();
    listed.iter().map(|(blob, repos)| (*blob, repos.iter().filter_map(local).collect())).collect()
}

/// What a site removes because of the purged blobs of its hub.
#[derive(Default)]
struct BlobRemovals {
    /// The manifests that list a layer which a purge has named, by repository.
    manifests: BTreeMap<RepoName, Vec<Digest>>,
    deletions: Vec<HubOrder>,
}

impl BlobRemovals {
    /// The hub lists all blobs that have gone with a purged image, also a base layer that older images of the site still
    /// need. So a blob takes images with it only if a purge has named its digest, and held images only in the repository
    /// that this purge has named.
    fn of(site: &SiteFacts<'_>, open: &OpenOrders, blobs: &InventoryPurgedBlobs) -> Result<Self, ViewError> {
        let view = site.view;
        let mut removals = Self::default();
        for (blob, purged_from) in blobs {
            let mut named_in = Vec::new();
            for name in purged_from {
                if is_ordered(open, name, blob) || site::purged(view, name, blob)?.is_some() {
                    named_in.push(name);
                }
            }

            for name in query::repos_showing(view, blob, usize::MAX)? {
                let Some(repo) = query::repo(view, &name)? else { continue };
                if !site.row.covers(view, &name)? {
                    continue;
                }

                let mut is_needed = false;
                for manifest in query::parents(view, ChildKind::Blob, blob, repo.id, usize::MAX)? {
                    if named_in.is_empty() {
                        is_needed |= !is_ordered(open, &name, &manifest);
                    } else if !named_in.contains(&&name) && is_in_held_image(view, &name, repo.id, manifest)? {
                        is_needed = true;
                    } else {
                        removals.manifests.entry(name.clone()).or_default().push(manifest);
                    }
                }
                removals.deletions.extend((!is_needed).then_some(HubOrder::DeleteBlob(name, *blob)));
            }
        }
        Ok(removals)
    }
}

/// Whether an open purge names this digest.
fn is_ordered(open: &OpenOrders, repo: &RepoName, digest: &Digest) -> bool {
    open.purges.get(repo).is_some_and(|orders| orders.purged.contains(digest))
}

/// Returns the purged blobs of its hub that a site has recorded.
fn recorded_blobs(view: &dyn View, own: &UpstreamRow) -> Result<InventoryPurgedBlobs, ViewError> {
    let rows = site::purged_blobs(view)?.into_iter().filter(|row| row.prefixes.contains(&own.prefix));
    Ok(rows.map(|row| (row.digest, row.repos)).collect())
}

/// Returns the layers that the hub has purged and that images of the site still contain.
pub(crate) fn kept_layers(view: &dyn View, own: &UpstreamRow) -> Result<KeptLayers, ViewError> {
    // The site may still store a repository that `--only` no longer selects.
    let unfiltered = UpstreamRow { only: Vec::new(), ..own.clone() };

    let mut kept = KeptLayers::new();
    for blob in recorded_blobs(view, own)?.into_keys() {
        for name in query::repos_showing(view, &blob, usize::MAX)? {
            let Some((repo, remote)) = query::repo(view, &name)?.zip(unfiltered.remote_name(&name)) else { continue };
            let images = query::parents(view, ChildKind::Blob, &blob, repo.id, MAX_KEEPING_IMAGES)?;
            if kept.len() < MAX_KEPT_LAYERS && !images.is_empty() && own.covers(view, &name)? {
                kept.insert(format!("{remote}@{blob}"), images);
            }
        }
    }
    Ok(kept)
}

fn is_in_held_image(view: &dyn View, name: &RepoName, repo: RepoId, manifest: Digest) -> Result<bool, ViewError> {
    for digest in with_indexes(view, name, std::iter::once(manifest))? {
        if is_held(view, &ManifestPlace { repo, digest })? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The record of the purged blobs is for the sites of this site, for its report, and for partial downloads.
fn blob_records(
    listed: &InventoryPurgedBlobs,
    mut known: InventoryPurgedBlobs,
    lost: &BTreeSet<LostOrder>,
) -> Vec<FollowChange> {
    let mut unrecorded = BTreeMap::<&BTreeSet<RepoName>, BTreeSet<Digest>>::new();
    for (blob, repos) in listed {
        if known.remove(blob).is_none_or(|recorded| !repos.is_subset(&recorded)) {
            unrecorded.entry(repos).or_default().insert(*blob);
        }
    }

    let mut changes = Vec::new();
    for (repos, blobs) in unrecorded {
        changes.extend(in_chunks(blobs, |blobs| FollowChange::BarBlobs { repos: repos.clone(), blobs }));
    }

    let mut ended: BTreeSet<_> = lost.iter().filter(|order| matches!(order, LostOrder::BlobPurge(_))).collect();
    known.retain(|blob, _| !ended.remove(&LostOrder::BlobPurge(*blob)));
    changes.extend(in_chunks(known.into_keys().collect(), FollowChange::ReadmitBlobs));
    changes.extend(in_chunks(ended.into_iter().cloned().collect(), FollowChange::UnmarkLost));
    changes
}

pub(super) fn in_chunks<T: Clone>(items: BTreeSet<T>, change: impl Fn(Vec<T>) -> FollowChange) -> Vec<FollowChange> {
    Vec::from_iter(items).chunks(ITEMS_PER_CHANGE).map(|chunk| change(chunk.to_vec())).collect()
}

/// Returns the stored ones of these manifests, each after the indexes that list it. The site may have kept an index
/// that the hub has removed long ago.
fn with_indexes(
    view: &dyn View,
    name: &RepoName,
    manifests: impl Iterator<Item = Digest>,
) -> Result<Vec<Digest>, ViewError> {
    let Some(repo) = query::repo(view, name)? else { return Ok(Vec::new()) };
    let mut open: Vec<(Digest, bool)> = manifests.map(|digest| (digest, false)).collect();
    let mut seen = BTreeSet::new();
    let mut ordered = Vec::new();
    while let Some((digest, has_indexes)) = open.pop() {
        if has_indexes {
            ordered.push(digest);
        } else if seen.insert(digest) && stored_manifest(view, &ManifestPlace { repo: repo.id, digest })?.is_some() {
            let indexes = query::parents(view, ChildKind::Manifest, &digest, repo.id, usize::MAX)?;
            open.push((digest, true));
            open.extend(indexes.into_iter().map(|index| (index, false)));
        }
    }
    Ok(ordered)
}

fn is_held(view: &dyn View, place: &ManifestPlace) -> Result<bool, ViewError> {
    Ok(!hold_names(view, place, query::clock_ms(view)?)?.is_empty())
}

struct RepoPurges<'a> {
    view: &'a dyn View,
    name: &'a RepoName,
    /// The purges whose bytes this node may still have.
    interrupted: &'a [ManifestPlace],
    lost: &'a BTreeSet<LostOrder>,
}

impl RepoPurges<'_> {
    /// `unnamed` has to go too, although the hub does not list it.
    ///
    /// Whatever a purge removes is barred before. So no hold protects it, and it does not count as the purge of an
    /// operator of the site. What the hub has not named is readmitted afterwards, because the hub may get it again.
    fn orders(&self, open: &PurgeOrders, unnamed: &[Digest]) -> Result<Vec<HubOrder>, ViewError> {
        let mut purges = with_indexes(self.view, self.name, open.purged.iter().chain(unnamed).copied())?;
        let mut barred = BTreeSet::new();
        for digest in self.removed_with(&purges)?.union(&open.purged) {
            barred.extend(site::purged(self.view, self.name, digest)?.is_none().then_some(*digest));
        }

        let order = |digest: &Digest| LostOrder::Purge(self.name.clone(), *digest);
        let repeated = open.purged.iter().map(order).filter(|order| self.lost.contains(order)).collect();

        let mut readmitted = &barred - &open.purged;
        for digest in open.readmitted.iter().filter(|digest| !self.lost.contains(&order(digest))) {
            readmitted.extend(self.is_from_hub(digest)?.then_some(*digest));
        }

        let repo = query::repo(self.view, self.name)?.map(|repo| repo.id);
        for place in self.interrupted.iter().filter(|place| Some(place.repo) == repo) {
            if self.is_from_hub(&place.digest)? && stored_manifest(self.view, place)?.is_none() {
                purges.push(place.digest);
            }
        }

        let bars = in_chunks(barred, |digests| FollowChange::Bar { repo: self.name.clone(), digests });
        let mut ends = in_chunks(readmitted, |digests| FollowChange::Readmit { repo: self.name.clone(), digests });
        ends.extend(in_chunks(repeated, FollowChange::UnmarkLost));
        let purges = purges.into_iter().map(|digest| HubOrder::Purge(self.name.clone(), digest));
        Ok(bars.into_iter().map(HubOrder::Change).chain(purges).chain(ends.into_iter().map(HubOrder::Change)).collect())
    }

    fn is_from_hub(&self, digest: &Digest) -> Result<bool, ViewError> {
        Ok(site::purged(self.view, self.name, digest)?.is_some_and(|row| row.is_from_hub))
    }

    /// Returns these manifests with the platforms and attachments that their purge removes.
    fn removed_with(&self, purged: &[Digest]) -> Result<BTreeSet<Digest>, ViewError> {
        let purged = BTreeSet::from_iter(purged.iter().copied());
        let mut going = purged.clone();
        for digest in &purged {
            going.extend(
                contents(self.view, self.name, digest, usize::MAX)?.ok().flatten().unwrap_or_default().manifests,
            );
        }

        loop {
            let mut staying = BTreeSet::new();
            for digest in going.difference(&purged) {
                staying.extend(self.stays(digest, &going)?.then_some(*digest));
            }
            if staying.is_empty() {
                return Ok(going);
            }
            going = &going - &staying;
        }
    }

    /// Whether a part of a purged image has a hold or a tag of its own, or belongs to something that stays.
    fn stays(&self, digest: &Digest, going: &BTreeSet<Digest>) -> Result<bool, ViewError> {
        let Some(repo) = query::repo(self.view, self.name)?.map(|repo| repo.id) else { return Ok(false) };
        let Some(row) = query::manifest_row(self.view, repo, digest)? else { return Ok(false) };
        if is_held(self.view, &ManifestPlace { repo, digest: *digest })? {
            return Ok(true);
        }

        let mut owners = query::parents(self.view, ChildKind::Manifest, digest, repo, usize::MAX)?;
        owners.extend(owning_subject(self.view, &row)?);
        for (tag, _) in query::tags_of(self.view, repo, digest, usize::MAX)? {
            let Some(subject) = subject_of(&tag, digest) else { return Ok(true) };
            owners.push(subject);
        }
        Ok(owners.iter().any(|owner| !going.contains(owner)))
    }
}
