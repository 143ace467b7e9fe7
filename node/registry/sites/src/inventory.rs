//! Reads an inventory from one snapshot.

use portolan_meta::deletion::all_repos_below;
use portolan_meta::id::RepoId;
use portolan_meta::limits::{QUARANTINED_DIGESTS, TAG_HISTORY};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::TagRow;
use portolan_meta::site::{self, Revision, SiteCursor};
use portolan_meta::site_images::{attachments, attachments_with_attestations, tags_in};
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{decisions, gate, query, upstream};
use portolan_oci::{Digest, Tag};
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::inventory::{Inventory, InventoryQuarantine, InventoryRepository, InventoryTag};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of repositories, tags and attached manifests.
const MAX_ENTRIES: usize = 100_000;

/// The part of a request that decides about its response.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct InventorySelection {
    pub(crate) prefix: RepoPrefix,
    pub(crate) only: Vec<String>,
    pub(crate) tags: Option<TagPattern>,
    pub(crate) after: Option<SiteCursor>,
}

impl InventorySelection {
    pub(crate) fn read(&self, view: &dyn View) -> Result<Inventory, RegistryError> {
        let (caches, cursor) = (self.caches(view)?, site::cursor(view, &self.prefix)?);
        let after = self.after.and_then(|after| after.within(cursor));
        let has_quarantines = Some(site::quarantine_revision(view, &self.prefix)?) > after;
        let has_images = Some(site::revisions(view, &self.prefix)?.images) > after;
        Ok(Inventory {
            cluster: site::lineage(view)?,
            caches,
            cursor,
            complete: after.is_none(),
            quarantines: has_quarantines.then(|| self.quarantines(view)).transpose()?,
            repositories: if has_images { self.repositories(view, after)? } else { Vec::new() },
        })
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

    fn repositories(
        &self,
        view: &dyn View,
        after: Option<Revision>,
    ) -> Result<Vec<InventoryRepository>, RegistryError> {
        // Purges from before level 4 have no revision.
        let mut decided = decisions::purges(view, &self.prefix)?;
        let (mut listed, mut room) = (Vec::new(), EntryBudget(MAX_ENTRIES));
        for entry in all_repos_below(view, &self.prefix, None) {
            let (name, repo) = entry?;
            if upstream::selects(&self.prefix, &self.only, &name)
                && Some(site::revisions(view, &(&name).into())?.images) > after
            {
                room.take(1)?;
                // All of them, because a site readmits each image that is missing here.
                let mut purged: BTreeSet<Digest> = site::purged_in(view, &name)?.iter().map(|row| row.digest).collect();
                purged.extend(decided.remove(&name).into_iter().flatten());
                listed.push(InventoryRepository { name, tags: self.tags(view, repo.id, after, &mut room)?, purged });
            }
        }
        if after.is_none() {
            drop_single_moves(&mut listed);
        }
        Ok(listed)
    }

    fn tags(
        &self,
        view: &dyn View,
        repo: RepoId,
        after: Option<Revision>,
        room: &mut EntryBudget,
    ) -> Result<Vec<InventoryTag>, RegistryError> {
        let selected = tags_in(view, repo, self.tags.as_ref(), room.0)?;
        let mut listed = Vec::new();
        room.take(selected.len())?;
        let mut attached_tags = BTreeMap::new();
        for (tag, row) in selected {
            let mut attached = attachments(view, repo, row.digest)?;
            let mut entry = InventoryTag { bytes: attached.bytes, ..bare(tag, &row) };
            if attached.has_attestations {
                let all = attachments_with_attestations(view, repo, row.digest)?;
                entry.skipped = &all.manifests - &attached.manifests;
                attached = all;
            }
            room.take(attached.manifests.len())?;
            attached_tags.extend(attached.tags);
            entry.attached = attached.manifests;
            // A site without a cursor may have any earlier image of the tag.
            let since_ms = after.map_or(0, Revision::at_ms);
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
        skipped: [].into(),
        bytes: 0,
    }
}

/// The number of entries that an inventory may still get.
struct EntryBudget(usize);

impl EntryBudget {
    fn take(&mut self, entries: usize) -> Result<(), EventError> {
        let advice = || format!("it has over {MAX_ENTRIES} tags and attachments; narrow it with --only or --tags");
        self.0 = self.0.checked_sub(entries).ok_or_else(|| EventError::invalid("selection", advice()))?;
        Ok(())
    }
}
