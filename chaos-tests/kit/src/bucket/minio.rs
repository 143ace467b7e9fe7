//! A `MinIO` server with one bucket.

use super::proxy::BucketProxy;
use super::s3::{ACCESS_KEY, BUCKET, REGION, S3Client, write_credentials};
use super::wire::{StoredObject, WITHIN};
use crate::ports::Ports;
use crate::{tool, wait};
use data_encoding::BASE64;
use reqwest::Method;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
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
    client: S3Client,
    _ports: Ports,
    folder: TempDir,
}

impl Minio {
    pub const BUCKET: &str = BUCKET;
    pub const REGION: &str = REGION;
    pub const ACCESS_KEY: &str = ACCESS_KEY;
    /// A key for server-side encryption.
    pub const KMS_KEY: &str = "images";

    /// Starts a server with an empty bucket.
    ///
    /// # Errors
    /// When the program is missing, or not ready within the time limit.
    pub async fn start() -> crate::Result<Self> {
        let (folder, ports) = (TempDir::with_prefix("portolan-minio")?, Ports::take()?);
        let address = format!("127.0.0.1:{}", ports.base());
        let (process, secret) = spawn(folder.path(), &address)?;
        let (proxy, client) = (BucketProxy::start(&address).await?, S3Client::new(address, secret)?);
        let server = Self { proxy, process, client, _ports: ports, folder };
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
        (self.process, self.client.secret) = spawn(self.folder.path(), &self.client.address)?;
        self.repeat_until_accepted(Method::HEAD).await
    }

    #[must_use]
    pub fn secret(&self) -> &str {
        &self.client.secret
    }

    /// Path of a file for `--credentials-file`.
    #[must_use]
    pub fn credentials_file(&self) -> String {
        self.folder.path().join("credentials").display().to_string()
    }

    /// URL of the server itself, without the proxy.
    #[must_use]
    pub fn direct_endpoint(&self) -> String {
        format!("http://{}", self.client.address)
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
        self.client.list(prefix).await
    }

    /// # Errors
    /// When the object is missing.
    pub async fn get(&self, key: &str) -> crate::Result<Vec<u8>> {
        Ok(self.client.request(Method::GET, key, "", Vec::new()).await?.into())
    }

    /// # Errors
    /// When the server refuses.
    pub async fn put(&self, key: &str, content: &[u8]) -> crate::Result<()> {
        self.client.request(Method::PUT, key, "", content.to_vec()).await.map(drop)
    }

    /// # Errors
    /// When the server refuses. A missing object is no error.
    pub async fn delete(&self, key: &str) -> crate::Result<()> {
        self.client.request(Method::DELETE, key, "", Vec::new()).await.map(drop)
    }

    /// Changes a setting of the bucket, such as `versioning=`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn configure(&self, query: &str, document: &str) -> crate::Result<()> {
        self.client.request(Method::PUT, "", query, document.into()).await.map(drop)
    }

    /// Returns a document about the bucket, such as `uploads=`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn describe(&self, query: &str) -> crate::Result<String> {
        Ok(String::from_utf8(self.client.request(Method::GET, "", query, Vec::new()).await?.into())?)
    }

    /// Sends a request for the bucket itself until the server has started.
    async fn repeat_until_accepted(&self, method: Method) -> crate::Result<()> {
        wait::until("MinIO to start", WITHIN, || async {
            let log = || fs::read_to_string(self.folder.path().join("log")).unwrap_or_default();
            let response = self.client.request(method.clone(), "", "", Vec::new()).await;
            response.map(drop).map_err(|error| format!("{error}\n{}", log()))
        })
        .await
    }
}

/// Starts the process with a new secret, and returns both.
fn spawn(folder: &Path, address: &str) -> crate::Result<(Child, String)> {
    let secret = write_credentials(&folder.join("credentials"))?;
    let log = File::create(folder.join("log"))?;
    let process = Command::new(tool::find("minio").ok_or("minio is not installed; run deploy/test.sh setup checks")?)
        .args(["server", "--quiet", "--address", address, "--certs-dir"])
        .args([folder.join("certs"), folder.join("data")])
        .env_clear()
        .env("HOME", folder)
        .envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", &secret)])
        .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
        .env("MINIO_KMS_SECRET_KEY", format!("{}:{}", Minio::KMS_KEY, BASE64.encode(&[7; 32])))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()?;
    Ok((process, secret))
}
