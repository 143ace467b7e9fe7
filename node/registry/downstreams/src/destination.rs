//! The requests to one repository of a downstream, and what their failures mean. None of them deletes anything.

use bytes::Bytes;
use http::Method;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_remote::body::RemoteBody;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::transport::{RemoteRequest, RemoteResponse, error_message, header, read_body};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use url::Url;

const MAX_MANIFEST_BYTES: usize = 16 << 20;
/// Time for which a registry may work on a blob after its last byte. Some copy it within their storage service.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(600);
const CONTENT_DIGEST: &str = "docker-content-digest";

/// Why an item was not finished.
#[derive(Debug)]
pub(crate) enum SendFailure {
    /// The downstream as a whole fails.
    Unavailable(String),
    /// Only this item fails.
    Failed(String),
    /// The state has changed during the work, or cannot be confirmed. The work begins again.
    Outdated,
}

impl SendFailure {
    pub(crate) fn into_text(self) -> String {
        match self {
            Self::Unavailable(cause) | Self::Failed(cause) => cause,
            Self::Outdated => "the cluster has no leader, or is busy".to_owned(),
        }
    }
}

impl From<UpstreamError> for SendFailure {
    fn from(error: UpstreamError) -> Self {
        match error {
            UpstreamError::Down(cause) => Self::Unavailable(cause),
            UpstreamError::RateLimited { .. } => Self::Unavailable("it limits the rate of requests".to_owned()),
            UpstreamError::Failed(cause) => Self::Failed(format!("a request to the downstream has failed: {cause}")),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<RegistryError> for SendFailure {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::NoQuorum
            | RegistryError::NotConfirmed
            | RegistryError::Stopping
            | RegistryError::Busy(_) => Self::Outdated,
            other => Self::Failed(other.to_string()),
        }
    }
}

impl From<ViewError> for SendFailure {
    fn from(error: ViewError) -> Self {
        RegistryError::from(error).into()
    }
}

/// What a downstream has under a tag or a digest.
pub(crate) enum ManifestThere {
    Absent,
    Present(Digest),
    /// It refuses to answer, with this message. Harbor does so for an image that its policy forbids to pull.
    Unknown(String),
}

pub(crate) struct RemoteRepository<'a> {
    pub(crate) client: &'a RemoteClient,
    /// Its name there.
    pub(crate) name: String,
}

