//! Which tags a downstream gets, and which of them have changed.

use crate::image::ImagePlan;
use portolan_meta::deletion::{all_repos_below, attached_tag, stored_manifest};
use portolan_meta::downstream::{DownstreamItem, DownstreamRow};
use portolan_meta::id::RepoId;
use portolan_meta::limits::QUARANTINED_DIGESTS;
use portolan_meta::policy::{Regions, RepoPrefix};
use portolan_meta::row::{ManifestPlace, TagEntry, TagRow};
use portolan_meta::site::{self, ChangeRow, Revision};
use portolan_meta::site_images::{ImageSelection, attachments, is_image_tag, tags_in};
use portolan_meta::upstream::{self, UPSTREAM_AUTHOR};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{gate, policies, query};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::BTreeSet;

/// Number of repositories or tags after which a page ends.
const PAGE_ROWS: usize = 256;

/// What has to happen with a tag.
pub(crate) enum SendVerdict {
    Deleted,
    Unselected,
    Quarantined,
    /// It is selected, but a setting keeps it from being sent.
    Refused(String),
    Wanted(TagRow),
}

/// The next repositories of a full pass.
pub(crate) struct PassPage {
    pub(crate) items: Vec<DownstreamItem>,
    /// The last of these repositories; `None` if no further one follows.
    pub(crate) last: Option<RepoName>,
}

/// The settings of a downstream, applied to one state.
#[derive(Clone, Copy)]
pub(crate) struct TagSelection<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) row: &'a DownstreamRow,
}

