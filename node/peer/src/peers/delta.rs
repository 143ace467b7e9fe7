//! Reads deltas from other nodes.

use super::{Peers, bounded};
use crate::delta::{DeltaFrame, DeltaFrames, ReadDeltaCall};
use crate::error::PeerError;
use crate::message::ConnectionClass;
use crate::status::from_status;
use futures::StreamExt;
use portolan_meta::id::NodeId;

impl Peers {
    /// Opens a delta. The caller limits the time between its frames.
    ///
    /// # Errors
    /// [`PeerError::Malformed`] if the peer sends no deltas of this format; see [`PeerError`].
    pub async fn read_delta(&self, target: NodeId, call: &ReadDeltaCall) -> Result<DeltaFrames, PeerError> {
        let mut client = self.blobs(target, ConnectionClass::Bulk)?;
        let open = self.blob_timeout(target, self.shared.config.open_timeout());
        let frames = bounded("read_delta", open, client.read_delta(call.to_wire()?)).await?;
        Ok(frames.map(|frame| DeltaFrame::from_wire(frame.map_err(|status| from_status(&status))?)).boxed())
    }
}
