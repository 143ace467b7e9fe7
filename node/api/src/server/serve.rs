//! Serves HTTP/1.1 and HTTP/2 on a port until it is stopped, and then finishes the requests in progress. `sendfile`
//! sends the files of responses.

pub(crate) mod sendfile;

use crate::server::activity::{ConnectionActivity, ConnectionTimeouts, TimeoutReason};
use crate::server::connection_traffic::ConnectionTraffic;
use crate::server::connections::Connections;
use crate::server::deferred::poll_then_finish;
use crate::server::incoming::{AcceptedConnection, ConnectionIo};
use crate::server::linger::{LingerLimits, LingeringClose, RequestBody};
use crate::server::service::PortService;
use crate::server::stall::WriteDeadline;
use axum::body::Body;
use futures::future::{BoxFuture, Either};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use sendfile::SendfileIo;
use std::convert::Infallible;
use std::future::{Ready, poll_fn, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Pause after a connection could not be accepted, for example because of too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time in which a client that connected just before the port closed has to send its request.
const LAST_REQUESTS: Duration = Duration::from_secs(1);
/// Time in which a new client has to send its first request while other clients wait for its slot.
const FIRST_REQUEST: Duration = Duration::from_secs(1);
/// Interval at which a server that stops checks whether its connections advance.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Window of one HTTP/2 stream, in bytes: the data that a client may send ahead.
const STREAM_WINDOW: u32 = 2 << 20;
/// Window of all streams of an HTTP/2 connection, in bytes.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// Concurrent streams on one HTTP/2 connection.
const STREAMS: u32 = 128;
/// Largest header list of an HTTP/2 request, in bytes. 1,024 ranges of a large layer take 24 KiB, and Go clients refuse
/// to send more than the server announces.
const HEADER_LIST: u32 = 64 << 10;
/// Buffer of an HTTP/1 connection, in bytes: the most of a response that waits for the socket, and the most of a
/// request that one read returns. hyper accepts another chunk of 256 KiB while less than this waits, so a stalled download
/// holds two chunks. A larger buffer would hold three.
const BUFFER: usize = 256 << 10;

/// Limits of the connections of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServeLimits {
    /// Concurrent connections. For a new one beyond this limit, the longest idle ones are closed.
    pub connections: usize,
    /// Time after which an idle connection is closed.
    pub idle_timeout: Duration,
    /// Time in which a client has to send the head of a request, from its first byte.
    pub header_timeout: Duration,
    /// Time after which a connection is closed if the client does not read the response.
    pub stall_timeout: Duration,
    /// Time without progress on any connection after which a server with a closed port closes them all.
    pub drain: Duration,
}

/// Takes a server out of service in two steps.
#[derive(Clone, Debug, Default)]
pub struct ServerStop {
    /// The server continues to serve, but asks each client to use another connection after its current request.
    pub leaving: CancellationToken,
    /// The server closes the port and finishes the requests in progress.
    pub closing: CancellationToken,
}

/// Remote address of a connection, as an extension of each of its requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteAddress(pub(crate) SocketAddr);

/// Names in the verified certificate of a client, as an extension of each of its requests. A client without a
/// certificate has no such extension.
#[derive(Clone, Debug)]
pub(crate) struct ClientNames(pub(crate) Arc<[String]>);

/// A connection with any byte stream. With a type parameter, hyper would be compiled for each kind of stream.
type AnyConnection = AcceptedConnection<Box<dyn ConnectionIo>>;

type BegunResponse = Either<Ready<Response<Body>>, BoxFuture<'static, Response<Body>>>;

struct HttpServer {
    service: Arc<dyn PortService>,
    builder: Builder<TokioExecutor>,
    timeouts: ConnectionTimeouts,
    connections: Arc<Connections>,
    linger: LingerLimits,
    stop: ServerStop,
}

/// Serves until `stop.closing` is cancelled. Then it accepts the clients that have already connected, lets requests in
/// progress continue while they advance, and closes the remaining connections. Returns the number of these.
pub fn serve<'s, Io: ConnectionIo>(
    incoming: impl Stream<Item = io::Result<AcceptedConnection<Io>>> + Send + 's,
    service: impl PortService,
    limits: ServeLimits,
    stop: ServerStop,
) -> BoxFuture<'s, usize> {
    let incoming = incoming.map(|accepted| accepted.map(AcceptedConnection::boxed)).boxed();
    serve_any(incoming, Arc::new(service), limits, stop)
}

