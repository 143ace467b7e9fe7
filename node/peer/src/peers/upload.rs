//! Sends the requests of uploads to other nodes.

use super::{Peers, bounded};
use crate::error::PeerError;
use crate::message::ConnectionClass;
use crate::stub::Stub;
use crate::upload::{ForwardResult, ForwardedBody, OutgoingUpload, UploadCall, UploadReply, final_answer};
use futures::StreamExt;
use portolan_meta::id::NodeId;
use portolan_proto::v1::uploads_client::UploadsClient;
use std::time::Duration;

impl Peers {
    /// Forwards a client's request to the owner of its upload session, and returns the first answer: the final one, or
    /// the owner's request for the body. Nothing of the body has been read until then, so the caller may retry after an
    /// error, except after [`PeerError::Deadline`]: the request may still wait behind the bodies of others, and would
    /// arrive after the one that replaced it.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn forward_upload(
        &self,
        target: NodeId,
        call: &UploadCall,
        open: Duration,
    ) -> Result<ForwardResult, PeerError> {
        let config = &self.shared.config;
        let mut client = self.uploads(target, ConnectionClass::Bulk)?;
        let (outgoing, frames) = OutgoingUpload::of(call, config.chunk_bytes);
        let answers = bounded("forward_upload", open, client.forward(frames)).await?;
        let turn = Duration::from_millis(config.upload_turn_timeout_ms);
        let finish = Duration::from_millis(config.upload_finish_timeout_ms);
        outgoing.first(answers.boxed(), turn, finish).await
    }

    /// Sends a [`crate::MirrorWrite`] together with its body, and returns the answer.
    ///
    /// # Errors
    /// See [`PeerError`]. The node may have stored a part of the body.
    pub async fn write_mirror(
        &self,
        target: NodeId,
        class: ConnectionClass,
        call: &UploadCall,
        body: ForwardedBody,
        open: Duration,
    ) -> Result<UploadReply, PeerError> {
        let config = &self.shared.config;
        let mut client = self.uploads(target, class)?;
        let (outgoing, frames) = OutgoingUpload::of(call, config.chunk_bytes);
        let sent = outgoing.send_now(body);

        let answers = bounded("write_mirror", open, client.forward(frames)).await?;
        final_answer(answers.boxed(), sent, Duration::from_millis(config.upload_finish_timeout_ms)).await
    }

    fn uploads(&self, target: NodeId, class: ConnectionClass) -> Result<UploadsClient<Stub>, PeerError> {
        let limit = self.shared.config.max_message_bytes;
        let client = UploadsClient::new(self.stub(target, class)?);
        Ok(client.max_decoding_message_size(limit).max_encoding_message_size(limit))
    }
}
