//! A small registry client on plain HTTP, so that it sees exactly what other clients see.

use crate::image::{self, Blob, Image};
use crate::login::Login;
use crate::plain_http::http_builder;
use portolan_oci::Digest;
use reqwest::header::{ACCEPT, CONTENT_TYPE, LOCATION, RETRY_AFTER};
use reqwest::{Client, Method, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Response to a GET of a manifest.
#[derive(Debug)]
pub struct PulledManifest {
    /// The header `Docker-Content-Digest`.
    pub digest: String,
    /// The header `Warning`, if the response may be stale.
    pub warning: Option<String>,
    pub bytes: Vec<u8>,
}

/// The reason why a request failed.
#[derive(Debug)]
pub enum Failure {
    /// The registry returned an unexpected status.
    Status {
        status: StatusCode,
        /// The header `Retry-After`, in seconds.
        retry_after: Option<String>,
        /// The body, for the error message.
        body: String,
    },
    /// The connection failed: the outcome is unknown.
    Broken(String),
    /// The content does not match the request.
    WrongBytes(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Status { status, body, .. } => write!(f, "{status}: {body}"),
            Self::Broken(reason) => write!(f, "connection: {reason}"),
            Self::WrongBytes(reason) => write!(f, "wrong bytes: {reason}"),
        }
    }
}

impl std::error::Error for Failure {}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        Self::Broken(format!("{error:?}"))
    }
}

/// A client of one node.
#[derive(Clone, Debug)]
pub struct Registry {
    base: String,
    http: Client,
    login: Option<Arc<Login>>,
    token_file: Option<PathBuf>,
}

impl Registry {
    /// A client of the node at `host:port`, with the time limit `within` for each request.
    ///
    /// # Panics
    /// When the HTTP client cannot be created, which only a broken installation causes.
    #[must_use]
    pub fn new(address: &str, within: Duration) -> Self {
        let http = http_builder()
            .timeout(within)
            .connect_timeout(Duration::from_secs(2))
            .build()
            .expect("a client without TLS does not depend on the system");
        Self { base: format!("http://{address}"), http, login: None, token_file: None }
    }

    /// Signs in as a user or robot, with its password or secret, when the node asks for it. Clones share the token.
    #[must_use]
    pub fn with_login(self, name: &str, password: &str) -> Self {
        Self { login: Some(Arc::new(Login::new(name, password))), ..self }
    }

    /// Without a login, [`Self::admin`] sends the admin token of the node with this data folder.
    #[must_use]
    pub fn with_admin_token(self, data: &Path) -> Self {
        Self { token_file: self.login.is_none().then(|| data.join("admin.token")), ..self }
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, Failure> {
        Ok(match &self.login {
            Some(login) => login.send(request).await?,
            None => request.send().await?,
        })
    }

    /// Sends a request to the admin API, such as `PUT roles`, with a JSON body if there is one.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn admin(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, Failure> {
        let mut request = self.http.request(method, format!("{}/api/v1/{path}", self.base));
        if let Some(Ok(token)) = self.token_file.as_ref().map(std::fs::read_to_string) {
            request = request.bearer_auth(token.trim());
        }
        self.send(if let Some(body) = body { request.json(body) } else { request }).await
    }

