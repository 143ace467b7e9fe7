//! Adds `Content-MD5` to writes, which `object_store` cannot send. Its own checksums would need a recent server.

use data_encoding::BASE64;
use futures::FutureExt;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::CredentialProvider;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::azure::{AzureAuthorizer, AzureCredential};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpRequestBody};
use std::sync::{Arc, OnceLock, Weak};

/// The credentials that sign a request again. They are weak, because their provider owns the HTTP client.
#[derive(Debug)]
pub(crate) enum ProviderSigner {
    S3(Weak<dyn CredentialProvider<Credential = AwsCredential>>),
    Azure(Weak<dyn CredentialProvider<Credential = AzureCredential>>),
    /// A token covers no header.
    Bearer,
}

/// Does nothing until [`Self::enable`], because the credentials exist only after the HTTP client.
#[derive(Clone, Debug, Default)]
pub(crate) struct UploadChecksums(Arc<OnceLock<ProviderSigner>>);

impl UploadChecksums {
    pub(crate) fn enable(&self, signer: ProviderSigner) {
        self.0.get_or_init(|| signer);
    }

    /// Skips requests without a signature, which fetch credentials, and those of S3 Express, which has other ones.
    pub(crate) async fn add(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        let is_write = request.method() == Method::PUT && !request.headers().contains_key("x-amz-s3session-token");
        let authorization = request.headers().get(AUTHORIZATION).filter(|_| is_write).cloned();
        let (Some(signer), Some(authorization)) = (self.0.get(), authorization) else { return Ok(()) };
        let body = request.body().clone();
        let checksum = tokio::task::spawn_blocking(move || checksum(body)).await.map_err(failed)?;
        request.headers_mut().insert("content-md5", HeaderValue::try_from(checksum).map_err(failed)?);
        signer.sign_again(request, authorization.to_str().unwrap_or_default()).await.map_err(failed)
    }
}

impl ProviderSigner {
    /// Takes the region or the account from the previous `authorization`.
    async fn sign_again(&self, request: &mut HttpRequest, authorization: &str) -> object_store::Result<()> {
        if let Self::S3(provider) = self
            && let (Some(provider), Some(region)) = (provider.upgrade(), authorization.rsplit('/').nth(2))
        {
            let payload = request.headers().get("x-amz-content-sha256");
            let payload = payload.and_then(|hex| data_encoding::HEXLOWER.decode(hex.as_bytes()).ok());
            let credential = provider.get_credential().await?;
            request.headers_mut().remove(AUTHORIZATION);
            let authorizer = AwsAuthorizer::new(&credential, "s3", region).with_sign_payload(payload.is_some());
            authorizer.try_authorize(request, payload.as_deref())?;
        }
        if let Self::Azure(provider) = self
            && let (Some(provider), Some(signed)) = (provider.upgrade(), authorization.strip_prefix("SharedKey "))
        {
            let credential = provider.get_credential().await?;
            request.headers_mut().remove(AUTHORIZATION);
            AzureAuthorizer::new(&credential, signed.split(':').next().unwrap_or_default()).try_authorize(request)?;
        }
        Ok(())
    }
}

/// The body is in memory, so each frame is ready.
fn checksum(mut body: HttpRequestBody) -> String {
    let mut hasher = Md5::new();
    while let Some(Some(Ok(frame))) = body.frame().now_or_never() {
        hasher.update(frame.into_data().unwrap_or_default());
    }
    BASE64.encode(&hasher.finalize())
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}
