//! Writes the body of a request to the part of a session, and keeps the received bytes if the body fails. Small bodies
//! can also be received in memory.

use super::mirrors::MirrorStarter;
use super::session::{SessionLock, UploadSession};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::BoxStream;
use portolan_oci::{Algorithm, ContentRange};
pub use portolan_peer::ChunkHeaders;
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::error::{BodyError, RegistryError};
use portolan_registry_base::telemetry;
use portolan_replication::MIRRORED_BYTES;
use portolan_store::{Part, PartWriter};
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Time that received bytes wait for further ones to be written with them.
const PAUSE: Duration = Duration::from_millis(20);

/// The body of a request.
pub type UploadBody = BoxStream<'static, Result<Bytes, BodyError>>;

/// Refuses a chunk that does not begin at the end of the session, or whose range and length disagree.
pub(crate) fn check(chunk: ChunkHeaders, length: u64) -> Result<(), RegistryError> {
    let Some(range) = chunk.range else { return Ok(()) };
    if range.first() != length {
        return Err(RegistryError::OutOfOrder { start: range.first(), length });
    }
    match chunk.length {
        Some(found) if found != range.len() => Err(RegistryError::SizeMismatch { expected: range.len(), found }),
        _ => Ok(()),
    }
}

/// The length that a client has announced.
pub(crate) fn announced_length(chunk: ChunkHeaders) -> Option<u64> {
    chunk.range.map(ContentRange::len).or(chunk.length)
}

/// The body of a request that has to keep the limits. After a violation it returns the permitted bytes, and then an
/// error.
struct LimitedBody {
    body: UploadBody,
    idle_ms: u64,
    /// `limits.blob_bytes`.
    blob_bytes: u64,
    announced: Option<u64>,
    /// Number of further bytes that the client may send.
    remaining: u64,
    received: u64,
    is_exceeded: bool,
    /// Whether the bytes count as those of replication instead.
    is_mirror: bool,
}

impl LimitedBody {
    /// Returns the next bytes, or `None` after the last ones.
    async fn next(&mut self) -> Result<Option<Bytes>, RegistryError> {
        let (idle_ms, found) = (self.idle_ms, self.received);
        if self.is_exceeded {
            return Err(match self.announced {
                Some(expected) => RegistryError::SizeMismatch { expected, found: expected + 1 },
                None => RegistryError::BlobTooLarge { limit: self.blob_bytes },
            });
        }
        let next = timeout(ms(idle_ms), self.body.next()).await;
        let Some(bytes) = next.map_err(|_| RegistryError::Idle { idle_ms })? else {
            return match self.announced {
                Some(expected) if expected != found => Err(RegistryError::SizeMismatch { expected, found }),
                _ => Ok(None),
            };
        };
        let mut bytes = bytes?;
        self.is_exceeded = bytes.len() as u64 > self.remaining;
        bytes.truncate(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        let length = bytes.len() as u64;
        self.remaining -= length;
        self.received += length;
        if !self.is_mirror {
            telemetry::upload_bytes().increment(length);
        }
        Ok(Some(bytes))
    }
}

/// The part with all received bytes, which may not be durable yet, and the result of the body.
pub(crate) struct BodyWriteResult {
    pub(crate) part: Part,
    pub(crate) end: Result<(), RegistryError>,
}

/// Writes bodies to the parts of sessions.
pub(crate) struct BodyWriter {
    idle_timeout_ms: u64,
    blob_bytes: u64,
    pub(crate) mirrors: MirrorStarter,
    stop: CancellationToken,
}

impl BodyWriter {
    pub(crate) const fn new(config: &RegistryConfig, mirrors: MirrorStarter, stop: CancellationToken) -> Self {
        Self { idle_timeout_ms: config.uploads.idle_timeout_ms, blob_bytes: config.limits.blob_bytes, mirrors, stop }
    }

