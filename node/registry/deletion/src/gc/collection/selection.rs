//! The deleted images of a repository that a request restores.

use super::scan::trash_page;
use crate::gc::RestoreRequest;
use portolan_meta::deletion::{self, TrashEntry};
use portolan_meta::id::RepoId;
use portolan_meta::row::{ManifestPlace, TrashRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Tag;

/// A deleted image, or deleted tags of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DeletedImage {
    pub(super) manifest: ManifestPlace,
    /// The tags to restore, perhaps none; `None` for all tags of the manifest in the trash.
    pub(super) tags: Option<Vec<Tag>>,
}

/// Selects entries of the trash by their deletion.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeletionFilter {
    since_ms: u64,
    by_rule: bool,
}

impl DeletionFilter {
    pub(super) fn new(request: &RestoreRequest, now_ms: u64) -> Self {
        let since_ms = request.within_ms.map_or(0, |within_ms| now_ms.saturating_sub(within_ms));
        Self { since_ms, by_rule: request.by_rule }
    }

    fn selects(self, row: &TrashRow) -> bool {
        // What was removed together with its image has no restore window.
        let is_restorable = row.until_ms > row.at_ms;
        is_restorable && row.at_ms >= self.since_ms && !(self.by_rule && row.rule.is_empty())
    }
}

/// Returns the selected images among the next entries of a repository's trash; and the last entry, if there are more.
pub(super) fn deleted_images(
    view: &dyn View,
    repo: RepoId,
    after: Option<&TrashEntry>,
    filter: DeletionFilter,
) -> Result<(Vec<DeletedImage>, Option<TrashEntry>), ViewError> {
    let (entries, next) = trash_page(view, Some(repo), after)?;
    let mut found = Vec::new();
    for entries in entries.chunk_by(|one, next| one.manifest == next.manifest) {
        let Some(manifest) = entries.first().map(|entry| entry.manifest) else { continue };
        // The entry of the manifest may be on the previous page.
        let deleted = deletion::trashed(view, &manifest)?.map(|(row, _)| row);
        found.extend(select(manifest, deleted.as_ref(), entries, filter));
    }
    Ok((found, next))
}

/// `deleted`: the entry of the manifest, if it is in the trash itself.
fn select(
    manifest: ManifestPlace,
    deleted: Option<&TrashRow>,
    entries: &[TrashEntry],
    filter: DeletionFilter,
) -> Option<DeletedImage> {
    // A tag restores its manifest too. That must not happen if another deletion removed the manifest.
    if deleted.is_some_and(|row| !filter.selects(row)) {
        return None;
    }
    let selected = entries.iter().filter(|entry| filter.selects(&entry.row));
    let tags: Vec<Tag> = selected.filter_map(|entry| entry.tag.clone()).collect();
    let has_manifest = entries.iter().any(|entry| entry.tag.is_none());
    (has_manifest || !tags.is_empty()).then_some(DeletedImage { manifest, tags: Some(tags) })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{DeletionFilter, ManifestPlace, RepoId, RestoreRequest, TrashEntry, TrashRow, select};
    use portolan_oci::Digest;

    const NOW: u64 = 1_000;

    /// `text`: a tag, or nothing for the manifest; the time of the deletion; whether a rule deleted it.
    fn entry(manifest: ManifestPlace, (tag, at_ms, by_rule): (&str, u64, bool)) -> TrashEntry {
        let rule = if by_rule { "untagged 7d" } else { "" }.to_owned();
        let row = TrashRow { at_ms, until_ms: at_ms + 500, by: String::new(), rule, revision: 1 };
        TrashEntry { manifest, tag: (!tag.is_empty()).then(|| tag.parse().unwrap()), row }
    }

    #[test]
    fn a_request_restores_only_what_it_selects() {
        let manifest = ManifestPlace { repo: RepoId(1), digest: Digest::sha256_of(b"x") };
        let all = RestoreRequest::default();
        let recent = RestoreRequest { within_ms: Some(100), ..all.clone() };
        let by_rule = RestoreRequest { by_rule: true, ..all.clone() };
        let image = [("", 950, true), ("a", 950, true), ("b", 100, false)];
        let deleted_by_a_person = [("", 950, false), ("a", 940, true)];
        let untagged_by_a_person = [("", 950, true), ("a", 940, false)];
        let tags = [("a", 950, true), ("b", 100, false)];
        for (entries, request, expected) in [
            (&image[..], &all, Some(vec!["a", "b"])),
            (&image[..], &recent, Some(vec!["a"])),
            (&image[..], &by_rule, Some(vec!["a"])),
            (&image[..1], &by_rule, Some(vec![])),
            (&untagged_by_a_person[..], &by_rule, Some(vec![])),
            (&deleted_by_a_person[..], &all, Some(vec!["a"])),
            (&deleted_by_a_person[..], &by_rule, None),
            (&tags[..], &all, Some(vec!["a", "b"])),
            (&tags[..], &recent, Some(vec!["a"])),
            (&tags[1..], &recent, None),
        ] {
            let rows: Vec<TrashEntry> = entries.iter().map(|text| entry(manifest, *text)).collect();
            let deleted = rows.iter().find(|entry| entry.tag.is_none()).map(|entry| &entry.row);
            let found = select(manifest, deleted, &rows, DeletionFilter::new(request, NOW));
            let found: Option<Vec<String>> =
                found.map(|image| image.tags.unwrap().iter().map(ToString::to_string).collect());
            let expected = expected.map(|tags: Vec<&str>| tags.into_iter().map(str::to_owned).collect());
            assert_eq!(found, expected, "{entries:?} {request:?}");
        }
    }

    #[test]
    fn what_was_removed_with_its_image_is_not_restored_by_itself() {
        let manifest = ManifestPlace { repo: RepoId(1), digest: Digest::sha256_of(b"x") };
        let mut platform = entry(manifest, ("", 950, false));
        platform.row.until_ms = platform.row.at_ms;
        let filter = DeletionFilter::new(&RestoreRequest::default(), NOW);
        assert_eq!(select(manifest, Some(&platform.row.clone()), &[platform], filter), None);
    }
}
