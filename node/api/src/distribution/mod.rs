//! The handlers of the distribution API at `/v2/`, one for each resource. A handler converts headers to the types of a
//! use case, and the result to a response.
//!
//! - `base`, `token`: the version check and access tokens.
//! - `manifests`, `listing`: manifests, and the lists of tags, repositories and referrers.
//! - `blobs`, `multipart`, `blob_delta`: whole blobs, ranges and deltas.
//! - `uploads`, `refused_mount`: upload sessions and mounts.

pub(crate) mod base;
mod blob_delta;
pub(crate) mod blobs;
pub mod listing;
pub(crate) mod manifests;
mod multipart;
mod refused_mount;
pub(crate) mod token;
pub(crate) mod uploads;
