//! Files over real connections. Each is a blob of a node, because only a node opens files that can be sent.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{FileBody, FileLane, PIECE_BYTES, SendfileIo, copy_file};
use crate::limits::concurrency::{ConcurrencyLimit, QueuedRequestLimit};
use crate::server::incoming::tcp_incoming;
use crate::server::serve::{ServeLimits, ServerStop, serve};
use crate::server::service::PortService;
use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::header::CONTENT_LENGTH;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use portolan_oci::{ByteRanges, Digest, RepoName};
use portolan_registry::{ChunkHeaders, Registry, WriteOrigin};
use portolan_replication::{DirectContent, SendableFile};
use portolan_testing::plain_http::http_builder;
use portolan_testing::{Cluster, Setup, TIMEOUT};
use rand::{Rng, SeedableRng, rngs::StdRng};
use rustix::fs::{Advice, fadvise};
use std::convert::Infallible;
use std::fs::File;
use std::future::poll_fn;
use std::io::{IoSlice, Read};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Size of the blob: several pieces, and more than a socket buffers.
const SIZE: usize = 3 * PIECE_BYTES + 12_345;
/// Length of the file after it became shorter.
const SHORT: usize = PIECE_BYTES + 10;
/// Time after which the kernel sends a head without the first bytes of its body.
const HEAD_DELAY: Duration = Duration::from_millis(200);

/// Sends ranges of the blob `digest`. The path has the kind of the response and the range, as in `/whole/0-10`.
#[derive(Clone)]
struct FileService {
    registry: Arc<Registry>,
    digest: Digest,
}

impl FileService {
    async fn open(&self, range: &Range<usize>) -> SendableFile {
        let ranges = ByteRanges::parse(&format!("bytes={}-{}", range.start, range.end - 1), 1).unwrap();
        let opened = self.registry.pulls.blob_open(&repo(), &self.digest, ranges.as_ref()).await.unwrap();
        let Some(DirectContent::File(file)) = opened.direct else { panic!("a new file needs no verification") };
        file
    }

    async fn body(&self, lane: FileLane, range: &Range<usize>) -> FileBody {
        let slot = ConcurrencyLimit::new("downloads", 1, &QueuedRequestLimit::new(0)).take().await.unwrap();
        FileBody::new(lane, self.open(range).await, slot)
    }

    async fn respond(self, request: Request<Body>) -> Response<Body> {
        let Some(lane) = request.extensions().get::<FileLane>().cloned() else {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
            return response;
        };
        let path = request.uri().path().to_owned();
        let parts: Vec<&str> = path.trim_start_matches('/').split(['/', '-']).collect();
        let [kind, start, end] = parts[..] else { panic!("unexpected path {path}") };
        let range = start.parse().unwrap()..end.parse().unwrap();
        let body = self.body(lane, &range).await;
        let body = match kind {
            "copied" => Body::new(body.map_frame(|frame| frame.map_data(|mark| Bytes::copy_from_slice(&mark)))),
            "short" => {
                let path = std::fs::read_link(format!("/proc/self/fd/{}", body.file.as_fd().as_raw_fd())).unwrap();
                File::options().write(true).open(path).unwrap().set_len(SHORT as u64).unwrap();
                Body::new(body)
            }
            // After the body has checked its first piece, so that `sendfile` itself meets the gap in that one.
            "evicted" => {
                evict_partly(&body.file);
                Body::new(body)
            }
            _ => Body::new(body),
        };
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(range.len()));
        response
    }
}

impl PortService for FileService {
    fn answer(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        Box::pin(self.clone().respond(request))
    }
}

/// A node with one blob, and a port that serves it.
struct FileServer {
    cluster: Cluster,
    service: FileService,
    address: SocketAddr,
    serving: JoinHandle<usize>,
}

impl FileServer {
    /// Returns the server and the bytes of the blob.
    async fn start() -> (Self, Vec<u8>) {
        let mut bytes = vec![0; SIZE];
        StdRng::seed_from_u64(1).fill_bytes(&mut bytes);
        let cluster = Cluster::start(Setup::default()).await;
        let (registry, digest) = (cluster.registry(1), Digest::sha256_of(&bytes));
        let body = futures::stream::iter([Ok(Bytes::copy_from_slice(&bytes))]).boxed();
        registry.uploads.store_blob(WriteOrigin::Client, &repo(), digest, ChunkHeaders::default(), body).await.unwrap();
        let service = FileService { registry, digest };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limits = ServeLimits {
            connections: 8,
            idle_timeout: TIMEOUT,
            header_timeout: TIMEOUT,
            stall_timeout: TIMEOUT,
            drain: Duration::ZERO,
        };
        let stop = ServerStop::default();
        let incoming = tcp_incoming(listener, stop.closing.clone());
        let serving = tokio::spawn(serve(incoming, service.clone(), limits, stop));
        (Self { cluster, service, address, serving }, bytes)
    }

