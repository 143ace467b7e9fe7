//! Regions that keep their blobs in a bucket, on `MinIO` and Azurite.

mod changes;
mod failures;
mod moves;
mod requests;
mod restore;
mod settings;
pub(crate) mod shared;
mod upkeep;
