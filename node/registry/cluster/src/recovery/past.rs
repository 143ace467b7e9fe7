//! The tags of a moment in the past, and the way back to them.
//!
//! `report`: the response. `page`: lists. `rollback`: tags that return to their manifests of the moment.

mod history;
mod page;
mod report;
mod rollback;

use futures::stream::iter;
use futures::{StreamExt, TryStreamExt};
use history::past_tag;
use page::{PAGE, describe, page_of, position};
use portolan_meta::deletion::attached_tag;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{LongReads, StateReader};
use portolan_registry_content::gating::GateOverride;
use portolan_registry_content::push::Pushes;
use portolan_registry_deletion::gc::GarbageCollection;
use portolan_units::time::rfc3339;
pub use report::{PastTagReport, PastTagsReport};
use rollback::{RollbackPlan, TagRestorer};
use std::sync::Arc;

/// Number of tags that a rollback changes at the same time. Each one takes some round trips, and a repository may have
/// 100,000.
const AT_ONCE: usize = 32;

/// Reads the tags of the past, and restores them.
pub struct PastTags {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
}

impl PastTags {
    pub(crate) fn new(reader: &Arc<StateReader>, long_reads: &Arc<LongReads>) -> Self {
        Self { reader: Arc::clone(reader), long_reads: Arc::clone(long_reads) }
    }

    /// The tags below a prefix that existed at a moment: at most `n`, and at most 1,000. `after` is
    /// [`PastTagsReport::next`] of the previous page.
    ///
    /// # Errors
    /// `Deletion` (`after` is invalid), `NotConfirmed`.
    pub async fn list(
        &self,
        prefix: &RepoPrefix,
        at_ms: u64,
        after: Option<&str>,
        n: usize,
    ) -> Result<PastTagsReport, RegistryError> {
        let at_ms = self.reader.stamp_at(at_ms)?;
        let after = after.map(|after| position(after, prefix)).transpose()?;
        let state = self.reader.linearizable().await?;
        let prefix = prefix.clone();
        let read = move |view: &dyn View| page_of(view, &prefix, after, (at_ms, n.clamp(1, PAGE)));
        let (tags, next) = self.long_reads.run(move || state.read(read)).await??;
        Ok(PastTagsReport { at: self.shown(at_ms), tags, newer: Vec::new(), next })
    }

    /// A tag at a moment. The list is empty if it did not exist.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn tag(&self, repo: &RepoName, tag: &Tag, at_ms: u64) -> Result<PastTagsReport, RegistryError> {
        let at_ms = self.reader.stamp_at(at_ms)?;
        let found = self.reader.linearizable().await?.read(|view| {
            let Some(row) = query::repo(view, repo)? else { return Ok(None) };
            describe(view, (repo, row.id), &past_tag(view, row.id, tag, at_ms)?)
        })?;
        Ok(PastTagsReport { at: self.shown(at_ms), tags: found.into_iter().collect(), newer: Vec::new(), next: None })
    }

    /// Lets a tag, or all tags of a repository, point to their manifests of a moment. Restores these from the trash.
    /// Tags that did not exist stay. The report has the changed tags, and those that cannot return with the reason.
    ///
    /// # Errors
    /// `RepoUnknown`, `TagNeverExisted`, `NotConfirmed`, `NoQuorum`.
    pub async fn roll_back(
        &self,
        (gc, pushes): (&GarbageCollection, &Pushes),
        (repo, tag): (&RepoName, Option<&Tag>),
        at_ms: u64,
        (by, overriding, is_dry_run): (&str, Option<&GateOverride>, bool),
    ) -> Result<PastTagsReport, RegistryError> {
        let state = self.reader.linearizable().await?;
        let at_ms = self.reader.stamp_at(at_ms)?;
        let name = repo.clone();
        let only = tag.cloned();
        let read = move |view: &dyn View| {
            let Some(row) = query::repo(view, &name)?.filter(|row| row.ever_held) else { return Ok(None) };
            let is_known = match &only {
                Some(tag) => !query::tag_moves(view, row.id, tag, 1)?.is_empty(),
                None => true,
            };
            let plan = RollbackPlan::read(view, (&name, row.id), only.as_ref(), at_ms)?;
            Ok::<_, ViewError>(Some((plan, is_known)))
        };
        let (plan, is_known) = self
            .long_reads
            .run(move || state.read(read))
            .await??
            .ok_or_else(|| RegistryError::RepoUnknown(repo.clone()))?;
        if let Some(tag) = tag.filter(|_| !is_known) {
            return Err(RegistryError::TagNeverExisted { repo: repo.clone(), tag: tag.clone() });
        }
        let RollbackPlan { moved, newer } = plan;
        let restorer = TagRestorer { reader: &self.reader, gc, pushes, repo, by, overriding, is_dry_run };
        let restore = |tag: (Tag, PastTagReport)| restorer.restore(tag);
        // Signatures return first, because gates may need them.
        let phases: (Vec<_>, Vec<_>) = moved.into_iter().partition(|(tag, _)| attached_tag(tag).is_some());
        let mut tags: Vec<PastTagReport> = Vec::new();
        for phase in <[_; 2]>::from(phases) {
            tags.append(&mut iter(phase).map(restore).buffered(AT_ONCE).try_collect().await?);
        }
        tags.sort_by(|one, other| one.tag.cmp(&other.tag));
        if !is_dry_run {
            let restored = tags.iter().filter(|tag| tag.error.is_none()).count();
            tracing::info!(%repo, at_ms, by, restored, tags = tags.len(), "rolled back tags");
        }
        Ok(PastTagsReport { at: self.shown(at_ms), tags, newer, next: None })
    }

    /// The moment in a report.
    fn shown(&self, at_ms: u64) -> String {
        rfc3339(at_ms.min(self.reader.now_ms()))
    }
}
