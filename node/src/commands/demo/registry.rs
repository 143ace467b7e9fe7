//! A small registry client for one node. It implements only the part of the protocol that the demo needs.

use super::image::{DemoBlob, DemoImage, MANIFEST_TYPE};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, LOCATION, WARNING};
use http::request::Builder;
use http::{Request, Response, StatusCode};
use portolan_https::{HttpsClient, IdentityError, SendError, TrustStore};
use portolan_oci::Digest;
use std::time::Duration;
use url::Url;

/// Time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(120);
/// More than any blob of the demo, which has them all in memory.
const MAX_BYTES: usize = 1 << 30;
/// Response header with the source of a blob's bytes.
const SOURCE: &str = "portolan-source";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryClientError {
    /// The node did not respond, or the response ended early.
    #[error("{0}: {cause}", cause = .0.root_cause())]
    Transport(#[from] SendError),
    /// There is no HTTP client.
    #[error(transparent)]
    Client(#[from] IdentityError),
    /// The response has an unexpected status.
    #[error("{operation} returned {status}: {body}")]
    Status {
        /// The failed operation.
        operation: String,
        status: StatusCode,
        /// The beginning of the body.
        body: String,
    },
    /// The bytes do not match their digest.
    #[error("expected digest {expected}, received {actual}")]
    DigestMismatch {
        /// The expected digest.
        expected: String,
        /// The digest of the received bytes.
        actual: String,
    },
    /// The response to the start of an upload has no valid URL.
    #[error("the response to an upload start has no valid Location header")]
    NoLocation,
}

impl RegistryClientError {
    /// Whether the error may be temporary, for example because there is no leader yet or the node is starting.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Transport(_) => true,
            Self::Status { status, .. } => {
                matches!(*status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
            }
            Self::DigestMismatch { .. } | Self::NoLocation | Self::Client(_) => false,
        }
    }
}

/// Size, source and warning of a pulled blob or manifest.
#[derive(Clone, Debug, Default)]
pub(crate) struct PullResult {
    /// Size in bytes.
    pub(crate) bytes: usize,
    /// Source of the bytes according to the node: `local`, `following` (a running transfer), or a word and the id of
    /// the holder.
    pub(crate) source: Option<String>,
    /// Warning of the node that the response may be stale.
    pub(crate) warning: Option<String>,
}

/// A client of one node.
#[derive(Clone, Debug)]
pub(crate) struct RegistryClient {
    http: HttpsClient,
    base: Url,
}

impl RegistryClient {
    /// Creates a client of the node with this public address.
    ///
    /// # Errors
    /// Fails if the client cannot be created.
    pub(crate) fn new(address: std::net::SocketAddr) -> Result<Self, RegistryClientError> {
        let http = HttpsClient::new(TrustStore::empty(), None)?.without_proxy();
        let base = Url::parse(&format!("http://{address}/v2/")).map_err(|_| RegistryClientError::NoLocation)?;
        Ok(Self { http, base })
    }

    /// Pushes a whole image under a tag.
    ///
    /// # Errors
    /// See [`RegistryClientError`].
    pub(crate) async fn push(&self, repo: &str, tag: &str, image: &DemoImage) -> Result<(), RegistryClientError> {
        for blob in &image.blobs {
            self.push_blob(repo, blob).await?;
        }
        let url = self.url(&format!("{repo}/manifests/{tag}"))?;
        let request = Request::put(url).header(CONTENT_TYPE, MANIFEST_TYPE);
        self.send("pushing the manifest", request, Some(&image.manifest), StatusCode::CREATED).await?;
        Ok(())
    }

    async fn push_blob(&self, repo: &str, blob: &DemoBlob) -> Result<(), RegistryClientError> {
        let existing = Request::head(self.url(&format!("{repo}/blobs/{}", blob.digest))?);
        if self.send("looking for a blob", existing, None, StatusCode::OK).await.is_ok() {
            return Ok(());
        }
        let begin = Request::post(self.url(&format!("{repo}/blobs/uploads/"))?).header(CONTENT_LENGTH, 0);
        let response = self.send("starting an upload", begin, None, StatusCode::ACCEPTED).await?;
        let location = header_text(response.headers(), LOCATION.as_str()).ok_or(RegistryClientError::NoLocation)?;
        let mut url = self.base.join(&location).map_err(|_| RegistryClientError::NoLocation)?;
        url.query_pairs_mut().append_pair("digest", &blob.digest.to_string());
        let finish = Request::put(url.as_str()).header(CONTENT_TYPE, "application/octet-stream");
        self.send("finishing an upload", finish, Some(blob), StatusCode::CREATED).await?;
        Ok(())
    }

    /// Pulls a manifest by tag, and compares it byte for byte.
    ///
    /// # Errors
    /// See [`RegistryClientError`].
    pub(crate) async fn pull_manifest(
        &self,
        repo: &str,
        tag: &str,
        expected: &DemoBlob,
    ) -> Result<PullResult, RegistryClientError> {
        let request = Request::get(self.url(&format!("{repo}/manifests/{tag}"))?).header(ACCEPT, MANIFEST_TYPE);
        let response = self.send("pulling a manifest", request, None, StatusCode::OK).await?;
        let (source, warning) =
            (header_text(response.headers(), SOURCE), header_text(response.headers(), WARNING.as_str()));
        let bytes: Bytes = response.into_body();
        let actual = Digest::sha256_of(&bytes);
        if actual != expected.digest || bytes != expected.bytes {
            return Err(digest_mismatch(&expected.digest, &actual));
        }
        Ok(PullResult { bytes: bytes.len(), source, warning })
    }

    /// Pulls a blob, and verifies its digest.
    ///
    /// # Errors
    /// See [`RegistryClientError`].
    pub(crate) async fn pull_blob(&self, repo: &str, digest: &Digest) -> Result<PullResult, RegistryClientError> {
        let request = Request::get(self.url(&format!("{repo}/blobs/{digest}?redirect=false"))?);
        let response = self.send("pulling a blob", request, None, StatusCode::OK).await?;
        let source = header_text(response.headers(), SOURCE);
        let (actual, bytes) = (Digest::sha256_of(response.body()), response.body().len());
        if actual != *digest {
            return Err(digest_mismatch(digest, &actual));
        }
        Ok(PullResult { bytes, source, warning: None })
    }

    async fn send(
        &self,
        operation: &str,
        request: Builder,
        body: Option<&DemoBlob>,
        expected: StatusCode,
    ) -> Result<Response<Bytes>, RegistryClientError> {
        let body = body.map(|blob| blob.bytes.clone()).unwrap_or_default();
        let request = request.body(body).map_err(|_| RegistryClientError::NoLocation)?;
        let response = self.http.send(request, TIMEOUT, MAX_BYTES).await?;
        if response.status() == expected {
            return Ok(response);
        }
        let body = String::from_utf8_lossy(response.body()).chars().take(300).collect();
        Err(RegistryClientError::Status { operation: operation.to_owned(), status: response.status(), body })
    }

    fn url(&self, path: &str) -> Result<String, RegistryClientError> {
        self.base.join(path).map(String::from).map_err(|_| RegistryClientError::NoLocation)
    }
}

fn digest_mismatch(expected: &Digest, actual: &Digest) -> RegistryClientError {
    RegistryClientError::DigestMismatch { expected: expected.to_string(), actual: actual.to_string() }
}

fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}
