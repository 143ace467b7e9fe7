//! Connections to one peer: one for each class, and several for bulk data. They are opened on first use, and again
//! after they break. They close after `peer.idle_timeout_ms` without a call.

use crate::config::PeerConfig;
use crate::identity::LocalIdentity;
use crate::io::{Connector, PeerConnection};
use crate::message::ConnectionClass;
use crate::rejection_log::Throttle;
use crate::response_timeout::ReceivedBytes;
use crate::stub::{CallContext, CallTarget, Stub};
use crate::telemetry;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_trust::CertifiedNode;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// The largest window of HTTP/2.
const LARGEST_WINDOW: u32 = (1 << 31) - 1;

/// Interval at which the log repeats why TLS handshakes with a peer fail.
const TLS_LOG_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct PeerLink {
    pub(crate) target: Arc<CallTarget>,
    connector: Arc<dyn Connector>,
    shared: Arc<CallContext>,
    raft: PreparedConnection,
    heartbeat: PreparedConnection,
    control: PreparedConnection,
    blobs: Mutex<Arc<BlobConnections>>,
    next_bulk: AtomicUsize,
    next_paced: AtomicUsize,
    pub(crate) blob_bytes: ReceivedBytes,
}

/// The connections for new calls that carry blobs.
struct BlobConnections {
    bulk: Vec<PreparedConnection>,
    paced: Vec<PreparedConnection>,
    /// Number of connections for pings that had ended before these were created.
    control_ends: u64,
}

impl BlobConnections {
    fn new(config: &PeerConfig, control_ends: u64) -> Arc<Self> {
        let unopened = || (0..config.bulk_connections.max(1)).map(|_| PreparedConnection::default()).collect();
        Arc::new(Self { bulk: unopened(), paced: unopened(), control_ends })
    }
}

/// A connection that can be opened before it is needed, so that no call has to wait for the round trips of a new one.
#[derive(Default)]
struct PreparedConnection {
    current: Mutex<Option<UsedChannel>>,
    /// The call that opens the connection.
    opening: Mutex<Option<BoxFuture<'static, ()>>>,
}

struct UsedChannel {
    channel: Channel,
    state: Arc<ConnectionState>,
    used: Instant,
}

impl PreparedConnection {
    fn is_open(&self) -> bool {
        self.current.lock().as_ref().is_some_and(|current| current.state.is_open.load(Ordering::Acquire))
    }

    fn ends(&self) -> u64 {
        self.current.lock().as_ref().map_or(0, |current| current.state.ends.load(Ordering::Acquire))
    }

    /// Opens the connection with a `call` if it is not open. It does not wait itself: a pending call is kept, and
    /// polled again the next time.
    fn open(&self, stub: Stub, call: impl FnOnce(Stub) -> BoxFuture<'static, ()>) {
        let mut opening = self.opening.lock();
        if opening.is_none() && !self.is_open() {
            *opening = Some(call(stub));
        }
        if let Some(call) = opening.as_mut()
            && call.now_or_never().is_some()
        {
            *opening = None;
        }
    }

    /// Running calls keep the connection until they end.
    fn close_if_idle(&self, limit: Duration) {
        let is_closed = self.current.lock().take_if(|current| current.used.elapsed() >= limit).is_some();
        if is_closed {
            *self.opening.lock() = None;
        }
    }
}

/// The state of a channel, which opens one connection after the other.
#[derive(Default)]
struct ConnectionState {
    is_open: AtomicBool,
    /// Number of connections that have ended.
    ends: AtomicU64,
}

/// Marks a connection as open until it is dropped.
struct ConnectedGuard(Arc<ConnectionState>);

impl ConnectedGuard {
    fn new(state: &Arc<ConnectionState>) -> Self {
        state.is_open.store(true, Ordering::Release);
        telemetry::connections().increment(1);
        Self(Arc::clone(state))
    }
}

impl Drop for ConnectedGuard {
    fn drop(&mut self) {
        self.0.is_open.store(false, Ordering::Release);
        self.0.ends.fetch_add(1, Ordering::Release);
        telemetry::connections().decrement(1);
    }
}

