//! Questions of use cases to other nodes.

use super::{Peers, bounded, with_deadline};
use crate::error::PeerError;
use crate::question::{PeerQuestion, decode};
use bytes::Bytes;
use futures::future::BoxFuture;
use portolan_meta::codec::encode;
use portolan_meta::id::NodeId;
use portolan_proto::v1::AskRequest;
use std::time::Duration;

impl Peers {
    /// Asks another node. Requires level 3.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn ask<Q: PeerQuestion>(
        &self,
        target: NodeId,
        question: &Q,
        timeout: Duration,
    ) -> Result<Q::Answer, PeerError> {
        decode(&self.ask_encoded(target, Q::TOPIC, encode(question).into(), timeout).await?)
    }

    fn ask_encoded(
        &self,
        target: NodeId,
        topic: &'static str,
        question: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let request = with_deadline(AskRequest { topic: topic.to_owned(), question }, timeout);
            Ok(bounded(topic, timeout, self.cluster(target)?.ask(request)).await?.answer)
        })
    }
}
