//! A client for the one bucket of an S3 server.

use super::wire::{StoredObject, hmac_sha256, parse_listing, send};
use crate::plain_http::http_builder;
use bytes::Bytes;
use data_encoding::HEXLOWER;
use portolan_oci::Digest;
use reqwest::{Client, Method};
use std::path::Path;
use std::time::SystemTime;

pub(super) const BUCKET: &str = "registry";
pub(super) const REGION: &str = "us-east-1";
pub(super) const ACCESS_KEY: &str = "portolan";

/// Writes a file for `--credentials-file`, and returns its new secret.
pub(super) fn write_credentials(path: &Path) -> crate::Result<String> {
    let secret = HEXLOWER.encode(&rand::random::<[u8; 16]>());
    std::fs::write(path, format!("AWS_ACCESS_KEY_ID={ACCESS_KEY}\nAWS_SECRET_ACCESS_KEY={secret}\n"))?;
    Ok(secret)
}

pub(super) struct S3Client {
    /// The `host:port` of the server.
    pub(super) address: String,
    pub(super) secret: String,
    http: Client,
}

impl S3Client {
    pub(super) fn new(address: String, secret: String) -> crate::Result<Self> {
        Ok(Self { address, secret, http: http_builder().no_proxy().build()? })
    }

    /// The objects whose keys begin with `prefix`, in the order of their keys.
    pub(super) async fn list(&self, prefix: &str) -> crate::Result<Vec<StoredObject>> {
        let mut objects: Vec<StoredObject> = Vec::new();
        loop {
            let after = objects.last().map_or("", |object| &object.key);
            let query = format!("list-type=2&prefix={prefix}&start-after={after}").replace('/', "%2F");
            let page = String::from_utf8(self.request(Method::GET, "", &query, Vec::new()).await?.into())?;
            objects.extend(parse_listing(&page, "Key", "Size")?);
            if !page.contains("<IsTruncated>true") {
                return Ok(objects);
            }
        }
    }

    /// Sends a request with a signature of version 4. The parameters of `query` are sorted and escaped.
    pub(super) async fn request(&self, method: Method, key: &str, query: &str, body: Vec<u8>) -> crate::Result<Bytes> {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
        let (host, path) = (&self.address, format!("/{BUCKET}/{key}"));
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
        let scope = format!("{}/{REGION}/s3/aws4_request", &time[..8]);
        let headers = format!("host:{host}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{PAYLOAD}");
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", Digest::sha256_of(canonical.as_bytes()).hex());
        let secret = format!("AWS4{}", self.secret).into_bytes();
        let signing_key = scope.split('/').fold(secret, |key, part| hmac_sha256(&key, part));
        let (user, signature) = (ACCESS_KEY, HEXLOWER.encode(&hmac_sha256(&signing_key, &text)));
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={user}/{scope}, SignedHeaders={SIGNED}, Signature={signature}");
        let request = self
            .http
            .request(method, format!("http://{host}{path}?{query}"))
            .header("authorization", authorization)
            .header("x-amz-content-sha256", PAYLOAD)
            .header("x-amz-date", time)
            .header("content-length", body.len());
        send(request.body(body)).await
    }
}
