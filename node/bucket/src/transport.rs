//! Sends the requests of `object_store` with the client of [`portolan_https`]. Retries and errors are handled here,
//! because the library has one retry policy for reads and writes, and does not expose the status of a response.

use crate::checksum::UploadChecksums;
use crate::error::{BucketError, BucketFailure};
use crate::names::{BLOBS, KEYS, MARKER, PROBES, UPLOADS};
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
/// Covers a closed connection or a single 500, and hides no outage.
const QUICK_RETRIES: RetryPlan = RetryPlan { pauses_ms: &[50, 250], window: Duration::from_secs(3) };
/// For the steps of a multipart upload, whose failure would waste all its parts. The writer notices an outage by its
/// probes. A signature is valid for 15 minutes.
const PART_RETRIES: RetryPlan =
    RetryPlan { pauses_ms: &[50, 250, 1_000, 2_000, 4_000, 8_000], window: Duration::from_secs(10 * 60) };
/// For a read, the next source is the retry.
const NO_RETRIES: RetryPlan = RetryPlan { pauses_ms: &[], window: Duration::ZERO };
const MAX_ERROR_BYTES: usize = 64 << 10;

struct RetryPlan {
    pauses_ms: &'static [u64],
    /// Time from the first attempt within which another one may begin.
    window: Duration,
}

/// Whether an error of a deletion says only that the object does not exist.
#[must_use]
pub fn is_missing_key(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. }) || BucketFailure::of_error(error).is_not_found
}

/// Converts an error of the library.
pub(crate) fn failed(operation: &'static str) -> impl Fn(object_store::Error) -> BucketError {
    move |error| {
        let mut failure = BucketFailure::of_error(&error);
        failure.is_not_found = is_missing_key(&error);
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
pub(crate) struct BucketTransport {
    pub(crate) client: HttpsClient,
    pub(crate) checksums: UploadChecksums,
}

#[async_trait]
impl HttpService for BucketTransport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.checksums.add(&mut request).await?;
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let (operation, stall) = classify(&request, &path);
        let retries = match operation {
            "get" | "probe" => NO_RETRIES,
            _ if is_multipart_step(&request) => PART_RETRIES,
            _ => QUICK_RETRIES,
        };
        let (began, mut pauses) = (Instant::now(), retries.pauses_ms.iter().copied());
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
            match pauses.next().filter(|_| failure.is_transient() && began.elapsed() < retries.window) {
                Some(pause) => sleep(Duration::from_millis(pause)).await,
                None => return Err(HttpError::new(HttpErrorKind::Unknown, failure)),
            }
        }
    }
}

/// Whether a request sends a part, or completes a multipart upload.
fn is_multipart_step(request: &HttpRequest) -> bool {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    matches!(*request.method(), Method::PUT | Method::POST)
        && parameters.any(|pair| pair.starts_with("uploadId=") || pair.starts_with("comp=block"))
}

/// Whether a path names one of the small objects beside the blobs.
fn is_auxiliary(path: &str) -> bool {
    let folder = |depth| path.rsplit('/').nth(depth);
    path.ends_with(MARKER) || matches!(folder(1), Some(PROBES | KEYS)) || folder(3) == Some(UPLOADS)
}

/// Returns the label of a request in the metrics, and its time limit without progress.
fn classify(request: &HttpRequest, path: &str) -> (&'static str, Duration) {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    let write_stall = STALL + Duration::from_secs(request.body().content_length() as u64 >> 20);
    let is_list = |pair: &str| matches!(pair, "list-type=2" | "comp=list" | "versions=");
    match *request.method() {
        _ if is_auxiliary(path) => ("probe", write_stall),
        Method::GET if parameters.any(is_list) => ("list", BULK_STALL),
        Method::GET | Method::HEAD => ("get", STALL),
        Method::DELETE => ("delete", STALL),
        Method::POST if parameters.any(|pair| matches!(pair, "delete" | "comp=batch")) => ("delete", BULK_STALL),
        Method::POST if request.body().content_length() > 0 => ("put", BULK_STALL),
        _ => ("put", write_stall),
    }
}

impl BucketTransport {
    async fn attempt(&self, request: HttpRequest, stall: Duration) -> Result<HttpResponse, BucketFailure> {
        let is_completion = request.method() == Method::POST && is_multipart_step(&request);
        let progress = Arc::new(Notify::new());
        let notifier = Arc::clone(&progress);
        let sent = telemetry::bytes("sent");
        let length = request.body().content_length();
        let uri = request.uri().clone();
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
            response = self.client.stream(request) => response,
            () = async { while timeout(stall, progress.notified()).await.is_ok() {} } => Err(SendError::Timeout(stall)),
        };
        let response = response.map_err(|error| BucketFailure::of_error(&error))?.map(|body| streamed(body, stall));
        let status = response.status();
        if status.is_success() && !is_completion {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = match Limited::new(body, MAX_ERROR_BYTES).collect().await {
            Err(error) if status.is_success() => return Err(BucketFailure::of_error(&*error)),
            body => body.unwrap_or_default().to_bytes(),
        };
        let text = String::from_utf8_lossy(&body);
        // S3 sends its status before it has joined the parts.
        if status.is_success() && !text.contains("<Error>") {
            return Ok(HttpResponse::from_parts(head, body.clone().into()));
        }
        let reason = status.canonical_reason().unwrap_or_default();
        let of_identity = BucketFailure::of_token_service(uri.host().unwrap_or_default(), status.as_u16(), &text);
        Err(of_identity.unwrap_or_else(|| BucketFailure::of_response(status.as_u16(), reason, &text)))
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
