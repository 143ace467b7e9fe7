//! A `MinIO` server with one bucket.

use super::proxy::BucketProxy;
use super::wire::{StoredObject, WITHIN, hmac_sha256, parse_listing, send};
use crate::plain_http::http_builder;
use crate::ports::Ports;
use crate::{tool, wait};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use portolan_oci::Digest;
use reqwest::{Client, Method};
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::SystemTime;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// A running server. Dropping it kills it and removes its data.
///
/// Its methods for objects bypass the proxy, so they are neither counted nor affected by faults. Their keys include
/// the prefix, and have no characters that a URL must escape.
pub struct Minio {
    /// The way of the nodes to the server.
    pub proxy: BucketProxy,
    process: Child,
    address: String,
    secret: String,
    http: Client,
    _ports: Ports,
    folder: TempDir,
}

impl Minio {
    pub const BUCKET: &str = "registry";
    pub const REGION: &str = "us-east-1";
    pub const ACCESS_KEY: &str = "portolan";

    /// Starts a server with an empty bucket.
    ///
    /// # Errors
    /// When the program is missing, or not ready within the time limit.
    pub async fn start() -> crate::Result<Self> {
        let (folder, ports) = (TempDir::with_prefix("portolan-minio")?, Ports::take()?);
        let address = format!("127.0.0.1:{}", ports.base());
        let (process, secret) = spawn(folder.path(), &address)?;
        let (proxy, http) = (BucketProxy::start(&address).await?, http_builder().no_proxy().build()?);
        let server = Self { proxy, process, address, secret, http, _ports: ports, folder };
        server.repeat_until_accepted(Method::PUT).await?;
        Ok(server)
    }

    /// [`Minio::start`]. If the program is missing, reports that the test is skipped and returns `None`.
    ///
    /// # Errors
    /// When the server is not ready within the time limit.
    pub async fn start_or_skip(test: &str) -> crate::Result<Option<Self>> {
        if tool::installed_or_skip("minio", test) { Self::start().await.map(Some) } else { Ok(None) }
    }

    /// Restarts the server with another secret, and writes that to [`Minio::credentials_file`].
    ///
    /// # Errors
    /// When the server is not ready within the time limit.
    pub async fn replace_secret(&mut self) -> crate::Result<()> {
        self.process.kill().await?;
        (self.process, self.secret) = spawn(self.folder.path(), &self.address)?;
        self.repeat_until_accepted(Method::HEAD).await
    }

    #[must_use]
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Path of a file for `--credentials-file`.
    #[must_use]
    pub fn credentials_file(&self) -> String {
        self.folder.path().join("credentials").display().to_string()
    }

    /// URL of the server itself, without the proxy.
    #[must_use]
    pub fn direct_endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The value of `--bucket` for a prefix.
    #[must_use]
    pub fn url(prefix: &str) -> String {
        format!("s3://{}/{prefix}", Self::BUCKET)
    }

    /// Options of `storage set` and `restore` that name a prefix of the bucket, behind the proxy.
    #[must_use]
    pub fn arguments(&self, prefix: &str) -> Vec<String> {
        let (url, endpoint, file) = (Self::url(prefix), self.proxy.endpoint(), self.credentials_file());
        ["--bucket", &url, "--endpoint", &endpoint, "--credentials-file", &file].map(str::to_owned).into()
    }

    /// The objects whose keys begin with `prefix`, in the order of their keys.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn list(&self, prefix: &str) -> crate::Result<Vec<StoredObject>> {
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

    /// # Errors
    /// When the object is missing.
    pub async fn get(&self, key: &str) -> crate::Result<Vec<u8>> {
        Ok(self.request(Method::GET, key, "", Vec::new()).await?.into())
    }

    /// # Errors
    /// When the server refuses.
    pub async fn put(&self, key: &str, content: &[u8]) -> crate::Result<()> {
        self.request(Method::PUT, key, "", content.to_vec()).await.map(drop)
    }

    /// # Errors
    /// When the server refuses. A missing object is no error.
    pub async fn delete(&self, key: &str) -> crate::Result<()> {
        self.request(Method::DELETE, key, "", Vec::new()).await.map(drop)
    }

    /// Changes a setting of the bucket, such as `versioning=`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn configure(&self, query: &str, document: &str) -> crate::Result<()> {
        self.request(Method::PUT, "", query, document.into()).await.map(drop)
    }

    /// Returns a document about the bucket, such as `uploads=`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn describe(&self, query: &str) -> crate::Result<String> {
        Ok(String::from_utf8(self.request(Method::GET, "", query, Vec::new()).await?.into())?)
    }

    /// Sends a request for the bucket itself until the server has started.
    async fn repeat_until_accepted(&self, method: Method) -> crate::Result<()> {
        wait::until("MinIO to start", WITHIN, || async {
            let log = || fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let response = self.request(method.clone(), "", "", Vec::new()).await;
            response.map(drop).map_err(|error| format!("{error}\n{}", log()))
        })
        .await
    }

    /// Sends a request with a signature of version 4. The parameters of `query` are sorted and escaped.
    async fn request(&self, method: Method, key: &str, query: &str, body: Vec<u8>) -> crate::Result<Bytes> {
        const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
        const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
        let (host, path) = (&self.address, format!("/{}/{key}", Self::BUCKET));
        let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
        let scope = format!("{}/{}/s3/aws4_request", &time[..8], Self::REGION);
        let headers = format!("host:{host}\nx-amz-content-sha256:{PAYLOAD}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{PAYLOAD}");
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", Digest::sha256_of(canonical.as_bytes()).hex());
        let secret = format!("AWS4{}", self.secret).into_bytes();
        let signing_key = scope.split('/').fold(secret, |key, part| hmac_sha256(&key, part));
        let (user, signature) = (Self::ACCESS_KEY, HEXLOWER.encode(&hmac_sha256(&signing_key, &text)));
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

/// Starts the process with a new secret, and returns both.
fn spawn(folder: &Path, address: &str) -> crate::Result<(Child, String)> {
    let (user, secret) = (Minio::ACCESS_KEY, HEXLOWER.encode(&rand::random::<[u8; 16]>()));
    fs::write(folder.join("credentials"), format!("AWS_ACCESS_KEY_ID={user}\nAWS_SECRET_ACCESS_KEY={secret}\n"))?;
    let log = File::create(folder.join("log"))?;
    let process = Command::new(tool::find("minio").ok_or("minio is not installed; run deploy/test.sh setup")?)
        .args(["server", "--quiet", "--address", address, "--certs-dir"])
        .args([folder.join("certs"), folder.join("data")])
        .env_clear()
        .env("HOME", folder)
        .envs([("MINIO_ROOT_USER", user), ("MINIO_ROOT_PASSWORD", &secret)])
        .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()?;
    Ok((process, secret))
}