impl RemoteRepository<'_> {
    fn request(&self, method: Method, path: &str) -> Result<RemoteRequest, UpstreamError> {
        // With one scope for all requests, one token serves the whole push.
        let scope = format!("repository:{}:pull,push", self.name);
        Ok(RemoteRequest { method, scope, is_push: true, ..self.client.in_repo(&self.name, path)? })
    }

    async fn read(&self, method: Method, path: &str) -> Result<RemoteResponse, UpstreamError> {
        self.client.request(&self.request(method, path)?).await
    }

    async fn refusal(&self, what: &str, response: RemoteResponse) -> String {
        let status = response.status();
        let message = error_message(response).await.map(|message| format!(": {message:.300}")).unwrap_or_default();
        format!("the downstream refuses {what} of {} with {status}{message}", self.name)
    }

    /// A registry with anonymous pulls accepts a downstream without a login, and refuses only its pushes.
    const fn rights_advice(&self) -> &'static str {
        if self.client.logins.is_missing() {
            "; give a login with `portolan downstream set --credentials-file`"
        } else {
            "; check that the repository or its project exists there, and that the login may push to it"
        }
    }

    pub(crate) async fn manifest(&self, reference: &str) -> Result<ManifestThere, SendFailure> {
        let path = format!("manifests/{reference}");
        let head = self.read(Method::HEAD, &path).await?;
        let digest = header(&head, CONTENT_DIGEST).and_then(|digest| digest.parse().ok());
        match (head.status().as_u16(), digest) {
            (404, _) => return Ok(ManifestThere::Absent),
            (200, Some(digest)) => return Ok(ManifestThere::Present(digest)),
            _ => {}
        }

        // Only the body has the reason for a refusal, or yields the digest if the header is missing.
        let response = self.read(Method::GET, &path).await?;
        Ok(match response.status().as_u16() {
            404 => ManifestThere::Absent,
            200 => ManifestThere::Present(Digest::sha256_of(&read_body(response, MAX_MANIFEST_BYTES).await?)),
            401 | 403 => {
                let refusal = self.refusal(&format!("to show {reference}"), response).await;
                ManifestThere::Unknown(refusal + self.rights_advice())
            }
            _ => ManifestThere::Unknown(self.refusal(&format!("to show {reference}"), response).await),
        })
    }

    pub(crate) async fn manifest_bytes(&self, reference: &str) -> Result<Option<Bytes>, SendFailure> {
        let response = self.read(Method::GET, &format!("manifests/{reference}")).await?;
        match response.status().as_u16() {
            404 => Ok(None),
            200 => Ok(Some(read_body(response, MAX_MANIFEST_BYTES).await?)),
            _ => Err(SendFailure::Failed(self.refusal(&format!("to show {reference}"), response).await)),
        }
    }

    pub(crate) async fn lists_referrers(&self, subject: &Digest) -> Result<bool, SendFailure> {
        match self.read(Method::GET, &format!("referrers/{subject}")).await {
            Err(UpstreamError::NotFound) => Ok(false),
            response => Ok(response?.status() == 200),
        }
    }

    /// The outer error means that there was no response, so the manifest may still arrive.
    pub(crate) async fn put_manifest(
        &self,
        reference: &str,
        media_type: &str,
        bytes: &Bytes,
    ) -> Result<Result<(), SendFailure>, SendFailure> {
        let body = Some(RemoteBody::Whole { media_type: media_type.to_owned(), bytes: bytes.clone() });
        let request = RemoteRequest { body, ..self.request(Method::PUT, &format!("manifests/{reference}"))? };
        let response = self.client.request(&request).await?;
        // The sign-in page of a proxy answers 200 too.
        if response.status() != 201 && !(response.status().is_success() && header(&response, CONTENT_DIGEST).is_some())
        {
            return Ok(Err(self.write_refusal(&format!("the manifest {reference}"), response).await));
        }

        let stored = header(&response, CONTENT_DIGEST).and_then(|digest| digest.parse::<Digest>().ok());
        Ok(match stored.filter(|stored| Digest::of(stored.algorithm(), bytes) != *stored) {
            Some(other) => Err(SendFailure::Failed(format!(
                "the downstream has changed the manifest {reference} into {other}, for which no signature is valid"
            ))),
            None => Ok(()),
        })
    }

    async fn write_refusal(&self, what: &str, response: RemoteResponse) -> SendFailure {
        let advice = match response.status().as_u16() {
            404 => "; create the repository there, or in ECR a creation template for CREATE_ON_PUSH",
            401 | 403 => self.rights_advice(),
            _ => "",
        };
        SendFailure::Failed(self.refusal(what, response).await + advice)
    }

    /// A refusal counts as no, because a second upload of a blob does no harm.
    pub(crate) async fn has_blob(&self, blob: &Digest) -> Result<bool, SendFailure> {
        Ok(self.read(Method::HEAD, &format!("blobs/{blob}")).await?.status() == 200)
    }

    /// Begins an upload, and returns its URL. Returns `None` if the blob was mounted from the repository `source`.
    pub(crate) async fn begin_upload(&self, blob: &Digest, source: Option<&str>) -> Result<Option<Url>, SendFailure> {
        let plain = RemoteRequest { body: Some(RemoteBody::empty()), ..self.request(Method::POST, "blobs/uploads/")? };
        if let Some(source) = source {
            let mut mount =
                RemoteRequest { scope: format!("{} repository:{source}:pull", plain.scope), ..plain.clone() };
            mount.url.query_pairs_mut().extend_pairs([("mount", blob.to_string().as_str()), ("from", source)]);
            match self.client.request(&mount).await {
                Ok(response) if response.status() == 201 => return Ok(None),
                Ok(response) if response.status() == 202 => return self.location(&response).map(Some),
                // Registries that cannot mount refuse it in many ways. The upload shows whether more is wrong.
                _ => {}
            }
        }

        let response = self.client.request(&plain).await?;
        if !response.status().is_success() {
            return Err(self.write_refusal("an upload", response).await);
        }
        self.location(&response).map(Some)
    }

    /// Sends all bytes in one `PATCH` without `Content-Range`, as crane and Docker do. Registries differ in the chunks
    /// that they accept, and in the ranges that they report.
    pub(crate) async fn finish_upload(&self, mut url: Url, blob: &Digest, body: RemoteBody) -> Result<(), SendFailure> {
        let request = RemoteRequest { patience: UPLOAD_PATIENCE, ..self.request(Method::PATCH, "")? };
        let response =
            self.client.request(&RemoteRequest { url: url.clone(), body: Some(body), ..request.clone() }).await?;
        if !response.status().is_success() {
            return Err(SendFailure::Failed(self.refusal(&format!("the blob {blob}"), response).await));
        }
        if header(&response, "location").is_some() {
            url = self.location(&response)?;
        }

        url.query_pairs_mut().append_pair("digest", &blob.to_string());
        let commit = RemoteRequest { method: Method::PUT, url, body: Some(RemoteBody::empty()), ..request };
        let deadline = Instant::now() + UPLOAD_PATIENCE;
        let response = loop {
            match self.client.request(&commit).await {
                // Otherwise a rate limit that recurs would discard each long upload at its end.
                Err(UpstreamError::RateLimited { retry_s })
                    if Instant::now() + Duration::from_secs(retry_s) < deadline =>
                {
                    sleep(Duration::from_secs(retry_s)).await;
                }
                response => break response?,
            }
        };
        if !response.status().is_success() {
            return Err(SendFailure::Failed(self.refusal(&format!("the blob {blob}"), response).await));
        }
        Ok(())
    }

    fn location(&self, response: &RemoteResponse) -> Result<Url, SendFailure> {
        let origin = &self.client.authorizer.transport.origin;
        let base = response.extensions().get::<Url>().unwrap_or(origin);
        let url = header(response, "location").and_then(|location| base.join(location).ok());
        let url =
            url.ok_or_else(|| SendFailure::Failed("the downstream names no location for an upload".to_owned()))?;

        // A registry behind a proxy that ends TLS may believe that its clients use plain HTTP.
        let mut secure = url.clone();
        let is_own = secure.set_scheme("https").is_ok() && secure.origin() == origin.origin();
        Ok(if is_own { secure } else { url })
    }
}
