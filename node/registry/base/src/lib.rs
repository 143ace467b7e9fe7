//! What all use cases of the registry share. Other crates import it through `portolan_registry`.
//!
//! - [`config`], [`error`]: limits and errors. [`layers`]: the lower layers. [`tasks`]: work outside the future of a
//!   request. [`open_enum`]: enum values in reports of other versions.
//! - [`state`]: reads of the required freshness, responses without a leader, and proposals.
//! - [`contents`]: the manifests and blobs of an image, and the images that contain a blob.
//! - [`image`]: the durability of an image in each region, and requests that wait for it.
//! - [`remaining`]: the copies of an image that a purge or a quarantine leaves in other repositories.
//! - [`member_reports`]: reports that only one node has.
//! - [`inventory`]: the messages between a site and its hub.
//! - [`settings`]: settings of repositories, and bandwidth limits between regions.
//! - [`protections`]: whether a change of a setting weakens a protection.
//! - [`credentials`]: encrypted credentials, and the distribution and rotation of their keys.

pub mod config;
pub mod contents;
pub mod credentials;
pub mod error;
pub mod faults;
#[doc(hidden)]
pub mod fixtures;
pub mod image;
pub mod inventory;
pub mod layers;
pub mod member_reports;
pub mod open_enum;
pub mod protections;
pub mod remaining;
pub mod settings;
pub mod state;
pub mod tasks;
pub mod telemetry;
