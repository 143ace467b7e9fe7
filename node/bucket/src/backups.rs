//! The buckets of backups, which have the API of S3.
//!
//! A backup has no other source and no backoff of its own, so its requests are retried for minutes. Each response is
//! received whole, so files are read in ranges.

use crate::checksum::{ProviderSigner, UploadChecksums};
use crate::transport::BucketConnector;
use async_trait::async_trait;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};
use portolan_https::{HttpsClient, IdentityError, SendError, TrustStore, TrustStoreError};
use std::env;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Time limit of a request with its response: for 16 MiB, it permits 0.5 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Time from the first attempt of a request until its last one may begin. It permits several attempts that time out,
/// and is less than the 15 minutes for which their signature is valid. Quick failures end sooner, after ten retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(14 * 60);
const _: () = assert!(RETRY_TIMEOUT.as_secs() > 2 * REQUEST_TIMEOUT.as_secs());
/// Longest response. Lists and ranges are shorter.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Variables that have the credentials. Without them, `object_store` would ask services of cloud providers at fixed
/// addresses in the local network, which may belong to somebody else elsewhere.
const CREDENTIALS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

/// Variables with the address of the server. One without TLS needs no CA certificates.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"];

/// How to reach a bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct BucketAccess<'a> {
    /// CA certificates of the server, instead of those of the system.
    pub ca: Option<&'a Path>,
    /// Without keys in the environment, ask the cloud for those of this machine or pod.
    pub machine_credentials: bool,
}

/// The reason why the bucket of a backup cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BackupBucketError {
    #[error(
        "no credentials for the bucket; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and for servers other than \
         Amazon's also AWS_ENDPOINT_URL; or use the role of this machine with --machine-credentials"
    )]
    NoCredentials,
    #[error(transparent)]
    Trust(#[from] TrustStoreError),
    #[error(transparent)]
    Tls(#[from] IdentityError),
    /// A variable is invalid.
    #[error(transparent)]
    Store(#[from] object_store::Error),
}

/// Opens a bucket. `location` is `BUCKET/PREFIX`. The variables `AWS_*` have the credentials, the region and the
/// address of the server.
///
/// # Errors
/// See [`BackupBucketError`].
pub fn open_for_backups(location: &str, access: BucketAccess<'_>) -> Result<Arc<dyn ObjectStore>, BackupBucketError> {
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    if !access.machine_credentials
        && CREDENTIALS.iter().any(|name| env::var_os(name).is_none_or(|value| value.is_empty()))
    {
        return Err(BackupBucketError::NoCredentials);
    }
    let trust = match access.ca {
        Some(ca) => TrustStore::from_file(ca)?,
        None if !access.machine_credentials
            && ENDPOINTS.iter().any(|name| env::var(name).is_ok_and(|url| url.starts_with("http://"))) =>
        {
            TrustStore::empty()
        }
        None => TrustStore::from_system()?,
    };
    let client = HttpsClient::new(trust, None)?;
    let bucket = connected(AmazonS3Builder::from_env().with_bucket_name(bucket), client)?;
    Ok(Arc::new(PrefixStore::new(bucket, prefix)))
}

fn connected(builder: AmazonS3Builder, client: HttpsClient) -> object_store::Result<AmazonS3> {
    let checksums = UploadChecksums::default();
    let connection = S3Connection { client, checksums: checksums.clone() };
    let bucket = builder
        .with_retry(RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() })
        .with_http_connector(BucketConnector(HttpClient::new(connection)))
        .build()?;
    checksums.enable(ProviderSigner::S3(Arc::downgrade(bucket.credentials())));
    Ok(bucket)
}

#[derive(Debug)]
struct S3Connection {
    client: HttpsClient,
    /// A bucket with Object Lock refuses writes without one.
    checksums: UploadChecksums,
}

#[async_trait]
impl HttpService for S3Connection {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.checksums.add(&mut request).await?;
        let (head, body) = request.into_parts();
        let body: Bytes = body.collect().await?.to_bytes();
        let request = http::Request::from_parts(head, body);
        let mut response = self.client.send(request, REQUEST_TIMEOUT, MAX_RESPONSE_BYTES).await.map_err(failed)?;
        // S3 reports a stalled upload with 400, which `object_store` never repeats.
        if response.status() == StatusCode::BAD_REQUEST
            && String::from_utf8_lossy(response.body()).contains("<Code>RequestTimeout<")
        {
            *response.status_mut() = StatusCode::REQUEST_TIMEOUT;
        }
        Ok(response.map(HttpResponseBody::from))
    }
}

/// The kind decides whether `object_store` repeats the request.
fn failed(error: SendError) -> HttpError {
    let kind = match &error {
        SendError::Connect(_) => HttpErrorKind::Connect,
        SendError::Connection(_) | SendError::Body(_) => HttpErrorKind::Interrupted,
        SendError::Timeout(_) => HttpErrorKind::Timeout,
        SendError::Refused(_) => HttpErrorKind::Unknown,
    };
    HttpError::new(kind, error)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AmazonS3Builder, HttpsClient, TrustStore, connected};
    use object_store::{ObjectStoreExt, PutPayload};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_write_has_a_signed_checksum_and_is_retried_after_400_only_for_a_timeout() {
        for (code, is_retried) in [("RequestTimeout", true), ("BadDigest", false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let builder = AmazonS3Builder::new().with_endpoint(format!("http://{}", listener.local_addr().unwrap()));
            let builder = builder.with_bucket_name("b").with_access_key_id("a").with_secret_access_key("s");
            let bucket = connected(builder, HttpsClient::new(TrustStore::empty(), None).unwrap());
            let server = tokio::spawn(async move {
                for status in [400, 200] {
                    let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
                    while stream.read_line(&mut head).await.unwrap() > 2 {}
                    // As a bucket with Object Lock.
                    let has_checksum =
                        head.contains("content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==") && head.contains("content-md5;");
                    let status = if has_checksum { status } else { 403 };
                    let reply = format!("HTTP/1.1 {status} X\r\nETag: 1\r\n\r\n<Code>{code}</Code>");
                    stream.write_all(reply.as_bytes()).await.unwrap();
                }
            });
            let put = bucket.unwrap().put(&"file".into(), PutPayload::new()).await;
            assert_eq!(put.is_ok(), is_retried, "{put:?}");
            server.abort();
        }
    }
}