impl<'a> TagSelection<'a> {
    fn images(self) -> ImageSelection<'a> {
        ImageSelection { tags: self.row.tags.as_ref(), platforms: &[] }
    }

    pub(crate) fn repos(
        self,
        after: Option<&RepoName>,
    ) -> impl Iterator<Item = Result<(RepoName, RepoId), ViewError>> + use<'a> {
        let all = all_repos_below(self.view, &self.row.name.prefix, after);
        all.map(|entry| entry.map(|(name, repo)| (name, repo.id)))
            .filter(move |entry| !matches!(entry, Ok((name, _)) if self.row.remote_name(name).is_none()))
    }

    /// A cache has only what clients have pulled, and the old registry of a migration is often the downstream itself.
    fn is_fetched(self, repo: &RepoName, tag: &Tag, row: &TagRow) -> Result<bool, ViewError> {
        if row.by != UPSTREAM_AUTHOR {
            return Ok(false);
        }
        let Some(source) = upstream::upstream_of(self.view, repo)? else { return Ok(false) };

        Ok(match &source.follow {
            Some(follow) => source.remote_name(repo).is_none() || !follow.selection().matches(tag),
            None => !upstream::followed_tag(self.view, &source, repo, tag)?.is_local,
        })
    }

    pub(crate) fn tags(self, name: &RepoName, repo: RepoId) -> Result<Vec<TagEntry>, ViewError> {
        let mut selected = Vec::new();
        for (tag, row) in tags_in(self.view, repo, self.row.tags.as_ref(), usize::MAX)? {
            if !self.is_fetched(name, &tag, &row)? {
                selected.push((tag, row));
            }
        }
        Ok(selected)
    }

    pub(crate) fn refusal(self, repo: &RepoName) -> Result<Option<String>, ViewError> {
        if self.row.remote_name(repo).is_some_and(|name| name.is_empty()) {
            return Ok(Some(format!("{repo} has no name there; end the URL with the name, as in https://HOST/{repo}")));
        }

        let is_restricted = matches!(policies::effective(self.view, repo)?.regions, Regions::NeverOutside(_));
        Ok((is_restricted && !self.row.ignores_residency).then(|| {
            format!("never-outside restricts {repo}; exclude it with --only, or send it with --ignore-never-outside")
        }))
    }

    /// Whether a migration has written this tag. Then only its attachments are sent, which clients may have added here.
    pub(crate) fn is_imported(self, repo: &RepoName, tag: &Tag, row: &TagRow) -> Result<bool, ViewError> {
        Ok(self.is_fetched(repo, tag, row)? && !upstream::is_cached(self.view, repo)? && self.refusal(repo)?.is_none())
    }

    /// Whether a repository is being migrated from the downstream itself.
    pub(crate) fn is_way_back(self, repo: &RepoName) -> Result<bool, ViewError> {
        Ok(upstream::upstream_of(self.view, repo)?.is_some_and(|source| {
            source.migrates
                && source.origin == self.row.connection.origin
                && source.remote_name(repo) == self.row.remote_name(repo)
        }))
    }

    /// Whether a client has pushed this tag since `set`, during a migration from the downstream itself. The image there
    /// is then the tag's previous one, also if no import has reached it.
    pub(crate) fn replaces_unimported(self, repo: &RepoName, tag: &Tag) -> Result<bool, ViewError> {
        Ok(self.is_way_back(repo)? && site::move_revision(self.view, repo, tag)? > self.row.since)
    }

    pub(crate) fn verdict(self, repo: &RepoName, tag: &Tag) -> Result<SendVerdict, ViewError> {
        self.judge(repo, tag, false)
    }

    /// The verdict for a job. It also wants a tag that [`Self::is_imported`].
    pub(crate) fn job_verdict(self, repo: &RepoName, tag: &Tag) -> Result<SendVerdict, ViewError> {
        self.judge(repo, tag, true)
    }

    fn judge(self, repo: &RepoName, tag: &Tag, wants_imported: bool) -> Result<SendVerdict, ViewError> {
        let Some((own, row)) = query::repo(self.view, repo)?.zip(query::tag(self.view, repo, tag)?) else {
            return Ok(SendVerdict::Deleted);
        };
        let is_selected = self.row.remote_name(repo).is_some()
            && self.images().matches(tag)
            && is_image_tag(self.view, own.id, tag, &row.digest)?
            && (!self.is_fetched(repo, tag, &row)? || wants_imported && self.is_imported(repo, tag, &row)?);
        if !is_selected {
            return Ok(SendVerdict::Unselected);
        }
        if gate::quarantine_within(self.view, repo, &row.digest)?.is_some() {
            return Ok(SendVerdict::Quarantined);
        }

        Ok(match self.refusal(repo)? {
            Some(reason) => SendVerdict::Refused(reason),
            None => SendVerdict::Wanted(row),
        })
    }

    pub(crate) fn is_withdrawn(self, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
        Ok(self.row.remote_name(repo).is_some_and(|name| !name.is_empty())
            && (gate::quarantine(self.view, repo, digest)?.is_some()
                || site::purged(self.view, repo, digest)?.is_some()))
    }

    pub(crate) fn plan(self, repo: &RepoName, image: Digest) -> Result<ImagePlan, ViewError> {
        ImagePlan::read(self.view, repo, image, !self.row.omits_attachments)
    }

    /// Returns the items that changes after a revision concern, the oldest first. Some may occur twice.
    pub(crate) fn changes(self, after: Revision) -> Result<Vec<DownstreamItem>, ViewError> {
        let mut items = Vec::new();
        let log = site::changes(self.view, &self.row.name.prefix, after)?;
        if log.after <= after {
            for change in log.rows.iter().rev().filter(|change| self.row.remote_name(&change.repo).is_some()) {
                self.add_logged(change, &mut items)?;
            }
        } else {
            for entry in self.repos(None) {
                let (name, repo) = entry?;
                self.add_unlogged(&name, repo, after, &mut items)?;
            }
        }

        if site::quarantine_revision(self.view, &self.row.name.prefix)? > after {
            for order in self.quarantines()?.iter().filter(|order| order.at_ms >= after.at_ms()) {
                for entry in all_repos_below(self.view, self.within(&order.prefix), None) {
                    let (name, repo) = entry?;
                    items.extend(self.quarantined(order, &name, repo.id)?);
                }
            }
        }
        Ok(items)
    }

    fn add_logged(self, change: &ChangeRow, items: &mut Vec<DownstreamItem>) -> Result<(), ViewError> {
        let Some(repo) = query::repo(self.view, &change.repo)? else { return Ok(()) };
        let mut tags = self.images().changed_tags(self.view, (&change.repo, repo.id), &change.subjects)?;
        // The tag of a signature has a record too, which ends with the tag.
        tags.extend(change.subjects.tag.clone().filter(|tag| attached_tag(tag).is_some()));

        items.extend(tags.into_iter().map(|tag| DownstreamItem::Tag(change.repo.clone(), tag)));
        items.extend(change.subjects.purge.map(|digest| DownstreamItem::Withdrawal(change.repo.clone(), digest)));
        Ok(())
    }

    /// After a long outage, the log no longer has all changes. The tags and their attachments show them too.
    fn add_unlogged(
        self,
        name: &RepoName,
        repo: RepoId,
        after: Revision,
        items: &mut Vec<DownstreamItem>,
    ) -> Result<(), ViewError> {
        if site::revisions(self.view, &name.into())?.images <= after {
            return Ok(());
        }

        let mut tags = self.tags(name, repo)?;
        tags.sort_by_key(|(_, row)| row.at_ms);
        for (tag, row) in tags {
            if site::move_revision(self.view, name, &tag)? > after
                || attachments(self.view, repo, row.digest, &[])?.changed_ms >= after.at_ms()
            {
                items.push(DownstreamItem::Tag(name.clone(), tag));
            }
        }

        let purged = site::purged_in(self.view, name)?.into_iter().filter(|purged| purged.revision > after);
        items.extend(purged.map(|purged| DownstreamItem::Withdrawal(name.clone(), purged.digest)));
        Ok(())
    }

    /// Returns the tags that have moved from one image to another after a revision, or whose signatures have.
    pub(crate) fn moves(self, after: Revision) -> Result<Vec<DownstreamItem>, ViewError> {
        let mut moved = Vec::new();
        for item in BTreeSet::from_iter(self.changes(after)?) {
            let DownstreamItem::Tag(repo, tag) = &item else { continue };
            let Some(row) = query::tag(self.view, repo, tag)? else { continue };

            let attached = self.plan(repo, row.digest)?.tags;
            for (tag, _) in attached.iter().chain([&(tag.clone(), row)]).filter(|(_, row)| row.revision > 1) {
                if site::move_revision(self.view, repo, tag)? > after {
                    moved.push(item.clone());
                }
            }
        }
        Ok(moved)
    }

    fn quarantines(self) -> Result<Vec<gate::QuarantineRow>, ViewError> {
        let (mut orders, _) = gate::quarantines(self.view, None, QUARANTINED_DIGESTS)?;
        orders.retain(|order| order.prefix.overlaps(&self.row.name.prefix));
        Ok(orders)
    }

    fn quarantined(
        self,
        order: &gate::QuarantineRow,
        name: &RepoName,
        repo: RepoId,
    ) -> Result<Option<DownstreamItem>, ViewError> {
        let is_concerned = order.prefix.covers(name)
            && (order.repo == *name
                || stored_manifest(self.view, &ManifestPlace { repo, digest: order.image })?.is_some());
        Ok(is_concerned.then(|| DownstreamItem::Withdrawal(name.clone(), order.image)))
    }

    /// The tags of each repository are the oldest first, because retention rules there judge by the time of arrival.
    pub(crate) fn pass_page(self, after: Option<&RepoName>) -> Result<PassPage, ViewError> {
        let orders = self.quarantines()?;
        let mut items = Vec::new();
        for (count, entry) in self.repos(after).enumerate() {
            let (name, repo) = entry?;
            for order in &orders {
                items.extend(self.quarantined(order, &name, repo)?);
            }
            let purged = site::purged_in(self.view, &name)?;
            items.extend(purged.iter().map(|purged| DownstreamItem::Withdrawal(name.clone(), purged.digest)));

            let mut tags = self.tags(&name, repo)?;
            tags.sort_by_key(|(_, row)| row.at_ms);
            items.extend(tags.into_iter().map(|(tag, _)| DownstreamItem::Tag(name.clone(), tag)));
            if count.max(items.len()) >= PAGE_ROWS {
                return Ok(PassPage { items, last: Some(name) });
            }
        }
        Ok(PassPage { items, last: None })
    }

    /// Returns the next selected tags below a prefix, in the order of their names.
    pub(crate) fn tags_after(
        self,
        prefix: &RepoPrefix,
        after: Option<&(RepoName, Tag)>,
        limit: usize,
    ) -> Result<Vec<(RepoName, Tag)>, ViewError> {
        let first = after.map(|(name, _)| name);
        let later = all_repos_below(self.view, self.within(prefix), first).map(|entry| entry.map(|(name, _)| name));

        let mut found = Vec::new();
        for name in first.cloned().map(Ok).into_iter().chain(later) {
            let name = name?;
            if self.row.remote_name(&name).is_none() {
                continue;
            }

            let mut last = after.filter(|(repo, _)| *repo == name).map(|(_, tag)| tag.clone());
            while let Some(page) =
                query::tags(self.view, &name, last.as_ref(), PAGE_ROWS)?.filter(|page| !page.is_empty())
            {
                last = page.last().cloned();
                for tag in page.into_iter().filter(|tag| self.images().matches(tag)) {
                    if !matches!(self.verdict(&name, &tag)?, SendVerdict::Unselected) {
                        found.push((name.clone(), tag));
                    }
                    if found.len() >= limit {
                        return Ok(found);
                    }
                }
            }
        }
        Ok(found)
    }

    pub(crate) fn has_tag_in(self, prefix: &RepoPrefix) -> Result<bool, ViewError> {
        Ok(!self.tags_after(prefix, None, 1)?.is_empty())
    }

    /// The longer of its own prefix and one that overlaps it.
    fn within<'p>(self, other: &'p RepoPrefix) -> &'p RepoPrefix
    where
        'a: 'p,
    {
        if self.row.name.prefix.contains(other) { other } else { &self.row.name.prefix }
    }
}
