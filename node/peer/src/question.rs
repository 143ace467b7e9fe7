//! Short calls between the use cases of two nodes. A use case declares the types, so this crate need not know it.

use crate::error::PeerError;
use crate::trust::TrustCaller;
use bytes::Bytes;
use futures::future::BoxFuture;
use portolan_meta::codec::encode;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A question to another node. It is part of the protocol: keep its names, and give new fields a default.
pub trait PeerQuestion: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Identifies the type between nodes, and in the metrics of calls.
    const TOPIC: &'static str;
    type Answer: Serialize + DeserializeOwned + Send;
}

type EncodedAnswer = BoxFuture<'static, Result<Bytes, PeerError>>;
type EncodedHandler = dyn Fn(TrustCaller, Bytes) -> EncodedAnswer + Send + Sync;

/// The handlers of the questions that a node answers.
#[derive(Clone, Default)]
pub struct QuestionHandlers(BTreeMap<&'static str, Arc<EncodedHandler>>);

impl QuestionHandlers {
    /// Lets a method of `owner` answer one type of question. Its future is dropped if the caller gives up.
    pub fn add<T, Q, F>(&mut self, owner: &Arc<T>, method: impl Fn(Arc<T>, TrustCaller, Q) -> F + Send + Sync + 'static)
    where
        T: Send + Sync + 'static,
        Q: PeerQuestion,
        F: Future<Output = Result<Q::Answer, PeerError>> + Send + 'static,
    {
        let owner = Arc::clone(owner);
        let handler = move |caller, question: Bytes| -> EncodedAnswer {
            let answer = decode(&question).map(|question| method(Arc::clone(&owner), caller, question));
            Box::pin(async move { Ok(encode(&answer?.await?).into()) })
        };
        self.0.insert(Q::TOPIC, Arc::new(handler));
    }

    pub(crate) async fn answer(&self, caller: TrustCaller, topic: &str, question: Bytes) -> Result<Bytes, PeerError> {
        let handler = self.0.get(topic).ok_or_else(|| PeerError::Malformed(format!("unknown topic {topic:.64}")))?;
        handler(caller, question).await
    }

    /// Counts the questions of a topic, for tests of round trips.
    #[must_use]
    pub fn counting(mut self, topic: &str, count: Arc<AtomicU64>) -> Self {
        if let Some(handler) = self.0.get_mut(topic) {
            let inner = Arc::clone(handler);
            *handler = Arc::new(move |caller, question| {
                count.fetch_add(1, Ordering::SeqCst);
                inner(caller, question)
            });
        }
        self
    }
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, PeerError> {
    rmp_serde::from_slice(bytes).map_err(|error| PeerError::Malformed(error.to_string()))
}
