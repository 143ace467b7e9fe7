//! The objects of a region in a bucket of S3, Azure or Google Cloud. This crate decides nothing: `meta` says which
//! objects exist or may be deleted, and `replication` acts on that.
//!
//! ```text
//! PREFIX/portolan-bucket.json          marker: cluster id, epoch, region, URL, claim
//! PREFIX/blobs/ALGORITHM/HEX/ID        the bytes of a blob; ID has 32 hexadecimal digits
//! PREFIX/blobs/ALGORITHM/HEX/ID.sum    only above 16 MiB: a CRC32C for each 256 KiB, little-endian
//! PREFIX/keys/NUMBER-ID-MASTER         a data key, encrypted with the master key of that fingerprint
//! PREFIX/keys/settings.json            the settings of encryption at rest
//! PREFIX/uploads/ALGORITHM/HEX/ID      during a multipart upload: the writing node, and the id of the upload
//! PREFIX/probe/                        objects that test the access
//! ```
//!
//! If ID has a key number, the object and its table are in the format of `cipher`, named by the digest and by the key
//! of the table. Callers see plain bytes and sizes.
//!
//! Reading order: `names`, `credentials`, `error`, `checksum`, `transport`, `provider`, `decrypt`, `bucket`, `uploads`,
//! `write`, `versions`, `keys`, `marker`. `backups` opens the buckets of backups.

mod backups;
mod bucket;
mod checksum;
mod credentials;
mod decrypt;
mod error;
mod keys;
mod marker;
mod names;
mod provider;
#[cfg(test)]
mod replay;
pub mod telemetry;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
mod transport;
mod uploads;
mod versions;
mod write;

pub use backups::{BackupBucketError, BucketAccess, open_for_backups};
pub use bucket::{Bucket, ListedObject};
pub use error::{BucketError, BucketFailure};
pub use names::{BucketUrl, ObjectKey};
pub use portolan_meta::storage::BucketMarker;
pub use transport::is_missing_key;
pub use uploads::OpenUpload;
pub use write::SINGLE_PUT_BYTES;
