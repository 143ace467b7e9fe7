//! Transfer of a blob: the sender splits it into chunks with their CRC32Cs, and the receiver verifies them.

use crate::error::PeerError;
use crate::message::{ReadBlobCall, RemoteBlob};
use crate::response_timeout::ResponseTimeout;
use crate::status::{from_status, to_status};
use bytes::Bytes;
use futures::stream::{BoxStream, once, unfold};
use futures::{Stream, StreamExt};
use portolan_proto::v1::{BlobChunk, BlobFrame, BlobHeader, Waiting, blob_frame::Frame};
use tonic::Status;

/// Maximum length in bytes of the first chunk. It fits into the initial congestion window of TCP, so the receiver knows
/// after one round trip that the source delivers. On an idle connection, 256 KiB take five round trips.
const FIRST_CHUNK_BYTES: usize = 8 << 10;

struct BlobFrameWriter {
    source: BoxStream<'static, Result<Bytes, PeerError>>,
    rest: Bytes,
    offset: u64,
    chunk: usize,
    /// Number of chunks so far.
    sent: u64,
    sends_waits: bool,
}

impl BlobFrameWriter {
    async fn next(&mut self) -> Option<Result<Frame, PeerError>> {
        while self.rest.is_empty() {
            match self.source.next().await? {
                Ok(bytes) if bytes.is_empty() && self.sends_waits => return Some(Ok(Frame::Waiting(Waiting {}))),
                Ok(bytes) => self.rest = bytes,
                Err(error) => return Some(Err(error)),
            }
        }
        if self.sent == 1 {
            // Otherwise tonic would put this chunk into the frame of the first one, and HTTP/2 delivers whole frames.
            tokio::task::yield_now().await;
        }
        let longest = if self.sent == 0 { self.chunk.min(FIRST_CHUNK_BYTES) } else { self.chunk };
        let bytes = self.rest.split_to(self.rest.len().min(longest));
        let chunk = BlobChunk { offset: self.offset, crc32c: crc32c::crc32c(&bytes), bytes };
        self.offset += chunk.bytes.len() as u64;
        self.sent += 1;
        Some(Ok(Frame::Chunk(chunk)))
    }
}

/// Returns the frames of a blob: a header, then chunks of at most `chunk` bytes. The source is read only as fast as the
/// transport takes the frames.
pub(crate) fn frames(
    blob: RemoteBlob,
    offset: u64,
    chunk: usize,
) -> impl Stream<Item = Result<BlobFrame, Status>> + Send + 'static {
    frames_with_waits(blob, offset, chunk, false)
}

/// Like [`frames`]. With `sends_waits`, the empty items of the source reach the receiver.
pub(crate) fn frames_with_waits(
    blob: RemoteBlob,
    offset: u64,
    chunk: usize,
    sends_waits: bool,
) -> impl Stream<Item = Result<BlobFrame, Status>> + Send + 'static {
    let header = BlobFrame { frame: Some(Frame::Header(BlobHeader { size: blob.size })) };
    let writer =
        BlobFrameWriter { source: blob.stream, rest: Bytes::new(), offset, chunk: chunk.max(1), sent: 0, sends_waits };
    let chunks = unfold(Some(writer), |state| async move {
        let mut writer = state?;
        Some(match writer.next().await? {
            Ok(frame) => (Ok(BlobFrame { frame: Some(frame) }), Some(writer)),
            Err(error) => (Err(to_status(&error)), None),
        })
    });
    once(async move { Ok(header) }).chain(chunks)
}

struct BlobFrameReader<S> {
    frames: S,
    next: u64,
    end: u64,
    limit: ResponseTimeout,
}

/// Reads the header, and returns the verified data. `open` is the timeout of the header, `progress` that between
/// chunks.
///
/// # Errors
/// The peer does not have the blob, or sent no valid header in time.
pub(crate) async fn receive<S>(
    frames: S,
    read: &ReadBlobCall,
    open: impl Into<ResponseTimeout>,
    progress: impl Into<ResponseTimeout>,
) -> Result<RemoteBlob, PeerError>
where
    S: Stream<Item = Result<BlobFrame, Status>> + Send + Unpin + 'static,
{
    receive_range(frames, read.offset, read.limit, open, progress).await
}