impl PeerLink {
    pub(crate) fn new(target: Arc<CallTarget>, connector: Arc<dyn Connector>, shared: Arc<CallContext>) -> Self {
        let blobs = Mutex::new(BlobConnections::new(&shared.config, 0));
        Self {
            target,
            connector,
            shared,
            raft: PreparedConnection::default(),
            heartbeat: PreparedConnection::default(),
            control: PreparedConnection::default(),
            blobs,
            next_bulk: AtomicUsize::new(0),
            next_paced: AtomicUsize::new(0),
            blob_bytes: ReceivedBytes::default(),
        }
    }

    /// `open` makes a call that only opens a connection.
    pub(crate) fn stub(&self, class: ConnectionClass, open: impl Fn(Stub) -> BoxFuture<'static, ()>) -> Stub {
        let next = |counter: &AtomicUsize| counter.fetch_add(1, Ordering::Relaxed);
        let among = |all: &[PreparedConnection], number: usize| self.stub_over(class, &all[number % all.len()]);
        match class {
            ConnectionClass::Raft => self.stub_over(class, &self.raft),
            ConnectionClass::Heartbeat => self.stub_over(class, &self.heartbeat),
            ConnectionClass::Control => self.stub_over(class, &self.control),
            ConnectionClass::Bulk => self.bulk_stub(open),
            ConnectionClass::Pinned(number) => among(&self.blob_connections().bulk, number),
            ConnectionClass::Paced => among(&self.blob_connections().paced, next(&self.next_paced)),
        }
    }

    fn stub_over(&self, class: ConnectionClass, connection: &PreparedConnection) -> Stub {
        let make = || {
            let dialer = Dialer::new(&self.shared.config, class, &self.target.address, &self.connector);
            let expected = Some((Arc::clone(&self.shared.local), self.target.node));
            let state = Arc::default();
            let received = class.carries_blobs().then(|| self.blob_bytes.clone());
            let dialer = Dialer { expected, state: Some(Arc::clone(&state)), received, ..dialer };
            let channel = channel(&self.shared.config, class, dialer);
            UsedChannel { channel, state, used: Instant::now() }
        };
        let mut current = connection.current.lock();
        let current = current.get_or_insert_with(make);
        current.used = Instant::now();
        let channel = current.channel.clone();
        Stub { channel, target: Some(Arc::clone(&self.target)), shared: Arc::clone(&self.shared) }
    }

    /// Replaces the connections for blobs after the one for pings has broken. With their longer timeout they outlive a
    /// partition, but TCP retransmits ever more rarely, and so they stay silent for seconds after it. Each of the old
    /// ones closes after its running calls.
    fn blob_connections(&self) -> Arc<BlobConnections> {
        let mut blobs = self.blobs.lock();
        let control_ends = self.control.ends();
        if blobs.control_ends != control_ends {
            *blobs = BlobConnections::new(&self.shared.config, control_ends);
        }
        Arc::clone(&blobs)
    }

    /// The connection whose turn it is, or the first one while only that is open. So no call waits for a handshake
    /// that it can avoid. The others open meanwhile, each with a `call`.
    fn bulk_stub(&self, call: impl Fn(Stub) -> BoxFuture<'static, ()>) -> Stub {
        let all = &self.blob_connections().bulk;
        let next = &all[self.next_bulk.fetch_add(1, Ordering::Relaxed) % all.len()];
        let stub = self.stub_over(ConnectionClass::Bulk, next);
        if next.is_open() || !all[0].is_open() {
            return stub;
        }
        next.open(stub, call);
        self.stub_over(ConnectionClass::Bulk, &all[0])
    }

    /// Keeps the first connection for bulk data open.
    pub(crate) fn open_bulk_connection(&self, call: impl Fn(Stub) -> BoxFuture<'static, ()>) {
        let first = &self.blob_connections().bulk[0];
        first.open(self.stub_over(ConnectionClass::Bulk, first), call);
    }

