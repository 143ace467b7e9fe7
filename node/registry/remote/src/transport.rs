//! Connections to another registry, and to the servers to which it redirects. Errors never show the query of a URL.

use crate::body::{RemoteBody, send_streamed};
use crate::options::{RemoteRole, host_and_port};
use bytes::{Bytes, BytesMut};
use http::header::{
    ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, IF_RANGE, RANGE, USER_AGENT, VIA,
};
use http::{Method, Request, Response};
use portolan_https::{HttpsClient, IdentityError, NetworkReach, RefusedAddress, ResponseBody, SendError, TrustStore};
use portolan_meta::remote::RemoteConnection;
use portolan_oci::Digest;
use portolan_oci::media_type::{DOCKER_LIST, DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST};
use portolan_registry_base::error::UpstreamError::{self, Down};
use portolan_registry_base::inventory::{DELTA_BASES, SITE_AGENT};
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for a blob that no client waits for. A proxy may scan all of it before it answers.
pub const AHEAD_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_REDIRECTS: usize = 5;
const MAX_ERROR_BYTES: usize = 16 << 10;

pub type RemoteResponse = Response<ResponseBody>;

#[derive(Clone)]
pub struct RemoteRequest {
    pub method: Method,
    pub url: Url,
    /// The scope of a token that should permit it.
    pub scope: String,
    /// Given for blobs.
    pub offset: Option<u64>,
    pub form: Option<String>,
    pub delta: Option<DeltaProposal>,
    /// Time for which it waits for a response.
    pub patience: Duration,
    pub body: Option<RemoteBody>,
    /// Whether it is part of a push. Then the caller gets the response to a refusal, whose meaning depends on the step.
    pub is_push: bool,
}

/// Lets a hub answer the request for a blob with a delta.
#[derive(Clone)]
pub struct DeltaProposal {
    pub bases: Vec<Digest>,
    /// The digest of the delta to which the offset of the request refers.
    pub resumed: Option<Digest>,
}

impl RemoteRequest {
    pub const fn get(url: Url) -> Self {
        Self {
            method: Method::GET,
            url,
            scope: String::new(),
            offset: None,
            form: None,
            delta: None,
            patience: RESPONSE_TIMEOUT,
            body: None,
            is_push: false,
        }
    }
}

/// The response at the end of the redirects.
pub struct FinalResponse {
    pub url: Url,
    pub response: RemoteResponse,
}

pub struct RemoteTransport {
    pub origin: Url,
    pub(crate) role: RemoteRole,
    allow_hosts: Vec<String>,
    to_origin: HttpsClient,
    to_allowed: HttpsClient,
    to_public: HttpsClient,
    via: String,
    agent: String,
}

impl RemoteTransport {
    pub fn new(row: &RemoteConnection, role: RemoteRole, cluster_id: &str) -> Result<Self, UpstreamError> {
        let invalid = |error: IdentityError| UpstreamError::invalid("ca", error);
        let given = row.ca.as_ref().map(|pem| TrustStore::from_pem(pem.as_bytes(), "the field `ca`")).transpose();
        let given = given.map_err(|error| invalid(error.into()))?;
        // A registry with a private CA may store its blobs at a public service.
        let all = given.clone().unwrap_or_else(TrustStore::empty).and_system();
        let client = |trust: &TrustStore, reach| HttpsClient::within(trust.clone(), reach).map_err(invalid);
        Ok(Self {
            origin: row.origin.parse().map_err(|error| UpstreamError::invalid("url", error))?,
            allow_hosts: row.allow_hosts.clone(),
            to_origin: client(given.as_ref().unwrap_or(&all), NetworkReach::Private)?,
            to_allowed: client(&all, NetworkReach::Private)?,
            to_public: client(&all, NetworkReach::Public)?,
            via: format!("1.1 portolan-{cluster_id}"),
            agent: format!(
                "portolan/{}{}",
                env!("CARGO_PKG_VERSION"),
                if role == RemoteRole::Hub { SITE_AGENT } else { "" }
            ),
            role,
        })
    }

    pub fn is_own(&self, url: &Url) -> bool {
        url.origin() == self.origin.origin()
    }