/// Like [`receive`], for any data that is sent like a blob.
///
/// # Errors
/// As [`receive`].
pub(crate) async fn receive_range<S>(
    mut frames: S,
    offset: u64,
    limit: Option<u64>,
    open: impl Into<ResponseTimeout>,
    progress: impl Into<ResponseTimeout>,
) -> Result<RemoteBlob, PeerError>
where
    S: Stream<Item = Result<BlobFrame, Status>> + Send + Unpin + 'static,
{
    let first = open.into().wait_for(frames.next()).await?;
    let size = match first.transpose().map_err(|status| from_status(&status))? {
        Some(BlobFrame { frame: Some(Frame::Header(header)) }) => header.size,
        Some(_) => return Err(PeerError::Malformed("the blob does not begin with a header".to_owned())),
        None => return Err(PeerError::Unreachable("the stream ended before the header of the blob".to_owned())),
    };
    if offset > size {
        return Err(PeerError::Malformed(format!("offset {offset} is beyond the {size} bytes of the blob")));
    }
    let end = limit.map_or(size, |limit| size.min(offset.saturating_add(limit)));
    let reader = BlobFrameReader { frames, next: offset, end, limit: progress.into() };
    let stream = unfold(Some(reader), |state| async move {
        let mut reader = state?;
        let item = reader.next().await?;
        let state = item.is_ok().then_some(reader);
        Some((item, state))
    });
    Ok(RemoteBlob { size, stream: stream.boxed() })
}

impl<S: Stream<Item = Result<BlobFrame, Status>> + Unpin> BlobFrameReader<S> {
    async fn next(&mut self) -> Option<Result<Bytes, PeerError>> {
        let Ok(frame) = self.limit.wait_for(self.frames.next()).await else {
            return Some(Err(PeerError::Deadline));
        };
        match frame {
            Some(Ok(BlobFrame { frame: Some(Frame::Chunk(chunk)) })) => Some(self.verify(chunk)),
            Some(Ok(BlobFrame { frame: Some(Frame::Waiting(_)) })) => Some(Ok(Bytes::new())),
            Some(Ok(_)) => Some(Err(PeerError::Malformed("a frame of the blob is not a chunk".to_owned()))),
            Some(Err(status)) => Some(Err(from_status(&status))),
            None if self.next == self.end => None,
            None => Some(Err(PeerError::Unreachable(format!("stream ended at byte {} of {}", self.next, self.end)))),
        }
    }