/// Not an `async fn`: each crate that awaits one compiles its body again, here with the handlers of all requests.
fn serve_any(
    incoming: BoxStream<'_, io::Result<AnyConnection>>,
    service: Arc<dyn PortService>,
    limits: ServeLimits,
    stop: ServerStop,
) -> BoxFuture<'_, usize> {
    Box::pin(serve_until_closed(incoming, service, limits, stop))
}

async fn serve_until_closed(
    incoming: BoxStream<'_, io::Result<AnyConnection>>,
    service: Arc<dyn PortService>,
    limits: ServeLimits,
    stop: ServerStop,
) -> usize {
    let timeouts =
        ConnectionTimeouts { idle: limits.idle_timeout, head: limits.header_timeout, stall: limits.stall_timeout };
    let server = Arc::new(HttpServer {
        service,
        builder: builder(limits),
        timeouts,
        connections: Connections::new(limits.connections),
        linger: LingerLimits::default(),
        stop: stop.clone(),
    });
    let mut tasks = JoinSet::new();
    let closed = async {
        stop.closing.cancelled().await;
        tokio::time::sleep(LAST_REQUESTS).await;
    };
    // So that the silence of a client counts from the beginning of the stop.
    let samples = async {
        stop.leaving.cancelled().await;
        loop {
            server.connections.sample_progress();
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    };
    tokio::select! {
        () = samples => {}
        () = accept(incoming, &server, &mut tasks) => {}
        // A handshake that does not end must not delay the stop.
        () = closed => {}
    }
    // The stream of connections may also end on its own.
    stop.closing.cancel();
    drain(tasks, &server.connections, limits.drain).await
}

async fn accept(
    mut incoming: BoxStream<'_, io::Result<AnyConnection>>,
    server: &Arc<HttpServer>,
    tasks: &mut JoinSet<()>,
) {
    loop {
        tokio::select! {
            Some(_) = tasks.join_next() => {}
            next = incoming.next() => match next {
                Some(Ok(accepted)) => {
                    let slot = server.connections.slot().await;
                    tasks.spawn(connection(Arc::clone(server), accepted, slot));
                }
                Some(Err(error)) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
                None => return,
            },
        }
    }
}

/// Waits for the connections to end, while any of them advances. Then closes the remaining ones and returns their
/// number.
async fn drain(mut tasks: JoinSet<()>, connections: &Connections, max_silence: Duration) -> usize {
    loop {
        let all_ended = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(PROGRESS_INTERVAL, all_ended).await.is_ok() {
            return 0;
        }
        if connections.sample_progress().is_some_and(|at| at.elapsed() >= max_silence) {
            break;
        }
    }
    let cut = tasks.len();
    tracing::warn!(connections = cut, "closed connections with requests in flight at the end of the drain");
    tasks.shutdown().await;
    cut
}

fn builder(limits: ServeLimits) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        // This timeout would also apply to idle connections. `ConnectionActivity` limits the time for a head instead.
        .header_read_timeout(None)
        .max_buf_size(BUFFER)
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEADER_LIST)
        .keep_alive_interval(Some(limits.header_timeout));
    builder
}

impl HttpServer {
    /// Begins to handle a request. Most reads need not wait for anything, and are complete on return. Their request is
    /// then dropped before hyper reads from the connection again, which would otherwise need a new buffer.
    fn begin(&self, request: Request<RequestBody<Incoming>>) -> (Version, BegunResponse) {
        let version = request.version();
        // Over HTTP/2, each request has a task, so that one connection can use several cores.
        let is_quick = version < Version::HTTP_2 && request.method().is_safe();
        let mut response = self.service.answer(request.map(Body::new));
        let complete = if is_quick { response.as_mut().now_or_never() } else { None };
        (version, complete.map_or(Either::Right(response), |complete| Either::Left(ready(complete))))
    }

