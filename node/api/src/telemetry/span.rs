//! The trace span of a request. It continues the trace of the caller, and ends when the response has been sent.
//!
//! Without an exporter, only the log uses the span. The log formats the fields of each new span, which takes longer than
//! most other steps of a small read, and few requests log an event. So the span then waits: it is created when something
//! is logged within it, or when another span begins there.

use crate::telemetry::meter::RequestSubject;
use axum::body::Body;
use axum::extract::Request;
use http::Response;
use portolan_trace::{RemoteTraceContext, TracedBody, describe, fail, is_exporting};
use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, EnteredSpan, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Metadata, Span, Subscriber};
use tracing_core::span::Current;

/// Whether the subscriber of the process creates the spans that wait.
static MAY_WAIT: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The spans that waited when this thread entered them, outermost first.
    static ENTERED: Cell<Vec<SpanState>> = const { Cell::new(Vec::new()) };
}

/// The span of a request.
pub(crate) struct RequestSpan {
    /// The fields of a span that waits.
    waiting: Option<SpanFields>,
    /// Disabled while the span waits.
    span: Span,
}

/// The fields of the span. All log lines that are written within it have them.
struct SpanFields {
    id: Arc<str>,
    subject: Option<Arc<RequestSubject>>,
}

/// A span that a thread has entered.
enum SpanState {
    Waiting(SpanFields),
    Created(EnteredSpan),
}

impl SpanFields {
    /// The fields are complete from the beginning, because the log formats all fields again for each later one.
    fn create(&self) -> Span {
        let subject = self.subject.as_deref();
        tracing::info_span!(
            "request",
            request_id = %self.id,
            repo = subject.and_then(|subject| subject.repo.as_ref()).map(tracing::field::display),
            reference = subject.and_then(|subject| subject.reference.as_deref()),
        )
    }
}

/// Begins the span of a request.
pub(crate) fn begin(request: &Request, id: &Arc<str>, subject: Option<&Arc<RequestSubject>>) -> RequestSpan {
    let fields = SpanFields { id: Arc::clone(id), subject: subject.cloned() };
    if MAY_WAIT.load(Ordering::Relaxed) {
        return RequestSpan { waiting: Some(fields), span: Span::none() };
    }
    let span = fields.create();
    if is_exporting() {
        if let Some(remote) = RemoteTraceContext::of(request.headers()) {
            remote.adopt(&span);
        }
        // These are attributes for traces only, because the log line of the request already has them.
        describe(&span, "http.request.method", request.method().to_string());
        describe(&span, "url.path", request.uri().path().to_owned());
    }
    RequestSpan { waiting: None, span }
}

/// Keeps the span open until the body has been sent, if it is exported.
pub(crate) fn end(RequestSpan { span, .. }: RequestSpan, response: Response<Body>) -> Response<Body> {
    if !is_exporting() {
        return response;
    }
    let status = response.status();
    describe(&span, "http.response.status_code", i64::from(status.as_u16()));
    if status.is_server_error() {
        fail(&span);
    }
    response.map(|body| Body::new(TracedBody::new(body, span)))
}

impl RequestSpan {
    /// Calls a function within the span.
    pub(crate) fn in_scope<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let Some(fields) = self.waiting.take() else { return self.span.in_scope(work) };
        let mut entered = ENTERED.take();
        entered.push(SpanState::Waiting(fields));
        ENTERED.set(entered);
        let _scope = SpanScope(self);
        work()
    }

    /// Polls and drops a future within the span. The caller keeps the future, because moving it would copy it.
    pub(crate) fn run<'s, F: Future>(&'s mut self, work: Pin<&'s mut Option<F>>) -> SpannedFuture<'s, F> {
        SpannedFuture { span: self, work }
    }
}

/// Leaves a span that waited when the thread entered it.
struct SpanScope<'s>(&'s mut RequestSpan);

impl Drop for SpanScope<'_> {
    fn drop(&mut self) {
        let mut entered = ENTERED.take();
        let innermost = entered.pop();
        ENTERED.set(entered);
        match innermost {
            Some(SpanState::Waiting(fields)) => self.0.waiting = Some(fields),
            Some(SpanState::Created(span)) => self.0.span = span.exit(),
            None => {}
        }
    }
}

/// See [`RequestSpan::run`].
pub(crate) struct SpannedFuture<'s, F> {
    span: &'s mut RequestSpan,
    work: Pin<&'s mut Option<F>>,
}

impl<F: Future> Future for SpannedFuture<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Self { span, work } = self.get_mut();
        match work.as_mut().as_pin_mut() {
            Some(work) => span.in_scope(|| work.poll(cx)),
            None => Poll::Pending,
        }
    }
}

impl<F> Drop for SpannedFuture<'_, F> {
    /// If the client disconnects, the work may log that it ends early.
    fn drop(&mut self) {
        let Self { span, work } = self;
        span.in_scope(|| work.set(None));
    }
}

/// A subscriber for a process that exports no spans. Before it passes on an event or a span, it creates the spans of
/// requests that contain it.
pub struct RequestSpanSubscriber<S>(S);

impl<S: Subscriber> RequestSpanSubscriber<S> {
    /// From this call on, the spans of requests wait. So the subscriber must become the default of the process, and
    /// `subscriber` must not select events by the spans that contain them.
    #[must_use]
    pub fn new(subscriber: S) -> Self {
        MAY_WAIT.store(true, Ordering::Relaxed);
        Self(subscriber)
    }
}

/// Creates the spans that this thread has entered.
fn create_entered() {
    // A thread may log after its variables have been dropped. The new spans call this function again, which then finds
    // nothing to create.
    let Ok(mut entered) = ENTERED.try_with(Cell::take) else { return };
    for state in &mut entered {
        if let SpanState::Waiting(fields) = state {
            *state = SpanState::Created(fields.create().entered());
        }
    }
    ENTERED.set(entered);
}

impl<S: Subscriber> Subscriber for RequestSpanSubscriber<S> {
    fn new_span(&self, span: &Attributes<'_>) -> Id {
        create_entered();
        self.0.new_span(span)
    }

    fn event(&self, event: &Event<'_>) {
        create_entered();
        self.0.event(event);
    }

    fn enter(&self, span: &Id) {
        create_entered();
        self.0.enter(span);
    }

    fn current_span(&self) -> Current {
        create_entered();
        self.0.current_span()
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn on_register_dispatch(&self, subscriber: &Dispatch) {
        self.0.on_register_dispatch(subscriber);
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.0.register_callsite(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.max_level_hint()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn event_enabled(&self, event: &Event<'_>) -> bool {
        self.0.event_enabled(event)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }
}

#[cfg(test)]
mod tests;
