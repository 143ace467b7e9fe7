//! Immutable tags.

use crate::codec::read;
use crate::deletion::attached_tag;
use crate::family::Family;
use crate::id::RepoId;
use crate::level::{DELETION, level};
use crate::outcome::{DeletionRefusal, Refusal};
use crate::row::TagRow;
use crate::view::{View, ViewError};
use crate::{key, lifecycle, query};
use portolan_oci::{Digest, RepoName, Tag};

/// Whether the settings of a repository make a tag immutable. The tag need not exist.
pub fn is_immutable(view: &dyn View, name: &RepoName, tag: &Tag) -> Result<bool, ViewError> {
    let pattern = lifecycle::effective(view, name)?.immutable;
    Ok(pattern.is_some_and(|pattern| pattern.matches(tag)) && attached_tag(tag).is_none())
}

/// Returns a refusal if one of the tags is immutable and belongs to another manifest. A deleted tag belongs to the
/// manifest that it pointed to last. Tags such as `sha256-….sig` are never immutable, because clients push them again
/// to add a signature or an SBOM to an image.
pub fn immutable(
    view: &dyn View,
    (name, repo): (&RepoName, RepoId),
    tags: &[Tag],
    to: &Digest,
) -> Result<Option<Refusal>, ViewError> {
    if level(view)? < DELETION {
        return Ok(None);
    }
    let mut moved = Vec::new();
    for tag in tags {
        let current: Option<TagRow> = read(view, Family::Tags, &key::tag(repo, tag))?;
        if current.as_ref().is_none_or(|row| row.digest != *to) {
            moved.push((tag, current));
        }
    }
    if moved.is_empty() {
        return Ok(None);
    }
    let Some(pattern) = lifecycle::effective(view, name)?.immutable else { return Ok(None) };
    for (tag, current) in moved.into_iter().filter(|(tag, _)| pattern.matches(tag) && attached_tag(tag).is_none()) {
        let last = match current {
            Some(row) => Some(row.digest),
            None => query::tag_moves(view, repo, tag, 2)?.into_iter().find_map(|(_, row)| row.digest),
        };
        if let Some(digest) = last.filter(|digest| digest != to) {
            return Ok(Some(Refusal::Deletion(DeletionRefusal::Immutable { tag: tag.clone(), digest })));
        }
    }
    Ok(None)
}
