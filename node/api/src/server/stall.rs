//! A connection that fails when its client stops reading.
//!
//! Nothing else would end it. A write to a full socket waits for as long as the client keeps the connection open, and
//! the response waits with it. It would keep its slot, and its resources in the lower layers.

use crate::server::connection_traffic::ConnectionTraffic;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Fails with [`ErrorKind::TimedOut`] once a write or a flush has made no progress for `timeout`.
pub(crate) struct WriteDeadline<Io> {
    io: Io,
    timeout: Duration,
    traffic: Arc<ConnectionTraffic>,
    writing: WaitStart,
    flushing: WaitStart,
    /// Keeps running after a wait: a fast transfer waits often and briefly, and would otherwise reset the timer each
    /// time.
    timer: Pin<Box<Sleep>>,
}

/// Start of a wait for the client. `None` while there is none.
type WaitStart = Option<Instant>;

impl<Io> WriteDeadline<Io> {
    /// Must be called inside a tokio runtime.
    pub(crate) fn new(io: Io, timeout: Duration, traffic: Arc<ConnectionTraffic>) -> Self {
        let timer = Box::pin(sleep(timeout));
        Self { io, timeout, traffic, writing: None, flushing: None, timer }
    }

    fn wrote(&mut self, polled: Poll<io::Result<usize>>, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &polled {
            self.traffic.send(*bytes);
        }
        let polled = bounded(polled, &mut self.writing, self.timer.as_mut(), self.timeout, cx);
        self.note();
        polled
    }

    fn flushed(&mut self, polled: Poll<io::Result<()>>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = bounded(polled, &mut self.flushing, self.timer.as_mut(), self.timeout, cx);
        self.note();
        polled
    }

    fn note(&self) {
        self.traffic.hold_unsent(self.writing.is_some() || self.flushing.is_some());
    }
}

/// Passes on a result that is ready, and fails a wait that exceeds the timeout.
fn bounded<T>(
    polled: Poll<io::Result<T>>,
    wait: &mut WaitStart,
    mut timer: Pin<&mut Sleep>,
    timeout: Duration,
    cx: &mut Context<'_>,
) -> Poll<io::Result<T>> {
    if polled.is_ready() {
        *wait = None;
        return polled;
    }
    let deadline = *wait.get_or_insert_with(Instant::now) + timeout;
    loop {
        ready!(timer.as_mut().poll(cx));
        if Instant::now() >= deadline {
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        }
        timer.as_mut().reset(deadline);
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for WriteDeadline<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, buffer);
        self.traffic.receive(buffer.filled().get(before..).unwrap_or_default());
        polled
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<Io> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.io).poll_write(cx, bytes);
        this.wrote(polled, cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.io).poll_write_vectored(cx, pieces);
        this.wrote(polled, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.io).poll_flush(cx);
        this.flushed(polled, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let polled = Pin::new(&mut this.io).poll_shutdown(cx);
        this.flushed(polled, cx)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::WriteDeadline;
    use std::io::ErrorKind;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test]
    async fn a_write_fails_only_if_the_client_stops_reading() {
        let (server, mut client) = duplex(10);
        let mut server = WriteDeadline::new(server, Duration::from_secs(3), Arc::default());
        // Each piece waits for far less than the timeout, but all of them together for longer.
        let slow = tokio::spawn(async move {
            let mut piece = [0; 10];
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(400)).await;
                client.read_exact(&mut piece).await.unwrap();
            }
            client
        });
        server.write_all(&[1; 100]).await.unwrap();
        let client = slow.await.unwrap();
        server.write_all(&[1; 10]).await.unwrap();
        let error = server.write_all(&[1; 10]).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        drop(client);
    }
}
