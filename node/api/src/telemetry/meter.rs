//! Metrics and log line of a request, from its head to the last byte of its response.

use crate::limits::request_limits::RequestSlots;
use crate::protocol::route::{handler_label, reference};
use crate::server::client_info::ClientInfo;
use crate::server::deferred::defer;
use crate::telemetry::request_log::LoggedRequest;
use crate::telemetry::request_metrics::{RequestLabels, RequestMetrics};
use bytes::{Buf, Bytes};
use http::header::CONTENT_LENGTH;
use http::{Method, Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use portolan_auth::Action;
use portolan_oci::RepoName;
use portolan_registry::stats::UseCounter;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;

/// Status in the metrics of a request whose client disconnected before the response. nginx uses the same number.
pub(crate) const CLIENT_GONE: u16 = 499;

/// The measurements of one request. Dropping it writes the metrics and the log line.
pub(crate) struct RequestMeter {
    id: Arc<str>,
    client: Arc<ClientInfo>,
    method: Method,
    path: String,
    announced: Option<u64>,
    begun: Instant,
    input: MeterInput,
    status: Option<StatusCode>,
    sent: u64,
    complete: bool,
}

/// What the handling of a request adds to its measurements.
#[derive(Clone)]
pub(crate) struct MeterInput(Arc<MeterFacts>);

struct MeterFacts {
    /// Set after routing and the permission check. From then on, the request counts as in flight.
    subject: OnceLock<Arc<RequestSubject>>,
    /// Bytes of the request body that have arrived.
    received: AtomicU64,
    /// Set if the response is a blob whose bytes count for the usage statistics.
    counter: OnceLock<Arc<UseCounter>>,
    metrics: Arc<RequestMetrics>,
}

/// What a request is about.
pub(crate) struct RequestSubject {
    /// Value of the `handler` label.
    handler: &'static str,
    pub(crate) repo: Option<RepoName>,
    /// The tag, digest or upload session.
    pub(crate) reference: Option<String>,
}

impl RequestSubject {
    pub(crate) fn of(action: &Action) -> Self {
        Self { handler: handler_label(action), repo: action.repo().cloned(), reference: reference(action) }
    }

    /// The subject of a request for a page of the sign-in by browser.
    pub(crate) const fn login() -> Self {
        Self { handler: "login", repo: None, reference: None }
    }

    /// The subject of a request for a page of the console.
    pub(crate) const fn console() -> Self {
        Self { handler: "console", repo: None, reference: None }
    }
}

impl MeterInput {
    pub(crate) fn set_subject(&self, subject: Arc<RequestSubject>) {
        let handler = subject.handler;
        if self.0.subject.set(subject).is_ok() {
            self.0.metrics.in_flight(handler).increment(1.0);
        }
    }

    /// Counts the response for its repository when it ends, because the client may abort the download.
    pub(crate) fn count_blob(&self, counter: &Arc<UseCounter>) {
        self.0.counter.get_or_init(|| Arc::clone(counter));
    }

    /// Counts the bytes of the request body.
    pub(crate) fn count<B: Body<Data = Bytes> + Unpin>(&self, body: B) -> CountedBody<B> {
        CountedBody { body, input: self.clone() }
    }
}

pub(crate) struct CountedBody<B> {
    body: B,
    input: MeterInput,
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            let (bytes, facts) = (data.remaining() as u64, &self.input.0);
            facts.received.fetch_add(bytes, Ordering::Relaxed);
            facts.metrics.traffic.received(bytes);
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

impl RequestMeter {
    /// Begins with the head of a request.
    pub(crate) fn begin<B>(
        request: &Request<B>,
        id: Arc<str>,
        client: Arc<ClientInfo>,
        metrics: Arc<RequestMetrics>,
    ) -> Self {
        let announced = request.headers().get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        let facts =
            MeterFacts { subject: OnceLock::new(), received: AtomicU64::new(0), counter: OnceLock::new(), metrics };
        Self {
            id,
            client,
            method: request.method().clone(),
            // A clone of the URI would keep the read buffer of the connection until the response has been sent.
            path: request.uri().path().to_owned(),
            announced,
            begun: Instant::now(),
            input: MeterInput(Arc::new(facts)),
            status: None,
            sent: 0,
            complete: false,
        }
    }

    pub(crate) fn input(&self) -> MeterInput {
        self.input.clone()
    }

    pub(crate) fn answered(&mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

/// The method as dashboards spell it. All unknown methods share one label, so that clients cannot create new ones.
fn method_label(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "get",
        "HEAD" => "head",
        "POST" => "post",
        "PUT" => "put",
        "PATCH" => "patch",
        "DELETE" => "delete",
        _ => "other",
    }
}

impl Drop for RequestMeter {
    fn drop(&mut self) {
        let duration = self.begun.elapsed();
        let MeterFacts { subject, received, counter, metrics } = &*self.input.0;
        let (subject, received) = (subject.get(), received.load(Ordering::Relaxed));
        let status = self.status.map_or(CLIENT_GONE, |status| status.as_u16());
        let handler = subject.map_or("unknown", |subject| subject.handler);
        if subject.is_some() {
            metrics.in_flight(handler).decrement(1.0);
        }
        if let Some(counter) = counter.get().filter(|_| self.sent > 0 && status < 300)
            && let Some(repo) = subject.and_then(|subject| subject.repo.as_ref())
        {
            counter.count_blob(repo, self.sent);
        }
        metrics.traffic.ended(status >= 500);
        if self.path.starts_with("/v2/") {
            let outcomes = if self.method.is_safe() { &metrics.traffic.reads } else { &metrics.traffic.writes };
            outcomes.ended(status >= 500 || status == 429);
        }
        let labels = RequestLabels { handler, method: method_label(&self.method), status };
        metrics.record(labels, duration, self.announced.unwrap_or(received), self.sent);
        let (id, client, subject) = (Arc::clone(&self.id), Arc::clone(&self.client), subject.cloned());
        let (method, path) = (mem::take(&mut self.method), mem::take(&mut self.path));
        let (sent_bytes, cut_short) = (self.sent, !self.complete);
        defer(move || {
            let line = LoggedRequest {
                request_id: &id,
                client: client.address,
                forwarded_for: client.forwarded_for,
                user_agent: client.user_agent.as_deref(),
                method: method.as_str(),
                path: &path,
                repo: subject.as_ref().and_then(|subject| subject.repo.as_ref()),
                reference: subject.as_ref().and_then(|subject| subject.reference.as_deref()),
                status,
                duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
                received_bytes: received,
                sent_bytes,
                cut_short,
            };
            line.write();
        });
    }
}

/// A response body that counts its bytes. The request ends when the body is dropped.
pub(crate) struct MeteredBody<B> {
    body: B,
    meter: RequestMeter,
    _slot: Option<RequestSlots>,
}

impl<B: Body<Data = Bytes>> MeteredBody<B> {
    pub(crate) fn new(body: B, mut meter: RequestMeter, slot: Option<RequestSlots>) -> Self {
        // hyper does not read the body of a response to HEAD.
        meter.complete = body.is_end_stream() || meter.method == Method::HEAD;
        Self { body, meter, _slot: slot }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for MeteredBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(0, Buf::remaining) as u64;
                self.meter.sent += bytes;
                self.meter.input.0.metrics.traffic.sent(bytes);
                self.meter.complete = self.body.is_end_stream();
            }
            Poll::Ready(None) => self.meter.complete = true,
            Poll::Ready(Some(Err(_))) | Poll::Pending => {}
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