    /// Finishes one request. The client has to use another connection for its next one if this node leaves, or, over
    /// HTTP/1, if the request failed before its body was read: the client need not send the rest (RFC 9110, section
    /// 10.1.1).
    async fn answer(
        &self,
        (version, response): (Version, BegunResponse),
        activity: &ConnectionActivity,
        traffic: &ConnectionTraffic,
    ) -> Response<Body> {
        let mut response = response.await;

        // A load balancer that passes connections through can move a push only at its next connection.
        let needs_cluster =
            matches!(response.status(), StatusCode::CREATED | StatusCode::ACCEPTED | StatusCode::SERVICE_UNAVAILABLE);
        let leaving = self.stop.leaving.is_cancelled() || needs_cluster && self.service.is_stale();
        if version >= Version::HTTP_2 {
            if leaving {
                activity.dismiss();
            }
        } else if leaving || !response.status().is_success() && traffic.expects_more() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Waits for a timeout. Returns `None` if the connection should begin to end before that.
    async fn interruption(
        &self,
        activity: &ConnectionActivity,
        is_ending: bool,
        timeouts: ConnectionTimeouts,
    ) -> Option<TimeoutReason> {
        tokio::select! {
            biased;
            () = self.ending(activity), if !is_ending => None,
            why = activity.overdue(timeouts) => Some(why),
        }
    }

    /// Returns once the connection should end after the requests in progress.
    async fn ending(&self, activity: &ConnectionActivity) {
        tokio::select! {
            // The first request may have arrived, although this node has not read it yet. To close the connection would
            // reset the client, which does not repeat a request on a new connection.
            () = activity.dismissed() => activity.first_request(FIRST_REQUEST.saturating_sub(activity.age())).await,
            () = self.stop.closing.cancelled() => activity.first_request(LAST_REQUESTS).await,
        }
    }
}

async fn connection(server: Arc<HttpServer>, accepted: AnyConnection, slot: OwnedSemaphorePermit) {
    let traffic = Arc::new(ConnectionTraffic::default());
    let io = SendfileIo::new(accepted.io);
    let files = io.lane();
    let io = WriteDeadline::new(io, server.timeouts.stall, Arc::clone(&traffic));
    let io = LingeringClose::new(io, Arc::clone(&traffic), server.linger.clone());
    // Without vectored writes, hyper copies the bodies.
    let files = files.filter(|_| io.is_write_vectored());
    let activity = ConnectionActivity::new(Arc::clone(&traffic));
    let _open = server.connections.add(Arc::clone(&activity), slot);
    let names = Some(accepted.names).filter(|names| !names.is_empty()).map(ClientNames);
    let service = service_fn(|mut request: Request<Incoming>| {
        let (server, activity, traffic) = (Arc::clone(&server), Arc::clone(&activity), Arc::clone(&traffic));
        let active_request = activity.begin(request.version());
        request.extensions_mut().insert(RemoteAddress(accepted.peer));
        if let Some(names) = &names {
            request.extensions_mut().insert(names.clone());
        }
        // HTTP/2 divides bodies into frames and mixes those of several responses.
        if let Some(files) = files.as_ref().filter(|_| request.version() < Version::HTTP_2) {
            request.extensions_mut().insert(files.clone());
        }
        let begun = server.begin(request.map(|body| RequestBody::new(body, Arc::clone(&traffic))));
        async move { Ok::<_, Infallible>(active_request.follow(server.answer(begun, &activity, &traffic).await)) }
    });
    let mut connection = std::pin::pin!(server.builder.serve_connection(TokioIo::new(io), service));
    let (mut ending, mut timeouts) = (false, server.timeouts);
    let ended = loop {
        // Polled only after its own wake-ups, not with each request.
        let mut interruption = FuturesUnordered::from_iter([server.interruption(&activity, ending, timeouts)]);
        tokio::select! {
            // A request that has arrived is read before the connection may end.
            biased;
            ended = poll_fn(|cx| poll_then_finish(|| connection.as_mut().poll(cx))) => break ended,
            why = interruption.select_next_some() => {
                if let Some(why) = why.filter(|why| ending || *why == TimeoutReason::Head) {
                    tracing::debug!(?why, "connection closed after a timeout");
                    return;
                }
            }
        }
        // Connections end gracefully, because the last response may still be in transmission. Over HTTP/2, a new
        // request may also cross the GOAWAY frame, and an upload may run beside a response that the client does not
        // read.
        ending = true;
        timeouts = activity.end(timeouts);
        connection.as_mut().graceful_shutdown();
    };
    // A client that disconnects early is not an error of this node. The log line of the request records it.
    if let Err(error) = ended {
        tracing::debug!(%error, "connection ended with an error");
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Body, BoxFuture, FIRST_REQUEST, PortService, Request, Response, ServeLimits, ServerStop, StatusCode, ready,
        serve,
    };
    use crate::server::deferred::defer;
    use crate::server::incoming::AcceptedConnection;
    use axum::Router;
    use futures::{FutureExt, StreamExt, stream};
    use parking_lot::Mutex;
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::time::{Duration, Instant};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::oneshot;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const ONE_CONNECTION: ServeLimits = ServeLimits {
        connections: 1,
        idle_timeout: TIMEOUT,
        header_timeout: TIMEOUT,
        stall_timeout: TIMEOUT,
        drain: TIMEOUT,
    };
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n";

    fn accepted(io: DuplexStream) -> AcceptedConnection<DuplexStream> {
        AcceptedConnection { io, peer: SocketAddr::from(([127, 0, 0, 1], 1)), names: Arc::default() }
    }

    #[tokio::test]
    async fn the_client_has_its_response_before_deferred_work_runs() {
        let (mut client, server) = duplex(1024);
        client.write_all(REQUEST).await.unwrap();
        let (sender, received) = oneshot::channel();
        let read_without_waiting = move || {
            let mut response = Vec::with_capacity(1024);
            client.read_buf(&mut response).now_or_never();
            sender.send(response).unwrap();
        };
        let work = Arc::new(Mutex::new(Some(read_without_waiting)));
        let router = Router::new().fallback(async move || {
            defer(work.lock().take().unwrap());
            "the body"
        });
        let incoming = stream::iter([Ok(accepted(server))]).chain(stream::pending());
        let response = tokio::select! {
            _ = serve(incoming, router, ONE_CONNECTION, ServerStop::default()) => panic!("the server has stopped"),
            response = tokio::time::timeout(TIMEOUT, received) => response.unwrap().unwrap(),
        };
        assert!(response.ends_with(b"the body"), "{}", response.escape_ascii());
    }

    /// Answers each request with this status.
    struct StaleNode(StatusCode);

    impl PortService for StaleNode {
        fn answer(&self, _: Request<Body>) -> BoxFuture<'static, Response<Body>> {
            ready(Response::builder().status(self.0).body(Body::empty()).unwrap()).boxed()
        }

        fn is_stale(&self) -> bool {
            true
        }
    }

