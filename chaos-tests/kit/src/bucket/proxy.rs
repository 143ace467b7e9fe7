//! An HTTP proxy in front of an S3 server, which counts requests and injects faults.

use crate::faulty_server::FaultyServer;
use crate::plain_http::http_builder;
use bytes::Bytes;
use futures::stream;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use portolan_oci::Digest;
use reqwest::{Body, Client};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// What happens to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BucketFault {
    /// Nothing: the server answers.
    #[default]
    None,
    /// The connection closes, and the server does not get the request.
    Close,
    /// The response is `403 AccessDenied`.
    Deny,
    /// As `Deny`, but `GET` and `HEAD` work.
    DenyWrites,
    /// As `Deny`, but only for single and bulk deletes.
    DenyDeletes,
    /// As `Deny`, but only for new objects that request no server-side encryption.
    DenyUnencrypted,
    /// The response is `503 SlowDown`.
    SlowDown,
    /// No response until the next [`BucketProxy::set_fault`]; then as `Close`.
    Hang,
    /// The server executes the request, and the connection closes without a response.
    LoseResponse,
    /// A delete of blobs gets a response of success, but reaches the server only with [`BucketProxy::deliver_held`].
    /// Other requests work.
    HoldDeletes,
}

/// Numbers of requests for keys below `blobs/`, including those with a fault. Marker and probes do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Each `PUT`, and the other requests of multipart uploads.
    pub writes: usize,
    /// `GET` and `HEAD` by nodes.
    pub reads: usize,
    /// `GET` and `HEAD` with a signed URL.
    pub signed_reads: usize,
    pub lists: usize,
    /// A bulk delete counts once.
    pub deletes: usize,
}

impl RequestCounts {
    #[must_use]
    pub const fn total(&self) -> usize {
        self.writes + self.reads + self.signed_reads + self.lists + self.deletes
    }

    fn add(&mut self, request: &Request<Bytes>) {
        let counter = if is_delete(request) {
            &mut self.deletes
        } else if !request.method().is_safe() {
            &mut self.writes
        } else if has_parameter(request, "list-type") {
            &mut self.lists
        } else if has_parameter(request, "X-Amz-Signature") {
            &mut self.signed_reads
        } else {
            &mut self.reads
        };
        *counter += 1;
    }
}

/// A running proxy. Dropping it stops it.
pub struct BucketProxy {
    server: FaultyServer,
    state: Arc<ProxyState>,
}

struct ProxyState {
    upstream: String,
    http: Client,
    counts: Mutex<RequestCounts>,
    fault: watch::Sender<BucketFault>,
    next_faults: Mutex<VecDeque<BucketFault>>,
    held: Mutex<Vec<Request<Bytes>>>,
    refusal: Mutex<Option<RequestRefusal>>,
    limits: Mutex<Option<ConnectionLimits>>,
    /// Digests in hexadecimal. Each waiting request has a receiver.
    paused: watch::Sender<Vec<String>>,
}

#[derive(Clone, Copy)]
struct ConnectionLimits {
    bytes_per_second: u64,
    latency: Duration,
}

impl ConnectionLimits {
    fn time_for(self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64)
    }

    fn throttle(self, body: Body) -> Body {
        Body::wrap_stream(stream::unfold((body, Instant::now()), move |(mut body, due)| async move {
            let piece = body.frame().await?.map(|frame| frame.into_data().unwrap_or_default());
            let due = due + self.time_for(piece.as_ref().map_or(0, Bytes::len));
            sleep_until(due).await;
            Some((piece, (body, due)))
        }))
    }
}

struct RequestRefusal {
    words: Vec<String>,
    status: u16,
    code: &'static str,
}

