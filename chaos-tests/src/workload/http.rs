//! Sends requests to the nodes over HTTP.

use super::plan::RobotLogin;
use super::recorder::Clock;
use super::transport::{Expected, HttpResponse, Load, Request, Transport};
use crate::history::{Micros, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use portolan_test_kit::plain_http::http_builder;
use reqwest::header::{AGE, CONTENT_RANGE, HeaderMap, LINK, LOCATION, RANGE, RETRY_AFTER, WARNING};
use reqwest::{Body, Client, retry};
use std::path::PathBuf;
use std::time::Duration;

/// Time limit for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum length of a response that is not a blob. It is larger than any manifest.
const MAX_BODY_BYTES: usize = 5 << 20;

/// A node, as clients see it.
#[derive(Clone)]
pub(super) struct Server {
    /// Address as `host:port`.
    pub(super) address: String,
    /// File with the token for its admin API.
    pub(super) token: PathBuf,
}

/// All nodes, for the clients of one region.
pub(super) struct Nodes {
    http: Client,
    servers: Vec<Server>,
    clock: Clock,
    request_timeout: Duration,
    robot: Option<RobotLogin>,
}

impl Nodes {
    /// `request_timeout` is the time limit for a request. Each request has the secret of the robot, if there is one.
    /// Otherwise requests to the admin API have the token of the node.
    pub(super) fn new(
        servers: Vec<Server>,
        clock: Clock,
        request_timeout: Duration,
        robot: Option<RobotLogin>,
    ) -> crate::Result<Self> {
        let http = http_builder().connect_timeout(CONNECT_TIMEOUT).no_proxy().retry(retry::never()).build()?;
        Ok(Self { http, servers, clock, request_timeout, robot })
    }

    async fn start(&self, request: &Request) -> reqwest::Result<reqwest::Response> {
        let Server { address, token } = &self.servers[request.node];
        let url = format!("http://{address}{}", request.path);
        let mut sent = self.http.request(request.method.clone(), url);
        if let Some(RobotLogin { name, secret }) = &self.robot {
            sent = sent.basic_auth(name, Some(secret));
        } else if request.path.starts_with("/api/") {
            // A node that has lost its disk creates another token.
            sent = sent.bearer_auth(std::fs::read_to_string(token).unwrap_or_default().trim());
        }
        for (name, value) in &request.headers {
            sent = sent.header(name, value);
        }
        match &request.load {
            Load::Nothing => {}
            Load::Bytes(bytes) => sent = sent.body(bytes.clone()),
            Load::Part { blob, range, cut } => {
                let end = cut.map_or(range.end, |cut| range.start + cut);
                let chunks = stream::iter(blob.chunks(range.start..end).map(Ok::<Bytes, std::io::Error>));
                sent = sent.body(match cut {
                    None => Body::wrap_stream(chunks),
                    Some(_) => Body::wrap_stream(chunks.chain(stream::once(broken()))),
                });
            }
        }
        sent.send().await
    }

    /// Reads a response to its end. It fills `response` on the way, so that `response` has the received part after a
    /// timeout.
    async fn read(&self, mut incoming: reqwest::Response, expected: Option<&Expected>, response: &mut HttpResponse) {
        let status = incoming.status().as_u16();
        read_headers(incoming.headers(), status, response);
        let mut comparison = match expected {
            Some(expected) if status == 200 || status == 206 => Some((expected.compare(status), expected)),
            _ => None,
        };
        loop {
            match incoming.chunk().await {
                Ok(Some(chunk)) => {
                    response.seen.first_byte.get_or_insert_with(|| self.now());
                    response.seen.bytes += chunk.len() as u64;
                    match &mut comparison {
                        Some((comparison, _)) => comparison.update(&chunk),
                        None => response.body.extend_from_slice(&chunk),
                    }
                    if response.body.len() > MAX_BODY_BYTES {
                        response.seen.error = Some("the response is too long".to_owned());
                        return;
                    }
                }
                Ok(None) => {
                    response.seen.complete = true;
                    break;
                }
                Err(error) => {
                    response.seen.error = Some(causes(&error));
                    break;
                }
            }
        }
        if let Some((comparison, expected)) = comparison {
            let length = expected.range(status);
            let is_short = response.seen.complete && response.seen.bytes != length.end - length.start;
            let part = incoming.headers().get(CONTENT_RANGE).and_then(|value| value.to_str().ok());
            let is_other_range = status == 206 && part != Some(expected.content_range().as_str());
            check_bytes(
                &mut response.seen,
                comparison.first_difference(),
                is_short,
                is_other_range.then(|| format!("{part:?}")),
            );
        }
    }

    fn now(&self) -> Micros {
        self.clock.now()
    }
}

/// The error at the end of a cut body. It waits first, because earlier bytes are sent only while the body has no more
/// data.
async fn broken() -> std::io::Result<Bytes> {
    tokio::task::yield_now().await;
    Err(std::io::Error::other("cut by the client"))
}

/// Decides whether the bytes of a blob are correct: the received ones, and in a complete response all of them.
fn check_bytes(seen: &mut Response, first_difference: Option<u64>, is_short: bool, part: Option<String>) {
    if seen.bytes > 0 || seen.complete {
        seen.correct = Some(first_difference.is_none() && !is_short && part.is_none());
    }
    if let Some(at) = first_difference {
        seen.error = Some(format!("byte {at} of the blob is wrong"));
    } else if is_short {
        seen.error = Some(format!("complete after {} bytes", seen.bytes));
    } else if let Some(part) = part {
        seen.error = Some(format!("wrong range: {part}"));
    }
}

/// Reads the relevant headers.
fn read_headers(headers: &HeaderMap, status: u16, response: &mut HttpResponse) {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    response.seen = Response {
        status: Some(status),
        digest: text("docker-content-digest"),
        warning: text(WARNING.as_str()),
        age: text(AGE.as_str()).and_then(|age| age.parse().ok()),
        retry_after: headers.contains_key(RETRY_AFTER),
        more: headers.contains_key(LINK),
        ..Response::default()
    };
    response.location = text(LOCATION.as_str());
    response.range = text(RANGE.as_str());
}

impl Transport for Nodes {
    async fn send(&self, request: Request) -> HttpResponse {
        let mut response = HttpResponse::default();
        let all = async {
            match self.start(&request).await {
                Ok(incoming) => self.read(incoming, request.expected.as_ref(), &mut response).await,
                Err(error) => response.seen.error = Some(causes(&error)),
            }
        };
        if tokio::time::timeout(self.request_timeout, all).await.is_err() {
            response.seen.error = Some(format!("no complete response within {:?}", self.request_timeout));
        }
        if response.seen.status.is_some_and(|status| status >= 400) {
            response.seen.error = code(&response.body).or(response.seen.error);
        }
        response
    }
}

/// The error code of the registry.
fn code(body: &[u8]) -> Option<String> {
    let error: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(error["errors"][0]["code"].as_str()?.to_owned())
}

/// An error with its causes in one line. The first one alone only says that a request failed.
fn causes(error: &reqwest::Error) -> String {
    let mut text = String::new();
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        text = error.to_string();
        cause = error.source();
    }
    text
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]
mod tests;
