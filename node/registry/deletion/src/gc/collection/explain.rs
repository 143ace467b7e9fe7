//! Explains why a blob or an image is kept, and what was deleted.

use super::references::blob_references;
use super::scan::PAGE;
use crate::gc::{BlobReferences, ExplainReport, ExplainSubject, TrashedImage};
use crate::lifecycle::{repo_retention, tags_retention};
use portolan_meta::deletion::{self, TrashEntry};
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, TagEntry};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_units::time::rfc3339;

/// Maximum number of references of a blob in a report.
const REFERENCES: usize = 1_000;

/// Maximum number of tags of an image in a report.
const TAGS: usize = 1_000;

/// Returns `None` if the cluster does not have the subject. Blocks on disk reads.
pub(super) fn explain(view: &dyn View, subject: &ExplainSubject) -> Result<Option<ExplainReport>, ViewError> {
    match subject {
        ExplainSubject::Image(image) => explain_image(view, image),
        ExplainSubject::Repository(name) => explain_repo(view, name),
        ExplainSubject::Blob(digest) => explain_blob(view, digest),
    }
}

/// The error for a subject that the cluster does not have.
pub(super) fn unknown_subject(subject: &ExplainSubject) -> RegistryError {
    match subject {
        ExplainSubject::Image(image) => RegistryError::manifest_unknown(&image.repo, image.reference.clone()),
        ExplainSubject::Repository(name) => RegistryError::RepoUnknown(name.clone()),
        ExplainSubject::Blob(digest) => DeletionError::UnknownBlob(*digest).into(),
    }
}

fn explain_blob(view: &dyn View, digest: &Digest) -> Result<Option<ExplainReport>, ViewError> {
    let Some(row) = query::blob(view, digest)? else { return Ok(None) };
    let (referenced_by, truncated) = blob_references(view, digest, REFERENCES)?;
    let copies = query::locations(view, digest)?.len() as u64;
    Ok(Some(ExplainReport {
        subject: digest.to_string(),
        blob: Some(BlobReferences { size: row.size, copies, referenced_by, truncated }),
        trash: Vec::new(),
        retention: None,
    }))
}

fn explain_image(view: &dyn View, image: &ImageRef) -> Result<Option<ExplainReport>, ViewError> {
    let deleted = deletion::trashed_reference(view, &image.repo, &image.reference)?;
    let current = current_tags(view, image)?;
    if deleted.is_none() && current.is_none() {
        return Ok(None);
    }
    Ok(Some(ExplainReport {
        subject: image.to_string(),
        blob: None,
        trash: deleted.iter().map(|entry| trashed_image(view, &image.repo, entry)).collect::<Result<_, _>>()?,
        retention: current.map(|tags| tags_retention(view, &image.repo, tags)).transpose()?,
    }))
}

/// Returns the tag that names an image, or all tags of a digest. `None` if the image does not exist.
fn current_tags(view: &dyn View, image: &ImageRef) -> Result<Option<Vec<TagEntry>>, ViewError> {
    let digest = match &image.reference {
        Reference::Tag(tag) => {
            return Ok(query::tag(view, &image.repo, tag)?.map(|row| vec![(tag.clone(), row)]));
        }
        Reference::Digest(digest) => digest,
    };
    let Some(repo) = query::repo(view, &image.repo)? else { return Ok(None) };
    if query::manifest_row(view, repo.id, digest)?.is_none() {
        return Ok(None);
    }
    query::tags_of(view, repo.id, digest, TAGS).map(Some)
}

fn explain_repo(view: &dyn View, name: &RepoName) -> Result<Option<ExplainReport>, ViewError> {
    let Some(repo) = query::repo(view, name)?.filter(|repo| repo.ever_held) else { return Ok(None) };
    let mut trash = Vec::new();
    for entry in deletion::trash_of(view, repo.id, None, PAGE)? {
        if has_its_name(view, name, &entry)? {
            trash.push(trashed_image(view, name, &entry)?);
        }
    }
    Ok(Some(ExplainReport {
        subject: name.to_string(),
        blob: None,
        trash,
        retention: Some(repo_retention(view, name)?),
    }))
}

/// Whether a restore by name finds the entry. A deleted tag may have been pushed again since, and then keeps its new
/// image.
fn has_its_name(view: &dyn View, repo: &RepoName, entry: &TrashEntry) -> Result<bool, ViewError> {
    let Some(tag) = &entry.tag else { return Ok(true) };
    let named = deletion::trashed_reference(view, repo, &Reference::Tag(tag.clone()))?;
    Ok(named.is_some_and(|named| named.manifest == entry.manifest))
}

/// The name of a hold that keeps an image in the trash.
pub(super) fn hold_in_trash(view: &dyn View, manifest: &ManifestPlace) -> Result<Option<String>, ViewError> {
    let Some((_, row)) = deletion::trashed(view, manifest)? else { return Ok(None) };
    Ok(deletion::held(view, manifest, &row)?.map(|(name, _)| name))
}

fn trashed_image(view: &dyn View, repo: &RepoName, entry: &TrashEntry) -> Result<TrashedImage, ViewError> {
    let TrashEntry { manifest, tag, row } = entry;
    let reference = tag.clone().map_or(Reference::Digest(manifest.digest), Reference::Tag);
    Ok(TrashedImage {
        image: ImageRef { repo: repo.clone(), reference }.to_string(),
        deleted_at: rfc3339(row.at_ms),
        by: row.by.clone(),
        rule: (!row.rule.is_empty()).then(|| row.rule.clone()),
        until: rfc3339(row.until_ms),
        held_as: hold_in_trash(view, manifest)?,
    })
}
