//! The trash, the garbage collection, and holds on images.
//!
//! `collection`: rounds of the leader, restores, purges, and explanations. `holds`: protection of images from deletion.
//! `report`: requests and responses.

mod collection;
mod digest_search;
mod holds;
mod recovery_wait;
mod report;

pub use collection::GarbageCollection;
pub use holds::ImageHolds;
pub use recovery_wait::recovery_wait;
pub use report::{
    ActiveHold, BlobReferenceKind, BlobReferenceReport, BlobReferences, ExplainReport, ExplainSubject, FailedRestore,
    GcPauseReport, GcPauseRequest, GcReport, GcRunReport, HoldReport, HoldRequest, HoldsReport, MissingPullReport,
    PendingFiles, PurgeReport, PurgeRequest, RestoreReport, RestoreRequest, RestoredImage, SharedBlob, TrashPull,
    TrashTarget, TrashedImage, UnfinishedPurge,
};
