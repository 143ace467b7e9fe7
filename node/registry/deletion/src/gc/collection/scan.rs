//! Pages of everything that a round looks at. A damaged row is logged and skipped, so that it does not stop the garbage
//! collection.

use data_encoding::HEXLOWER;
use portolan_meta::deletion::{self, ExpiredPins, OldHistories, TrashEntry};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, TrashRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Tag};

/// Number of rows per page.
pub(super) const PAGE: usize = 4_096;

/// The position of an entry of the trash in the order of the keys.
pub(super) fn trash_position(manifest: ManifestPlace, tag: Option<Tag>) -> TrashEntry {
    let row = TrashRow { at_ms: 0, until_ms: 0, by: String::new(), rule: String::new(), revision: 0 };
    TrashEntry { manifest, tag, row }
}

/// The next entries of the trash of a repository or of all; and the position of the last one, if there may be more.
pub(super) fn trash_page(
    view: &dyn View,
    repo: Option<RepoId>,
    after: Option<&TrashEntry>,
) -> Result<(Vec<TrashEntry>, Option<TrashEntry>), ViewError> {
    let read = |after: Option<&TrashEntry>, limit| match repo {
        Some(repo) => deletion::trash_of(view, repo, after, limit),
        None => deletion::trash_after(view, after, limit),
    };
    let position = |key: &[u8]| key::deletion::split_trash(key).map(|(place, tag)| trash_position(place, tag));
    let (entries, limit) = skip_damaged(Family::Sys, after, read, position)?;
    let next = entries.last().filter(|_| entries.len() == limit).cloned();
    Ok((entries, next))
}

/// The entry of a manifest, if it is in the trash, and those of the tags that pointed to it.
pub(super) fn trash_of_manifest(view: &dyn View, manifest: &ManifestPlace) -> Result<Vec<TrashEntry>, ViewError> {
    let mut found: Vec<TrashEntry> = Vec::new();
    if let Some((row, _)) = deletion::trashed(view, manifest)? {
        found.push(TrashEntry { manifest: *manifest, tag: None, row });
    }
    // The tags follow their manifest.
    let mut after = trash_position(*manifest, None);
    loop {
        let page = deletion::trash_of(view, manifest.repo, Some(&after), PAGE)?;
        let is_last = page.len() < PAGE || page.iter().any(|entry| entry.manifest != *manifest);
        found.extend(page.into_iter().take_while(|entry| entry.manifest == *manifest));
        match found.last() {
            Some(last) if !is_last => after = last.clone(),
            _ => return Ok(found),
        }
    }
}

/// The blobs of the next expired pins.
pub(super) fn pins_page(view: &dyn View, after: Option<&(Digest, RepoId)>) -> Result<ExpiredPins, ViewError> {
    let read = |after: Option<&(Digest, RepoId)>, limit| deletion::expired_pins(view, after, limit);
    let position = |key: &[u8]| {
        let (digest, rest) = key::split_digest(key)?;
        Some((digest, RepoId(key::split_number(rest)?.0)))
    };
    Ok(skip_damaged(Family::Pins, after, read, position)?.0)
}

/// The tags among the next ones whose histories can be removed.
pub(super) fn histories_page(view: &dyn View, after: Option<&(RepoId, Tag)>) -> Result<OldHistories, ViewError> {
    let read = |after: Option<&(RepoId, Tag)>, limit| deletion::old_histories(view, after, limit);
    Ok(skip_damaged(Family::TagHistory, after, read, key::split_tag_move)?.0)
}

/// The blobs without an edge or a pin among the next ones; and the last blob that was read, if there may be more.
pub(super) fn unreferenced_page(
    view: &dyn View,
    after: Option<&Digest>,
) -> Result<(Vec<Digest>, Option<Digest>), ViewError> {
    let read = |after: Option<&Digest>, limit| query::blobs_after(view, after, limit);
    let position = |key: &[u8]| key::split_digest(key).map(|(digest, _)| digest);
    let (blobs, limit) = skip_damaged(Family::Blobs, after, read, position)?;
    let next = blobs.last().filter(|_| blobs.len() == limit).map(|(digest, _)| *digest);
    let mut unreferenced = Vec::new();
    for (digest, _) in blobs {
        if !deletion::is_referenced(view, &digest)? {
            unreferenced.push(digest);
        }
    }
    Ok((unreferenced, next))
}

/// Reads a page of a family, and returns it with its limit. If the page contains a damaged row, this reads shorter
/// pages up to that row, and continues after it. `position` parses the key of a row.
fn skip_damaged<T, P: Clone>(
    family: Family,
    after: Option<&P>,
    read: impl Fn(Option<&P>, usize) -> Result<T, ViewError>,
    position: impl Fn(&[u8]) -> Option<P>,
) -> Result<(T, usize), ViewError> {
    let (mut after, mut limit) = (after.cloned(), PAGE);
    loop {
        let error = match read(after.as_ref(), limit) {
            Ok(page) => return Ok((page, limit)),
            Err(error) => error,
        };
        let Some(key) = damaged_key(family, &error) else { return Err(error) };
        if limit > 1 {
            limit /= 2;
            continue;
        }
        let Some(damaged) = position(&key) else { return Err(error) };
        tracing::error!(%error, "skipping a damaged row");
        (after, limit) = (Some(damaged), PAGE);
    }
}

/// The key of a damaged row of the family.
fn damaged_key(family: Family, error: &ViewError) -> Option<Vec<u8>> {
    match error {
        ViewError::Corrupt { family: found, key, .. } if *found == family.name() => {
            HEXLOWER.decode(key.as_bytes()).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Family, PAGE, ViewError, skip_damaged};
    use portolan_meta::codec::corrupt;

    /// Reads rows whose keys are `0..rows`, page by page.
    fn read_all(rows: u64, damaged: &[u64]) -> Result<Vec<u64>, ViewError> {
        let read = |after: Option<&u64>, limit: usize| {
            let first = after.map_or(0, |after| after + 1);
            let page: Vec<u64> = (first..rows).take(limit).collect();
            match page.iter().find(|row| damaged.contains(row)) {
                Some(row) => Err(corrupt(Family::Pins, &row.to_be_bytes(), "damaged")),
                None => Ok(page),
            }
        };
        let position = |key: &[u8]| Some(u64::from_be_bytes(key.try_into().ok()?));
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let (page, limit) = skip_damaged(Family::Pins, after.as_ref(), read, position)?;
            after = page.last().copied();
            let is_last = page.len() < limit;
            found.extend(page);
            if is_last {
                return Ok(found);
            }
        }
    }

    #[test]
    fn a_damaged_row_hides_no_other_row() {
        let rows = PAGE as u64 * 2 + 5;
        for damaged in [&[][..], &[0], &[1], &[7, 8, 9], &[PAGE as u64 - 1, PAGE as u64], &[rows - 1], &[0, rows - 1]] {
            let expected: Vec<u64> = (0..rows).filter(|row| !damaged.contains(row)).collect();
            assert_eq!(read_all(rows, damaged).unwrap(), expected, "{damaged:?}");
        }
    }

    #[test]
    fn a_damaged_row_of_another_family_ends_the_scan() {
        let read = |_: Option<&u64>, _| Err::<(), _>(corrupt(Family::Blobs, b"x", "damaged"));
        assert!(skip_damaged(Family::Pins, None, read, |_| Some(1)).is_err());
    }
}
