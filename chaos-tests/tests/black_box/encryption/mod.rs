//! Encryption at rest.

mod backups;
pub(crate) mod buckets;
mod copies;
mod disks;
mod files;
mod losses;
mod master_key;
pub(crate) mod shared;
mod upload;
