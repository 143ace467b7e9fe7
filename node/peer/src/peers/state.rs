//! Calls about the state of a peer: a new node loads it, and a purge removes bytes from it.

use super::{Peers, bounded, with_deadline};
use crate::blob;
use crate::error::PeerError;
use crate::message::{ConnectionClass, RemoteBlob};
use crate::state::{
    DescribeStateCall, ReadCheckpointCall, RemoteCheckpoint, StateDescription, checkpoint_from_wire, describe_to_wire,
    description_from_wire, read_to_wire,
};
use crate::stub::Stub;
use portolan_meta::id::{NodeId, RepoId};
use portolan_proto::v1;
use portolan_proto::v1::state_client::StateClient;
use std::time::Duration;

impl Peers {
    /// Asks a node to describe itself as a source of the state.
    ///
    /// # Errors
    /// See [`PeerError`]. `Malformed` may mean that the node runs an older version, which cannot share its state.
    pub async fn describe_state(
        &self,
        target: NodeId,
        call: DescribeStateCall,
        timeout: Duration,
    ) -> Result<StateDescription, PeerError> {
        let mut client = self.state(target, ConnectionClass::Control)?;
        let request = with_deadline(describe_to_wire(call), timeout);
        let reply = bounded("describe_state", timeout, client.describe(request)).await?;
        Ok(description_from_wire(&reply))
    }

    /// Asks a node for a checkpoint that covers the log entry at index `covering`. The node may have to create it,
    /// which takes minutes for a large state.
    ///
    /// # Errors
    /// [`PeerError::Busy`] if the node cannot share such a checkpoint now; see [`PeerError`].
    pub async fn open_checkpoint(
        &self,
        target: NodeId,
        covering: u64,
        timeout: Duration,
    ) -> Result<RemoteCheckpoint, PeerError> {
        let mut client = self.state(target, ConnectionClass::Control)?;
        let request = with_deadline(v1::OpenCheckpointRequest { covering }, timeout);
        checkpoint_from_wire(bounded("open_checkpoint", timeout, client.open_checkpoint(request)).await?)
    }

    /// Reads a file of a checkpoint. Each chunk has passed its checksum, but the caller has to check the digest of the
    /// whole file. A stream that makes no progress within the timeout ends with [`PeerError::Deadline`].
    ///
    /// # Errors
    /// [`PeerError::NotFound`] if the node does not have the checkpoint any more; see [`PeerError`].
    pub async fn read_checkpoint(&self, target: NodeId, read: &ReadCheckpointCall) -> Result<RemoteBlob, PeerError> {
        let mut client = self.state(target, ConnectionClass::Bulk)?;
        let open = self.blob_timeout(target, self.shared.config.open_timeout());
        let progress = self.blob_timeout(target, self.shared.config.progress_timeout());
        let frames = bounded("read_checkpoint", open.clone(), client.read_checkpoint(read_to_wire(read))).await?;
        blob::receive_range(frames, read.offset, None, open, progress).await
    }

    /// Asks a node to remove the bytes of the manifests that were deleted in a repository up to a log index. Returns
    /// whether it has done so; otherwise repeat the call.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn erase_metadata(
        &self,
        target: NodeId,
        repo: RepoId,
        index: u64,
        timeout: Duration,
    ) -> Result<bool, PeerError> {
        let mut client = self.state(target, ConnectionClass::Control)?;
        let request = with_deadline(v1::EraseMetadataRequest { repo: repo.0, index }, timeout);
        Ok(bounded("erase_metadata", timeout, client.erase_metadata(request)).await?.done)
    }

    fn state(&self, target: NodeId, class: ConnectionClass) -> Result<StateClient<Stub>, PeerError> {
        let limit = self.shared.config.max_message_bytes;
        let client = StateClient::new(self.stub(target, class)?);
        Ok(client.max_decoding_message_size(limit).max_encoding_message_size(limit))
    }
}
