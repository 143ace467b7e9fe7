//! Use cases that read and write content.
//!
//! - [`pull`]: manifests and blobs, by tag and by digest.
//! - [`admission`]: the check before each write. [`gating`]: the check before a tag moves.
//! - [`uploads`]: upload sessions of this node and of others, whole blobs, and mounts.
//! - [`push`]: puts a manifest once its blobs are durable. [`maintenance`]: maintains manifests while this node is the
//!   leader.
//! - [`list`]: tags, repositories and referrers, and the history of a tag.
//! - [`services`]: those of them that upstreams, scans and gates share.

pub mod admission;
pub mod gating;
pub mod list;
pub mod maintenance;
pub mod pull;
pub mod push;
pub mod services;
pub mod uploads;