    /// Follows redirects. `authorization` and the form go only to the origin of the first URL.
    pub async fn send(
        &self,
        wanted: &RemoteRequest,
        authorization: Option<&str>,
    ) -> Result<FinalResponse, UpstreamError> {
        let mut url = wanted.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let request = self.build(wanted, &url, authorization)?;
            let host = host_and_port(&url);
            let http = match (self.is_own(&url), self.allow_hosts.contains(&host)) {
                (true, _) => &self.to_origin,
                (false, true) => &self.to_allowed,
                (false, false) => &self.to_public,
            };
            self.role.requests().increment(1);
            let response = match &wanted.body {
                Some(RemoteBody::Streamed { open, .. }) => {
                    send_streamed(http, request, open(), wanted.patience).await?
                }
                _ => http.open(request, wanted.patience).await,
            };
            let response = response.map_err(|error| match error.root_cause() {
                cause if cause.is::<RefusedAddress>() => Down(format!("{cause} (--allow-host {host})")),
                _ => unreachable_host(&host, &error),
            })?;
            match header(&response, "location").filter(|_| response.status().is_redirection()) {
                Some(location) => url = url.join(location).map_err(UpstreamError::failed)?,
                None => return Ok(FinalResponse { url, response }),
            }
        }
        Err(UpstreamError::failed(format_args!("more than {MAX_REDIRECTS} redirects")))
    }

    /// Sends JSON to the origin, which may delay its response by `wait`, and compress it. Follows no redirect.
    pub async fn post(
        &self,
        path: &str,
        json: Vec<u8>,
        authorization: Option<&str>,
        wait: Duration,
    ) -> Result<RemoteResponse, UpstreamError> {
        let mut request = Request::post(self.origin.join(path).map_err(UpstreamError::failed)?.as_str())
            .header(VIA, &self.via)
            .header(USER_AGENT, &self.agent)
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT_ENCODING, "gzip");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(json.into()).map_err(UpstreamError::failed)?;
        self.role.requests().increment(1);
        let response = self.to_origin.open(request, wait + RESPONSE_TIMEOUT).await;
        response.map_err(|error| unreachable_host(&host_and_port(&self.origin), &error))
    }

    fn build(
        &self,
        wanted: &RemoteRequest,
        url: &Url,
        authorization: Option<&str>,
    ) -> Result<Request<Bytes>, UpstreamError> {
        let is_first = url.origin() == wanted.url.origin();
        let mut request = Request::builder()
            .method(&wanted.method)
            .uri(url.as_str())
            .header(VIA, &self.via)
            .header(USER_AGENT, &self.agent)
            .header(ACCEPT, [OCI_INDEX, OCI_MANIFEST, DOCKER_LIST, DOCKER_MANIFEST, "*/*"].join(", "));
        if let Some(authorization) = authorization.filter(|_| is_first) {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(offset @ 1..) = wanted.offset {
            request = request.header(RANGE, format!("bytes={offset}-"));
        }
        if let Some(DeltaProposal { bases, resumed }) = wanted.delta.as_ref().filter(|_| is_first) {
            request = request.header(DELTA_BASES, bases.iter().map(Digest::to_string).collect::<Vec<_>>().join(","));
            if let Some(resumed) = resumed {
                request = request.header(IF_RANGE, format!("\"{resumed}\""));
            }
        }
        if let Some(body) = &wanted.body {
            // Some registries answer 411 to an empty body without a length.
            request = request.header(CONTENT_TYPE, body.media_type()).header(CONTENT_LENGTH, body.size());
        }
        if let Some(RemoteBody::Whole { bytes, .. }) = &wanted.body {
            return request.body(bytes.clone()).map_err(UpstreamError::failed);
        }

        let form = wanted.form.clone().filter(|_| is_first);
        if form.is_some() {
            request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        request.body(form.unwrap_or_default().into()).map_err(UpstreamError::failed)
    }
}

pub fn header<'r>(response: &'r RemoteResponse, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

/// Turns a status into an error. A rate limit without `Retry-After` has 0 s, and the backoff chooses its time.
pub async fn checked(response: RemoteResponse) -> Result<RemoteResponse, UpstreamError> {
    let retry_s = header(&response, "retry-after").and_then(|seconds| seconds.parse().ok()).unwrap_or(0_u64);
    let status = response.status();
    Err(match status.as_u16() {
        200 | 206 => return Ok(response),
        401 | 403 => UpstreamError::Hidden,
        404 => UpstreamError::NotFound,
        429 => UpstreamError::RateLimited { retry_s: retry_s.min(3_600) },
        508 => Down(UpstreamError::Loop.to_string()),
        407 | 408 | 421 | 425 | 500.. => Down(format!("it answers {status}")),
        400.. => {
            let reason = error_message(response).await.map(|message| format!(": {message:.200}"));
            UpstreamError::Denied(format!("the other registry refuses it with {status}{}", reason.unwrap_or_default()))
        }
        _ => UpstreamError::Failed(format!("it answers {status}")),
    })
}

fn unreachable_host(host: &str, error: &SendError) -> UpstreamError {
    let cause = error.root_cause().to_string();
    let lacks_ca = error.is_refused_certificate() && cause.contains("UnknownIssuer");
    let advice = if lacks_ca { "; give the CA of its certificate with --ca-file" } else { "" };
    Down(format!("{host}: {cause}{advice}"))
}

pub async fn error_message(response: RemoteResponse) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(&read_body(response, MAX_ERROR_BYTES).await.ok()?).ok()?;
    let message = body["errors"][0]["message"].as_str().or(body["error"].as_str())?;
    (!message.is_empty()).then(|| message.replace(char::is_control, " "))
}

pub async fn read_body(mut response: RemoteResponse, limit: usize) -> Result<Bytes, UpstreamError> {
    let reading = async {
        let mut body = BytesMut::new();
        while let Some(piece) = response.body_mut().next().await {
            body.extend_from_slice(&piece.map_err(UpstreamError::failed)?);
            if body.len() > limit {
                return Err(UpstreamError::failed("a manifest, list or token exceeds its size limit"));
            }
        }
        Ok(body.freeze())
    };
    timeout(RESPONSE_TIMEOUT, reading).await.map_err(|_| UpstreamError::failed("a response took too long"))?
}