    fn verify(&mut self, chunk: BlobChunk) -> Result<Bytes, PeerError> {
        if chunk.offset != self.next {
            return Err(PeerError::Malformed(format!("chunk at byte {} instead of {}", chunk.offset, self.next)));
        }
        let after = self.next + chunk.bytes.len() as u64;
        if chunk.bytes.is_empty() || after > self.end {
            return Err(PeerError::Malformed(format!("empty or overlong chunk up to byte {after} of {}", self.end)));
        }
        if crc32c::crc32c(&chunk.bytes) != chunk.crc32c {
            return Err(PeerError::Corrupt { offset: chunk.offset });
        }
        self.next = after;
        Ok(chunk.bytes)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a panic fails the test")]

    use super::{FIRST_CHUNK_BYTES, frames, receive};
    use crate::error::PeerError;
    use crate::message::{ReadBlobCall, RelayMode, RemoteBlob};
    use crate::status::to_status;
    use bytes::Bytes;
    use futures::stream::{iter, pending};
    use futures::{FutureExt, StreamExt};
    use portolan_oci::Digest;
    use portolan_proto::v1::{BlobChunk, BlobFrame, BlobHeader, blob_frame::Frame};
    use std::time::Duration;
    use tonic::Status;

    const SECOND: Duration = Duration::from_secs(1);
    const SHORT: Duration = Duration::from_millis(30);

    fn read(offset: u64, limit: Option<u64>) -> ReadBlobCall {
        ReadBlobCall { digest: Digest::sha256_of(b""), offset, limit, relay: RelayMode::Never }
    }

    fn header(size: u64) -> Result<BlobFrame, Status> {
        Ok(BlobFrame { frame: Some(Frame::Header(BlobHeader { size })) })
    }

    fn chunk(offset: u64, bytes: &'static [u8]) -> Result<BlobFrame, Status> {
        let chunk = BlobChunk { offset, crc32c: crc32c::crc32c(bytes), bytes: Bytes::from_static(bytes) };
        Ok(BlobFrame { frame: Some(Frame::Chunk(chunk)) })
    }

    fn damaged(offset: u64, bytes: &'static [u8]) -> Result<BlobFrame, Status> {
        let chunk = BlobChunk { offset, crc32c: 1, bytes: Bytes::from_static(bytes) };
        Ok(BlobFrame { frame: Some(Frame::Chunk(chunk)) })
    }

    /// Returns the received bytes, and the error that ended the stream.
    async fn take(frames: Vec<Result<BlobFrame, Status>>, read: ReadBlobCall) -> (Vec<u8>, Option<PeerError>) {
        let mut blob = match receive(iter(frames), &read, SECOND, SECOND).await {
            Ok(blob) => blob,
            Err(error) => return (Vec::new(), Some(error)),
        };
        let mut got = Vec::new();
        while let Some(item) = blob.stream.next().await {
            match item {
                Ok(bytes) => got.extend_from_slice(&bytes),
                Err(error) => {
                    assert!(blob.stream.next().await.is_none(), "the stream must end after an error");
                    return (got, Some(error));
                }
            }
        }
        (got, None)
    }

    #[tokio::test]
    async fn a_complete_stream_ends_without_an_error() {
        let cases = [
            (vec![header(0)], read(0, None), &b""[..]),
            (vec![header(5), chunk(0, b"ab"), chunk(2, b"cde")], read(0, None), b"abcde"),
            (vec![header(5), chunk(3, b"de")], read(3, None), b"de"),
            (vec![header(5), chunk(1, b"bc")], read(1, Some(2)), b"bc"),
            (vec![header(5), chunk(3, b"de")], read(3, Some(u64::MAX)), b"de"),
            (vec![header(5)], read(5, None), b""),
        ];
        for (frames, read, want) in cases {
            assert_eq!(take(frames, read).await, (want.to_vec(), None));
        }
    }

    #[tokio::test]
    async fn an_invalid_or_incomplete_stream_ends_with_an_error() {
        let kind = |error: &PeerError| match error {
            PeerError::Corrupt { offset } => format!("corrupt {offset}"),
            PeerError::Malformed(_) => "malformed".to_owned(),
            PeerError::Unreachable(_) => "unreachable".to_owned(),
            other => other.to_string(),
        };
        let cases = [
            (vec![], read(0, None), "", "unreachable"),
            (vec![chunk(0, b"ab")], read(0, None), "", "malformed"),
            (vec![header(2)], read(3, None), "", "malformed"),
            (vec![header(5), chunk(0, b"ab")], read(0, None), "ab", "unreachable"),
            (vec![header(5), chunk(0, b"ab"), damaged(2, b"cde")], read(0, None), "ab", "corrupt 2"),
            (vec![header(5), chunk(1, b"bcde")], read(0, None), "", "malformed"),
            (vec![header(5), chunk(0, b"abc"), chunk(2, b"cde")], read(0, None), "abc", "malformed"),
            (vec![header(2), chunk(0, b"abc")], read(0, None), "", "malformed"),
            (vec![header(5), chunk(0, b"abc")], read(0, Some(2)), "", "malformed"),
            (vec![header(2), chunk(0, b"")], read(0, None), "", "malformed"),
            (vec![header(2), header(2)], read(0, None), "", "malformed"),
            (vec![header(2), Err(to_status(&PeerError::Busy))], read(0, None), "", "the peer is busy"),
            (
                vec![Err(to_status(&PeerError::NotFound))],
                read(0, None),
                "",
                "the peer does not have the requested data",
            ),
        ];
        for (index, (frames, read, bytes, want)) in cases.into_iter().enumerate() {
            let (got, error) = take(frames, read).await;
            assert_eq!((got, error.as_ref().map(kind)), (bytes.into(), Some(want.to_owned())), "case {index}");
        }
    }

    #[tokio::test]
    async fn a_stalled_stream_ends_at_the_deadline() {
        let stalled = iter([header(5), chunk(0, b"ab")]).chain(pending());
        let mut blob = receive(stalled, &read(0, None), SHORT, SHORT).await.unwrap();
        assert_eq!(blob.stream.next().await, Some(Ok(Bytes::from_static(b"ab"))));
        assert_eq!(blob.stream.next().await, Some(Err(PeerError::Deadline)));
        let silent = pending::<Result<BlobFrame, Status>>();
        assert_eq!(receive(silent, &read(0, None), SHORT, SHORT).await.unwrap_err(), PeerError::Deadline);
    }

    #[tokio::test]
    async fn the_first_chunk_is_short_and_is_sent_alone() {
        let blob = RemoteBlob { size: 1 << 20, stream: iter([Ok(Bytes::from(vec![1; 1 << 20]))]).boxed() };
        let lengths = frames(blob, 0, 512 << 10).skip(1).map(|frame| match frame.unwrap().frame {
            Some(Frame::Chunk(chunk)) => chunk.bytes.len(),
            other => panic!("{other:?}"),
        });
        let mut lengths = lengths.boxed();
        assert_eq!(lengths.next().await, Some(FIRST_CHUNK_BYTES));
        assert_eq!(lengths.next().now_or_never(), None, "the transport would combine both chunks");
        assert_eq!(lengths.collect::<Vec<_>>().await, [512 << 10, (512 << 10) - FIRST_CHUNK_BYTES]);
    }

    #[tokio::test]
    async fn large_pieces_are_split_into_chunks_that_the_receiver_accepts() {
        let source = iter([Ok(Bytes::from(vec![1; 1_000])), Ok(Bytes::new()), Ok(Bytes::from(vec![2; 7]))]);
        let blob = RemoteBlob { size: 1_107, stream: source.boxed() };
        let sent: Vec<_> = frames(blob, 100, 300).collect().await;
        assert_eq!(sent.len(), 1 + 4 + 1);
        let (got, error) = take(sent, read(100, None)).await;
        assert_eq!((got.len(), error), (1_007, None));
    }
}
