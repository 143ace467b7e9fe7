//! Encryption at rest.

mod backups;
mod buckets;
pub(crate) mod shared;
mod copies;
mod disks;
mod files;
mod master_key;
mod upload;
