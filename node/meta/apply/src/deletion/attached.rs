//! Manifests and tags that belong to an image: the platforms of an index, the manifests that refer to the image, and
//! tags such as `sha256-<hex>.sig`. They stay active while their image is active or in the trash, and are removed with
//! it.

use super::trash::{hold_refusal, trash_manifest};
use crate::tag::point;
use crate::tx::ApplyTransaction;
use portolan_meta::codec::{corrupt, decode, read};
use portolan_meta::deletion::{
    PURGED_WITH_IMAGE, attached_tag, attached_tag_stem, belongs_to_indexes, owning_subject, stored_manifest,
};
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::early_limit;
use portolan_meta::limits;
use portolan_meta::outcome::Refusal;
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, ManifestPlace, ManifestRow, ManifestUseRow, ReferrerRow, TagRow, TrashRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Tag};

/// The text in the history of a tag that was removed with its image, instead of the identity of a client.
const REMOVED_WITH_IMAGE: &str = "the removal of its image";

/// Number of referrers per read. Their rows contain all annotations.
const REFERRERS_PER_PAGE: usize = 64;

/// How a manifest is removed from the trash.
#[derive(Clone, Copy)]
pub(super) struct TrashRemoval {
    /// How long its blobs stay pinned, in milliseconds.
    pub(super) pin_ms: u64,
    /// Whether a client has requested the removal. It then does not wait for the end of the restore window.
    pub(super) is_requested: bool,
    /// Whether this is a purge of the manifest. Then the pins of its blobs end, also those of uploads, and its
    /// platforms and referrers are removed even if clients still use them.
    pub(super) is_purge: bool,
    /// Whether the manifest belongs to an unfinished purge. Its platforms and referrers then do too.
    pub(super) continues_purge: bool,
}

/// The decision about a manifest that belongs to a removed image.
enum AttachedDecision {
    /// Remove the manifest too.
    Remove,
    /// Keep the manifest as an image of its own.
    Keep,
    /// Keep both for now: a client may be pushing something that needs the manifest.
    Wait,
}

/// Result of an attempt to remove a manifest from the trash.
pub(super) enum RemovalStep {
    /// The manifest is gone.
    Removed,
    /// The apply has written as many rows as it may. The next one continues.
    MoreToDo,
    /// The manifest is not in the trash, is not due yet, or an index needs it.
    Kept,
    /// A hold protects the manifest.
    Held(Refusal),
}

/// Moves the referrers and the tags of an image to the trash. Returns `None` when nothing is left to do.
pub(super) fn trash_referrers(
    tx: &mut ApplyTransaction<'_>,
    image: &ManifestPlace,
    removal: TrashRemoval,
) -> Result<Option<RemovalStep>, ViewError> {
    let prefix = key::referrers(image.repo, &image.digest);
    let mut after: Option<Vec<u8>> = None;
    // Those that something else needs stay in this list, so all are read.
    for _ in 0..early_limit(tx.view(), limits::PARENTS_PER_DELETION)? / REFERRERS_PER_PAGE {
        let page = tx.view().scan(Family::Referrers, &prefix, after.as_deref(), REFERRERS_PER_PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.to_vec());
        for (key, value) in page {
            let row: ReferrerRow = decode(Family::Referrers, &key, &value)?;
            if belongs_to_indexes(tx.view(), row.artifact_type.as_deref())? {
                continue;
            }
            let Some((referrer, _)) = key::split_digest(&key[prefix.len()..]) else {
                return Err(corrupt(Family::Referrers, &key, "the key does not end in a digest"));
            };
            let step = trash_unneeded(tx, image, &referrer, removal)?;
            if step.is_some() {
                return Ok(step);
            }
        }
    }
    for (tag, digest) in attached_tags(tx.view(), image)? {
        if !tx.has_room() {
            return Ok(Some(RemovalStep::MoreToDo));
        }
        let place = ManifestPlace { digest, ..*image };
        let Some(row) = query::manifest_row(tx.view(), place.repo, &digest)? else { continue };
        match decide(tx, image, (&place, &row), removal)? {
            AttachedDecision::Remove => {}
            AttachedDecision::Keep => continue,
            AttachedDecision::Wait => return Ok(Some(RemovalStep::Kept)),
        }
        point(tx, place.repo, &tag, None, REMOVED_WITH_IMAGE)?;
        let step = trash_unneeded(tx, image, &digest, removal)?;
        if step.is_some() {
            return Ok(step);
        }
    }
    Ok(None)
}

/// Moves the platforms among the children of an image to the trash. Returns `None` when nothing is left to do.
pub(super) fn trash_platforms(
    tx: &mut ApplyTransaction<'_>,
    image: &ManifestPlace,
    children: &[Child],
    removal: TrashRemoval,
) -> Result<Option<RemovalStep>, ViewError> {
    for child in children.iter().filter(|child| child.kind == ChildKind::Manifest) {
        let step = trash_unneeded(tx, image, &child.digest, removal)?;
        if step.is_some() {
            return Ok(step);
        }
    }
    Ok(None)
}