    pub(crate) fn close_idle(&self) {
        let blobs = self.blob_connections();
        for connection in
            [&self.raft, &self.heartbeat, &self.control].into_iter().chain(&blobs.bulk).chain(&blobs.paced)
        {
            connection.close_if_idle(Duration::from_millis(self.shared.config.idle_timeout_ms));
        }
    }

    /// Opens the missing connections for Raft messages, each with a `call`.
    pub(crate) fn open_raft_connections(&self, call: impl Fn(Stub) -> BoxFuture<'static, ()>) {
        for (class, connection) in [(ConnectionClass::Raft, &self.raft), (ConnectionClass::Heartbeat, &self.heartbeat)]
        {
            connection.open(self.stub_over(class, connection), &call);
        }
    }
}

/// Returns a channel to any node that responds at an address.
pub(crate) fn lazy_channel(
    config: &PeerConfig,
    class: ConnectionClass,
    address: &str,
    connector: &Arc<dyn Connector>,
) -> Channel {
    channel(config, class, Dialer::new(config, class, address, connector))
}

fn channel(config: &PeerConfig, class: ConnectionClass, dialer: Dialer) -> Channel {
    let keepalive = if class.carries_blobs() { config.bulk_keepalive_timeout_ms } else { config.keepalive_timeout_ms };
    // The crate above limits the number of slow readers, and each of them can only fill the window of its stream. So
    // the window of the connection is as large as possible: slow readers must not use up the window of others.
    let window = if class == ConnectionClass::Paced { LARGEST_WINDOW } else { config.connection_window_bytes };
    let endpoint = Endpoint::from_static("http://peer")
        .initial_stream_window_size(config.stream_window_bytes)
        .initial_connection_window_size(window)
        .max_frame_size(frame_bytes(config))
        .http2_keep_alive_interval(config.keepalive_interval())
        .keep_alive_timeout(Duration::from_millis(keepalive))
        .keep_alive_while_idle(true);
    let dialer = Arc::new(dialer);
    endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let dialer = Arc::clone(&dialer);
        dialer.dial()
    }))
}

/// Returns a frame size that fits a whole chunk, within the limits of HTTP/2.
pub(crate) fn frame_bytes(config: &PeerConfig) -> u32 {
    let wanted = u32::try_from(config.chunk_bytes.saturating_add(1_024)).unwrap_or(u32::MAX);
    wanted.clamp(16_384, (1 << 24) - 1)
}

struct Dialer {
    address: String,
    /// The node that has to respond, in the cluster of this identity; `None` for any.
    expected: Option<(Arc<LocalIdentity>, NodeId)>,
    connector: Arc<dyn Connector>,
    timeout: Duration,
    backoff: Mutex<ConnectBackoff>,
    state: Option<Arc<ConnectionState>>,
    received: Option<ReceivedBytes>,
    /// Only the connection for pings logs failed handshakes, on behalf of all connections.
    log: Option<Throttle<String>>,
}

impl Dialer {
    fn new(config: &PeerConfig, class: ConnectionClass, address: &str, connector: &Arc<dyn Connector>) -> Self {
        Self {
            address: address.to_owned(),
            expected: None,
            connector: Arc::clone(connector),
            timeout: config.connect_timeout(),
            backoff: Mutex::new(ConnectBackoff::new(config)),
            state: None,
            received: None,
            log: (class == ConnectionClass::Control).then(|| Throttle::new(TLS_LOG_INTERVAL)),
        }
    }

    /// Returns the node that the certificate at the address may name.
    fn expected_node(&self) -> Option<CertifiedNode> {
        let (local, node) = self.expected.as_ref()?;
        // Calls to members begin only once the identity is known.
        let cluster_id = local.get()?.cluster_id.clone();
        Some(CertifiedNode { cluster_id, node: node.0 })
    }