    #[tokio::test]
    async fn a_stale_node_ends_the_connection_of_a_push_but_not_that_of_a_pull() {
        for (status, is_closed) in [(StatusCode::CREATED, true), (StatusCode::OK, false)] {
            let (mut client, server) = duplex(1024);
            client.write_all(b"GET / HTTP/1.1\r\nHost: registry\r\n\r\n").await.unwrap();
            let incoming = stream::iter([Ok(accepted(server))]).chain(stream::pending());

            let mut response = Vec::with_capacity(1024);
            tokio::select! {
                _ = serve(incoming, StaleNode(status), ONE_CONNECTION, ServerStop::default()) => panic!("the server has stopped"),
                read = client.read_buf(&mut response) => read.unwrap(),
            };
            assert_eq!(String::from_utf8_lossy(&response).contains("connection: close"), is_closed, "{status}");
        }
    }

    #[tokio::test]
    async fn a_full_server_gives_new_clients_time_for_their_first_request() {
        let ((mut silent, first), (mut waiting, second)) = (duplex(1024), duplex(1024));
        waiting.write_all(REQUEST).await.unwrap();
        let incoming = stream::iter([first, second].map(|io| Ok(accepted(io))));
        let began = Instant::now();
        let clients = async {
            silent.read_to_end(&mut Vec::new()).await.unwrap();
            let waited = began.elapsed();
            assert!(waited >= FIRST_REQUEST, "closed after {waited:?}");
            let mut response = Vec::new();
            waiting.read_to_end(&mut response).await.unwrap();
            assert!(response.starts_with(b"HTTP/1.1 404 "), "{}", response.escape_ascii());
        };
        let serving = serve(incoming, Router::new(), ONE_CONNECTION, ServerStop::default());
        let (cut, ()) = tokio::join!(serving, clients);
        assert_eq!(cut, 0);
    }
}
