//! Bodies of requests that are forwarded to another node. A short body is kept in memory, so that an owner that
//! restarts during the request gets the missing rest without help from the client.

use super::body::UploadBody;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use portolan_peer::{ForwardedBody, IncompleteBody};
use portolan_registry_base::error::{BodyError, RegistryError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Time limit for a lost connection to release the body that it was sending.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// A body that can be sent again if it is short.
pub(crate) struct ReplayableBody {
    state: Arc<Mutex<ReplayState>>,
    /// Length of the session before the body, once its owner has reported it.
    start: OnceLock<u64>,
}

struct ReplayState {
    rest: BoxStream<'static, Result<Bytes, IncompleteBody>>,
    /// The bytes that were sent, as copies, so that a small piece does not keep a large buffer alive.
    sent: BytesMut,
    limit: usize,
    /// Whether the body can be sent (again).
    usable: bool,
    /// Whether the client has sent the whole body.
    ended: bool,
}

impl ReplayableBody {
    /// Keeps at most `limit` bytes of the body.
    pub(crate) fn new(body: UploadBody, limit: usize) -> Self {
        let rest = body.map(|piece| piece.map_err(|_| IncompleteBody)).boxed();
        let state = ReplayState { rest, sent: BytesMut::new(), limit, usable: true, ended: false };
        Self { state: Arc::new(Mutex::new(state)), start: OnceLock::new() }
    }

    /// The body of a request without one.
    pub(crate) fn none() -> Self {
        Self::new(stream::empty().boxed(), 0)
    }

    /// Receives the rest of the body from the client before it is sent again. This detects a client that has
    /// disconnected: it may already continue the upload through another node, and must not lose its session to the
    /// abandoned request. Returns `false` if the body is too long to be sent again.
    ///
    /// # Errors
    /// `Body` if the client has disconnected; `Idle` if it sends nothing for `idle_ms`.
    pub(crate) async fn gather(&self, idle_ms: u64) -> Result<bool, RegistryError> {
        let Some(mut state) = self.released().await else { return Ok(false) };
        while state.usable && !state.ended {
            let piece = tokio::time::timeout(Duration::from_millis(idle_ms), state.next()).await;
            if let Some(Err(error)) = piece.map_err(|_| RegistryError::Idle { idle_ms })? {
                return Err(RegistryError::Body(BodyError(Box::new(error))));
            }
        }
        Ok(state.usable)
    }

    /// Returns the length of the session before the body. `length` is its present length, which counts the first time:
    /// later it includes bytes of the body.
    pub(crate) fn start(&self, length: u64) -> u64 {
        *self.start.get_or_init(|| length)
    }

    /// The bytes of a whole blob: the session was empty before the body, the client has sent all of it, and it was
    /// kept.
    pub(crate) async fn whole_blob(&self) -> Option<UploadBody> {
        if self.start.get() != Some(&0) || !self.released().await?.ended {
            return None;
        }
        let body = self.body(0).await?;
        Some(body.map(|piece| piece.map_err(|error| BodyError(Box::new(error)))).boxed())
    }

    /// The state, once the previous sender has released it.
    async fn released(&self) -> Option<OwnedMutexGuard<ReplayState>> {
        tokio::time::timeout(RELEASE_TIMEOUT, Arc::clone(&self.state).lock_owned()).await.ok()
    }

    /// The body without its first `skip` bytes. Returns `None` if the body cannot be sent (again), because too much of
    /// it was sent before or the client has disconnected.
    pub(crate) async fn body(&self, skip: u64) -> Option<ForwardedBody> {
        let state = self.released().await?;
        if !state.usable {
            return None;
        }
        let replayed = Bytes::copy_from_slice(state.sent.get(usize::try_from(skip).ok()?..)?);
        let remaining = stream::unfold(state, |mut state| async move {
            let piece = state.next().await?;
            Some((piece, state))
        });
        Some(stream::iter((!replayed.is_empty()).then_some(Ok(replayed))).chain(remaining).boxed())
    }
}

impl ReplayState {
    async fn next(&mut self) -> Option<Result<Bytes, IncompleteBody>> {
        if self.ended {
            return None;
        }
        let Some(piece) = self.rest.next().await else {
            self.ended = true;
            return None;
        };
        match &piece {
            Ok(bytes) if self.usable && self.sent.len() + bytes.len() <= self.limit => {
                self.sent.extend_from_slice(bytes);
            }
            // A body beyond the limit is not kept. After a disconnect, no client waits for the response.
            Ok(_) | Err(IncompleteBody) => {
                self.usable = false;
                self.sent = BytesMut::new();
            }
        }
        Some(piece)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::ReplayableBody;
    use bytes::Bytes;
    use futures::StreamExt;
    use futures::stream::iter;
    use portolan_peer::IncompleteBody;
    use portolan_registry_base::error::{BodyError, RegistryError};

    fn of(pieces: &[Option<&'static str>], limit: usize) -> ReplayableBody {
        let pieces: Vec<_> = pieces
            .iter()
            .map(|piece| piece.map(Bytes::from).ok_or_else(|| BodyError(Box::new(IncompleteBody))))
            .collect();
        ReplayableBody::new(iter(pieces).boxed(), limit)
    }

    /// Takes some pieces and leaves the rest.
    async fn take(replay: &ReplayableBody, skip: u64, pieces: usize) -> Option<String> {
        let taken: Vec<_> = replay.body(skip).await?.take(pieces).collect().await;
        Some(taken.into_iter().map(|piece| String::from_utf8(piece.unwrap_or_default().to_vec()).unwrap()).collect())
    }

    #[tokio::test]
    async fn sent_bytes_are_replayed_from_the_offset_of_the_owner() {
        let replay = of(&[Some("ab"), Some("cde"), Some("f")], 10);
        assert_eq!(take(&replay, 0, 2).await.unwrap(), "abcde");
        assert_eq!(take(&replay, 3, 1).await.unwrap(), "de");
        assert_eq!(take(&replay, 0, 9).await.unwrap(), "abcdef");
        assert_eq!(take(&replay, 6, 9).await.unwrap(), "", "the owner already has all bytes");
        assert_eq!(take(&replay, 7, 9).await, None, "the owner has more bytes than were sent");
    }

    #[tokio::test]
    async fn long_and_incomplete_bodies_are_not_replayed() {
        let replay = of(&[Some("abc"), Some("def"), Some("g")], 5);
        assert_eq!(take(&replay, 0, 1).await.unwrap(), "abc");
        assert_eq!(take(&replay, 0, 2).await.unwrap(), "abcdef");
        assert_eq!(take(&replay, 6, 1).await, None);

        let broken = of(&[Some("abc"), None], 5);
        assert_eq!(take(&broken, 0, 9).await.unwrap(), "abc");
        assert_eq!(take(&broken, 0, 9).await, None);
    }

    #[tokio::test]
    async fn the_rest_of_the_body_is_received_before_a_replay() {
        let short = of(&[Some("abc"), Some("d"), Some("e")], 5);
        assert_eq!(take(&short, 0, 1).await.unwrap(), "abc");
        assert!(short.gather(1_000).await.unwrap());
        assert_eq!(take(&short, 2, 9).await.unwrap(), "cde");
        assert!(short.gather(1_000).await.unwrap(), "a repeated call must succeed");

        let long = of(&[Some("abc"), Some("def"), None], 5);
        assert_eq!(take(&long, 0, 1).await.unwrap(), "abc");
        assert!(!long.gather(1_000).await.unwrap());

        let disconnected = of(&[Some("abc"), None], 5);
        assert_eq!(take(&disconnected, 0, 1).await.unwrap(), "abc");
        assert!(matches!(disconnected.gather(1_000).await, Err(RegistryError::Body(_))));

        let silent = ReplayableBody::new(futures::stream::pending().boxed(), 5);
        assert!(matches!(silent.gather(10).await, Err(RegistryError::Idle { idle_ms: 10 })));
    }
}
