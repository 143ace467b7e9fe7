//! The histories of tags that were deleted long ago.

use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::limits::TAG_HISTORY_MS;
use crate::query::{clock_ms, list};
use crate::row::TagHistoryRow;
use crate::view::{View, ViewError};
use portolan_oci::Tag;

/// Tags whose histories are not needed any more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldHistories {
    /// The tags with their repositories, each once.
    pub tags: Vec<(RepoId, Tag)>,
    /// The last tag that was read, if there are more.
    pub next: Option<(RepoId, Tag)>,
}

/// Reads `limit` moves of all tags, and returns the tags that were deleted more than [`TAG_HISTORY_MS`] ago. `after` is
/// [`OldHistories::next`] of the previous page.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn old_histories(view: &dyn View, after: Option<&(RepoId, Tag)>, limit: usize) -> Result<OldHistories, ViewError> {
    let now_ms = clock_ms(view)?;
    // No move has the revision 0, and its key would be the last one of the tag. So each page begins with the latest
    // move of a tag.
    let after = after.map(|(repo, tag)| key::tag_move(*repo, tag, 0));
    let mut moves = list(view, Family::TagHistory, &[], after.as_deref(), limit, |key, row: TagHistoryRow| {
        Some((key::split_tag_move(key)?, row))
    })?;
    let next = moves.last().filter(|_| moves.len() == limit).map(|(tag, _)| tag.clone());
    moves.dedup_by(|earlier, latest| earlier.0 == latest.0);
    moves.retain(|(_, latest)| is_history_over(latest, now_ms));
    Ok(OldHistories { tags: moves.into_iter().map(|(tag, _)| tag).collect(), next })
}

/// Whether a tag was deleted so long ago that its history can go. `latest` is its latest move.
pub fn is_history_over(latest: &TagHistoryRow, now_ms: u64) -> bool {
    latest.digest.is_none() && latest.at_ms.saturating_add(TAG_HISTORY_MS) <= now_ms
}
