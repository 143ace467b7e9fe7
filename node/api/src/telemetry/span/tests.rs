#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{MAY_WAIT, RequestSpan, RequestSpanSubscriber, begin};
use crate::telemetry::meter::RequestSubject;
use axum::body::Body;
use futures::FutureExt;
use http::Request;
use parking_lot::Mutex;
use portolan_auth::Action;
use std::future::pending;
use std::io::{self, Write};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::yield_now;
use tracing::span::{Attributes, Id};
use tracing::{Instrument, Subscriber, info, info_span};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Counts the spans of requests.
#[derive(Clone, Default)]
struct SpanCounter(Arc<AtomicUsize>);

impl<S: Subscriber> Layer<S> for SpanCounter {
    fn on_new_span(&self, span: &Attributes<'_>, _: &Id, _: Context<'_, S>) {
        if span.metadata().name() == "request" {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Logs when it is dropped.
struct LoggedEnd;

impl Drop for LoggedEnd {
    fn drop(&mut self) {
        info!("dropped");
    }
}

fn span_of(id: &str) -> RequestSpan {
    let request = Request::get("/v2/team/app/manifests/v1").body(Body::empty()).unwrap();
    let action = Action::ReadManifest { repo: "team/app".parse().unwrap(), reference: "v1".parse().unwrap() };
    begin(&request, &Arc::from(id), Some(&Arc::new(RequestSubject::of(&action))))
}

/// Logs 9 lines, all but the last two within the span of a request.
async fn log_within_requests() {
    let mut span = span_of("outer");
    let work = pin!(Some(async {
        yield_now().await;
        tokio::spawn(async { info!("in another task") }.in_current_span()).await.unwrap();
        yield_now().await;
        info!("after a wait");
    }));
    span.run(work).await;
    span.in_scope(|| info!("after the work"));
    span_of("outer").in_scope(|| info_span!("fetch", size = 1).in_scope(|| info!("in an inner span")));
    let mut page = span_of("outer");
    page.in_scope(|| span_of("inner").in_scope(|| info!("in the request of a page")));
    page.in_scope(|| info!("after that request"));
    let cancelled = pin!(Some(async {
        let _end = LoggedEnd;
        pending::<()>().await;
    }));
    assert!(span_of("outer").run(cancelled).now_or_never().is_none());
    let task = info_span!("task");
    span_of("outer").in_scope(|| task.in_scope(|| info!("in a span that began outside")));
    info!("outside");
}

#[tokio::test]
async fn a_span_that_waits_is_created_for_the_first_event_and_changes_no_log_line() {
    let (output, spans) = (Output::default(), SpanCounter::default());
    let writer = output.clone();
    let log = tracing_subscriber::fmt::layer().with_writer(move || writer.clone()).json().flatten_event(true);
    let subscriber = tracing_subscriber::registry().with(log.without_time()).with(spans.clone());
    tracing::subscriber::set_global_default(RequestSpanSubscriber::new(subscriber)).unwrap();

    let mut quiet = span_of("quiet");
    let work = pin!(Some(yield_now()));
    quiet.run(work).await;
    quiet.in_scope(|| ());
    drop(quiet);
    info!("outside");
    assert_eq!(spans.0.load(Ordering::Relaxed), 0, "a span without an event");
    output.0.lock().clear();

    let mut logs = Vec::new();
    for may_wait in [false, true] {
        MAY_WAIT.store(may_wait, Ordering::Relaxed);
        log_within_requests().await;
        logs.push(String::from_utf8(std::mem::take(&mut *output.0.lock())).unwrap());
    }
    let lines: Vec<&str> = logs[0].lines().collect();
    let of_requests = lines.iter().filter(|line| line.contains(r#""repo":"team/app","request_id":"outer""#));
    assert_eq!((lines.len(), of_requests.count()), (9, 7), "{}", logs[0]);
    assert_eq!(logs[0], logs[1]);
}
