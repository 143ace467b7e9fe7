//! Removes the histories of tags that were deleted long ago.

use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::deletion::{attached_tag, is_history_over};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::level::{UPSTREAM_RECORDS, level};
use portolan_meta::lifecycle::effective;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, Outcome};
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::upstream::upstream_of;
use portolan_meta::view::ViewError;
use portolan_oci::Tag;

/// See [`portolan_meta::command::DeletionCommand::ForgetHistories`].
pub(super) fn forget(tx: &mut ApplyTransaction<'_>, tags: &[(RepoId, Tag)]) -> Result<Outcome, ViewError> {
    if tags.len() > limits::TRASH_PER_FORGET {
        return refused(too_many("tags in one command", limits::TRASH_PER_FORGET));
    }
    let mut progress = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
    for (repo, tag) in tags {
        if is_needed(tx, *repo, tag)? {
            continue;
        }
        // A history has fewer rows than one apply may remove.
        let moves = key::tag_moves(*repo, tag);
        let moves = tx.view().scan(Family::TagHistory, &moves, None, limits::ROWS_PER_DELETION)?;
        if !tx.has_room_for(moves.len()) {
            progress.is_complete = false;
            break;
        }
        progress.tags += u32::from(!moves.is_empty());
        for (key, _) in moves {
            tx.delete(Family::TagHistory, key.to_vec());
        }
    }
    Ok(Outcome::Deletion(progress))
}

/// Whether the history of a tag has to stay.
fn is_needed(tx: &ApplyTransaction<'_>, repo: RepoId, tag: &Tag) -> Result<bool, ViewError> {
    let moves = query::tag_moves(tx.view(), repo, tag, 2)?;
    if moves.first().is_some_and(|(_, latest)| !is_history_over(latest, tx.now_ms)) {
        return Ok(true);
    }
    // A restore compares the tag in the trash with its latest move.
    if let Some(digest) = moves.iter().find_map(|(_, row)| row.digest) {
        let trashed = key::deletion::trashed_tag(&ManifestPlace { repo, digest }, tag);
        if tx.view().get(Family::Sys, &trashed)?.is_some() {
            return Ok(true);
        }
    }
    let Some(name) = query::repo_name(tx.view(), repo)? else { return Ok(false) };
    // Without the record of the deletion, a migration would fetch the tag again.
    if level(tx.view())? >= UPSTREAM_RECORDS && upstream_of(tx.view(), &name)?.is_some_and(|row| row.migrates) {
        return Ok(true);
    }
    let immutable = effective(tx.view(), &name)?.immutable;
    Ok(attached_tag(tag).is_none() && immutable.is_some_and(|pattern| pattern.matches(tag)))
}