/// Returns the tags that belong to an image, with the manifests that they point to.
fn attached_tags(view: &dyn View, image: &ManifestPlace) -> Result<Vec<(Tag, Digest)>, ViewError> {
    let Some(stem) = attached_tag_stem(&image.digest) else { return Ok(Vec::new()) };
    let repo = key::tags(image.repo);
    let mut found = Vec::new();
    for (key, value) in
        view.scan(Family::Tags, &key::tag(image.repo, &stem), None, early_limit(view, limits::TAGS_PER_DELETE)?)?
    {
        let tag: Option<Tag> = std::str::from_utf8(&key[repo.len()..]).ok().and_then(|tag| tag.parse().ok());
        let Some(tag) = tag else {
            return Err(corrupt(Family::Tags, &key, "the key does not end in a valid tag"));
        };
        if attached_tag(&tag) == Some(image.digest) {
            let row: TagRow = decode(Family::Tags, &key, &value)?;
            found.push((tag, row.digest));
        }
    }
    Ok(found)
}

/// Moves a manifest that belongs to `image` to the trash, unless something else needs it. It is due there immediately,
/// and the next removal finds it.
fn trash_unneeded(
    tx: &mut ApplyTransaction<'_>,
    image: &ManifestPlace,
    digest: &Digest,
    removal: TrashRemoval,
) -> Result<Option<RemovalStep>, ViewError> {
    let place = ManifestPlace { digest: *digest, ..*image };
    let Some(row) = query::manifest_row(tx.view(), place.repo, digest)? else { return Ok(None) };
    if is_needed(tx.view(), &place, &row, Some(&image.digest))? {
        return Ok(None);
    }
    match decide(tx, image, (&place, &row), removal)? {
        AttachedDecision::Remove => {}
        AttachedDecision::Keep => return Ok(None),
        AttachedDecision::Wait => return Ok(Some(RemovalStep::Kept)),
    }
    if !tx.has_room() {
        return Ok(Some(RemovalStep::MoreToDo));
    }
    let due = TrashRow { at_ms: tx.now_ms, until_ms: tx.now_ms, by: String::new(), rule: String::new(), revision: 0 };
    trash_manifest(tx, &place, &row, &due)?;
    if removal.continues_purge {
        // Only now, so that the event of the deletion has no author.
        tx.put(Family::Sys, key::deletion::trash(&place), &TrashRow { by: PURGED_WITH_IMAGE.to_owned(), ..due });
    }
    Ok(None)
}

/// Whether a tag, an index or the subject needs a manifest. An index and a subject in the trash need it too. `removed`
/// is an image that does not count.
pub(super) fn is_needed(
    view: &dyn View,
    place: &ManifestPlace,
    row: &ManifestRow,
    removed: Option<&Digest>,
) -> Result<bool, ViewError> {
    let ManifestPlace { repo, digest } = place;
    let indexes = query::parents(view, ChildKind::Manifest, digest, *repo, 2)?;
    if indexes.iter().any(|index| Some(index) != removed) || !query::tags_of(view, *repo, digest, 1)?.is_empty() {
        return Ok(true);
    }
    match owning_subject(view, row)?.filter(|subject| Some(subject) != removed) {
        Some(subject) => Ok(stored_manifest(view, &ManifestPlace { repo: *repo, digest: subject })?.is_some()),
        None => Ok(false),
    }
}

/// Decides about a manifest that only `image` needs, by its holds and its uses.
fn decide(
    tx: &ApplyTransaction<'_>,
    image: &ManifestPlace,
    (place, row): (&ManifestPlace, &ManifestRow),
    removal: TrashRemoval,
) -> Result<AttachedDecision, ViewError> {
    if hold_refusal(tx.view(), place, row)?.is_some() {
        return Ok(AttachedDecision::Keep);
    }
    if removal.is_purge {
        return Ok(AttachedDecision::Remove);
    }
    let uses: ManifestUseRow = read(tx.view(), Family::Manifests, &key::deletion::uses(place))?.unwrap_or_default();
    // A client may still push an index or a tag for it, in a quarter of the time for which blobs stay pinned. This is
    // the same time as after a HEAD of a blob.
    if row.at_ms.max(uses.pushed_ms).saturating_add(removal.pin_ms / 4) > tx.now_ms {
        return Ok(if removal.is_requested { AttachedDecision::Keep } else { AttachedDecision::Wait });
    }
    // Nobody can pull it through a deleted image. Pulls right after the deletion do not count, because nodes report
    // them late.
    let deleted: Option<TrashRow> = read(tx.view(), Family::Sys, &key::deletion::trash(image))?;
    let unused_until_ms = deleted.map_or(0, |row| row.at_ms).saturating_add(limits::PULL_INTERVAL_MS);
    Ok(if uses.pulled_ms >= unused_until_ms { AttachedDecision::Keep } else { AttachedDecision::Remove })
}
