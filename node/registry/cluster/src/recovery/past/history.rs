//! The tags of a moment in the past, from the histories of the tags.

use portolan_meta::codec::corrupt;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits::TAG_HISTORY;
use portolan_meta::query::tag_moves;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Tag};

/// Where a tag pointed at a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PastTarget {
    /// Nowhere, because it did not exist.
    Nothing,
    /// To this manifest.
    Manifest(Digest),
    /// The changes of that time are no longer stored.
    Forgotten,
}

/// A tag at a moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PastTag {
    pub(super) tag: Tag,
    /// Where it pointed at the moment.
    pub(super) then: PastTarget,
    /// Digest of its manifest now; `None` if there is no such tag any more.
    pub(super) now: Option<Digest>,
}

/// Returns a tag of a repository at a moment, in milliseconds of the state's clock.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub(super) fn past_tag(view: &dyn View, repo: RepoId, tag: &Tag, at_ms: u64) -> Result<PastTag, ViewError> {
    let moves = tag_moves(view, repo, tag, usize::try_from(TAG_HISTORY).unwrap_or(usize::MAX))?;
    let then = match moves.iter().find(|(_, row)| row.at_ms <= at_ms) {
        Some((_, row)) => row.digest.map_or(PastTarget::Nothing, PastTarget::Manifest),
        // The first move has the revision 1.
        None if moves.last().is_some_and(|(oldest, _)| *oldest > 1) => PastTarget::Forgotten,
        None => PastTarget::Nothing,
    };
    Ok(PastTag { tag: tag.clone(), then, now: moves.first().and_then(|(_, row)| row.digest) })
}

/// Returns all tags that a repository has or had, in lexical order, each at the same moment. A deleted tag is missing
/// once its history was removed. `after` is the last tag of the previous page.
///
/// # Errors
/// See [`past_tag`].
pub(super) fn past_tags(
    view: &dyn View,
    repo: RepoId,
    after: Option<&Tag>,
    at_ms: u64,
    limit: usize,
) -> Result<Vec<PastTag>, ViewError> {
    // Both families have the repository at the beginning of their keys.
    let prefix = key::tags(repo);
    // No move has the revision 0, and its key would be the last one of the tag.
    let end_of = |tag: &Tag| key::tag_move(repo, tag, 0);
    let mut last = after.map(end_of);
    let mut found = Vec::new();
    while found.len() < limit {
        let next = view.scan(Family::TagHistory, &prefix, last.as_deref(), 1)?;
        let Some((key, _)) = next.first() else { break };
        let Some((_, tag)) = key::split_tag_move(key) else {
            return Err(corrupt(Family::TagHistory, key, "the key does not contain a tag"));
        };
        last = Some(end_of(&tag));
        found.push(past_tag(view, repo, &tag, at_ms)?);
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, PastTarget, RepoId, Tag, past_tags};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::TagHistoryRow;

    const REPO: RepoId = RepoId(7);

    fn tag(name: &str) -> Tag {
        name.parse().unwrap()
    }

    /// Adds moves with these revisions and times. `target` names the manifest, or is empty for a deletion.
    fn add_history(state: &mut MemoryState, repo: RepoId, name: &str, moves: &[(u64, u64, &str)]) {
        for (revision, at_ms, target) in moves {
            let digest = (!target.is_empty()).then(|| Digest::sha256_of(target.as_bytes()));
            let row = TagHistoryRow { digest, by: String::new(), at_ms: *at_ms };
            state.put(Family::TagHistory, key::tag_move(repo, &tag(name), *revision), encode(&row));
        }
    }

    #[test]
    fn a_tag_has_the_manifest_of_its_last_move_before_the_moment() {
        let mut state = MemoryState::new();
        add_history(&mut state, REPO, "moved", &[(1, 10, "a"), (2, 20, "b")]);
        add_history(&mut state, REPO, "deleted", &[(1, 10, "a"), (2, 20, ""), (3, 30, "b"), (4, 40, "")]);
        // The first two moves are no longer stored.
        add_history(&mut state, REPO, "busy", &[(3, 20, "a"), (4, 30, "b")]);
        let manifest = |text: &str| PastTarget::Manifest(Digest::sha256_of(text.as_bytes()));
        let (nothing, forgotten) = (PastTarget::Nothing, PastTarget::Forgotten);
        for (at_ms, busy, deleted, moved) in [
            (9, forgotten, nothing, nothing),
            (10, forgotten, manifest("a"), manifest("a")),
            (19, forgotten, manifest("a"), manifest("a")),
            (20, manifest("a"), nothing, manifest("b")),
            (35, manifest("b"), manifest("b"), manifest("b")),
            (u64::MAX, manifest("b"), nothing, manifest("b")),
        ] {
            let found = past_tags(&state, REPO, None, at_ms, 10).unwrap();
            let then: Vec<_> = found.iter().map(|found| (found.tag.as_str(), found.then)).collect();
            assert_eq!(then, [("busy", busy), ("deleted", deleted), ("moved", moved)], "{at_ms}");
            let b = Some(Digest::sha256_of(b"b"));
            assert_eq!(found.iter().map(|found| found.now).collect::<Vec<_>>(), [b, None, b]);
        }
    }

    #[test]
    fn pages_contain_each_tag_once_and_only_those_of_the_repository() {
        let mut state = MemoryState::new();
        let names = ["v", "v-1", "v1", "v1.0", "v10", "v2"];
        for name in names {
            add_history(&mut state, REPO, name, &[(1, 10, "a"), (2, 20, "b"), (3, 30, "a")]);
        }
        add_history(&mut state, RepoId(6), "before", &[(1, 10, "a")]);
        add_history(&mut state, RepoId(8), "later", &[(1, 10, "a")]);
        for limit in 1..=names.len() + 1 {
            let (mut found, mut after) = (Vec::new(), None);
            loop {
                let page = past_tags(&state, REPO, after.as_ref(), 10, limit).unwrap();
                found.extend(page.iter().map(|found| found.tag.to_string()));
                match page.last().filter(|_| page.len() == limit) {
                    Some(last) => after = Some(last.tag.clone()),
                    None => break,
                }
            }
            assert_eq!(found, names, "{limit}");
        }
    }
}
