//! Closes a connection so that its client can read the last response (RFC 9112, section 9.6).
//!
//! If a socket closes while its client still sends, the kernel responds with a reset, which may overtake the response.
//! The client of a refused upload then reports "broken pipe" instead of the reason. So the writing side closes first,
//! and further input is read and discarded until the client closes as well, within fixed limits.

use crate::server::connection_traffic::ConnectionTraffic;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

/// Size of one read, in bytes.
const BUFFER: usize = 16 << 10;

/// Limits for discarded input, shared by the connections of one listener.
#[derive(Clone, Debug)]
pub(crate) struct LingerLimits {
    /// Connections that may discard input at the same time. Further ones are closed immediately.
    pub(crate) connections: Arc<Semaphore>,
    /// Most bytes that one connection discards.
    pub(crate) bytes: usize,
    /// Longest time for which one connection discards input.
    pub(crate) time: Duration,
}

impl Default for LingerLimits {
    /// Enough for clients that send a whole layer before they read. The buffers of 256 connections take 4 MiB of
    /// memory.
    fn default() -> Self {
        Self { connections: Arc::new(Semaphore::new(256)), bytes: 256 << 20, time: Duration::from_secs(5) }
    }
}

/// A stream whose shutdown waits until the client closes, if the client may still be sending.
pub(crate) struct LingeringClose<Io> {
    io: Io,
    traffic: Arc<ConnectionTraffic>,
    limits: LingerLimits,
    closing: LingerState,
}

enum LingerState {
    Open,
    Discarding(Box<InputDiscarder>),
    Done,
}

struct InputDiscarder {
    deadline: Pin<Box<Sleep>>,
    remaining: usize,
    buffer: [u8; BUFFER],
    _slot: OwnedSemaphorePermit,
}

impl InputDiscarder {
    /// Reads until the client closes or a limit is reached.
    fn poll(&mut self, io: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        while self.remaining > 0 && self.deadline.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut self.buffer);
            let read = ready!(Pin::new(&mut *io).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
            self.remaining = self.remaining.saturating_sub(buffer.filled().len());
        }
        Poll::Ready(())
    }
}

impl<Io> LingeringClose<Io> {
    pub(crate) fn new(io: Io, traffic: Arc<ConnectionTraffic>, limits: LingerLimits) -> Self {
        Self { io, traffic, limits, closing: LingerState::Open }
    }

    /// The state after the writing side has closed.
    fn next(&self) -> LingerState {
        match Arc::clone(&self.limits.connections).try_acquire_owned() {
            Ok(slot) if self.traffic.expects_more() => LingerState::Discarding(Box::new(InputDiscarder {
                deadline: Box::pin(sleep(self.limits.time)),
                remaining: self.limits.bytes,
                buffer: [0; BUFFER],
                _slot: slot,
            })),
            _ => LingerState::Done,
        }
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for LingeringClose<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringClose<Io> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if matches!(this.closing, LingerState::Open) {
            ready!(Pin::new(&mut this.io).poll_shutdown(cx))?;
            this.closing = this.next();
        }
        if let LingerState::Discarding(discard) = &mut this.closing {
            ready!(discard.poll(&mut this.io, cx));
            this.closing = LingerState::Done;
        }
        Poll::Ready(Ok(()))
    }
}

/// A request body that records whether more of it is to come. Its reader may drop it at any time, and the client then
/// continues to send.
pub(crate) struct RequestBody<B> {
    body: B,
    traffic: Arc<ConnectionTraffic>,
}

impl<B: Body<Data = Bytes> + Unpin> RequestBody<B> {
    pub(crate) fn new(body: B, traffic: Arc<ConnectionTraffic>) -> Self {
        traffic.expect_more(!body.is_end_stream());
        Self { body, traffic }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for RequestBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            self.traffic.expect_more(false);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LingerLimits, LingeringClose};
    use crate::server::connection_traffic::ConnectionTraffic;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::Semaphore;
    use tokio::time::{Instant, timeout};

    const TIME: Duration = Duration::from_millis(300);

    fn limits(connections: usize) -> LingerLimits {
        LingerLimits { connections: Arc::new(Semaphore::new(connections)), bytes: 1000, time: TIME }
    }

    fn connection(sends_more: bool, limits: LingerLimits) -> (LingeringClose<DuplexStream>, DuplexStream) {
        let (server, client) = duplex(100);
        let traffic = Arc::new(ConnectionTraffic::default());
        traffic.expect_more(sends_more);
        (LingeringClose::new(server, traffic, limits), client)
    }

    #[tokio::test]
    async fn remaining_input_is_discarded_until_the_client_closes() {
        let (mut server, mut client) = connection(true, limits(1));
        let closing = tokio::spawn(async move { server.shutdown().await });
        // More than the connection buffers: the write succeeds only because the server reads.
        client.write_all(&[1; 500]).await.unwrap();
        let mut end = Vec::new();
        client.read_to_end(&mut end).await.unwrap();
        assert!(!closing.is_finished(), "closed before the client");
        drop(client);
        closing.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn discarding_is_limited_in_bytes_time_and_connections() {
        let (mut server, mut client) = connection(true, limits(1));
        let (closed, sent) = tokio::join!(server.shutdown(), timeout(TIME, client.write_all(&[1; 2000])));
        closed.unwrap();
        assert!(sent.is_err(), "all 2000 bytes were read, of at most 1000");
        let (mut server, _silent) = connection(true, limits(1));
        let began = Instant::now();
        server.shutdown().await.unwrap();
        assert!(began.elapsed() >= TIME, "{:?}", began.elapsed());
        // No slot is free, or the client has sent everything: the connection closes immediately.
        for (sends_more, connections) in [(true, 0), (false, 1)] {
            let (mut server, _silent) = connection(sends_more, limits(connections));
            let began = Instant::now();
            server.shutdown().await.unwrap();
            assert!(began.elapsed() < TIME, "{sends_more} {connections}: {:?}", began.elapsed());
        }
    }
}
