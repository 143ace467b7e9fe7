//! Use cases that delete content or protect it from deletion.
//!
//! - [`delete`]: tags, manifests and blobs.
//! - [`gc`]: the trash, the garbage collection, and holds on images.
//! - [`lifecycle`]: retention rules, immutable tags, quotas, the size of repositories, and the times of pulls.
//! - [`retention`]: evaluates retention rules; pure.

pub mod delete;
pub mod gc;
pub mod lifecycle;
pub mod retention;
