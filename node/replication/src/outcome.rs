//! How the transfer of a blob to this node ends, for a reader, a policy, or another node of the region.

use crate::error::{BlobOpenError, BlobReadError};
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::time::Duration;

/// How a transfer ended, or why there was none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    /// All bytes are here, the digest is right, and the file is durable. Its location is being committed.
    Sealed(FileId),
    /// No transfer is necessary: this node already has the blob, or another task fetches it.
    Redundant,
    /// A relay, a mirror or another writer is about to provide the blob. Try again after this time.
    Awaited(Duration),
    /// No Live blob with this digest is recorded (any more).
    Gone,
    /// All candidates failed. The received chunks are kept for the next transfer.
    Lost {
        /// Number of nodes that were tried. Each counts once.
        asked: usize,
    },
    /// The content remained wrong, from all sources or after all restarts.
    Wrong,
    /// The disk is full.
    Full,
    /// The disk or the state failed.
    Broken,
    /// No reader and no policy needed the transfer any more, or it was ended to free its slot.
    Unwanted,
    /// The node is stopping.
    Stopped,
}

impl TransferOutcome {
    /// All labels for metrics.
    pub(crate) const LABELS: [&'static str; 8] =
        ["sealed", "full", "gone", "lost", "wrong", "broken", "unwanted", "stopped"];

    /// Returns the label for metrics; `None` if there was no transfer.
    pub(crate) const fn label(self) -> Option<&'static str> {
        match self {
            Self::Sealed(_) => Some("sealed"),
            Self::Full => Some("full"),
            Self::Gone => Some("gone"),
            Self::Lost { .. } => Some("lost"),
            Self::Wrong => Some("wrong"),
            Self::Broken => Some("broken"),
            Self::Unwanted => Some("unwanted"),
            Self::Stopped => Some("stopped"),
            Self::Redundant | Self::Awaited(_) => None,
        }
    }

    /// Whether the readers of the transfer continue without local storage.
    pub(crate) const fn is_unstored(self) -> bool {
        matches!(self, Self::Full | Self::Broken)
    }

    /// Returns the error for a reader that has not received any bytes.
    pub(crate) fn open_error(self) -> BlobOpenError {
        match self {
            Self::Gone => BlobOpenError::NotFound,
            Self::Stopped => BlobOpenError::Stopped,
            Self::Lost { asked } => BlobOpenError::Unreachable { asked },
            _ => BlobOpenError::Unreachable { asked: 1 },
        }
    }

    /// Returns the error for a reader that lacks some of its bytes.
    pub(crate) fn read_error(self, digest: Digest) -> BlobReadError {
        match self {
            Self::Wrong => BlobReadError::WrongBytes { digest },
            Self::Stopped => BlobReadError::Stopped,
            _ => BlobReadError::SourcesLost { digest },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FileId, TransferOutcome};

    #[test]
    fn only_outcomes_of_transfers_have_labels() {
        let outcomes = [
            TransferOutcome::Sealed(FileId(1)),
            TransferOutcome::Full,
            TransferOutcome::Gone,
            TransferOutcome::Lost { asked: 2 },
            TransferOutcome::Wrong,
            TransferOutcome::Broken,
            TransferOutcome::Unwanted,
            TransferOutcome::Stopped,
        ];
        assert_eq!(outcomes.map(TransferOutcome::label), TransferOutcome::LABELS.map(Some));
        for none in [TransferOutcome::Redundant, TransferOutcome::Awaited(Duration::ZERO)] {
            assert_eq!(none.label(), None);
        }
    }
}
