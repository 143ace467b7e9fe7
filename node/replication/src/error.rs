//! Errors of this crate. Each variant says how the caller can react.

use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_store::StoreError;

/// A blob could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum BlobOpenError {
    /// No copy is recorded. Pushing the blob again repairs this.
    #[error("no node has a copy of the blob")]
    NotFound,
    /// Copies are recorded, but no node could send the blob. Retry later.
    #[error("none of the {asked} nodes that were tried could send the blob")]
    Unreachable {
        /// Number of nodes that were tried. Each counts once.
        asked: usize,
    },
    /// A limit of this node is reached. Retry soon.
    #[error("too many concurrent {0}; retry later")]
    Busy(&'static str),
    /// The range ends after the end of the blob.
    #[error("the range ends at byte {end}, but the blob has {size} bytes")]
    Range {
        /// End of the range in bytes.
        end: u64,
        /// Length of the blob in bytes.
        size: u64,
    },
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// The state could not be read.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A blob ends early. The response must be aborted, never completed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BlobReadError {
    /// The content does not match the digest.
    #[error("the content does not match the digest {digest}")]
    WrongBytes { digest: Digest },
    /// All sources failed before the end.
    #[error("all nodes with a copy of {digest} failed during the transfer")]
    SourcesLost { digest: Digest },
    /// The disk or the state of this node failed.
    #[error("cannot read {digest}: {reason}")]
    Disk {
        digest: Digest,
        /// The error of the disk or the state.
        reason: String,
    },
    /// The next part of a response found no free transfer slot.
    #[error("too many concurrent transfers; retry later")]
    Busy,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
}

/// Blobs do not satisfy the ack policy.
#[derive(Debug, thiserror::Error)]
pub enum DurabilityError {
    /// The deadline has passed. Calling again continues to wait.
    #[error("{} blobs do not have the required copies yet", .0.len())]
    Pending(Vec<Digest>),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// The state could not be read.
    #[error(transparent)]
    View(#[from] ViewError),
}
