//! Local storage of a node, in RocksDB and files: Raft log, state, snapshots, blobs, uploads. No other crate uses
//! RocksDB.
//!
//! All of it is below one data folder, which one process locks:
//!
//! ```text
//! identity.json                       the node and cluster that own this folder
//! starts.json                         the starts of this folder, and whether the cluster refused it
//! raft/                               Raft log and vote (RocksDB)                     -> raft_log
//! state/CURRENT-STATE                 names the live state folder                     -> state
//! state/db-<ulid>/                    the applied state (RocksDB)
//! state/checkpoints/<ulid>/           the newest snapshot: hard links
//! state/incoming/<ulid>/              a snapshot that is being received
//! preload/                            another node's state, until all of it is here   -> preload
//! blobs/<alg>/<2 hex>/<hex>.<file id> a blob, and in `.sum` a checksum per chunk      -> blobs
//!   …/<hex>.<file id>.enc             the same, encrypted
//! uploads/<id>/ fetches/<id>/         parts: growing files with the data to resume them
//! spare/                              folders of finished parts, for further ones
//! quarantine/                         damaged files, for a while
//! pulled.json                         last pulls of surplus copies
//! scrub.json                          progress of the check of all blobs
//! ```
//!
//! This crate makes no decisions: it knows no commands, placement or protocol. It stores data, reports when the data is
//! durable, and shows a file only once it is complete. The API blocks, except for the async types [`PartWriter`] and
//! [`BlobStream`].
//!
//! Reading order: [`StoreConfig`], [`StoreError`], [`DataDir`], [`FolderIdentity`], [`StartHistory`], [`RaftLog`],
//! [`StateDatabase`], [`PreloadFolder`], [`Blobs`].

mod blobs;
mod config;
mod data_dir;
mod engine;
mod error;
mod files;
mod gauges;
mod identity;
mod preload;
mod raft_log;
mod starts;
mod state;
mod sync_timer;
mod telemetry;
mod wal;

pub use blobs::{
    BlobFileUsage, BlobReader, BlobStream, Blobs, CHUNK_BYTES, ChunkReader, ChunkedPart, OutdatedFile, Part, PartChunk,
    PartInfo, PartKind, PartReader, PartWriter, Parts, ScrubProgress, SealFailure, SealedFile, StoredFile, WholeBlob,
    WriteFault, table_digest,
};
pub use config::{StoreConfig, VerifyReads};
pub use data_dir::DataDir;
pub use error::StoreError;
pub use identity::FolderIdentity;
pub use preload::{PreloadFile, PreloadFolder};
pub use raft_log::{DurableCallback, FsyncFailureHandler, RaftLog};
pub use starts::StartHistory;
pub use state::MARKER_PREFIX;
pub use state::{
    Checkpoint, CheckpointFile, DatabaseHash, IncomingCheckpoint, IncomingFile, LatestView, Stamp, StateDatabase,
};