    async fn stop(self) {
        let Self { cluster, service, serving, .. } = self;
        serving.abort();
        let _ = serving.await;
        drop(service);
        cluster.stop().await;
    }
}

fn repo() -> RepoName {
    "a".parse().unwrap()
}

/// Leaves only the first page of each piece in the page cache. Evicts the whole file first, because the kernel ignores
/// a range that covers only a part of one of its large pages.
fn evict_partly(file: &SendableFile) {
    for advice in [Advice::DontNeed, Advice::Random] {
        fadvise(file, 0, None, advice).unwrap();
    }
    for piece in (0..SIZE as u64).step_by(PIECE_BYTES) {
        file.load(&(piece..piece + 1)).unwrap();
    }
}

/// Sends requests for ranges at the same time, and returns all that the server sends before it closes the connection.
async fn exchange(address: SocketAddr, kind: &str, ranges: &[Range<usize>]) -> Vec<u8> {
    let mut requests = String::new();
    for (index, Range { start, end }) in ranges.iter().enumerate() {
        let connection = if index + 1 == ranges.len() { "close" } else { "keep-alive" };
        requests += &format!("GET /{kind}/{start}-{end} HTTP/1.1\r\nHost: x\r\nConnection: {connection}\r\n\r\n");
    }
    let received = timeout(TIMEOUT, async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(requests.as_bytes()).await.unwrap();
        let mut received = Vec::new();
        // The connection may also end with a reset.
        while stream.read_buf(&mut received).await.unwrap_or(0) > 0 {}
        received
    });
    received.await.unwrap()
}

/// Splits a response behind its head.
fn after_head(response: &[u8]) -> &[u8] {
    let end = response.windows(4).position(|four| four == b"\r\n\r\n").expect("a head");
    assert!(response.starts_with(b"HTTP/1.1 200 OK\r\n"), "{}", response[..end].escape_ascii());
    &response[end + 4..]
}

/// A connection whose server side sends files, and its client.
async fn connected() -> (SendfileIo, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    server.set_nodelay(true).unwrap();
    (SendfileIo::new(Box::new(server)), client)
}

#[tokio::test]
async fn responses_have_the_requested_bytes_in_order() {
    let (server, bytes) = FileServer::start().await;
    let ranges = [
        0..SIZE,
        0..1,
        4095..4097,
        PIECE_BYTES - 1..PIECE_BYTES + 1,
        3..2 * PIECE_BYTES + 7,
        PIECE_BYTES..2 * PIECE_BYTES,
        SIZE - 1..SIZE,
    ];
    let received = exchange(server.address, "whole", &ranges).await;
    let mut rest = received.as_slice();
    for range in ranges {
        let (body, next) = after_head(rest).split_at(range.len());
        assert!(body == &bytes[range.clone()], "wrong bytes for {range:?}");
        rest = next;
    }
    assert!(rest.is_empty(), "{} bytes behind the last response", rest.len());
    // HTTP/2 has frames of its own.
    let http2 = http_builder().http2_prior_knowledge().build().unwrap();
    let response = http2.get(format!("http://{}/whole/0-1", server.address)).send().await.unwrap();
    assert_eq!(response.status().as_u16(), 501);
    server.stop().await;
}

