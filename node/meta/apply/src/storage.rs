//! Buckets: their stages, their health, their floor and their owner.

use super::keyring::set_sealed;
use super::tx::{ApplyTransaction, refused};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{ReclaimRow, StoreRow};
use portolan_meta::storage::{
    self, BucketClaim, BucketDetailsRow, BucketRow, BucketStage, StorageCommand, StorageRefusal,
};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;

/// Longest stored answer of a server. Each read of the topology decodes it.
const ERROR_CHARS: usize = 500;
/// Number of claims that the state keeps for a prefix. It exceeds those that nodes make at the same time.
const RECORDED_CLAIMS: usize = 64;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &StorageCommand) -> Result<Outcome, ViewError> {
    match command {
        StorageCommand::SetBucket { region, expected, .. } | StorageCommand::SetDisks { region, expected, .. }
            if storage::revision(tx.view(), region)? != *expected =>
        {
            refused(Refusal::Storage(StorageRefusal::Changed))
        }
        StorageCommand::SetBucket { region, url, options, redirects, credentials, .. } => {
            let mut buckets = storage::buckets(tx.view(), region)?;
            let (store, row) = match buckets.iter().position(|(_, row)| row.url == *url) {
                Some(known) => buckets.remove(known),
                // It becomes active like a bucket whose move is reversed.
                None => {
                    let (region, url, stage) = (region.clone(), url.clone(), BucketStage::Leaving);
                    (StoreId::of_bucket(tx.index), BucketRow { region, url, stage, ..BucketRow::default() })
                }
            };
            if !row.has_objects() {
                return refused(Refusal::Storage(StorageRefusal::StillLeaving(row.url)));
            }
            if credentials.is_some() || options.machine_credentials {
                set_sealed(tx, &storage::credentials_name(region, url), credentials.as_ref());
            }
            update_details(tx, store, |details| details.options = options.clone())?;
            set_stage(tx, store, BucketRow { redirects: *redirects, ..row }, BucketStage::Active);
            leave(tx, buckets, &[])
        }
        StorageCommand::SetDisks { region, abandon, .. } => leave(tx, storage::buckets(tx.view(), region)?, abandon),
        StorageCommand::Report { store, error, is_lasting } => report(tx, *store, error.as_deref(), *is_lasting),
        StorageCommand::RaiseFloor { store, floor, listing } => {
            if let Some(refusal) = tx.check_owner(*store)? {
                return Ok(refusal);
            }
            let floor = tx.index.min(*floor);
            update_details(tx, *store, |row| {
                (row.floor, row.listing) = (row.floor.max(floor), listing.unwrap_or(row.listing));
            })?;
            Ok(Outcome::Done)
        }
        StorageCommand::MarkEmptied { store } => match storage::bucket(tx.view(), *store)? {
            Some(row)
                if row.stage == BucketStage::Leaving && query::copies_in(tx.view(), *store, None, 1)?.is_empty() =>
            {
                // No higher: a node with this view must spare the objects of a later bucket with the same URL.
                let floor = tx.index;
                update_details(tx, *store, |row| row.floor = row.floor.max(floor))?;
                put(tx, *store, BucketRow { stage: BucketStage::Emptied, ..row });
                Ok(Outcome::Done)
            }
            _ => refused(Refusal::Storage(StorageRefusal::Changed)),
        },
        StorageCommand::Remove { store } => remove(tx, *store),
        StorageCommand::Claim { region, url, above, token, is_takeover } => {
            claim(tx, region, url, BucketClaim { number: *above, token: *token }, *is_takeover)
        }
        StorageCommand::ReportConversion { store, revision, is_complete } => {
            if let Some(refusal) = tx.check_owner(*store)? {
                return Ok(refusal);
            }
            let node = tx.proposer;
            update_details(tx, *store, |row| {
                let known = if *is_complete { &mut row.converted } else { row.switched.entry(node).or_default() };
                *known = (*known).max(*revision);
            })?;
            Ok(Outcome::Done)
        }
    }
}

/// Records a claim, with a number above both the proposed one and all earlier ones.
fn claim(
    tx: &mut ApplyTransaction<'_>,
    region: &str,
    url: &str,
    proposed: BucketClaim,
    is_takeover: bool,
) -> Result<Outcome, ViewError> {
    let mut row = storage::owner(tx.view(), region, url)?;
    let number = row.claims.last().map_or(0, |last| last.number).max(proposed.number).saturating_add(1);
    row.claims.push(BucketClaim { number, ..proposed });
    row.claims.drain(..row.claims.len().saturating_sub(RECORDED_CLAIMS));
    if is_takeover {
        row.keeps_orphans_until_ms = tx.now_ms.saturating_add(storage::KEEP_ORPHANS_MS);
    }
    tx.put(Family::Sys, storage::owner_key(region, url), &row);
    Ok(Outcome::Done)
}