    fn dial(self: Arc<Self>) -> BoxFuture<'static, io::Result<TokioIo<Box<dyn crate::io::IoStream>>>> {
        Box::pin(async move {
            self.backoff
                .lock()
                .begin(Instant::now())
                .map_err(|last| io::Error::new(io::ErrorKind::NotConnected, last))?;
            let connecting = self.connector.connect(self.address.clone(), self.expected_node());
            let result = match timeout(self.timeout, connecting).await {
                Ok(result) => result,
                Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "connection timed out")),
            };
            let result = result.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.address)));
            self.backoff.lock().end(Instant::now(), result.as_ref().err());
            if let Err(error) = &result {
                self.log_error(error);
            }
            Ok(TokioIo::new(match (result?, &self.state) {
                (io, Some(state)) => {
                    let connection = PeerConnection::new(io, self.address.as_str()).counted_in(self.received.clone());
                    Box::new(connection.with_guard(ConnectedGuard::new(state)))
                }
                (io, None) => io,
            }))
        })
    }

    /// Logs failed TLS handshakes. Peers that cannot be reached are reported by the pings.
    fn log_error(&self, error: &io::Error) {
        let is_tls = error.kind() == io::ErrorKind::InvalidData;
        if is_tls && self.log.as_ref().is_some_and(|log| log.allow(error.to_string())) {
            tracing::error!(%error, "a TLS handshake with a peer failed");
        }
    }
}

/// Limits the rate of connection attempts. The first one after a quiet time starts immediately, so that a restarted
/// peer is soon reachable. Attempts in quick succession have a pause between them, which doubles whether they failed or
/// the connection broke soon after (as with a certificate that the other side rejects).
#[derive(Debug)]
struct ConnectBackoff {
    min: Duration,
    max: Duration,
    streak: u32,
    last: Option<(Instant, String)>,
}

impl ConnectBackoff {
    fn new(config: &PeerConfig) -> Self {
        let min = Duration::from_millis(config.reconnect_min_ms);
        Self { min, max: Duration::from_millis(config.reconnect_max_ms).max(min), streak: 0, last: None }
    }

    fn pause(&self) -> Duration {
        self.min.saturating_mul(1 << self.streak.min(16)).min(self.max)
    }

    /// Allows an attempt now, or returns the result of the last one.
    fn begin(&mut self, now: Instant) -> Result<(), String> {
        let Some((ended, outcome)) = &self.last else { return Ok(()) };
        let since = now.duration_since(*ended);
        if since < self.pause() {
            return Err(outcome.clone());
        }
        self.streak = if since > self.max * 2 { 0 } else { self.streak.saturating_add(1) };
        Ok(())
    }

    fn end(&mut self, now: Instant, error: Option<&io::Error>) {
        let outcome = error.map_or_else(|| "the last connection failed immediately".to_owned(), ToString::to_string);
        self.last = Some((now, outcome));
    }
}

#[cfg(test)]
mod tests {
    use super::ConnectBackoff;
    use crate::config::PeerConfig;
    use std::io;
    use std::time::Duration;
    use tokio::time::Instant;

    #[test]
    fn repeated_connection_attempts_are_delayed_and_the_first_is_not() {
        let mut backoff = ConnectBackoff::new(&PeerConfig::default());
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let down = io::Error::other("down");
        // (time in milliseconds, whether an attempt may start). Each attempt fails immediately.
        let cases = [(0, true), (10, false), (50, true), (100, false), (150, true), (300, false), (350, true)];
        for (ms, want) in cases {
            assert_eq!(backoff.begin(at(ms)).is_ok(), want, "at {ms} ms");
            if want {
                backoff.end(at(ms), Some(&down));
            }
        }
        // The pause has an upper limit.
        let mut now = 350;
        for _ in 0..20 {
            now += 500;
            assert_eq!(backoff.begin(at(now)), Ok(()));
            backoff.end(at(now), Some(&down));
        }
        assert_eq!(backoff.begin(at(now + 1)), Err("down".to_owned()));
        // After a connection that lasted, the next attempt starts immediately.
        now += 2_000;
        assert_eq!(backoff.begin(at(now)), Ok(()));
        backoff.end(at(now), None);
        assert_eq!(backoff.begin(at(now + 60)), Ok(()));
    }
}
