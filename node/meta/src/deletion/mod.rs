//! Queries about deletion. The apply and the reports use the same ones, so that they never disagree.
//!
//! - `trash`: manifests and tags in the trash, and the manifests that still need their children;
//! - `references`: the edges and pins that keep a blob;
//! - `freed`: the disk space that was freed recently;
//! - `downtime`: the wait after a time without service;
//! - `purges`: unfinished purges;
//! - `histories`: the histories of tags that were deleted long ago;
//! - `holds`: the holds that protect an image;
//! - `uses`: the last push and pull of an image, and the nodes that have reported their pulls;
//! - `names`: tags that belong to another image, and the repositories below a prefix.

mod downtime;
mod freed;
mod histories;
mod holds;
mod names;
mod owners;
mod purges;
mod references;
mod trash;
mod uses;

pub use downtime::{
    DOWNTIME_WAIT_MS, DowntimeRow, HARMLESS_GAP_MS, downtime_wait, is_restorable, new_downtime, protection_time_ms,
};
pub use freed::freed_hour;
pub use freed::{FreedSpace, freed_space};
pub use histories::is_history_over;
pub use histories::{OldHistories, old_histories};
pub use holds::{held, hold_names, holds, holds_in};
pub use names::attached_tag_stem;
pub use names::{all_repos_below, attached_tag, repos_below, repos_with_images};
pub use owners::{belongs_to_indexes, owning_subject};
pub use purges::{PURGED_WITH_IMAGE, is_being_purged, purged_blobs, unfinished_purges};
pub use purges::{is_purge_over, recorded_purges};
pub use references::{BlobReference, ExpiredPins, expired_pins, is_referenced, references};
pub use trash::{
    ManifestState, TrashEntry, active_parents, gc, is_ready, stored_manifest, trash_after, trash_of, trashed,
    trashed_reference,
};
pub use uses::{ImageAges, ages, reported_pulls, written_ms};