/// Lets a region leave these buckets. It moves out of at most one at a time.
fn leave(
    tx: &mut ApplyTransaction<'_>,
    buckets: Vec<(StoreId, BucketRow)>,
    abandon: &[StoreId],
) -> Result<Outcome, ViewError> {
    let kept = || buckets.iter().filter(|(store, row)| !abandon.contains(store) && row.stage != BucketStage::Abandoned);
    if kept().count() > 1
        && let Some((_, row)) = kept().find(|(_, row)| row.stage != BucketStage::Active)
    {
        return refused(Refusal::Storage(StorageRefusal::StillLeaving(row.url.clone())));
    }
    for (store, row) in buckets {
        if abandon.contains(&store) {
            set_stage(tx, store, row, BucketStage::Abandoned);
        } else if row.stage == BucketStage::Active {
            set_stage(tx, store, row, BucketStage::Leaving);
        }
    }
    Ok(Outcome::Done)
}

fn set_stage(tx: &mut ApplyTransaction<'_>, store: StoreId, mut row: BucketRow, stage: BucketStage) {
    if row.stage != stage {
        (row.moving_since, row.up_since) = ((tx.index, tx.now_ms), tx.index);
    }
    put(tx, store, BucketRow { stage, revision: tx.index, ..row });
}

/// A bucket is down once all nodes that answer have failed, and up again with the first success.
fn report(
    tx: &mut ApplyTransaction<'_>,
    store: StoreId,
    error: Option<&str>,
    is_lasting: bool,
) -> Result<Outcome, ViewError> {
    let topology = Topology::read(tx.view())?;
    let (Some(mut row), None) = (topology.bucket(store).cloned(), tx.check_owner(store)?) else {
        return refused(Refusal::ForeignStore);
    };
    row.failures.retain(|node, _| *node != tx.proposer && topology.node(*node).is_some());
    if let Some(error) = error {
        row.failures.insert(tx.proposer, error.chars().take(ERROR_CHARS).collect());
        row.is_down |= is_lasting && topology.gateways(store).all(|node| node.id == tx.proposer);
    } else if row.is_down {
        (row.is_down, row.up_since) = (false, tx.index);
    }
    put(tx, store, row);
    Ok(Outcome::Done)
}

fn remove(tx: &mut ApplyTransaction<'_>, store: StoreId) -> Result<Outcome, ViewError> {
    let Some(row) = storage::bucket(tx.view(), store)? else { return Ok(Outcome::Done) };
    if row.has_objects() {
        return refused(Refusal::Storage(StorageRefusal::Changed));
    }
    let copies = query::copies_in(tx.view(), store, None, limits::COPIES_PER_FORGET)?;
    let marks = query::reclaims(tx.view(), store, None, limits::COPIES_PER_FORGET)?;
    copies.iter().for_each(|copy| tx.remove_location(&copy.digest, store, copy.file));
    marks.iter().for_each(|(id, _)| tx.delete(Family::Reclaim, key::reclaim(store, *id)));
    if copies.len().max(marks.len()) == limits::COPIES_PER_FORGET {
        return Ok(Outcome::MoreToDo);
    }
    set_sealed(tx, &storage::credentials_name(&row.region, &row.url), None);
    tx.delete(Family::Sys, storage::details_key(store));
    tx.delete(Family::Stores, key::store(store));
    tx.topology_changed();
    Ok(Outcome::Done)
}

/// Marks a dropped or refused object for deletion, and raises the floor above it.
pub(super) fn give_up(
    tx: &mut ApplyTransaction<'_>,
    store: StoreId,
    digest: &Digest,
    id: FileId,
) -> Result<(), ViewError> {
    let size = query::blob(tx.view(), digest)?.map_or(0, |blob| blob.size);
    tx.put(Family::Reclaim, key::reclaim(store, id), &ReclaimRow { digest: *digest, size });
    update_details(tx, store, |row| row.floor = row.floor.max(id.index().saturating_add(1)))
}

fn put(tx: &mut ApplyTransaction<'_>, store: StoreId, row: BucketRow) {
    tx.put(Family::Stores, key::store(store), &StoreRow::Bucket(Box::new(row)));
    tx.topology_changed();
}

fn update_details(
    tx: &mut ApplyTransaction<'_>,
    store: StoreId,
    change: impl FnOnce(&mut BucketDetailsRow),
) -> Result<(), ViewError> {
    let mut row = storage::details(tx.view(), store)?;
    change(&mut row);
    tx.put(Family::Sys, storage::details_key(store), &row);
    Ok(())
}
