//! Regions that keep their blobs in a bucket, on `MinIO` and Azurite.

mod changes;
mod failures;
pub(crate) mod moves;
mod owners;
mod refusals;
pub(crate) mod requests;
pub(crate) mod restore;
mod servers;
mod settings;
pub(crate) mod shared;
pub(crate) mod upkeep;
