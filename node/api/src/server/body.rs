//! Blob data as a response body of exact length, forwarded as it arrives.

use crate::limits::concurrency::ConcurrencySlot;
use bytes::Bytes;
use futures::stream::BoxStream;
use http_body::{Body, Frame, SizeHint};
use portolan_replication::BlobReadError;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A stream of exactly `remaining` bytes. If the stream fails or ends early, the body fails, which closes the
/// connection: no client may take a part for the whole blob. The download slot is released when the body is dropped.
pub(crate) struct BlobBody {
    stream: BoxStream<'static, Result<Bytes, BlobReadError>>,
    remaining: u64,
    _slot: ConcurrencySlot,
}

/// Why a response body failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlobBodyError {
    #[error(transparent)]
    Read(#[from] BlobReadError),
    /// The stream was shorter or longer than announced, which is a defect in a lower layer.
    #[error("the blob stream does not have the announced length")]
    Length,
}

impl BlobBody {
    pub(crate) fn new(
        stream: BoxStream<'static, Result<Bytes, BlobReadError>>,
        length: u64,
        slot: ConcurrencySlot,
    ) -> Self {
        Self { stream, remaining: length, _slot: slot }
    }
}

impl Body for BlobBody {
    type Data = Bytes;
    type Error = BlobBodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BlobBodyError>>> {
        loop {
            let next = match self.stream.as_mut().poll_next(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(next) => next,
            };
            return Poll::Ready(match next {
                Some(Ok(bytes)) if bytes.is_empty() => continue,
                Some(Ok(bytes)) => match self.remaining.checked_sub(bytes.len() as u64) {
                    Some(remaining) => {
                        self.remaining = remaining;
                        Some(Ok(Frame::data(bytes)))
                    }
                    None => Some(Err(BlobBodyError::Length)),
                },
                Some(Err(error)) => Some(Err(error.into())),
                None if self.remaining > 0 => Some(Err(BlobBodyError::Length)),
                None => None,
            });
        }
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::BlobBody;
    use crate::limits::concurrency::{ConcurrencyLimit, QueuedRequestLimit};
    use bytes::Bytes;
    use futures::StreamExt;
    use http_body::Body;
    use http_body_util::BodyExt;
    use portolan_replication::BlobReadError;

    #[tokio::test]
    async fn a_stream_with_the_wrong_length_fails_the_body() {
        let pieces = |list: &[&'static str]| {
            let list: Vec<Result<Bytes, BlobReadError>> =
                list.iter().map(|piece| Ok(Bytes::from_static(piece.as_bytes()))).collect();
            futures::stream::iter(list).boxed()
        };
        for (list, length, expected) in [
            (&["ab", "", "c"][..], 3, true),
            (&[][..], 0, true),
            (&["ab"][..], 3, false),
            (&["ab", "cd"][..], 3, false),
        ] {
            let slot = ConcurrencyLimit::new("downloads", 1, &QueuedRequestLimit::new(0)).take().await.unwrap();
            let body = BlobBody::new(pieces(list), length, slot);
            assert_eq!(body.size_hint().exact(), Some(length));
            assert_eq!(body.collect().await.is_ok(), expected, "{list:?} as {length}");
        }
    }
}
