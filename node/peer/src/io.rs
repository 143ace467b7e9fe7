//! Byte streams between nodes, over any transport.

use crate::certificate::ConnectedPeer;
use crate::response_timeout::ReceivedBytes;
use futures::FutureExt;
use futures::future::{BoxFuture, MaybeDone, maybe_done, select};
use portolan_trust::CertifiedNode;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

/// A bidirectional byte stream.
pub trait IoStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> IoStream for T {}

/// Opens connections to peers. A real network uses [`crate::tls::PeerTlsConnector`]; simulations have their own, such
/// as [`crate::memory::MemoryNetwork::connector`].
pub trait Connector: Send + Sync + 'static {
    /// Connects to `host:port`. The caller sets a timeout. If `expected` is given, a connection to a node whose
    /// certificate names another one must fail. A transport without certificates ignores it.
    fn connect(
        &self,
        address: String,
        expected: Option<CertifiedNode>,
    ) -> BoxFuture<'static, io::Result<Box<dyn IoStream>>>;
}

/// An accepted connection.
pub struct PeerConnection {
    io: Box<dyn IoStream>,
    info: PeerConnectInfo,
    // Dropped with the connection: a permit that it occupies, or a marker that shows whether it exists.
    guard: Option<Box<dyn Send>>,
    /// Unlike other futures, this one may be polled again after its end.
    cut: Option<MaybeDone<BoxFuture<'static, ()>>>,
    received: Option<ReceivedBytes>,
}

impl PeerConnection {
    /// Wraps a byte stream; `remote` is for the log. The remote side may speak for any node.
    pub fn new(io: impl IoStream, remote: impl Into<Arc<str>>) -> Self {
        let info = PeerConnectInfo { remote: remote.into(), peer: Arc::new(ConnectedPeer::Member(None)) };
        Self { io: Box::new(io), info, guard: None, cut: None, received: None }
    }

    /// Sets the remote side, as its certificate names it.
    pub(crate) fn with_peer(mut self, peer: ConnectedPeer) -> Self {
        self.info.peer = Arc::new(peer);
        self
    }

    /// Keeps a value until the connection is dropped.
    pub(crate) fn with_guard(mut self, guard: impl Send + 'static) -> Self {
        self.guard = Some(Box::new(guard));
        self
    }

    /// Adds the received bytes to a counter.
    pub(crate) fn counted_in(self, received: Option<ReceivedBytes>) -> Self {
        Self { received, ..self }
    }

    /// Breaks the connection when the token is cancelled.
    pub(crate) fn cut_by(self, token: CancellationToken) -> Self {
        self.cut_when(token.cancelled_owned())
    }

    /// Breaks the connection when a future completes. hyper runs connections in tasks of its own, and their owner has
    /// no other way to end them.
    pub(crate) fn cut_when(mut self, end: impl Future<Output = ()> + Send + 'static) -> Self {
        let end = match self.cut.take() {
            Some(earlier) => select(earlier, end.boxed()).map(drop).boxed(),
            None => end.boxed(),
        };
        self.cut = Some(maybe_done(end));
        self
    }
}

impl std::fmt::Debug for PeerConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerConnection").field("info", &self.info).finish_non_exhaustive()
    }
}

/// The remote side of a connection, which tonic adds to each request.
#[derive(Clone, Debug)]
pub struct PeerConnectInfo {
    /// Its address, for the log.
    pub remote: Arc<str>,
    /// Its certificate.
    pub peer: Arc<ConnectedPeer>,
}

impl Connected for PeerConnection {
    type ConnectInfo = PeerConnectInfo;

    fn connect_info(&self) -> PeerConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for PeerConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(cut) = &mut self.cut
            && Pin::new(cut).poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        let filled = buf.filled().len();
        let result = Pin::new(&mut self.io).poll_read(cx, buf);
        if let Some(received) = &self.received {
            received.add(buf.filled().len() - filled);
        }
        result
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
