//! Reads an inventory from one snapshot.

use crate::selection::{InventorySelection, RepoChanges};
use portolan_meta::deletion::{all_repos_below, stored_manifest};
use portolan_meta::id::RepoId;
use portolan_meta::level::{SITE_RESIDENCY, level};
use portolan_meta::limits::{QUARANTINED_DIGESTS, TAG_HISTORY};
use portolan_meta::row::{ManifestPlace, TagEntry, TagRow};
use portolan_meta::site::{self, OriginAge, Revision, residency};
use portolan_meta::site_images::{attachments, attachments_with_attestations, tags_in};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{decisions, gate, query, upstream};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::inventory::{
    Inventory, InventoryHubSelection, InventoryPurgedBlobs, InventoryQuarantine, InventoryRemovals,
    InventoryRepository, InventoryTag,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of repositories, tags and attached manifests.
const MAX_ENTRIES: usize = 100_000;

impl InventorySelection {
    /// Returns the response to a request that does not wait.
    pub fn read(&self, view: &dyn View) -> Result<Inventory, RegistryError> {
        let caches = self.caches(view)?;
        let cursor = site::cursor(view, &self.prefix)?;
        let after = self.after.and_then(|after| after.within(cursor));
        let has_orders = Some(site::quarantine_revision(view, &self.prefix)?) > after;
        let has_images = Some(site::revisions(view, &self.prefix)?.images) > after;
        let has_residency = has_orders && level(view)? >= SITE_RESIDENCY;
        Ok(Inventory {
            cluster: site::lineage(view)?,
            caches,
            cursor,
            complete: after.is_none(),
            quarantines: has_orders.then(|| self.quarantines(view)).transpose()?,
            purged_blobs: (has_orders && self.accepts_partial).then(|| self.purged_blobs(view)).transpose()?,
            never_outside: has_residency.then(|| residency::published_rules(view, &self.prefix)).transpose()?,
            repositories: if has_images { self.repositories(view, after)? } else { Vec::new() },
            origins: self.origins(view)?.into_iter().map(|(hub, age)| (hub, age.into())).collect(),
            selections: if after.is_none() { self.own_selections(view)? } else { Vec::new() },
            level: level(view)?,
        })
    }

    /// What the sites of this cluster select in the prefix. Globs of a shorter prefix might reveal other names.
    fn own_selections(&self, view: &dyn View) -> Result<Vec<InventoryHubSelection>, ViewError> {
        let rows = upstream::upstreams(view)?.into_iter().filter(|row| row.prefix.overlaps(&self.prefix));
        let selections = rows.filter_map(|row| {
            let tags = row.follow?.tags;
            Some(if self.prefix.contains(&row.prefix) {
                InventoryHubSelection { prefix: row.prefix, only: row.only, tags }
            } else {
                InventoryHubSelection { prefix: self.prefix.clone(), only: Vec::new(), tags }
            })
        });
        Ok(selections.collect())
    }

    /// The ages of the sites of this cluster in the prefix. Of two with the same hub, the older one counts.
    pub(crate) fn origins(&self, view: &dyn View) -> Result<BTreeMap<String, OriginAge>, ViewError> {
        let mut found = BTreeMap::<String, OriginAge>::new();
        for row in upstream::upstreams(view)?.iter().filter(|row| row.prefix.overlaps(&self.prefix)) {
            for (hub, age) in site::progress(view, &row.prefix)?.origins.hubs {
                if found.get(&hub).is_none_or(|known| age.heard.is_before(known.heard)) {
                    found.insert(hub, age);
                }
            }
        }
        Ok(found)
    }

    /// Fails while a cache of this cluster lacks images that its sites may have.
    pub(crate) fn caches(&self, view: &dyn View) -> Result<BTreeSet<u64>, RegistryError> {
        let mut ids = BTreeSet::new();
        for row in upstream::upstreams(view)?.iter().filter(|row| !row.migrates && row.prefix.overlaps(&self.prefix)) {
            if row.is_ending {
                return Err(EventError::HubIncomplete("is removing its own upstream").into());
            }
            if row.follow.is_some() && site::progress(view, &row.prefix)?.current_ms.is_none() {
                return Err(EventError::HubIncomplete(
                    "is a site that has not fetched all its images yet (see its `upstream ls`)",
                )
                .into());
            }
            ids.insert(row.id);
        }
        Ok(ids)
    }

    fn quarantines(&self, view: &dyn View) -> Result<Vec<InventoryQuarantine>, ViewError> {
        let (rows, _) = gate::quarantines(view, None, QUARANTINED_DIGESTS)?;
        let listed = rows.into_iter().filter(|row| row.prefix.overlaps(&self.prefix)).map(|row| InventoryQuarantine {
            prefix: if self.prefix.contains(&row.prefix) { row.prefix } else { self.prefix.clone() },
            repository: Some(row.repo).filter(|repo| self.prefix.covers(repo)),
            digest: row.image,
            platforms: row.platforms,
            reason: row.reason,
        });
        Ok(listed.collect())
    }

    /// A site keeps the record of a blob that its hub has purged, also if it has the blob in an image of its own.
    fn purged_blobs(&self, view: &dyn View) -> Result<InventoryPurgedBlobs, ViewError> {
        let mut found = InventoryPurgedBlobs::new();
        for row in site::purged_blobs(view)? {
            if row.prefixes.iter().any(|prefix| prefix.overlaps(&self.prefix))
                && !query::repos_showing(view, &row.digest, usize::MAX)?.iter().any(|repo| self.prefix.covers(repo))
            {
                found.insert(row.digest, row.repos.into_iter().filter(|repo| self.prefix.covers(repo)).collect());
            }
        }
        Ok(found)
    }

    fn repositories(
        &self,
        view: &dyn View,
        after: Option<Revision>,
    ) -> Result<Vec<InventoryRepository>, RegistryError> {
        let mut reader = RepositoryReader { view, selection: self, after, room: MAX_ENTRIES };
        match after.map(|after| self.changes(view, after)).transpose()?.flatten() {
            Some(changes) if self.accepts_partial => {
                changes.into_iter().filter_map(|(name, changes)| reader.partial(name, changes).transpose()).collect()
            }
            Some(changes) => reader.whole(changes.into_keys().map(Ok)),
            None => reader.whole(all_repos_below(view, &self.prefix, None).map(|entry| Ok(entry?.0))),
        }
    }
}

struct RepositoryReader<'a> {
    view: &'a dyn View,
    selection: &'a InventorySelection,
    after: Option<Revision>,
    /// The number of entries that the inventory may still get.
    room: usize,
}

