//! The open work of a follower, and how events change it.

use super::failures::Failures;
use super::lost::ResidencyUpdate;
use super::terms::{
    FailureKind, FetchResult, FollowEvent, Release, SiteFacts, SiteTag, StepFailure, WantedTag, WorkItem,
};
use super::{lost, sources};
use crate::questions::FollowStatus;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::glob::{excluded, matches_glob};
use portolan_meta::level::FLEETS;
use portolan_meta::limits::TAG_HISTORY;
use portolan_meta::site::{self, FollowProgress, HubIdentity, LostOrder, OriginAge, SiteCursor, residency};
use portolan_meta::site_images::{subject_of, tags_in};
use portolan_meta::view::ViewError;
use portolan_meta::{query, upstream};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::inventory::{
    Inventory, InventoryPurgedBlobs, InventoryQuarantine, InventoryRepository, InventoryTag,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The last accepted inventory.
#[derive(Debug)]
pub(super) struct HeardInventory {
    pub(super) cursor: SiteCursor,
    pub(super) at_ms: u64,
    /// False for a hub of version 0.4, which knows neither platforms nor signatures in a repository of their own.
    pub(super) is_hub_upgraded: bool,
    pub(super) origins: BTreeMap<String, OriginAge>,
}

#[derive(Debug, Default)]
pub(super) struct PurgeOrders {
    pub(super) purged: BTreeSet<Digest>,
    pub(super) readmitted: BTreeSet<Digest>,
}

/// The orders of the hub that are not carried out yet.
#[derive(Debug, Default)]
pub(super) struct OpenOrders {
    pub(super) quarantines: Option<Vec<InventoryQuarantine>>,
    pub(super) purges: BTreeMap<RepoName, PurgeOrders>,
    pub(super) blobs: Option<InventoryPurgedBlobs>,
}

impl OpenOrders {
    pub(super) fn is_empty(&self) -> bool {
        self.quarantines.is_none() && self.purges.is_empty() && self.blobs.is_none()
    }
}

#[derive(Debug)]
pub(super) struct OpenTag {
    pub(super) wanted: Arc<WantedTag>,
    /// Whether a move has ended a download of it since the site last had its image.
    pub(super) was_cancelled: bool,
}

/// Tags that take turns with others: one that the site serves with an earlier image, or all new ones of a repository.
pub(super) type Lane = (RepoName, Option<Tag>);

/// What the hub has, as far as the site may differ from it.
#[derive(Debug, Default)]
pub(super) struct OpenWork {
    pub(super) orders: OpenOrders,
    pub(super) tags: BTreeMap<SiteTag, OpenTag>,
    pub(super) deleted: BTreeSet<SiteTag>,
    /// Tags that the site serves, with their images, which have none of its platforms.
    pub(super) without_platform: BTreeMap<SiteTag, Digest>,
    /// Repositories of the hub that can have no name here, with their tags.
    pub(super) unnamed: BTreeMap<RepoName, BTreeSet<Tag>>,
}

impl OpenWork {
    /// Whether the next follower needs nothing of it.
    pub(super) fn is_empty(&self) -> bool {
        self.orders.is_empty()
            && self.tags.is_empty()
            && self.deleted.is_empty()
            && self.without_platform.is_empty()
            && self.unnamed.is_empty()
    }
}

/// What a follower knows beyond the state. A new one begins with the default.
#[derive(Debug, Default)]
pub(crate) struct FollowMemory {
    pub(super) heard: Option<HeardInventory>,
    pub(super) rejection: Option<String>,
    /// Orders that the hub has lost, and its changed `never-outside` settings. The next decision records both.
    pub(super) lost: BTreeSet<LostOrder>,
    pub(super) residency: ResidencyUpdate,
    pub(super) work: OpenWork,
    pub(super) failures: Failures,
    /// Images that a fetch has found complete and durable.
    pub(super) fetched: BTreeSet<(SiteTag, Digest)>,
    /// The download that no newer release displaces.
    pub(super) steady: Option<Release>,
    /// Since when each lane waits for its turn at that download.
    pub(super) turns: BTreeMap<Lane, u64>,
    /// When the site has last made room.
    pub(super) freed_ms: Option<u64>,
    /// The globs of `--only` and of `--tags` that have matched nothing since the last complete inventory.
    pub(super) unmatched: [Vec<String>; 2],
    /// As it was last decided, with the present outage.
    pub(super) status: FollowStatus,
    /// The cursor and the lacking tags of the last report.
    pub(super) reported: (Option<SiteCursor>, Vec<String>),
}

impl FollowMemory {
    pub(super) fn note(
        &mut self,
        event: FollowEvent,
        site: &SiteFacts<'_>,
        progress: &mut FollowProgress,
    ) -> Result<(), ViewError> {
        match event {
            FollowEvent::Inventory(inventory) => {
                self.rejection = sources::objection(site, progress, &inventory)?;
                if self.rejection.is_none() {
                    self.accept(*inventory, site, progress)?;
                }
            }
            FollowEvent::Outage(cause) => self.status.outage = Some(cause),
            FollowEvent::Saved(bytes) => progress.saved_bytes += bytes,
            FollowEvent::Fetched(release, result) => self.note_fetch(&release, result, site),
            FollowEvent::Ended(item, result) => self.note_end(item, result, site),
        }
        Ok(())
    }

    fn note_fetch(&mut self, release: &Release, result: FetchResult, site: &SiteFacts<'_>) {
        match result {
            Ok(false) => {}
            Ok(true) => {
                for tag in release {
                    self.fetched.insert((tag.name.clone(), tag.listed.digest));
                    self.failures.forget(&WorkItem::Tag(tag.name.clone()));
                }
            }
            Err((name, failure)) => {
                self.steady.take_if(|steady| steady == release);

                // The failure of a replaced image says nothing about its successor, unless the site is full.
                let open = self.work.tags.get(&name).map(|open| open.wanted.listed.digest);
                let is_current = release.iter().any(|tag| tag.name == name && Some(tag.listed.digest) == open);
                if is_current || failure.kind == FailureKind::NoRoom {
                    self.failures.note(WorkItem::Tag(name), failure, site);
                }
            }
        }
    }

    fn note_end(&mut self, item: WorkItem, result: Result<(), StepFailure>, site: &SiteFacts<'_>) {
        if let Err(failure) = result {
            return self.failures.note(item, failure, site);
        }

        self.failures.forget(&item);
        match item {
            WorkItem::Orders => self.work.orders = OpenOrders::default(),
            WorkItem::Room => {
                self.freed_ms = Some(site.now_ms);
                self.failures.retain(|_, kind| kind != FailureKind::NoRoom);
            }
            WorkItem::Tag(_) | WorkItem::Deletion(_) => {}
        }
    }

    fn accept(
        &mut self,
        inventory: Inventory,
        site: &SiteFacts<'_>,
        progress: &mut FollowProgress,
    ) -> Result<(), ViewError> {
        self.lost.extend(lost::lost_by(site, &progress.origins, &inventory)?);
        if let Some(rules) = &inventory.never_outside {
            self.residency = ResidencyUpdate::of(site, rules, &self.lost)?;
        }

        let origins = sources::note_states(&mut progress.origins, &inventory, site.now_ms);
        let Inventory { cluster, caches, cursor, complete, quarantines, purged_blobs, repositories, level, .. } =
            inventory;
        progress.hub = Some(HubIdentity { cluster, caches });
        self.heard = Some(HeardInventory { cursor, at_ms: site.now_ms, is_hub_upgraded: level >= FLEETS, origins });

        if complete {
            progress.done = None;
            self.begin_anew(site)?;
        }

        let has_purges = repositories.iter().any(|repo| !repo.purged.is_empty());
        if self.status.outage.take().is_some() || quarantines.is_some() {
            self.failures.retry_all();
        } else if has_purges {
            self.failures.forget(&WorkItem::Orders);
        }

        let orders = &mut self.work.orders;
        orders.quarantines = quarantines.or(orders.quarantines.take());
        orders.blobs = purged_blobs.or(orders.blobs.take());
        repositories.into_iter().try_for_each(|repo| self.accept_repository(repo, site))
    }

    /// A complete inventory deletes all selected tags that it does not list.
    fn begin_anew(&mut self, site: &SiteFacts<'_>) -> Result<(), ViewError> {
        self.work = OpenWork::default();
        for entry in all_repos_below(site.view, &site.row.prefix, None) {
            let (name, _) = entry?;
            if site.row.remote_name(&name).is_some() && site.row.covers(site.view, &name)? {
                self.delete_all_tags(&name, site)?;
            }
        }

        let tags =
            site.selection().tags.map_or(Vec::new(), |tags| tags.as_str().split(',').map(str::to_owned).collect());
        self.unmatched = [site.row.only.clone(), tags];
        self.unmatched.iter_mut().for_each(|globs| globs.retain(|glob| excluded(glob).is_none()));
        Ok(())
    }

    fn delete_all_tags(&mut self, name: &RepoName, site: &SiteFacts<'_>) -> Result<(), ViewError> {
        let Some(repo) = query::repo(site.view, name)? else { return Ok(()) };
        let is_hub_upgraded = self.heard.as_ref().is_some_and(|heard| heard.is_hub_upgraded);
        for (tag, row) in tags_in(site.view, repo.id, site.selection().tags, usize::MAX)? {
            if is_hub_upgraded || subject_of(&tag, &row.digest).is_none() {
                self.work.deleted.insert(SiteTag { repo: name.clone(), tag });
            }
        }
        Ok(())
    }

    fn accept_repository(&mut self, mut listed: InventoryRepository, site: &SiteFacts<'_>) -> Result<(), ViewError> {
        let local = site.row.local_name(listed.name.as_str()).unwrap_or_default();
        let is_selected = upstream::selects_name(&site.row.prefix, &site.row.only, &local);
        let name = match local.parse::<RepoName>() {
            Ok(name) if site.row.covers(site.view, &name)? => name,
            _ => {
                if is_selected {
                    self.note_unnamed(listed);
                }
                return Ok(());
            }
        };

        if is_selected || query::repo(site.view, &name)?.is_some() {
            self.accept_purges(&name, &listed, site)?;
        }
        if !is_selected {
            return Ok(());
        }

        let [only, tags] = &mut self.unmatched;
        only.retain(|glob| !upstream::selects(&site.row.prefix, std::slice::from_ref(glob), &name));
        tags.retain(|glob| !listed.tags.iter().any(|entry| matches_glob(entry.tag.as_str(), glob)));

        // The tags that the site has from before the restriction go like those that the hub has deleted.
        if residency::of_site(site.view, &site.row.prefix)?.restriction(site.view, &(&name).into())?.is_some() {
            listed.tags.clear();
        }

        let in_repo = |tag: Tag| SiteTag { repo: name.clone(), tag };
        let mut replaced = BTreeMap::new();
        match listed.partial {
            Some(removals) => {
                for name in removals.deleted.into_iter().map(in_repo) {
                    self.work.tags.remove(&name);
                    self.work.without_platform.remove(&name);
                    self.work.deleted.insert(name);
                }
            }
            None => {
                replaced = take_range(&mut self.work.tags, &name);
                take_range(&mut self.work.without_platform, &name);
                self.delete_all_tags(&name, site)?;
            }
        }
        self.accept_tags(&name, listed.tags, replaced);
        Ok(())
    }

    fn note_unnamed(&mut self, InventoryRepository { name, tags, partial, .. }: InventoryRepository) {
        let known = self.work.unnamed.remove(&name).unwrap_or_default();
        let mut all = partial.map(|removals| &known - &removals.deleted).unwrap_or_default();
        all.extend(
            tags.into_iter().filter(|entry| subject_of(&entry.tag, &entry.digest).is_none()).map(|entry| entry.tag),
        );
        if !all.is_empty() {
            self.work.unnamed.insert(name, all);
        }
    }

    fn accept_purges(
        &mut self,
        name: &RepoName,
        listed: &InventoryRepository,
        site: &SiteFacts<'_>,
    ) -> Result<(), ViewError> {
        let mut orders = self.work.orders.purges.remove(name).unwrap_or_default();
        match &listed.partial {
            Some(removals) => {
                orders.purged = &(&orders.purged - &removals.readmitted) | &listed.purged;
                orders.readmitted.extend(&removals.readmitted);
            }
            None => {
                orders.purged.clone_from(&listed.purged);
                orders.readmitted = site::purged_in(site.view, name)?.into_iter().map(|row| row.digest).collect();
            }
        }

        orders.readmitted = &orders.readmitted - &orders.purged;
        if !orders.purged.is_empty() || !orders.readmitted.is_empty() {
            self.work.orders.purges.insert(name.clone(), orders);
        }
        Ok(())
    }

    /// `replaced` has the open tags of a repository that is listed as a whole.
    fn accept_tags(&mut self, repo: &RepoName, entries: Vec<InventoryTag>, mut replaced: BTreeMap<SiteTag, OpenTag>) {
        let attached: BTreeSet<Digest> = entries.iter().flat_map(|entry| &entry.attached).copied().collect();
        let mut tags_of_attached = BTreeMap::<Digest, Vec<Tag>>::new();
        let mut images = Vec::new();
        for entry in entries {
            let name = SiteTag { repo: repo.clone(), tag: entry.tag.clone() };
            self.work.deleted.remove(&name);
            self.work.without_platform.remove(&name);
            let known = self.work.tags.remove(&name).or_else(|| replaced.remove(&name));

            if subject_of(&entry.tag, &entry.digest).is_some() && attached.contains(&entry.digest) {
                tags_of_attached.entry(entry.digest).or_default().push(entry.tag);
            } else {
                images.push((name, entry, known));
            }
        }

        for (name, listed, known) in images {
            let tags_of = |digest: &Digest| {
                Vec::from_iter(tags_of_attached.get(digest).into_iter().flatten().map(|tag| (tag.clone(), *digest)))
            };
            let attached_tags = listed.attached.iter().flat_map(tags_of).collect();
            self.open(WantedTag { name, listed, attached_tags }, known);
        }
    }

    fn open(&mut self, mut wanted: WantedTag, known: Option<OpenTag>) {
        let Some(known) = known else {
            let name = wanted.name.clone();
            self.work.tags.insert(name, OpenTag { wanted: Arc::new(wanted), was_cancelled: false });
            return;
        };

        // The hub lists only the moves since the cursor, and the site has carried out none of the earlier ones.
        let InventoryTag { earlier, moved_at, .. } = &mut wanted.listed;
        earlier.extend(known.wanted.listed.earlier.iter().chain([&known.wanted.listed.moved_at]));
        earlier.remove(moved_at);
        while earlier.len() > TAG_HISTORY as usize {
            earlier.pop_first();
        }

        if *known.wanted != wanted {
            self.failures.forget(&WorkItem::Tag(wanted.name.clone()));
        }
        self.work.tags.insert(wanted.name.clone(), OpenTag { wanted: Arc::new(wanted), ..known });
    }
}

/// Removes the tags of one repository.
fn take_range<T>(tags: &mut BTreeMap<SiteTag, T>, repo: &RepoName) -> BTreeMap<SiteTag, T> {
    // No tag sorts before this one.
    let first = "0".parse().map(|tag| SiteTag { repo: repo.clone(), tag });
    let range = first.iter().flat_map(|first| tags.range(first..)).take_while(|(name, _)| name.repo == *repo);
    let names: Vec<SiteTag> = range.map(|(name, _)| name.clone()).collect();
    names.iter().filter_map(|name| tags.remove_entry(name)).collect()
}