impl BucketProxy {
    /// Serves on a free port of the loopback interface. `upstream` is the `host:port` of the server.
    pub(super) async fn start(upstream: &str) -> crate::Result<Self> {
        let state = Arc::new(ProxyState {
            upstream: upstream.to_owned(),
            http: http_builder().no_proxy().build()?,
            counts: Mutex::default(),
            fault: watch::Sender::default(),
            next_faults: Mutex::default(),
            held: Mutex::default(),
            refusal: Mutex::default(),
            limits: Mutex::default(),
            paused: watch::Sender::default(),
        });
        let shared = Arc::clone(&state);
        let server = FaultyServer::start(service_fn(move |request| Arc::clone(&shared).respond(request))).await?;
        Ok(Self { server, state })
    }

    /// The value of `--endpoint`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.server.address())
    }

    /// The requests for blobs since the last [`BucketProxy::take_counts`].
    #[must_use]
    pub fn counts(&self) -> RequestCounts {
        *self.state.counts.lock()
    }

    /// Returns the counts and resets them.
    pub fn take_counts(&self) -> RequestCounts {
        std::mem::take(&mut self.state.counts.lock())
    }

    /// Method and target of all requests since the start, for any key.
    #[must_use]
    pub fn requests(&self) -> Vec<String> {
        self.server.requests()
    }

    /// Applies a fault to all requests from now on, also for marker and probes.
    pub fn set_fault(&self, fault: BucketFault) {
        self.state.fault.send_replace(fault);
    }

    /// Applies one fault to each of the next requests for blobs, except listings, instead of the permanent fault.
    pub fn inject(&self, faults: impl IntoIterator<Item = BucketFault>) {
        self.state.next_faults.lock().extend(faults);
    }

    /// Answers the requests whose method and target contain all these words with an error.
    pub fn refuse(&self, words: &[&str], status: u16, code: &'static str) {
        let words = words.iter().map(|word| (*word).to_owned()).collect();
        *self.state.refusal.lock() = Some(RequestRefusal { words, status, code });
    }

    /// Limits the rate of each connection in both directions, and delays each response.
    pub fn limit(&self, bytes_per_second: u64, latency: Duration) {
        *self.state.limits.lock() = Some(ConnectionLimits { bytes_per_second, latency });
    }

    pub fn end_refusal(&self) {
        *self.state.refusal.lock() = None;
    }

    /// Delays the reads and writes of these blobs, and lets those of all others continue.
    pub fn pause(&self, digests: impl IntoIterator<Item = Digest>) {
        self.state.paused.send_replace(digests.into_iter().map(|digest| digest.hex()).collect());
    }

    /// Number of requests that [`BucketProxy::pause`] delays.
    #[must_use]
    pub fn paused(&self) -> usize {
        self.state.paused.receiver_count()
    }

    /// Number of requests that [`BucketFault::HoldDeletes`] holds back.
    #[must_use]
    pub fn held(&self) -> usize {
        self.state.held.lock().len()
    }

    /// Sends these requests to the server. Their signatures are valid for 15 minutes.
    ///
    /// # Errors
    /// When the server refuses one.
    pub async fn deliver_held(&self) -> crate::Result<()> {
        let held = std::mem::take(&mut *self.state.held.lock());
        for request in held {
            self.state.forward(request).await?.error_for_status()?.bytes().await?;
        }
        Ok(())
    }
}

