//! Replication of blobs: opens a blob on any node, and fetches the copies that this node lacks.
//!
//! This crate keeps no state that it can compute: it derives the missing copies from placement and locations, and
//! events only trigger the next computation. It has no HTTP and no gRPC types, and does not decide about permissions.
//!
//! In reading order:
//!
//! - [`config`], [`error`], [`status`]: limits, errors by the reaction of the caller, reports.
//! - `body`: an opened blob, which the HTTP response sends as it is. `sendable_file`: one that the kernel sends.
//! - `holders`, `balance`: the nodes with a blob, and the order in which they are tried; `reads`: load and latency of
//!   the reads from each node.
//! - `outcome`: how a transfer ends, for its readers, the worker and the metrics.
//! - `source`: reads one blob, and replaces sources that fail.
//! - `chunk_sums`, `segments`: the checksums of its chunks, and its remaining bytes.
//! - `parts`, `transfer`, `fill`, `fetch`, `follow`: one transfer of one blob into a growing file, and the readers
//!   that follow it.
//! - [`deltas`]: the beginning of a transfer as the difference from an earlier blob.
//! - `demand`, `steer`: readers of ranges, which a transfer fetches before the rest.
//! - `passthrough`, `direct`: bytes that are not stored, because the node has no space or must not keep them.
//!   `read_ahead` limits their memory.
//! - `ranged`: a range of a blob, from any of these.
//! - `cache`: the files of an edge node or of a node with a bucket, which keep pulled blobs within a disk budget.
//! - `buckets`: reads, writes and deletes the objects of a region with a bucket.
//! - `batch`: many small blobs in one stream, made durable together.
//! - `local`: files on the disk of this node, and the handling of damaged ones. `damaged_files`: those that readers may
//!   still have open.
//! - [`open`]: the entry point for pulls, which combines these.
//! - `confirm`: commits the locations of finished files.
//! - `plan`, `exposure`, `surplus`, `inventory`: missing copies, copies in only one region, surplus copies.
//! - `observed`: the nodes that answer while there is no leader.
//! - `changes`, `scan_scope`, `scan`: the blobs whose copies have to be read again.
//! - `worker`, `reclaim`: the tasks that fetch copies for policies, and drop surplus ones. `unneeded`: deletes files
//!   that the cluster has given up.
//! - `adopt`, `unrecorded`, `sweep`: files that an earlier start finished but did not record. `erase`: the remains of
//!   purged blobs.
//! - `scrub`: finds damaged copies that nobody reads. `duplicate`: those of a blob that is uploaded again.
//!   `missing_files`: copies whose files have vanished.
//! - `mirrored`: copies that arrive during the upload of their blob.
//! - `lost_keys`: the copies that this node cannot decrypt.
//! - `bandwidth`: bandwidth limits for bytes from other regions.
//! - `lag`: the replication lag between regions. `region_gauges`: the metrics per region.
//! - `durability`: waits until blobs satisfy an ack policy.
//! - `serve`: serves the reads of other nodes.
//! - [`replication`]: the handle that owns all of this.

mod adopt;
mod arrival;
mod balance;
mod bandwidth;
mod batch;
mod body;
mod buckets;
mod cache;
mod changes;
mod chunk_sums;
pub mod config;
mod confirm;
mod conversion;
mod damaged_files;
pub mod deltas;
mod demand;
mod direct;
mod duplicate;
mod durability;
mod erase;
pub mod error;
mod exposure;
mod fetch;
mod fill;
mod follow;
mod holders;
mod inventory;
mod lag;
mod local;
mod locality;
mod lost_keys;
mod mirrored;
mod missing_files;
mod node_blobs;
mod observed;
pub mod open;
mod outcome;
mod parts;
mod passthrough;
mod plan;
mod pulled;
mod ranged;
mod read_ahead;
mod reads;
mod reclaim;
mod region_gauges;
pub mod replication;
#[cfg(test)]
mod rows;
mod scan;
mod scan_scope;
mod scrub;
mod segments;
mod sendable_file;
mod serve;
mod source;
pub mod status;
mod steer;
mod surplus;
mod sweep;
mod telemetry;
mod transfer;
mod unneeded;
mod unrecorded;
mod unrecorded_files;
mod worker;

pub use arrival::{ArrivalPart, ArrivingBlob, ArrivingBlobs};
pub use body::{BlobSource, DirectContent, OpenedBlob};
pub use buckets::clients::BucketClients;
pub use config::{DeltaMode, ReplicationConfig};
pub use conversion::ConversionBacklog;
pub use error::{BlobOpenError, BlobReadError, DurabilityError};
pub use holders::BlobRecord;
pub use locality::NodeLocality;
pub use mirrored::{ExpectedCopy, MIRRORED_BYTES, MirroredCopies};
pub use observed::{ObservedStates, observed_states};
pub use replication::Replication;
pub use sendable_file::SendableFile;
pub use status::{
    BlobFault, Exposure, FetchStatus, RegionExposure, RegionLag, RegionMissing, ReplicationStatus, UnreadableBlobs,
};
