//! Locations: copies that replication has made, and copies that are removed.

use super::storage::give_up;
use super::tx::{ApplyTransaction, refused};
use portolan_meta::command::{DropReason, NewCopy};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::key;
use portolan_meta::keyring::keyring;
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::{Topology, is_surplus, may_store};
use portolan_meta::query;
use portolan_meta::row::{BlobState, ReclaimRow};
use portolan_meta::storage::{BucketStage, details, is_outdated};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;

/// Records copies. Each one is accepted if the blob is Live with the same generation, the store has no other file of
/// it, and a repository that shows it permits copies in that region. An object must also be in an active bucket, and not
/// below its floor or outdated. It replaces an outdated one.
pub(super) fn add(tx: &mut ApplyTransaction<'_>, store: StoreId, found: &[NewCopy]) -> Result<Outcome, ViewError> {
    if found.len() > limits::LOCATIONS_PER_ADD {
        let what = "copies in one confirmation".to_owned();
        return refused(Refusal::TooMany { what, limit: limits::LOCATIONS_PER_ADD });
    }
    if let Some(refusal) = tx.check_owner(store)? {
        return Ok(refusal);
    }
    let topology = Topology::read(tx.view())?;
    let region = topology.region_of(store).unwrap_or_default();
    let (bucket, floor) = (topology.bucket(store), details(tx.view(), store)?.floor);
    // Sabotaged: records objects that a node may already have deleted.
    let floor = if portolan_sabotage::is(Sabotage::IgnoreFloor) { 0 } else { floor };
    let keys = bucket.map(|_| keyring(tx.view())).transpose()?;
    let is_outdated = |id: &FileId| keys.as_ref().is_some_and(|keys| is_outdated(keys, *id));
    let mut accepted = Vec::with_capacity(found.len());
    for copy in found {
        let blob = query::blob(tx.view(), &copy.digest)?;
        let is_current = blob.is_some_and(|row| row.state == BlobState::Live && row.generation == copy.generation);
        let existing = query::copy_in(tx.view(), &copy.digest, store)?;
        let is_allowed = existing.as_ref().is_none_or(is_outdated)
            && !is_outdated(&copy.file)
            && bucket.is_none_or(|row| row.stage == BucketStage::Active && copy.file.index() >= floor)
            && !tx.must_unlink(store, copy.file)?
            && (existing.is_some() || may_store(tx.view(), &topology, &copy.digest, region)?);
        if is_current && is_allowed {
            if let Some(old) = existing {
                give_up(tx, store, &copy.digest, old)?;
                tx.remove_location(&copy.digest, store, old);
            }
            tx.add_location(&copy.digest, store, copy.file, copy.generation);
        } else if bucket.is_some() && existing != Some(copy.file) {
            give_up(tx, store, &copy.digest, copy.file)?;
        }
        accepted.push(is_current && (is_allowed || existing == Some(copy.file)));
    }
    Ok(Outcome::LocationsAdded(accepted))
}

/// Removes a location. A surplus file is marked for unlinking; a damaged one is removed by its node without a mark.
/// A damaged object is marked too, unless it is the last copy.
pub(super) fn drop(
    tx: &mut ApplyTransaction<'_>,
    digest: &Digest,
    store: StoreId,
    file: FileId,
    reason: DropReason,
) -> Result<Outcome, ViewError> {
    if let Some(refusal) = tx.check_owner(store)? {
        return Ok(refusal);
    }
    if tx.view().get(Family::Loc, &key::location(digest, store, file))?.is_none() {
        return refused(Refusal::UnknownLocation);
    }
    if reason == DropReason::Surplus {
        let topology = Topology::read(tx.view())?;
        if !is_surplus(tx.view(), &topology, store, digest)? {
            return refused(Refusal::TargetLacks);
        }
        tx.put(Family::Reclaim, key::reclaim(store, file), &ReclaimRow { digest: *digest, size: 0 });
    }
    if store.is_bucket() {
        give_up(tx, store, digest, file)?;
        // The server may have been wrong about the last copy. As an orphan, the next listing verifies it again.
        if reason == DropReason::Damaged && query::locations(tx.view(), digest)?.len() == 1 {
            tx.delete(Family::Reclaim, key::reclaim(store, file));
        }
    }
    tx.remove_location(digest, store, file);
    Ok(Outcome::Done)
}

/// Removes the marks of files that their node has unlinked. Files without a mark are ignored.
pub(super) fn unlinked(tx: &mut ApplyTransaction<'_>, store: StoreId, files: &[FileId]) -> Result<Outcome, ViewError> {
    if files.len() > limits::LOCATIONS_PER_ADD {
        let what = "files in one command".to_owned();
        return refused(Refusal::TooMany { what, limit: limits::LOCATIONS_PER_ADD });
    }
    if let Some(refusal) = tx.check_owner(store)? {
        return Ok(refusal);
    }
    for file in files {
        tx.delete(Family::Reclaim, key::reclaim(store, *file));
    }
    Ok(Outcome::Done)
}