impl RepositoryReader<'_> {
    fn take(&mut self, entries: usize) -> Result<(), EventError> {
        let advice = || format!("it has over {MAX_ENTRIES} tags and attachments; narrow it with --only or --tags");
        self.room = self.room.checked_sub(entries).ok_or_else(|| EventError::invalid("selection", advice()))?;
        Ok(())
    }

    /// Lists those of the repositories that have changed, each with all its selected tags and all its purges.
    fn whole(
        &mut self,
        names: impl Iterator<Item = Result<RepoName, ViewError>>,
    ) -> Result<Vec<InventoryRepository>, RegistryError> {
        let view = self.view;
        let selection = self.selection;
        let mut decided = None;
        let mut listed = Vec::new();
        for name in names {
            let name = name?;
            let is_selected = selection.has_repo(&name);
            if !is_selected && !selection.accepts_partial
                || Some(site::revisions(view, &(&name).into())?.images) <= self.after
            {
                continue;
            }

            // Purges from before level 4 have only their decision.
            let decided = match &mut decided {
                Some(decided) => decided,
                None => decided.insert(decisions::purges(view, &selection.prefix)?),
            };
            let mut purged: BTreeSet<Digest> = site::purged_in(view, &name)?.iter().map(|row| row.digest).collect();
            purged.extend(decided.remove(&name).into_iter().flatten());

            let Some(repo) = query::repo(view, &name)?.filter(|_| is_selected || !purged.is_empty()) else { continue };
            self.take(1)?;
            let selected =
                if is_selected { tags_in(view, repo.id, selection.tags.as_ref(), self.room)? } else { Vec::new() };
            listed.push(InventoryRepository { name, tags: self.tags(repo.id, selected)?, purged, partial: None });
        }

        if self.after.is_none() {
            drop_single_moves(&mut listed);
        }
        Ok(listed)
    }

    fn partial(&mut self, name: RepoName, changes: RepoChanges) -> Result<Option<InventoryRepository>, RegistryError> {
        let view = self.view;
        let Some(repo) = query::repo(view, &name)? else { return Ok(None) };
        let mut removals = InventoryRemovals::default();

        let mut selected = Vec::new();
        for tag in changes.tags {
            match query::tag(view, &name, &tag)? {
                Some(row) => selected.push((tag, row)),
                None => drop(removals.deleted.insert(tag)),
            }
        }

        let mut purged = BTreeSet::new();
        for digest in changes.purges {
            let is_purged = site::purged(view, &name, &digest)?.is_some()
                || decisions::is_purged_by_name(view, &name, digest)?
                    && stored_manifest(view, &ManifestPlace { repo: repo.id, digest })?.is_none();
            if is_purged { &mut purged } else { &mut removals.readmitted }.insert(digest);
        }

        let tags = self.tags(repo.id, selected)?;
        Ok(Some(InventoryRepository { name, tags, purged, partial: Some(removals) }))
    }

    /// Describes tags of images, and adds the tags of their attachments.
    fn tags(&mut self, repo: RepoId, selected: Vec<TagEntry>) -> Result<Vec<InventoryTag>, RegistryError> {
        let view = self.view;
        self.take(selected.len())?;

        let mut listed = Vec::new();
        let mut attached_tags = BTreeMap::new();
        for (tag, row) in selected {
            let mut attached = attachments(view, repo, row.digest, &self.selection.platforms)?;
            let foreign_layers = std::mem::take(&mut attached.foreign_layers);
            let mut entry = InventoryTag { bytes: attached.bytes, foreign_layers, ..bare(tag, &row) };

            // A site of version 0.4 would delete an index whose attestation is missing here.
            if attached.has_attestations && !self.selection.accepts_partial {
                attached = attachments_with_attestations(view, repo, row.digest)?;
            }
            self.take(attached.manifests.len())?;
            attached_tags.extend(attached.tags);
            entry.attached = attached.manifests;

            // A site without a cursor may have any earlier image of the tag.
            let since_ms = self.after.map_or(0, Revision::at_ms);
            if since_ms < row.at_ms {
                let moves = query::tag_moves(view, repo, &entry.tag, TAG_HISTORY as usize)?;
                let times = moves.into_iter().map(|(_, moved)| moved.at_ms);
                entry.earlier = times.filter(|at_ms| since_ms < *at_ms && *at_ms < row.at_ms).collect();
            }
            listed.push(entry);
        }

        listed.extend(attached_tags.into_iter().map(|(tag, row)| bare(tag, &row)));
        Ok(listed)
    }
}

/// Keeps a complete inventory small: only a move that several tags share can join their releases.
fn drop_single_moves(listed: &mut [InventoryRepository]) {
    let mut counts = BTreeMap::<u64, usize>::new();
    for tag in listed.iter().flat_map(|repo| &repo.tags) {
        for at_ms in tag.earlier.iter().chain([&tag.moved_at]) {
            *counts.entry(*at_ms).or_default() += 1;
        }
    }
    for tag in listed.iter_mut().flat_map(|repo| &mut repo.tags) {
        tag.earlier.retain(|at_ms| counts[at_ms] > 1);
    }
}

fn bare(tag: Tag, row: &TagRow) -> InventoryTag {
    InventoryTag {
        tag,
        digest: row.digest,
        moved_at: row.at_ms,
        earlier: [].into(),
        attached: [].into(),
        foreign_layers: [].into(),
        bytes: 0,
    }
}
