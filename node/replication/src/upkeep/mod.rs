//! Background tasks that remove or rewrite the copies of this node. They take running transfers and buckets into
//! account, which `disk` does not know.
//!
//! - `reclaim`: drops surplus copies.
//! - `sweep`: deletes the unrecorded files of earlier starts.
//! - `erase`: deletes the remains of purged blobs.
//! - `conversion`: encrypts or decrypts files after a change of the settings.
//! - `lost_keys`: finds the copies that this node cannot decrypt.

pub(crate) mod conversion;
pub(crate) mod erase;
pub(crate) mod lost_keys;
pub(crate) mod reclaim;
pub(crate) mod sweep;
