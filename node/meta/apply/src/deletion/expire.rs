//! Retention rules: moves the tags and images that they select to the trash.

use super::attached::is_needed;
use super::trash::{deleted_now, hold_refusal, trash_manifest, trash_tag};
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::command::ExpiredImage;
use portolan_meta::deletion::{attached_tag, stored_manifest};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::lifecycle::effective;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, ManifestRow, ManifestUseRow, RetentionRule, TagEntry, TagRow, TrashRow};
use portolan_meta::view::ViewError;
use portolan_oci::Tag;
use portolan_sabotage::Sabotage;

/// Maximum length of the text of a rule, in bytes: that of its pattern, and some words.
const RULE_BYTES: usize = 2 * limits::TAG_PATTERN_BYTES;

/// See [`portolan_meta::command::DeletionCommand::Expire`].
pub(super) fn expire(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    images: &[ExpiredImage],
    (rules, rule, as_of_ms): (&[RetentionRule], &str, u64),
) -> Result<Outcome, ViewError> {
    let tags: usize = images.iter().map(|image| image.tags.len()).sum();
    let checks = [
        (images.len(), "images in one command", limits::IMAGES_PER_EXPIRE),
        (tags, "tags in one command", limits::TAGS_PER_EXPIRE),
        (rule.len(), "bytes in the text of a rule", RULE_BYTES),
    ];
    if let Some((_, what, limit)) = checks.into_iter().find(|(count, _, limit)| count > limit) {
        return refused(too_many(what, limit));
    }
    let Some(name) = query::repo_name(tx.view(), repo)? else {
        return refused(Refusal::UnknownRepo);
    };
    let mut progress = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
    // A round can take long. When a client removes a wrong rule, the round must stop deleting immediately.
    if effective(tx.view(), &name)?.retention != rules {
        return Ok(Outcome::Deletion(progress));
    }
    let deleted = deleted_now(tx, &name, "", rule)?;
    for image in images {
        if !tx.has_room() {
            progress.is_complete = false;
            break;
        }
        let place = ManifestPlace { repo, digest: image.digest };
        let (tags, is_deleted) = expire_image(tx, &place, image, (as_of_ms, &deleted))?;
        progress.tags += tags;
        progress.images += u32::from(is_deleted);
    }
    Ok(Outcome::Deletion(progress))
}

/// Deletes the given tags of an image, and the image if that leaves it without a tag. Returns the number of deleted
/// tags, and whether the image was deleted. This is one step: an image whose tags were deleted before could not be
/// distinguished from one that never had any.
fn expire_image(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    image: &ExpiredImage,
    (as_of_ms, deleted): (u64, &TrashRow),
) -> Result<(u32, bool), ViewError> {
    let Some(row) = query::manifest_row(tx.view(), place.repo, &place.digest)? else { return Ok((0, false)) };
    // Sabotaged: deletes the image although it was pushed since the rule was evaluated, with the tags of these pushes.
    let is_sabotaged = portolan_sabotage::is(Sabotage::ExpireMovedTags);
    let is_used = was_used(tx, place, &row, (as_of_ms, image.tags.is_empty()))?;
    if is_used && !is_sabotaged || hold_refusal(tx.view(), place, &row)?.is_some() {
        return Ok((0, false));
    }
    let tags: Vec<Tag> = if is_sabotaged {
        let is_deleted =
            |(tag, row): &TagEntry| row.at_ms >= as_of_ms || image.tags.iter().any(|(selected, _)| selected == tag);
        let tags = query::tags_of(tx.view(), place.repo, &place.digest, limits::TAGS_PER_DELETE)?;
        tags.into_iter().filter(is_deleted).map(|(tag, _)| tag).collect()
    } else {
        unmoved_tags(tx, place, &image.tags)?
    };
    for tag in &tags {
        trash_tag(tx, place, tag, deleted)?;
    }
    let count = u32::try_from(tags.len()).unwrap_or(u32::MAX);
    // If all tags have moved away meanwhile, the rule has not judged the image without them.
    let is_judged = image.tags.is_empty() || count > 0;
    if !is_judged || is_needed(tx.view(), place, &row, None)? {
        return Ok((count, false));
    }
    trash_manifest(tx, place, &row, deleted)?;
    Ok((count, true))
}

/// Whether the image was pushed or pulled since the rule was evaluated, or lost a tag. The last one matters only for a
/// rule about images without tags.
fn was_used(
    tx: &ApplyTransaction<'_>,
    place: &ManifestPlace,
    row: &ManifestRow,
    (as_of_ms, is_untagged): (u64, bool),
) -> Result<bool, ViewError> {
    let uses: ManifestUseRow = read(tx.view(), Family::Manifests, &key::deletion::uses(place))?.unwrap_or_default();
    let untagged_ms = if is_untagged { uses.untagged_ms } else { 0 };
    // A use in the same millisecond may be a later one.
    Ok([row.at_ms, uses.pushed_ms, uses.pulled_ms, untagged_ms].into_iter().any(|used_ms| used_ms >= as_of_ms))
}

/// Returns the tags that still point to the manifest since the given revision. Omits tags that belong to another image,
/// because they are deleted with it.
fn unmoved_tags(tx: &ApplyTransaction<'_>, place: &ManifestPlace, tags: &[(Tag, u64)]) -> Result<Vec<Tag>, ViewError> {
    let mut unmoved = Vec::new();
    for (tag, revision) in tags {
        let row: Option<TagRow> = read(tx.view(), Family::Tags, &key::tag(place.repo, tag))?;
        let is_unmoved = row.is_some_and(|row| row.digest == place.digest && row.revision == *revision);
        let is_attached = match attached_tag(tag) {
            Some(image) => stored_manifest(tx.view(), &ManifestPlace { digest: image, ..*place })?.is_some(),
            None => false,
        };
        // A cache may have the last copy of a tag that is gone.
        if is_unmoved && !is_attached && !portolan_meta::upstream::is_gone(tx.view(), place.repo, tag, *revision)? {
            unmoved.push(tag.clone());
        }
    }
    Ok(unmoved)
}
