//! Errors of the comparison with the folder of a lost node.

use portolan_oci::Digest;
use portolan_process::error::CommandError;
use std::path::PathBuf;

/// Why the folder of a lost node was not compared or pushed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompareError {
    /// Some blobs were not uploaded, or some decisions were not repeated.
    #[error("the cluster still lacks {0} blobs or decisions of this folder; the reasons are above")]
    Incomplete(usize),
    /// The folder does not exist, or has no state.
    #[error("{} has no state of a node; give its data folder, or a folder before-EPOCH in one", .0.display())]
    NoState(PathBuf),
    /// The folder belongs to another cluster.
    #[error("{} belongs to cluster {found}, but the node to cluster {expected}", path.display())]
    OtherCluster {
        /// The folder.
        path: PathBuf,
        /// Id of its cluster.
        found: String,
        /// Id of the cluster of the node.
        expected: String,
    },
    /// The node has refused a request.
    #[error("cannot {action}: the node returned {status}: {body}")]
    Refused {
        /// The failed action.
        action: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of the response.
        body: String,
    },
    /// The folder lacks a blob of an image.
    #[error("the folder lacks the blob {0}; push the image from elsewhere")]
    NoBlob(Digest),
    #[error("cannot read the blob {digest} from the bucket: {reason}; run this on a node of its region")]
    Bucket { digest: Digest, reason: String },
    /// Some images were not pushed.
    #[error("{failed} of {images} images were not pushed; the reasons are above")]
    NotPushed {
        /// Number of these images.
        failed: usize,
        /// Number of all images that the cluster lacks.
        images: usize,
    },
}

impl From<CompareError> for CommandError {
    fn from(error: CompareError) -> Self {
        Self::Recovery(Box::new(error))
    }
}
