//! The blob files of this node, from a partial file to its deletion. These modules keep the files and their recorded
//! locations in agreement. They fetch nothing from other nodes.
//!
//! - `body`, `sendable_file`: an opened blob, which the HTTP response or the kernel sends.
//! - `local`, `damaged_files`: open recorded files, and handle damaged ones.
//! - `cache`: keeps pulled blobs within a disk budget, at an edge node or in front of a bucket.
//! - `parts`, `arrival`: files that are still growing, from a peer or from outside the cluster.
//! - `confirm`: commits the locations of finished files.
//! - `unrecorded`, `unrecorded_files`, `adopt`: files that an earlier start finished but did not record.
//! - `scrub`, `missing_files`: find damaged and vanished copies that no client reads.
//! - `unneeded`: deletes the files that the cluster has given up.

pub(crate) mod adopt;
pub(crate) mod arrival;
pub(crate) mod body;
pub(crate) mod cache;
pub(crate) mod confirm;
mod damaged_files;
pub(crate) mod local;
pub(crate) mod missing_files;
pub(crate) mod parts;
pub(crate) mod scrub;
pub(crate) mod sendable_file;
pub(crate) mod unneeded;
pub(crate) mod unrecorded;
pub(crate) mod unrecorded_files;
