//! Reads many small blobs from one node in one stream.

use super::SourceClient;
use crate::holders::SourceCandidate;
use crate::telemetry::{self, ReadPurpose};
use bytes::Bytes;
use futures::StreamExt;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::{BlobBatchStream, PeerError, ResponseTimeout};

/// A running read of small blobs.
pub(crate) struct BlobBatchReader {
    candidate: SourceCandidate,
    trusted: bool,
    stream: BlobBatchStream,
    stall_limit: ResponseTimeout,
}

impl SourceClient {
    /// Requests small blobs from a node.
    pub(crate) async fn open_many(
        &self,
        candidate: SourceCandidate,
        digests: Vec<Digest>,
    ) -> Result<BlobBatchReader, PeerError> {
        let trusted = !self.peers.health().is_silent(candidate.node);
        let opening = self.peers.read_many(candidate.node, digests);
        let open_limit = self.peers.blob_timeout(candidate.node, self.open_timeout);
        let stream = self.await_source((candidate, trusted), &open_limit, opening).await??;

        let stall_limit = self.peers.blob_timeout(candidate.node, self.stall_timeout);
        Ok(BlobBatchReader { candidate, trusted, stream, stall_limit })
    }

    /// Returns the next position in the request, with the bytes if the node has the blob; `None` at the end.
    pub(crate) async fn next_of_many(
        &self,
        reader: &mut BlobBatchReader,
    ) -> Option<Result<(usize, Option<Bytes>), PeerError>> {
        let response = reader.stream.next();
        let result = self.await_source((reader.candidate, reader.trusted), &reader.stall_limit, response).await;
        result.unwrap_or_else(|error| Some(Err(error)))
    }

    /// Waits until the bandwidth limits permit these bytes, and counts them. Only for batches, because other reads do
    /// this themselves.
    pub(crate) async fn take(&self, from: NodeId, purpose: ReadPurpose, bytes: usize) {
        self.bandwidth.take(from, purpose.traffic(), bytes as u64).await;
        telemetry::fetched(from, purpose, bytes);
    }
}
