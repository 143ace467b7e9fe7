//! A small registry client for one node. It implements only the part of the protocol that the demo needs.

use super::image::{DemoBlob, DemoImage, MANIFEST_TYPE};
use bytes::Bytes;
use futures::StreamExt;
use portolan_oci::{Algorithm, Digest, Hasher};
use reqwest::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, LOCATION, WARNING};
use reqwest::{RequestBuilder, Response, StatusCode, Url};
use std::time::Duration;

/// Time limit for the connection and for each read.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Response header with the source of a blob's bytes.
const SOURCE: &str = "portolan-source";

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryClientError {
    /// The node did not respond, or the response ended early.
    #[error("{0}")]
    Transport(#[from] reqwest::Error),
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
            Self::DigestMismatch { .. } | Self::NoLocation => false,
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
    http: reqwest::Client,
    base: Url,
}

impl RegistryClient {
    /// Creates a client of the node with this public address.
    ///
    /// # Errors
    /// Fails if the client cannot be created.
    pub(crate) fn new(address: std::net::SocketAddr) -> Result<Self, RegistryClientError> {
        let http = portolan_cli::client::http_client(TIMEOUT)?;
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
        let request = self.http.put(url).header(CONTENT_TYPE, MANIFEST_TYPE).body(image.manifest.bytes.clone());
        send("pushing the manifest", request, StatusCode::CREATED).await?;
        Ok(())
    }

    async fn push_blob(&self, repo: &str, blob: &DemoBlob) -> Result<(), RegistryClientError> {
        let existing = self.http.head(self.url(&format!("{repo}/blobs/{}", blob.digest))?).send().await?;
        if existing.status() == StatusCode::OK {
            return Ok(());
        }
        let begin = self.http.post(self.url(&format!("{repo}/blobs/uploads/"))?).header(CONTENT_LENGTH, 0);
        let response = send("starting an upload", begin, StatusCode::ACCEPTED).await?;
        let location = header_text(response.headers(), LOCATION.as_str()).ok_or(RegistryClientError::NoLocation)?;
        let mut url = response.url().join(&location).map_err(|_| RegistryClientError::NoLocation)?;
        url.query_pairs_mut().append_pair("digest", &blob.digest.to_string());
        let finish = self.http.put(url).header(CONTENT_TYPE, "application/octet-stream").body(blob.bytes.clone());
        send("finishing an upload", finish, StatusCode::CREATED).await?;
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
        let request = self.http.get(self.url(&format!("{repo}/manifests/{tag}"))?).header(ACCEPT, MANIFEST_TYPE);
        let response = send("pulling a manifest", request, StatusCode::OK).await?;
        let (source, warning) =
            (header_text(response.headers(), SOURCE), header_text(response.headers(), WARNING.as_str()));
        let bytes: Bytes = response.bytes().await?;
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
        let request = self.http.get(self.url(&format!("{repo}/blobs/{digest}"))?);
        let response = send("pulling a blob", request, StatusCode::OK).await?;
        let source = header_text(response.headers(), SOURCE);
        let (mut hasher, mut bytes) = (Hasher::new(Algorithm::Sha256), 0);
        let mut stream = response.bytes_stream();
        while let Some(chunk) = stream.next().await {
            let chunk = chunk?;
            hasher.update(&chunk);
            bytes += chunk.len();
        }
        let actual = hasher.finish();
        if actual != *digest {
            return Err(digest_mismatch(digest, &actual));
        }
        Ok(PullResult { bytes, source, warning: None })
    }

    fn url(&self, path: &str) -> Result<Url, RegistryClientError> {
        self.base.join(path).map_err(|_| RegistryClientError::NoLocation)
    }
}

fn digest_mismatch(expected: &Digest, actual: &Digest) -> RegistryClientError {
    RegistryClientError::DigestMismatch { expected: expected.to_string(), actual: actual.to_string() }
}

async fn send(operation: &str, request: RequestBuilder, expected: StatusCode) -> Result<Response, RegistryClientError> {
    let response = request.send().await?;
    let status = response.status();
    if status == expected {
        return Ok(response);
    }
    let body = response.text().await.unwrap_or_default().chars().take(300).collect();
    Err(RegistryClientError::Status { operation: operation.to_owned(), status, body })
}

fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}