#[tokio::test]
async fn a_partly_evicted_piece_is_loaded_on_another_thread() {
    let (server, _) = FileServer::start().await;
    let deadline = Instant::now() + TIMEOUT;
    // The probe of a missing page starts its read, and finds the page if the thread is preempted until that has ended.
    loop {
        let mut body = server.service.body(FileLane::default(), &(0..SIZE)).await;
        evict_partly(&body.file);
        body.frame().await.unwrap().unwrap();
        if body.loading.is_some() {
            break;
        }
        assert!(Instant::now() < deadline, "the second piece would block the thread of the connection");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_file_that_is_evicted_during_the_response_arrives_whole() {
    let (server, bytes) = FileServer::start().await;
    let received = exchange(server.address, "evicted", std::slice::from_ref(&(1..SIZE))).await;
    assert!(after_head(&received) == &bytes[1..], "wrong or missing bytes");
    server.stop().await;
}

#[tokio::test]
async fn a_file_that_becomes_shorter_cuts_the_response() {
    let (server, bytes) = FileServer::start().await;
    let received = exchange(server.address, "short", &[0..SIZE, 0..1]).await;
    // If the body fails before the first write, hyper drops the head too.
    let body = if received.is_empty() { &[] } else { after_head(&received) };
    assert!(body.len() <= SHORT && bytes.starts_with(body), "{} bytes, of which some are wrong", body.len());
    server.stop().await;
}

#[tokio::test]
async fn a_copied_mark_ends_the_connection_and_is_not_sent() {
    let (server, _) = FileServer::start().await;
    // Heads are ASCII text, and all bytes of marks are not.
    let assert_unsent =
        |received: &[u8], range: &Range<usize>| assert!(received.is_ascii(), "marks sent for {range:?}");
    for range in [0..SIZE, 0..PIECE_BYTES, 7..8] {
        // A layer above hyper copies the marks.
        let received = exchange(server.address, "copied", std::slice::from_ref(&range)).await;
        assert_unsent(&received, &range);
        // hyper copies them.
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving = async {
            let io = SendfileIo::new(Box::new(listener.accept().await.unwrap().0));
            let lane = io.lane().unwrap();
            let service = service_fn(|mut request: Request<Incoming>| {
                request.extensions_mut().insert(lane.clone());
                let answer = server.service.answer(request.map(Body::new));
                async move { Ok::<_, Infallible>(answer.await) }
            });
            let mut builder = Builder::new(TokioExecutor::new());
            builder.http1().writev(false);
            builder.serve_connection(TokioIo::new(io), service).await
        };
        let (served, received) = tokio::join!(serving, exchange(address, "whole", std::slice::from_ref(&range)));
        assert!(served.is_err());
        assert_unsent(&received, &range);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_mark_stands_only_for_its_own_piece() {
    let (server, bytes) = FileServer::start().await;
    let (mut io, mut client) = connected().await;
    let receiving = tokio::spawn(async move {
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        received
    });
    let mut body = server.service.body(io.lane().unwrap(), &(0..SIZE)).await;
    let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
    let second = body.frame().await.unwrap().unwrap().into_data().unwrap();
    // The first mark was dropped, cut at its start, or replaced.
    for wrong in [&second[..], &first[1..], &b"other"[..]] {
        assert!(io.write(wrong).await.is_err());
    }
    assert!(io.flush().await.is_err(), "flushed before the piece was sent");
    io.write_all(&first).await.unwrap();
    io.write_all(&second).await.unwrap();
    assert!(io.write(&first).await.is_err(), "a mark was accepted twice");
    io.write_all(b"other").await.unwrap();
    io.flush().await.unwrap();
    drop(io);
    let received = timeout(TIMEOUT, receiving).await.unwrap().unwrap();
    assert!(received == [&bytes[..2 * PIECE_BYTES], b"other"].concat(), "the client received other bytes");
    server.stop().await;
}

#[tokio::test]
async fn a_head_waits_for_the_first_bytes_of_its_file() {
    let (server, bytes) = FileServer::start().await;
    let (mut io, client) = connected().await;
    let mut client = client.into_std().unwrap();
    let mut body = server.service.body(io.lane().unwrap(), &(5..105)).await;
    let mark = body.frame().await.unwrap().unwrap().into_data().unwrap();
    let began = Instant::now();
    let buffers = [IoSlice::new(b"head"), IoSlice::new(&mark)];
    let written = poll_fn(|cx| Pin::new(&mut io).poll_write_vectored(cx, &buffers)).await.unwrap();
    let is_early = client.peek(&mut [0]).is_ok();
    assert!(!is_early || began.elapsed() >= HEAD_DELAY, "the head was sent alone");
    assert_eq!((written, io.write(&mark).await.unwrap()), (4, 100));
    drop(io);
    client.set_nonblocking(false).unwrap();
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    assert_eq!(received, [&b"head"[..], &bytes[5..105]].concat());
    server.stop().await;
}

#[test]
fn files_without_support_for_sendfile_are_copied() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    let (file, bytes) = (File::open(path).unwrap(), std::fs::read(path).unwrap());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (server, _) = listener.accept().unwrap();
    assert_eq!(copy_file(&server, &file, 5, 100), Ok(100));
    assert_eq!(copy_file(&server, &file, bytes.len() as u64, 100), Ok(0));
    drop(server);
    let mut received = Vec::new();
    client.read_to_end(&mut received).unwrap();
    assert_eq!(received, bytes[5..105]);
}