    /// Sends a GET request for a path.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn get(&self, path: &str) -> Result<Response, Failure> {
        self.send(self.http.get(format!("{}{path}", self.base))).await
    }

    /// Deletes a manifest with its tags, unless it is gone already.
    ///
    /// # Errors
    /// When the connection fails, or the registry refuses.
    pub async fn delete_manifest(&self, repo: &str, digest: &str) -> Result<(), Failure> {
        let response = self.send(self.http.delete(format!("{}/v2/{repo}/manifests/{digest}", self.base))).await?;
        if response.status() != StatusCode::NOT_FOUND {
            response.error_for_status()?;
        }
        Ok(())
    }

    /// Pushes the blobs of an image, then its manifest under a tag. `Ok` means that the registry acknowledged the push.
    ///
    /// # Errors
    /// Of the first failed step.
    pub async fn push(&self, repo: &str, tag: &str, image: &Image) -> Result<(), Failure> {
        for blob in image.blobs() {
            self.push_blob(repo, blob).await?;
        }
        self.push_manifest(repo, tag, image::MANIFEST, &image.manifest).await
    }

    /// Pushes a blob with the requests of common clients: HEAD, POST, PATCH, PUT.
    ///
    /// # Errors
    /// Of the first failed step.
    pub async fn push_blob(&self, repo: &str, blob: &Blob) -> Result<(), Failure> {
        let head = self.send(self.http.head(format!("{}/v2/{repo}/blobs/{}", self.base, blob.digest))).await?;
        if head.status() == StatusCode::OK {
            return Ok(());
        }
        let start = self.send(self.http.post(format!("{}/v2/{repo}/blobs/uploads/", self.base))).await?;
        let session = location(&expect(start, StatusCode::ACCEPTED).await?)?;
        let patch = self.send(self.http.patch(self.absolute(&session)).body(blob.bytes.clone())).await?;
        let session = location(&expect(patch, StatusCode::ACCEPTED).await?)?;
        let separator = if session.contains('?') { '&' } else { '?' };
        let finish = format!("{}{separator}digest={}", self.absolute(&session), blob.digest);
        expect(self.send(self.http.put(finish)).await?, StatusCode::CREATED).await?;
        Ok(())
    }

    /// Pushes a manifest under a tag or digest.
    ///
    /// # Errors
    /// When the push is not acknowledged.
    pub async fn push_manifest(
        &self,
        repo: &str,
        reference: &str,
        media_type: &str,
        manifest: &Blob,
    ) -> Result<(), Failure> {
        let request = self
            .http
            .put(format!("{}/v2/{repo}/manifests/{reference}", self.base))
            .header(CONTENT_TYPE, media_type)
            .body(manifest.bytes.clone());
        expect(self.send(request).await?, StatusCode::CREATED).await?;
        Ok(())
    }

    /// Pulls a manifest by tag or digest.
    ///
    /// # Errors
    /// When the status is not 200, or the content does not match the digest.
    pub async fn manifest(&self, repo: &str, reference: &str) -> Result<PulledManifest, Failure> {
        let request = self.http.get(format!("{}/v2/{repo}/manifests/{reference}", self.base));
        let request = request.header(ACCEPT, format!("{}, {}, */*", image::MANIFEST, image::INDEX));
        let response = expect(self.send(request).await?, StatusCode::OK).await?;
        let digest = header(&response, "docker-content-digest").unwrap_or_default();
        let warning = header(&response, "warning");
        let bytes = response.bytes().await?.to_vec();
        let actual = Digest::sha256_of(&bytes).to_string();
        if actual == digest {
            Ok(PulledManifest { digest, warning, bytes })
        } else {
            Err(Failure::WrongBytes(format!("manifest {reference}: header says {digest}, bytes are {actual}")))
        }
    }

    /// Pulls a blob and verifies its digest.
    ///
    /// # Errors
    /// When the status is not 200, or the content does not match the digest.
    pub async fn blob(&self, repo: &str, digest: &str) -> Result<Vec<u8>, Failure> {
        let response = expect(self.get(&format!("/v2/{repo}/blobs/{digest}")).await?, StatusCode::OK).await?;
        let bytes = response.bytes().await?.to_vec();
        let actual = Digest::sha256_of(&bytes).to_string();
        if actual == digest {
            Ok(bytes)
        } else {
            Err(Failure::WrongBytes(format!("blob {digest}: bytes are {actual}")))
        }
    }

    /// Pulls an image by tag and compares every byte.
    ///
    /// # Errors
    /// When anything is missing or different.
    pub async fn pull_and_compare(&self, repo: &str, tag: &str, image: &Image) -> Result<(), Failure> {
        let pulled = self.manifest(repo, tag).await?;
        if pulled.bytes != image.manifest.bytes {
            return Err(Failure::WrongBytes(format!(
                "{repo}:{tag} is {}, not {}",
                pulled.digest, image.manifest.digest
            )));
        }
        for blob in image.blobs() {
            self.blob(repo, &blob.digest.to_string()).await?;
        }
        Ok(())
    }

    fn absolute(&self, location: &str) -> String {
        if location.starts_with("http") { location.to_owned() } else { format!("{}{location}", self.base) }
    }
}

async fn expect(response: Response, expected: StatusCode) -> Result<Response, Failure> {
    let status = response.status();
    if status == expected {
        return Ok(response);
    }
    let retry_after = header(&response, RETRY_AFTER.as_str());
    let body = response.text().await.unwrap_or_else(|error| error.to_string());
    Err(Failure::Status { status, retry_after, body })
}

fn header(response: &Response, name: &str) -> Option<String> {
    response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

fn location(response: &Response) -> Result<String, Failure> {
    header(response, LOCATION.as_str()).ok_or_else(|| Failure::Broken("no Location".to_owned()))
}
