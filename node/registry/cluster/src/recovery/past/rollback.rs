//! Lets tags point to their manifests of an earlier moment.

use super::history::{PastTag, PastTarget, past_tag, past_tags};
use super::page::{PAGE, describe};
use super::report::PastTagReport;
use portolan_meta::command::ManifestMatch;
use portolan_meta::deletion::attached_tag;
use portolan_meta::gate::quarantine_within;
use portolan_meta::id::RepoId;
use portolan_meta::lifecycle;
use portolan_meta::query;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::GateError;
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::state::StateReader;
use portolan_registry_content::admission::WriteOrigin;
use portolan_registry_content::gating::{GateOverride, TagWrite};
use portolan_registry_content::push::{ManifestPush, PushCondition, Pushes};
use portolan_registry_deletion::gc::GarbageCollection;

/// What a rollback does with the tags of a repository.
#[derive(Debug, Default)]
pub(super) struct RollbackPlan {
    /// Tags that have moved since the moment. Those with an error cannot return.
    pub(super) moved: Vec<(Tag, PastTagReport)>,
    /// Tags that did not exist at the moment.
    pub(super) newer: Vec<String>,
}

impl RollbackPlan {
    /// Examines a tag, or all tags of a repository.
    pub(super) fn read(
        view: &dyn View,
        (name, id): (&RepoName, RepoId),
        tag: Option<&Tag>,
        at_ms: u64,
    ) -> Result<Self, ViewError> {
        let immutable = lifecycle::effective(view, name)?.immutable;
        let mut plan = Self::default();
        if let Some(tag) = tag {
            plan.add(view, (name, id), &past_tag(view, id, tag, at_ms)?, immutable.as_ref())?;
            return Ok(plan);
        }
        let mut after: Option<Tag> = None;
        loop {
            let page = past_tags(view, id, after.as_ref(), at_ms, PAGE)?;
            for past in &page {
                plan.add(view, (name, id), past, immutable.as_ref())?;
            }
            if page.len() < PAGE {
                return Ok(plan);
            }
            after = page.into_iter().next_back().map(|last| last.tag);
        }
    }

    fn add(
        &mut self,
        view: &dyn View,
        (name, id): (&RepoName, RepoId),
        past: &PastTag,
        immutable: Option<&TagPattern>,
    ) -> Result<(), ViewError> {
        if past.then == PastTarget::Nothing && past.now.is_some() {
            self.newer.push(format!("{name}:{}", past.tag));
        }
        let Some(mut report) = describe(view, (name, id), past)? else { return Ok(()) };
        if report.digest.is_some() && report.digest == report.now {
            return Ok(());
        }
        report.error = match report.digest {
            None => Some("its changes of that time are no longer stored".to_owned()),
            Some(_) if !report.exists => Some("its image was removed permanently; push it again".to_owned()),
            Some(digest) => check_immutable(view, id, &past.tag, &digest, immutable)?.map(|error| error.to_string()),
        };
        self.moved.push((past.tag.clone(), report));
        Ok(())
    }
}

/// Returns the error with which the cluster would refuse the change of an immutable tag. A deleted tag still belongs to
/// its last manifest.
fn check_immutable(
    view: &dyn View,
    repo: RepoId,
    tag: &Tag,
    to: &Digest,
    immutable: Option<&TagPattern>,
) -> Result<Option<DeletionError>, ViewError> {
    if attached_tag(tag).is_some() || !immutable.is_some_and(|pattern| pattern.matches(tag)) {
        return Ok(None);
    }
    let last = query::tag_moves(view, repo, tag, 2)?.into_iter().find_map(|(_, row)| row.digest);
    let other = last.filter(|last| last != to);
    Ok(other.map(|digest| DeletionError::Immutable { tag: tag.clone(), digest }))
}

/// Carries out a rollback on behalf of one client.
pub(super) struct TagRestorer<'a> {
    pub(super) reader: &'a StateReader,
    pub(super) gc: &'a GarbageCollection,
    pub(super) pushes: &'a Pushes,
    pub(super) repo: &'a RepoName,
    /// Identity of the client.
    pub(super) by: &'a str,
    pub(super) overriding: Option<&'a GateOverride>,
    pub(super) is_dry_run: bool,
}

impl TagRestorer<'_> {
    /// Lets a tag point to its earlier manifest. The returned report has the reason if this tag cannot return, and the
    /// others may.
    pub(super) async fn restore(
        &self,
        (tag, mut report): (Tag, PastTagReport),
    ) -> Result<PastTagReport, RegistryError> {
        let Some(digest) = report.digest.filter(|_| report.error.is_none()) else { return Ok(report) };
        let result = if self.is_dry_run {
            self.check(tag, digest, &report).await
        } else {
            self.point(tag, digest, &report).await
        };
        match result {
            Ok(warnings) => report.warnings = warnings,
            Err(error) if concerns_one_tag(&error) => report.error = Some(error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(report)
    }

    /// The signatures of an image in the trash may be there too, so its gates are only checked after the restore.
    async fn check(&self, tag: Tag, digest: Digest, report: &PastTagReport) -> Result<Vec<String>, RegistryError> {
        let Self { repo, overriding, .. } = *self;
        if let Some(refusal) = self.reader.local().read(|view| quarantine_within(view, repo, &digest))? {
            return Err(GateError::from(refusal).into());
        }
        let tags = &Vec::from_iter((!report.in_trash).then_some(tag));
        let write = TagWrite { repo, digest, tags, manifest: None, source: None, overriding, verb: "roll back" };
        let verdict = self.pushes.check_gates(&write).await?;
        verdict.error().map_or_else(|| Ok(verdict.warnings()), |error| Err(error.into()))
    }

    async fn point(&self, tag: Tag, to: Digest, report: &PastTagReport) -> Result<Vec<String>, RegistryError> {
        if report.in_trash {
            self.gc.restore_untagged(self.repo, &to, self.by).await?;
        }
        let stored = self.reader.local().read(|view| query::manifest(view, self.repo, &to))?;
        let manifest = stored.ok_or_else(|| RegistryError::manifest_unknown(self.repo, Reference::Digest(to)))?;
        // A push since the report must win.
        let condition = match report.now {
            Some(now) => PushCondition { only_if: Some(ManifestMatch::These(vec![now])), unless: None },
            None => PushCondition { only_if: None, unless: Some(ManifestMatch::Any) },
        };
        let push = ManifestPush {
            reference: Reference::Tag(tag),
            content_type: Some(manifest.row.media_type),
            bytes: manifest.bytes,
            tags: Vec::new(),
            by: self.by.to_owned(),
            condition,
        };
        Ok(Box::pin(self.pushes.put_overriding(WriteOrigin::Rollback, self.repo, push, self.overriding))
            .await?
            .warnings)
    }
}

/// Whether other tags may return despite this error.
const fn concerns_one_tag(error: &RegistryError) -> bool {
    matches!(
        error,
        RegistryError::Deletion(_)
            | RegistryError::Gate(_)
            | RegistryError::ManifestUnknown { .. }
            | RegistryError::ManifestInvalid(_)
            | RegistryError::ManifestTooLarge { .. }
            | RegistryError::ConditionFailed { .. }
            | RegistryError::ChildrenUnknown(_)
            | RegistryError::TooMany { .. }
            | RegistryError::UpgradeFirst { .. }
            | RegistryError::AckPending(_)
    )
}