    /// Appends a body to a part. Returns the part with the received bytes also if the client disconnects or stops
    /// sending, another request takes over the session, or the node stops.
    ///
    /// # Errors
    /// `StorageFull` or `Store`: the disk failed. The part is closed and has the bytes of its last sync.
    pub(crate) async fn append(
        &self,
        session: &UploadSession,
        lock: &SessionLock,
        part: Part,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<BodyWriteResult, RegistryError> {
        let (algorithm, mut writer) = (part.algorithm(), part.into_writer());
        let end = self.unless_stopped(&lock.taken_over, self.copy(session, &mut writer, algorithm, chunk, body)).await;
        if let Err(error @ (RegistryError::StorageFull | RegistryError::Store(_))) = end {
            return Err(error);
        }
        Ok(BodyWriteResult { part: finish(session, writer).await?, end })
    }

    /// Receives a body of a known, small length in memory. Returns the received bytes also after an error.
    pub(crate) async fn receive(
        &self,
        taken_over: &CancellationToken,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> (Bytes, Result<(), RegistryError>) {
        let length = announced_length(chunk).and_then(|length| usize::try_from(length).ok());
        let mut bytes = BytesMut::with_capacity(length.unwrap_or(0));
        let copy = async { copy_to_memory(&mut bytes, self.limit(chunk, body, 0)?).await };
        let end = self.unless_stopped(taken_over, copy).await;
        (bytes.freeze(), end)
    }

    /// Receives a small blob of a mirror in memory.
    pub(crate) async fn receive_mirrored(&self, length: u64, body: UploadBody) -> Result<Bytes, RegistryError> {
        let chunk = ChunkHeaders { range: None, length: Some(length) };
        let body = LimitedBody { is_mirror: true, ..self.limit(chunk, body, 0)? };

        let mut bytes = BytesMut::with_capacity(usize::try_from(length).unwrap_or(0));
        self.unless_stopped(&CancellationToken::new(), copy_to_memory(&mut bytes, body)).await?;
        Ok(bytes.freeze())
    }

    /// Appends received bytes to the part of their session.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub(crate) async fn append_received(
        &self,
        session: &UploadSession,
        part: Part,
        bytes: Bytes,
    ) -> Result<Part, RegistryError> {
        let mut writer = part.into_writer();
        writer.write(bytes).await?;
        finish(session, writer).await
    }

    async fn copy(
        &self,
        session: &UploadSession,
        writer: &mut PartWriter,
        algorithm: Algorithm,
        chunk: ChunkHeaders,
        body: UploadBody,
    ) -> Result<(), RegistryError> {
        let written = writer.written();
        let length = *written.borrow();
        let mut body = LimitedBody { is_mirror: session.is_mirror, ..self.limit(chunk, body, length)? };
        while let Some(bytes) = next_bytes(&mut body, writer).await? {
            writer.write(bytes).await?;
            session.set_length(*written.borrow());
            session.touch();
            if !session.is_mirror && length + body.announced.unwrap_or(body.received) > MIRRORED_BYTES {
                let stored = session.length();
                let mirrors = session.mirrors.get_or_init(|| self.mirrors.start(&session.repo, algorithm, stored));
                mirrors.offer(writer.reader(), stored);
                mirrors.keep_pace(stored).await;
            }
        }
        Ok(())
    }

    /// Limits a body that continues a session of `length` bytes.
    fn limit(&self, chunk: ChunkHeaders, body: UploadBody, length: u64) -> Result<LimitedBody, RegistryError> {
        let (idle_ms, blob_bytes, announced) = (self.idle_timeout_ms, self.blob_bytes, announced_length(chunk));
        let max_bytes = blob_bytes.saturating_sub(length);
        if announced.is_some_and(|announced| announced > max_bytes) {
            return Err(RegistryError::BlobTooLarge { limit: blob_bytes });
        }
        let remaining = announced.unwrap_or(max_bytes);
        Ok(LimitedBody {
            body,
            idle_ms,
            blob_bytes,
            announced,
            remaining,
            received: 0,
            is_exceeded: false,
            is_mirror: false,
        })
    }

    /// Runs `work` until another request takes over the session, or the node stops.
    async fn unless_stopped(
        &self,
        taken_over: &CancellationToken,
        work: impl Future<Output = Result<(), RegistryError>>,
    ) -> Result<(), RegistryError> {
        tokio::select! {
            biased;
            () = taken_over.cancelled() => Err(RegistryError::Superseded),
            () = self.stop.cancelled() => Err(RegistryError::Stopping),
            end = work => end,
        }
    }
}

/// Copies the pieces, so that none of them keeps a large buffer alive.
async fn copy_to_memory(bytes: &mut BytesMut, mut body: LimitedBody) -> Result<(), RegistryError> {
    while let Some(piece) = body.next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(())
}

/// Returns the next bytes, or `None` after the last ones. If the client pauses, writes the received ones.
async fn next_bytes(body: &mut LimitedBody, writer: &mut PartWriter) -> Result<Option<Bytes>, RegistryError> {
    let mut next = pin!(body.next());
    match timeout(PAUSE, next.as_mut()).await {
        Ok(bytes) => bytes,
        Err(_) => {
            writer.flush().await?;
            next.await
        }
    }
}

async fn finish(session: &UploadSession, writer: PartWriter) -> Result<Part, RegistryError> {
    let part = writer.finish().await?;
    session.set_length(part.len());
    session.touch();
    if let Some(mirrors) = session.mirrors.get() {
        mirrors.offer(part.reader(), part.len());
    }
    Ok(part)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ChunkHeaders, check};
    use portolan_oci::ContentRange;
    use portolan_registry_base::error::RegistryError;

    #[test]
    fn a_chunk_must_start_at_the_end_of_the_session_and_match_its_length() {
        let range = |text: &str| Some(ContentRange::parse(text).unwrap());
        let cases = [
            (ChunkHeaders { range: None, length: None }, 5, "ok"),
            (ChunkHeaders { range: None, length: Some(9) }, 5, "ok"),
            (ChunkHeaders { range: range("5-9"), length: None }, 5, "ok"),
            (ChunkHeaders { range: range("5-9"), length: Some(5) }, 5, "ok"),
            (ChunkHeaders { range: range("5-9"), length: Some(4) }, 5, "size"),
            (ChunkHeaders { range: range("4-9"), length: None }, 5, "order"),
            (ChunkHeaders { range: range("6-9"), length: None }, 5, "order"),
            (ChunkHeaders { range: range("6-9"), length: Some(1) }, 5, "order"),
        ];
        for (chunk, length, result) in cases {
            let actual = match check(chunk, length) {
                Ok(()) => "ok",
                Err(RegistryError::SizeMismatch { .. }) => "size",
                Err(RegistryError::OutOfOrder { .. }) => "order",
                Err(other) => panic!("{other}"),
            };
            assert_eq!(actual, result, "{chunk:?} at {length}");
        }
    }
}
