//! Buckets: stores that all full nodes of a region share.
//!
//! ```text
//! stores   store:8                  StoreRow::Bucket
//! sys      "meta.bucket" store:8    BucketDetailsRow
//! ```
//!
//! On a disk, one node records and unlinks the files, and knows its own open proposals. In a bucket different nodes do
//! that, so the state decides:
//!
//! 1. The apply refuses a location for an object whose id is below the floor of the bucket.
//! 2. An apply that drops or refuses an object marks it for deletion and raises the floor above it, so that a repeated
//!    proposal cannot record it after the mark is gone. The collection needs no floor, because the generation ends.
//! 3. A node deletes an object only if [`may_delete`] says so, and the marker has no [`BucketMarker::objection`].
//!
//! Each write has a new id and thereby a new key, so a `DELETE` may arrive arbitrarily late.

mod owner;
mod rows;

pub use owner::{BucketClaim, BucketMarker, MarkerObjection, OWNERS, OwnerRow, owner, owner_key};
pub use rows::{
    BucketDetailsRow, BucketListing, BucketOptions, BucketRow, BucketStage, ServerEncryption, StorageCommand,
    StorageRefusal,
};

use crate::codec::read;
use crate::family::Family;
use crate::id::{FileId, StoreId};
use crate::key;
use crate::keyring::{EncryptionScope, KeyringRow};
use crate::query;
use crate::row::StoreRow;
use crate::view::{View, ViewError};
use portolan_oci::Digest;

/// Prefix of the keys of [`BucketDetailsRow`].
pub const DETAILS: &[u8] = b"meta.bucket";

/// Time for which a cluster that took a bucket over keeps the objects that it does not know.
pub const KEEP_ORPHANS_MS: u64 = 7 * 24 * 3_600_000;

#[must_use]
pub fn details_key(store: StoreId) -> Vec<u8> {
    [DETAILS, &store.0.to_be_bytes()].concat()
}

/// The name of the encrypted credentials of a bucket.
#[must_use]
pub fn credentials_name(region: &str, url: &str) -> String {
    format!("bucket/{region}/{url}")
}

/// Returns a bucket.
///
/// # Errors
/// All queries return [`ViewError::Read`] if a read fails, and [`ViewError::Corrupt`] if a row is invalid.
pub fn bucket(view: &dyn View, store: StoreId) -> Result<Option<BucketRow>, ViewError> {
    Ok(read(view, Family::Stores, &key::store(store))?.and_then(|row: StoreRow| row.bucket().cloned()))
}

/// Returns the buckets of a region in any stage, oldest first.
pub fn buckets(view: &dyn View, region: &str) -> Result<Vec<(StoreId, BucketRow)>, ViewError> {
    let of_region =
        |(store, row): (StoreId, StoreRow)| Some((store, row.bucket().filter(|row| row.region == region)?.clone()));
    Ok(query::stores(view)?.into_iter().filter_map(of_region).collect())
}

/// Whether the provider of a bucket can keep deleted objects without telling the nodes. Google does so by default.
#[must_use]
pub fn hides_versions(url: &str) -> bool {
    !url.starts_with("s3://")
}

/// Returns the regions with a bucket that [`hides_versions`].
pub fn regions_that_hide_versions(view: &dyn View) -> Result<Vec<String>, ViewError> {
    let stores = query::stores(view)?;
    let buckets = stores.iter().filter_map(|(_, row)| row.bucket()).filter(|bucket| hides_versions(&bucket.url));
    let mut regions: Vec<String> = buckets.map(|bucket| bucket.region.clone()).collect();
    regions.sort();
    regions.dedup();
    Ok(regions)
}

/// Returns the options, the floor and the last listing of a bucket.
pub fn details(view: &dyn View, store: StoreId) -> Result<BucketDetailsRow, ViewError> {
    Ok(read(view, Family::Sys, &details_key(store))?.unwrap_or_default())
}

/// Returns the revision of the storage of a region; 0 without a bucket.
pub fn revision(view: &dyn View, region: &str) -> Result<u64, ViewError> {
    Ok(buckets(view, region)?.iter().map(|(_, row)| row.revision).max().unwrap_or(0))
}

/// Returns the time before which no orphan of a bucket is deleted; 0 unless it was taken over.
pub fn keeps_orphans_until_ms(view: &dyn View, store: StoreId) -> Result<u64, ViewError> {
    let claimed = bucket(view, store)?.map(|row| owner(view, &row.region, &row.url)).transpose()?.unwrap_or_default();
    Ok(details(view, store)?.keeps_orphans_until_ms.max(claimed.keeps_orphans_until_ms))
}

/// Whether the encryption settings demand another form of an object, and the nodes can write that form. The apply
/// records no such object, so one pass converts a bucket.
#[must_use]
pub fn is_outdated(keys: &KeyringRow, id: FileId) -> bool {
    keys.can_convert(EncryptionScope::Buckets) && !keys.accepts(EncryptionScope::Buckets, id.key_number())
}

/// Whether an object has no location and can never get one. The view may be arbitrarily old.
pub fn may_delete(view: &dyn View, store: StoreId, digest: &Digest, id: FileId) -> Result<bool, ViewError> {
    let is_orphan = id.index() < details(view, store)?.floor && query::copy_in(view, digest, store)? != Some(id);
    Ok(is_orphan || query::must_unlink(view, store, id)?)
}
