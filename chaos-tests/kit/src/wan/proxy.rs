//! Injects faults into TCP streams, for machines without root: a proxy in front of one address, one for each link.
//!
//! A stream cannot lose or reorder packets. The remaining faults are delay, limited bandwidth, stalls (the proxy
//! accepts bytes and holds them back), and cuts (connections break, and new ones are closed immediately). A change
//! applies from the next block on.

use super::link::Link;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

/// Size of a block: small enough for a smooth stream at 10 Mbit/s, large enough for a gigabit.
const BLOCK: usize = 64 * 1024;

/// Maximum number of bytes in transit per connection and direction: half a second of a gigabit.
const MAX_IN_TRANSIT: usize = 64 << 20;

/// Maximum delay that a stream may catch up on. Timers have a resolution of milliseconds, and fire late on a busy
/// machine.
const CATCH_UP: Duration = Duration::from_millis(50);

/// Maximum number of connections of a proxy. Others wait in the queue of the listener.
const MAX_CONNECTIONS: usize = 256;

/// The faults of a proxy, the same in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Faults {
    /// One-way delay. A new connection takes one more round trip.
    pub delay: Duration,
    /// Bandwidth in bits per second for each connection and direction. 0: unlimited.
    pub rate: u64,
    /// Breaks connections and closes new ones.
    pub cut: bool,
    /// Accepts bytes, but holds them back until the end of the stall.
    pub stall: bool,
}

impl From<Link> for Faults {
    /// The faults of a link that a stream can show. A loss of all packets is a stall.
    fn from(link: Link) -> Self {
        Self { delay: link.delay, rate: link.rate, cut: link.cut, stall: link.loss >= 1.0 }
    }
}

/// A running proxy. Dropping it breaks its connections.
pub struct Proxy {
    address: SocketAddr,
    faults: watch::Sender<Faults>,
    target: watch::Sender<SocketAddr>,
    forwarded: Arc<AtomicU64>,
    accepting: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy for `target` on a free port of the loopback interface.
    ///
    /// # Errors
    /// When no port can be bound.
    pub async fn start(target: SocketAddr, faults: Faults) -> io::Result<Self> {
        Self::bind(SocketAddr::from(([127, 0, 0, 1], 0)), target, faults).await
    }

    /// Starts a proxy for `target` on this address.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn bind(listen: SocketAddr, target: SocketAddr, faults: Faults) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let (faults, changes) = watch::channel(faults);
        let (target, forwarded) = (watch::Sender::new(target), Arc::default());
        let accepting = tokio::spawn(accept(listener, target.subscribe(), changes, Arc::clone(&forwarded)));
        Ok(Self { address, faults, target, forwarded, accepting })
    }

    /// Address of the proxy.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Changes the faults from the next block on.
    pub fn set(&self, faults: Faults) {
        self.faults.send_replace(faults);
    }

    /// Leads new connections to another server.
    pub fn redirect(&self, target: SocketAddr) {
        self.target.send_replace(target);
    }

    /// The number of bytes that it has forwarded, in both directions.
    #[must_use]
    pub fn forwarded(&self) -> u64 {
        self.forwarded.load(Ordering::Relaxed)
    }

    /// The current faults.
    #[must_use]
    pub fn faults(&self) -> Faults {
        *self.faults.borrow()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // This task owns the tasks of all connections, which end with it.
        self.accepting.abort();
    }
}

async fn accept(
    listener: TcpListener,
    target: watch::Receiver<SocketAddr>,
    faults: watch::Receiver<Faults>,
    count: Arc<AtomicU64>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_ended) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                let Ok((client, _)) = accepted else { continue };
                if !faults.borrow().cut {
                    connections.spawn(connection(client, *target.borrow(), faults.clone(), Arc::clone(&count)));
                }
            }
        }
    }
}

/// Forwards a connection until both directions have ended, one has failed, or the link is cut.
async fn connection(client: TcpStream, target: SocketAddr, mut faults: watch::Receiver<Faults>, count: Arc<AtomicU64>) {
    let opening = faults.borrow().delay * 2;
    tokio::time::sleep(opening).await;
    let Ok(server) = TcpStream::connect(target).await else { return };
    if client.set_nodelay(true).and_then(|()| server.set_nodelay(true)).is_err() {
        return;
    }
    let (client_read, client_write) = client.into_split();
    let (server_read, server_write) = server.into_split();
    let (there, back) = (faults.clone(), faults.clone());
    tokio::select! {
        _ended = async { tokio::try_join!(forward(client_read, server_write, there, &count), forward(server_read, client_write, back, &count)) } => {}
        _cut = faults.wait_for(|faults| faults.cut) => {}
    }
}

struct Block {
    due: Instant,
    bytes: Vec<u8>,
    _room: tokio::sync::OwnedSemaphorePermit,
}

/// Forwards one direction: a reader assigns the time of arrival to each block, and a writer waits for it.
async fn forward(
    read: OwnedReadHalf,
    write: OwnedWriteHalf,
    faults: watch::Receiver<Faults>,
    count: &AtomicU64,
) -> io::Result<()> {
    // The semaphore limits the number of bytes. The limit of the channel is only reached with blocks of one byte.
    let (sender, receiver) = mpsc::channel(64 * 1024);
    tokio::try_join!(read_blocks(read, sender, faults.clone()), write_blocks(write, receiver, faults, count))
        .map(|_| ())
}

async fn read_blocks(
    mut read: OwnedReadHalf,
    sender: mpsc::Sender<Block>,
    faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    let room = Arc::new(Semaphore::new(MAX_IN_TRANSIT));
    let mut buffer = vec![0; BLOCK];
    let mut free_at = Instant::now();
    loop {
        let length = read.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let permit = Arc::clone(&room).acquire_many_owned(length as u32).await.map_err(io::Error::other)?;
        let Faults { delay, rate, .. } = *faults.borrow();
        free_at = free_at.max(Instant::now() - CATCH_UP);
        if rate > 0 {
            free_at += Duration::from_secs_f64(length as f64 * 8.0 / rate as f64);
        }
        let block = Block { due: free_at.max(Instant::now()) + delay, bytes: buffer[..length].to_vec(), _room: permit };
        if sender.send(block).await.is_err() {
            return Ok(());
        }
        // The limit slows down the sender too, like a full queue on a real link.
        tokio::time::sleep_until(free_at).await;
    }
}

async fn write_blocks(
    mut write: OwnedWriteHalf,
    mut receiver: mpsc::Receiver<Block>,
    mut faults: watch::Receiver<Faults>,
    count: &AtomicU64,
) -> io::Result<()> {
    while let Some(block) = receiver.recv().await {
        tokio::time::sleep_until(block.due).await;
        if faults.wait_for(|faults| !faults.stall).await.is_err() {
            return Ok(());
        }
        write.write_all(&block.bytes).await?;
        count.fetch_add(block.bytes.len() as u64, Ordering::Relaxed);
    }
    write.shutdown().await
}
