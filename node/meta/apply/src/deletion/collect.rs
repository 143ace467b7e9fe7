//! Removes blobs that nothing references. Their nodes then unlink the files.

use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::deletion::{freed_hour, gc};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionProgress, DeletionRefusal, Outcome, Refusal};
use portolan_meta::query::{self, list};
use portolan_meta::recovery::is_settled;
use portolan_meta::row::{ChildKind, PinRow, ReclaimRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;

/// Maximum number of pins of a blob that one apply reads. With more, the blob counts as pinned.
const PINS_READ: usize = 4_096;

/// Number of pins after which an apply does not check another blob. A popular layer has a pin in many repositories.
const PINS_PER_COLLECT: usize = 4 * PINS_READ;

/// Maximum number of expired pins of a blob that one apply removes.
const PINS_REMOVED: usize = 1_000;

/// Maximum number of expired pins that one apply removes together with their blob.
const PINS_WITH_BLOB: usize = 256;

/// Result for one blob.
enum CollectionStep {
    /// The blob is gone. Contains the total size of its copies.
    Removed(u64),
    /// An edge or a pin keeps the blob, or it does not exist.
    Kept,
    /// The apply has written as many rows as it may. The next one continues.
    MoreToDo,
}

/// See [`portolan_meta::command::DeletionCommand::Collect`].
pub(super) fn collect(
    tx: &mut ApplyTransaction<'_>,
    blobs: &[Digest],
    (ends_audit, is_purge): (bool, bool),
) -> Result<Outcome, ViewError> {
    if blobs.len() > limits::BLOBS_PER_COLLECT {
        return refused(too_many("blobs in one command", limits::BLOBS_PER_COLLECT));
    }
    if let Some(reason) = why_suspended(tx)?.filter(|reason| !is_purge || *reason != DeletionRefusal::NotReady) {
        return refused(Refusal::Deletion(reason));
    }
    let mut progress = DeletionProgress { is_complete: true, ..DeletionProgress::default() };
    let mut pins_read = 0;
    for digest in blobs {
        let pins = read_pins(tx.view(), digest)?;
        pins_read += pins.len();
        // An apply that has changed nothing continues. Otherwise its repetition would stop at the same blob.
        let is_long = pins_read > PINS_PER_COLLECT && tx.has_changes();
        let step = if is_long { CollectionStep::MoreToDo } else { collect_one(tx, digest, &pins)? };
        match step {
            CollectionStep::Removed(bytes) => {
                progress.blobs += 1;
                progress.bytes = progress.bytes.saturating_add(bytes);
            }
            CollectionStep::Kept => {}
            CollectionStep::MoreToDo => {
                progress.is_complete = false;
                break;
            }
        }
    }
    count(tx, (u64::from(progress.blobs), progress.bytes), ends_audit && progress.is_complete)?;
    Ok(Outcome::Deletion(progress))
}

/// Removes a blob immediately if nothing references it. Otherwise, and during a pause, the rounds of the leader find it
/// by its pin.
pub(crate) fn collect_now(tx: &mut ApplyTransaction<'_>, digest: &Digest) -> Result<(), ViewError> {
    if why_suspended(tx)?.is_some() {
        return Ok(());
    }
    let pins = read_pins(tx.view(), digest)?;
    if let CollectionStep::Removed(bytes) = collect_one(tx, digest, &pins)? {
        count(tx, (1, bytes), false)?;
    }
    Ok(())
}

/// Returns why no blob may be collected now.
fn why_suspended(tx: &ApplyTransaction<'_>) -> Result<Option<DeletionRefusal>, ViewError> {
    if let Some(pause) = gc(tx.view())?.pause.filter(|pause| pause.until_ms > tx.now_ms) {
        return Ok(Some(DeletionRefusal::Paused { until_ms: pause.until_ms }));
    }
    // After a recovery from a lost majority, images may be missing in the state whose blobs are still on the disks.
    Ok((!is_settled(tx.view(), tx.now_ms)?).then_some(DeletionRefusal::NotReady))
}

/// Removes expired pins of a blob. If neither a pin nor an edge is left in any repository, removes the blob too, and
/// marks its files for unlinking.
fn collect_one(
    tx: &mut ApplyTransaction<'_>,
    digest: &Digest,
    pins: &[(RepoId, u64)],
) -> Result<CollectionStep, ViewError> {
    // Sabotaged: treats all pins as expired.
    let is_over = |until_ms: u64| until_ms <= tx.now_ms || portolan_sabotage::is(Sabotage::CollectPinned);
    let mut expired: Vec<RepoId> =
        pins.iter().filter(|(_, until_ms)| is_over(*until_ms)).map(|(repo, _)| *repo).collect();
    let is_pinned = expired.len() < pins.len() || pins.len() == PINS_READ;
    let has_more = expired.len() > PINS_WITH_BLOB;
    if has_more {
        // One stays until the blob goes, because the rounds find a blob without an edge only by its pins.
        expired.truncate(PINS_REMOVED.min(expired.len() - 1));
    }
    let blob =
        if has_more || is_pinned || has_edge(tx.view(), digest)? { None } else { query::blob(tx.view(), digest)? };
    let copies = if blob.is_some() { query::locations(tx.view(), digest)? } else { Vec::new() };
    // The blob has one row, and each copy two rows for its location and one for unlinking.
    if !tx.has_room_for(expired.len() + usize::from(blob.is_some()) + 3 * copies.len()) {
        return Ok(CollectionStep::MoreToDo);
    }
    for repo in expired {
        tx.delete(Family::Pins, key::pin(digest, repo));
        // Other repositories may still show the blob. Its placement depends on all of them.
        if query::parents(tx.view(), ChildKind::Blob, digest, repo, 1)?.is_empty() {
            tx.visibility_changed(digest);
        }
    }
    let Some(row) = blob else {
        return Ok(if has_more { CollectionStep::MoreToDo } else { CollectionStep::Kept });
    };
    tx.delete(Family::Blobs, key::blob(digest));
    tx.blob_changed(digest);
    for copy in &copies {
        tx.remove_location(digest, copy.store, copy.file);
        let row = ReclaimRow { digest: *digest, size: row.size };
        tx.put(Family::Reclaim, key::reclaim(copy.store, copy.file), &row);
    }
    Ok(CollectionStep::Removed(row.size.saturating_mul(copies.len() as u64)))
}

/// Returns the pins of a blob: their repositories and ends.
fn read_pins(view: &dyn View, digest: &Digest) -> Result<Vec<(RepoId, u64)>, ViewError> {
    list(view, Family::Pins, &key::pins(digest), None, PINS_READ, |rest, row: PinRow| {
        Some((RepoId(key::split_number(rest)?.0), row.until_ms))
    })
}

/// Whether a manifest of any repository lists the blob, also one in the trash.
fn has_edge(view: &dyn View, digest: &Digest) -> Result<bool, ViewError> {
    // Sabotaged: ignores the edges.
    Ok(!portolan_sabotage::is(Sabotage::CollectReferenced)
        && !view.scan(Family::Edges, &key::edges(ChildKind::Blob, digest), None, 1)?.is_empty())
}

/// Adds to the totals of all collections, and records the end of the check of all blobs.
fn count(tx: &mut ApplyTransaction<'_>, (blobs, bytes): (u64, u64), ends_audit: bool) -> Result<(), ViewError> {
    let before = gc(tx.view())?;
    let mut row = before.clone();
    row.blobs = row.blobs.saturating_add(blobs);
    row.bytes = row.bytes.saturating_add(bytes);
    row.is_audited |= ends_audit;
    if row != before {
        tx.put(Family::Sys, key::deletion::GC.to_vec(), &row);
    }
    if bytes > 0 { count_in_hour(tx, bytes) } else { Ok(()) }
}

/// Adds to the freed bytes of the current hour. The first time in an hour, removes rows that no report needs any more.
fn count_in_hour(tx: &mut ApplyTransaction<'_>, bytes: u64) -> Result<(), ViewError> {
    let hour = freed_hour(tx.now_ms);
    let key = key::deletion::freed(hour);
    let before: Option<u64> = read(tx.view(), Family::Sys, &key)?;
    if before.is_none() {
        let oldest = key::deletion::freed(hour.saturating_sub(limits::FREED_HOURS));
        for (old, _) in tx.view().scan(Family::Sys, key::deletion::FREED, None, 2)? {
            if *old < *oldest {
                tx.delete(Family::Sys, old.to_vec());
            }
        }
    }
    tx.put(Family::Sys, key, &before.unwrap_or_default().saturating_add(bytes));
    Ok(())
}
