//! Replication of blobs: opens a blob on any node, and fetches the copies that this node lacks.
//!
//! This crate keeps no state that it can compute: it derives the missing copies from placement and locations, and
//! events only trigger the next computation. It has no HTTP and no gRPC types, and does not decide about permissions.
//!
//! In reading order; each group imports only from those before it:
//!
//! - [`config`], [`error`], [`status`], `outcome`, `locality`, `telemetry`: the types and metrics that all groups share.
//! - `planning`: the missing and the surplus copies.
//! - `disk`: the files of this node.
//! - `holders`: the nodes with a blob, in the order in which they are tried.
//! - `buckets`: the objects of a region with a bucket.
//! - `sources`: reads from holders and buckets, with failover.
//! - `transfers`: one transfer of one blob into a growing file.
//! - [`deltas`]: the beginning of a transfer as the difference from an earlier blob.
//! - `fetch`: all transfers of this node, at most one for each blob.
//! - `upkeep`: drops, erases and converts copies.
//! - `serving`: opens blobs for clients and for other nodes.
//! - `copying`: makes the copies that policies require.
//! - [`replication`]: the handle that owns all of this.

mod buckets;
pub mod config;
mod copying;
pub mod deltas;
mod disk;
pub mod error;
mod fetch;
mod holders;
mod locality;
mod outcome;
mod planning;
pub mod replication;
mod serving;
mod sources;
pub mod status;
mod telemetry;
mod transfers;
mod upkeep;

pub use buckets::clients::BucketClients;
pub use config::{DeltaMode, ReplicationConfig};
pub use copying::mirrored::{ExpectedCopy, MIRRORED_BYTES, MirrorArrival, MirroredCopies};
pub use disk::arrival::{ArrivalPart, ArrivingBlob, ArrivingBlobs};
pub use disk::body::{BlobSource, DirectContent, OpenedBlob};
pub use disk::sendable_file::SendableFile;
pub use error::{BlobOpenError, BlobReadError, DurabilityError};
pub use holders::BlobRecord;
pub use locality::NodeLocality;
pub use planning::observed::{ObservedStates, observed_states};
pub use replication::Replication;
pub use serving::prefetch::LayerPrefetcher;
pub use status::{
    BlobFault, Exposure, FetchStatus, RegionExposure, RegionLag, RegionMissing, ReplicationStatus, UnreadableBlobs,
};
pub use upkeep::conversion::ConversionBacklog;
