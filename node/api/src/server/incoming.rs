//! Accepts the connections of a TCP port, and closes the port without a reset for clients that have already connected.

use futures::StreamExt;
use futures::stream::{BoxStream, unfold};
use socket2::{SockFilter, SockRef};
use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// The byte stream of a connection: a socket, or a layer over one, such as TLS.
pub trait ConnectionIo: AsyncRead + AsyncWrite + Any + Unpin + Send {}

impl<Io: AsyncRead + AsyncWrite + Any + Unpin + Send> ConnectionIo for Io {}

#[derive(Debug)]
pub struct AcceptedConnection<Io> {
    /// The byte stream.
    pub io: Io,
    /// The remote address.
    pub peer: SocketAddr,
    /// DNS names and URIs in the verified certificate of the client. Empty if it has none.
    pub names: Arc<[String]>,
}

impl<Io: ConnectionIo> AcceptedConnection<Io> {
    /// Erases the type of the byte stream.
    pub(crate) fn boxed(self) -> AcceptedConnection<Box<dyn ConnectionIo>> {
        let Self { io, peer, names } = self;
        AcceptedConnection { io: Box::new(io), peer, names }
    }
}

/// A port that is open, or one that closes and accepts connections until a deadline.
enum PortState {
    Open(TcpListener),
    Closing(TcpListener, Instant),
}

/// Time in which a handshake in progress has to end once the port closes.
const HANDSHAKE: Duration = Duration::from_millis(200);
/// Send buffer of a connection from this machine, in bytes. The kernel would choose several MiB, with which a local
/// client, such as a TLS proxy, receives large blobs at half of the speed.
const LOCAL_SEND_BUFFER: usize = 256 << 10;

/// Accepts TCP connections, and sets `TCP_NODELAY` on each. Once `closing` is cancelled, the stream still yields the
/// clients that have already connected. Then it ends, and the port closes.
pub fn tcp_incoming(
    listener: TcpListener,
    closing: CancellationToken,
) -> BoxStream<'static, io::Result<AcceptedConnection<TcpStream>>> {
    let accepted = unfold(PortState::Open(listener), move |port| {
        let closing = closing.clone();
        async move { next(port, &closing).await }
    });
    accepted.boxed()
}

async fn next(
    port: PortState,
    closing: &CancellationToken,
) -> Option<(io::Result<AcceptedConnection<TcpStream>>, PortState)> {
    let (listener, end) = match port {
        PortState::Open(listener) => match closing.run_until_cancelled(listener.accept()).await {
            Some(accepted) => return Some((accepted.and_then(configure), PortState::Open(listener))),
            None => {
                if let Err(error) = drop_new_handshakes(&listener) {
                    tracing::debug!(%error, "clients that connect while the port closes may get a connection reset");
                }
                (listener, Instant::now() + HANDSHAKE)
            }
        },
        PortState::Closing(listener, end) => (listener, end),
    };
    let accepted = timeout_at(end, listener.accept()).await.ok()?;
    Some((accepted.and_then(configure), PortState::Closing(listener, end)))
}

/// Makes the kernel drop the SYN packet of each new connection.
///
/// A port that closes resets the clients in a handshake or in the accept queue, which may already have sent a request.
/// A client whose SYN was dropped repeats it a second later and is refused, and a load balancer then uses another node.
fn drop_new_handshakes(listener: &TcpListener) -> io::Result<()> {
    const LOAD_BYTE: u16 = 0x30;
    const AND: u16 = 0x54;
    const IS_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    const FLAGS_OFFSET: u32 = 13;
    const SYN: u32 = 0x02;
    const SYN_AND_ACK: u32 = 0x12;
    SockRef::from(listener).attach_filter(&[
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_OFFSET),
        SockFilter::new(AND, 0, 0, SYN_AND_ACK),
        SockFilter::new(IS_EQUAL, 0, 1, SYN),
        // The filter returns how many bytes of the packet to keep. 0 drops it.
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ])
}

fn configure((io, peer): (TcpStream, SocketAddr)) -> io::Result<AcceptedConnection<TcpStream>> {
    io.set_nodelay(true)?;
    if peer.ip().to_canonical().is_loopback()
        && let Err(error) = SockRef::from(&io).set_send_buffer_size(LOCAL_SEND_BUFFER)
    {
        tracing::debug!(%error, "cannot set the send buffer of a connection");
    }
    Ok(AcceptedConnection { io, peer, names: Arc::default() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LOCAL_SEND_BUFFER, tcp_incoming};
    use futures::StreamExt;
    use socket2::SockRef;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn a_closing_port_accepts_connected_clients_and_refuses_new_ones() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let closing = CancellationToken::new();
        let mut incoming = std::pin::pin!(tcp_incoming(listener, closing.clone()));
        let mut clients = Vec::new();
        for _ in 0..50 {
            clients.push(TcpStream::connect(address).await.unwrap());
        }
        closing.cancel();
        for client in &clients {
            assert_eq!(incoming.next().await.unwrap().unwrap().peer, client.local_addr().unwrap());
        }
        assert!(incoming.next().await.is_none());
        assert!(TcpStream::connect(address).await.is_err());
    }

    #[tokio::test]
    async fn a_connection_from_this_machine_has_a_small_send_buffer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut incoming = std::pin::pin!(tcp_incoming(listener, CancellationToken::new()));
        let accepted = incoming.next().await.unwrap().unwrap();
        // The kernel doubles the value, after it has limited it to `net.core.wmem_max`.
        let size = SockRef::from(&accepted.io).send_buffer_size().unwrap();
        assert!(size <= 2 * LOCAL_SEND_BUFFER, "{size} bytes");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn closing_a_busy_port_resets_no_connected_client() {
        let (answered, broken) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        for _ in 0..10 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let (closing, busy) = (CancellationToken::new(), Arc::new(AtomicBool::new(false)));
            let clients: Vec<_> = (0..4)
                .map(|_| {
                    let (answered, broken, busy) = (Arc::clone(&answered), Arc::clone(&broken), Arc::clone(&busy));
                    tokio::spawn(async move {
                        while let Ok(mut stream) = TcpStream::connect(address).await {
                            let sent = stream.write_all(b"?").await.is_ok();
                            let received = sent && stream.read_exact(&mut [0]).await.is_ok();
                            let count = if received { &answered } else { &broken };
                            count.fetch_add(1, Ordering::Relaxed);
                            busy.store(true, Ordering::Relaxed);
                        }
                    })
                })
                .collect();
            let mut incoming = std::pin::pin!(tcp_incoming(listener, closing.clone()));
            while let Some(accepted) = incoming.next().await {
                let mut io = accepted.unwrap().io;
                io.read_exact(&mut [0]).await.unwrap();
                io.write_all(b"!").await.unwrap();
                if busy.load(Ordering::Relaxed) {
                    closing.cancel();
                }
            }
            for client in clients {
                client.await.unwrap();
            }
        }
        assert!(answered.load(Ordering::Relaxed) > 0);
        assert_eq!(broken.load(Ordering::Relaxed), 0, "clients were reset after they had connected");
    }
}
