//! Sends the requests of `object_store` with the client of [`portolan_https`]. Retries and errors are handled here,
//! because the library has one retry policy for reads and writes, and does not expose the status of a response.

use crate::error::{BucketError, BucketFailure};
use crate::names::{BLOBS, MARKER, PROBES};
use crate::telemetry;
use async_trait::async_trait;
use futures::stream;
use http::Method;
use http_body::Frame;
use http_body_util::{BodyExt, Limited, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use percent_encoding::percent_decode_str;
use portolan_https::{HttpsClient, ResponseBody, SendError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Longest time in which a request makes no progress. A write gets another second per MiB, for the server's sync.
const STALL: Duration = Duration::from_secs(10);
/// The same for a request about many objects or parts.
const BULK_STALL: Duration = Duration::from_secs(60);
/// Pauses before the retries of a request. They cover a closed connection or a single 500, and hide no outage.
const RETRY_PAUSES_MS: [u64; 2] = [50, 250];
/// Time from the first attempt within which another one may begin.
const RETRY_WINDOW: Duration = Duration::from_secs(3);
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Converts an error of the library.
pub(crate) fn failed(operation: &'static str) -> impl Fn(object_store::Error) -> BucketError {
    move |error| {
        let mut failure = BucketFailure::of_error(&error);
        failure.is_not_found |= matches!(error, object_store::Error::NotFound { .. });
        failure.during(operation)
    }
}

/// Gives `object_store` an HTTP client. Its own would bring a second TLS into the binary.
#[derive(Clone, Debug)]
pub(crate) struct BucketConnector(pub(crate) HttpClient);

impl HttpConnector for BucketConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

#[derive(Debug)]
pub(crate) struct BucketTransport(pub(crate) HttpsClient);

#[async_trait]
impl HttpService for BucketTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let (operation, stall) = classify(&request, &path);
        let (began, mut pauses) = (Instant::now(), RETRY_PAUSES_MS.into_iter());
        loop {
            let mut failure = match self.attempt(request.clone(), stall).await {
                Ok(response) => {
                    telemetry::requests(operation, "ok").increment(1);
                    return Ok(response);
                }
                Err(failure) => failure,
            };
            // A 404 of the service for machine credentials says nothing about an object.
            failure.is_not_found &= operation == "probe" || path.rsplit('/').nth(3) == Some(BLOBS);
            let outcome = match failure.is_not_found {
                true => "not_found",
                false if failure.is_throttled() => "throttled",
                false => "error",
            };
            telemetry::requests(operation, outcome).increment(1);
            let is_transient = outcome == "error" && matches!(failure.status, 0 | 408 | 500 | 502..=504);
            // For a read, the next source is the retry.
            let may_retry = is_transient && !matches!(operation, "get" | "probe") && began.elapsed() < RETRY_WINDOW;
            match pauses.next().filter(|_| may_retry) {
                Some(pause) => sleep(Duration::from_millis(pause)).await,
                None => return Err(HttpError::new(HttpErrorKind::Unknown, failure)),
            }
        }
    }
}

/// Returns the label of a request in the metrics, and its time limit without progress.
fn classify(request: &HttpRequest, path: &str) -> (&'static str, Duration) {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    match *request.method() {
        _ if path.ends_with(MARKER) || path.rsplit('/').nth(1) == Some(PROBES) => ("probe", STALL),
        Method::GET if parameters.any(|pair| matches!(pair, "list-type=2" | "comp=list")) => ("list", BULK_STALL),
        Method::GET | Method::HEAD => ("get", STALL),
        Method::DELETE => ("delete", STALL),
        Method::POST if parameters.any(|pair| matches!(pair, "delete" | "comp=batch")) => ("delete", BULK_STALL),
        Method::POST if request.body().content_length() > 0 => ("put", BULK_STALL),
        _ => ("put", STALL + Duration::from_secs(request.body().content_length() as u64 >> 20)),
    }
}

impl BucketTransport {
    async fn attempt(&self, request: HttpRequest, stall: Duration) -> Result<HttpResponse, BucketFailure> {
        let progress = Arc::new(Notify::new());
        let (notifier, sent, length) =
            (Arc::clone(&progress), telemetry::bytes("sent"), request.body().content_length());
        let mut request = request.map(|body| {
            body.map_frame(move |frame| {
                notifier.notify_one();
                sent.increment(frame.data_ref().map_or(0, |data| data.len() as u64));
                frame
            })
        });
        // The providers refuse chunked requests.
        if matches!(*request.method(), Method::PUT | Method::POST) {
            request.headers_mut().insert(http::header::CONTENT_LENGTH, length.into());
        }
        let response = tokio::select! {
            biased;
            response = self.0.stream(request) => response,
            () = async { while timeout(stall, progress.notified()).await.is_ok() {} } => Err(SendError::Timeout(stall)),
        };
        let response = response.map_err(|error| BucketFailure::of_error(&error))?.map(|body| streamed(body, stall));
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = Limited::new(response.into_body(), MAX_ERROR_BYTES).collect().await.unwrap_or_default().to_bytes();
        let reason = status.canonical_reason().unwrap_or_default();
        Err(BucketFailure::of_response(status.as_u16(), reason, &String::from_utf8_lossy(&body)))
    }
}

fn streamed(body: ResponseBody, stall: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold((body, telemetry::bytes("received")), move |(mut body, received)| async move {
        let next = timeout(stall, body.next()).await.unwrap_or(Some(Err(SendError::Timeout(stall))));
        let next = next.transpose().map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
        received.increment(next.as_ref().map_or(0, |data| data.len() as u64));
        Ok(next.map(|data| (Frame::data(data), (body, received))))
    });
    HttpResponseBody::new(StreamBody::new(frames))
}