impl ProxyState {
    /// An error closes the connection.
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> crate::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        let is_free = |paused: &Vec<String>| !paused.iter().any(|hex| request.uri().path().contains(hex));
        if !is_free(&self.paused.borrow()) {
            self.paused.subscribe().wait_for(is_free).await?;
        }
        let mut changes = self.fault.subscribe();
        let mut fault = *changes.borrow_and_update();
        if is_for_blobs(&request) {
            self.counts.lock().add(&request);
            if !has_parameter(&request, "list-type") {
                fault = self.next_faults.lock().pop_front().unwrap_or(fault);
            }
        }
        let line = format!("{} {}", request.method(), request.uri());
        if let Some(refusal) =
            self.refusal.lock().as_ref().filter(|one| one.words.iter().all(|word| line.contains(word)))
        {
            return error_response(refusal.status.try_into()?, refusal.code, "Refused.");
        }
        let denial = || error_response(StatusCode::FORBIDDEN, "AccessDenied", "Access Denied.");
        match fault {
            BucketFault::Close => Err("closed".into()),
            BucketFault::Deny => denial(),
            BucketFault::DenyWrites if !request.method().is_safe() => denial(),
            BucketFault::DenyDeletes if is_delete(&request) => denial(),
            BucketFault::DenyUnencrypted if is_unencrypted_write(&request) => denial(),
            BucketFault::SlowDown => {
                error_response(StatusCode::SERVICE_UNAVAILABLE, "SlowDown", "Please reduce your request rate.")
            }
            BucketFault::Hang => {
                changes.changed().await?;
                Err("closed".into())
            }
            BucketFault::LoseResponse => {
                self.forward(request).await?.bytes().await?;
                Err("closed".into())
            }
            BucketFault::HoldDeletes if is_delete(&request) && is_for_blobs(&request) => {
                let response = deleted_response(&request);
                self.held.lock().push(request);
                response
            }
            BucketFault::None
            | BucketFault::DenyWrites
            | BucketFault::DenyDeletes
            | BucketFault::DenyUnencrypted
            | BucketFault::HoldDeletes => self.forward_within_limits(request).await,
        }
    }

    async fn forward_within_limits(&self, request: Request<Bytes>) -> crate::Result<Response<Body>> {
        let Some(limits) = *self.limits.lock() else { return Ok(self.forward(request).await?.into()) };
        sleep(limits.latency + limits.time_for(request.body().len())).await;
        Ok(Response::from(self.forward(request).await?).map(|body| limits.throttle(body)))
    }

    /// Keeps the header `Host`, because the signature covers it.
    async fn forward(&self, request: Request<Bytes>) -> reqwest::Result<reqwest::Response> {
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let url = format!("http://{}{target}", self.upstream);
        self.http.request(head.method, url).headers(head.headers).body(body).send().await
    }
}

fn has_parameter(request: &Request<Bytes>, name: &str) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some(name))
}

fn is_delete(request: &Request<Bytes>) -> bool {
    has_parameter(request, "delete") || (request.method() == Method::DELETE && !has_parameter(request, "uploadId"))
}

/// The parts of an upload have the encryption of its first request.
fn is_unencrypted_write(request: &Request<Bytes>) -> bool {
    let is_put = request.method() == Method::PUT && !has_parameter(request, "uploadId");
    (is_put || has_parameter(request, "uploads")) && !request.headers().contains_key("x-amz-server-side-encryption")
}

/// A bulk delete has its keys in the body, and a listing has its prefix in the query.
fn is_for_blobs(request: &Request<Bytes>) -> bool {
    if has_parameter(request, "delete") {
        String::from_utf8_lossy(request.body()).contains("blobs/")
    } else {
        request.uri().to_string().replace("%2F", "/").contains("blobs/")
    }
}

fn error_response(status: StatusCode, code: &str, message: &str) -> crate::Result<Response<Body>> {
    let id: u64 = rand::random();
    let details = format!("<Code>{code}</Code><Message>{message}</Message><RequestId>{id:X}</RequestId>");
    let body = format!(r#"<?xml version="1.0" encoding="UTF-8"?><Error>{details}</Error>"#);
    Ok(Response::builder().status(status).header("content-type", "application/xml").body(body.into())?)
}

/// The response of a server that has executed this delete.
fn deleted_response(request: &Request<Bytes>) -> crate::Result<Response<Body>> {
    let status = if request.method() == Method::DELETE { StatusCode::NO_CONTENT } else { StatusCode::OK };
    let body = str::from_utf8(request.body())?
        .replace("<Delete", "<DeleteResult")
        .replace("</Delete>", "</DeleteResult>")
        .replace("Object>", "Deleted>");
    Ok(Response::builder().status(status).body(body.into())?)
}
