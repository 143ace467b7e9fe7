//! Appends events to the feed, and removes old ones.

use super::tx::ApplyTransaction;
use portolan_meta::deletion::attached_tag;
use portolan_meta::events::{
    self, EVENTS_PER_TRIM, EventCause, EventRow, EventType, FeedCommand, FeedRange, KEPT_EVENTS, KEPT_MS,
    MARKS_PER_COMMAND,
};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::level::{EVENTS, UPSTREAM_RECORDS, level};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::ManifestPlace;
use portolan_meta::upstream::is_cached;
use portolan_meta::view::ViewError;
use portolan_meta::{query, webhook};

/// RFC 6838 allows no longer media type, but a manifest may have one.
const MAX_TYPE_BYTES: usize = 255;

pub(super) fn append(tx: &mut ApplyTransaction<'_>, event: &mut EventRow) -> Result<(), ViewError> {
    for (key, value) in events::appended(tx.view(), event)? {
        tx.put_raw(Family::Sys, key, value);
    }
    super::hub::note_event(tx, event)
}

/// Completes and appends the event of a change in a repository. Its manifest has to be active.
pub(super) fn record(
    tx: &mut ApplyTransaction<'_>,
    repo: RepoId,
    by: &str,
    mut event: EventRow,
) -> Result<(), ViewError> {
    if level(tx.view())? < EVENTS {
        return Ok(());
    }
    let Some(name) = query::repo_name(tx.view(), repo)? else { return Ok(()) };
    let is_deletion = matches!(event.kind, EventType::TagDeleted | EventType::ManifestDeleted);
    if is_deletion && level(tx.view())? >= UPSTREAM_RECORDS && is_cached(tx.view(), &name)? {
        event.cause = Some(EventCause::Upstream);
    }
    let pending = event.tag.as_ref().map(|tag| events::pending_key(&name, tag));
    (event.repo, event.by) = (Some(name), Some(by.to_owned()).filter(|by| !by.is_empty()));
    event.region = query::node(tx.view(), tx.proposer)?.map(|node| node.region);
    if let Some(digest) = &event.digest
        && let Some(row) = query::manifest_row(tx.view(), repo, digest)?
    {
        let is_short = |text: &String| text.len() <= MAX_TYPE_BYTES;
        (event.media_type, event.size) = (Some(row.media_type).filter(is_short), Some(row.size));
        event.subject = row.subject.or_else(|| attached_tag(event.tag.as_ref()?));
        event.artifact_type = event.subject.and(row.artifact_type).filter(is_short);
    }
    if matches!(event.kind, EventType::ImagePushed | EventType::ManifestPushed) {
        event.cause = Some(tx.cause);
        event.kind = event.subject.map_or(event.kind, |_| EventType::ArtifactAttached);
    }
    append(tx, &mut event)?;
    // Each move replaces the row, so a slow image is never announced after its successor.
    match pending {
        Some(key) if event.kind == EventType::ImagePushed => tx.put(Family::Sys, key, &event),
        Some(key) => tx.delete(Family::Sys, key),
        None => {}
    }
    Ok(())
}

pub(super) fn of_manifest(
    tx: &mut ApplyTransaction<'_>,
    kind: EventType,
    place: &ManifestPlace,
    by: &str,
) -> Result<(), ViewError> {
    record(tx, place.repo, by, EventRow { kind, digest: Some(place.digest), ..EventRow::default() })
}

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &FeedCommand) -> Result<Outcome, ViewError> {
    let FeedCommand::MarkReplicated { regions, tags } = command else { return trim(tx) };
    for (repo, tag, number) in tags.iter().take(MARKS_PER_COMMAND) {
        if let Some(moved) = events::pending_of(tx.view(), repo, tag)?.filter(|moved| moved.id.number == *number) {
            tx.delete(Family::Sys, events::pending_key(repo, tag));
            append(tx, &mut EventRow { kind: EventType::ImageReplicated, regions: Some(regions.clone()), ..moved })?;
        }
    }
    Ok(Outcome::Done)
}

fn trim(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    let range = events::range(tx.view())?;
    let mut due = events::after(tx.view(), range.removed.number, EVENTS_PER_TRIM)?;
    due.retain(|event| event.at_ms + KEPT_MS <= tx.now_ms || event.id.number + KEPT_EVENTS <= range.last.number);
    let Some(removed) = due.last().map(|event| event.id) else { return Ok(Outcome::Done) };
    for event in &due {
        tx.delete(Family::Sys, events::event_key(event.id.number));
    }
    tx.put(Family::Sys, events::RANGE.to_vec(), &FeedRange { removed, ..range });
    super::hub::trim_changes(tx, due.last().map_or(0, |event| event.at_ms))?;
    for row in webhook::webhooks(tx.view())? {
        let mut progress = webhook::progress(tx.view(), &row)?;
        if let Some(kept) = progress.kept.filter(|kept| kept.cursor < removed.number) {
            let lost = due.iter().filter(|event| kept.contains(event.id.number) && row.filter.selects(event));
            progress.lost += lost.count() as u64;
            progress.kept = kept.after(removed.number);
            tx.put(Family::Sys, webhook::progress_key(row.id), &progress);
        }
        if progress.cursor < removed.number {
            let lost = due.iter().filter(|event| event.id.number > progress.cursor && row.filter.selects(event));
            progress.lost += lost.count() as u64;
            progress.cursor = removed.number;
            progress.failure.take_if(|failure| failure.number <= removed.number);
            tx.put(Family::Sys, webhook::progress_key(row.id), &progress);
        }
    }
    Ok(Outcome::Done)
}
