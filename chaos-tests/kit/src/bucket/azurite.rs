//! Azurite, the emulator of Azure Storage, with one container.

use super::wire::{StoredObject, WITHIN, hmac_sha256, parse_listing, send};
use crate::plain_http::http_builder;
use crate::ports::Ports;
use crate::{tool, wait};
use bytes::Bytes;
use data_encoding::BASE64;
use reqwest::{Client, Method};
use std::process::Stdio;
use std::time::SystemTime;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const PROGRAM: &str = "azurite-blob";
const ACCOUNT: &str = "portolan";
const CONTAINER: &str = "registry";
const API_VERSION: &str = "2023-11-03";

/// A running server. Dropping it kills it and removes its data.
pub struct Azurite {
    _process: Child,
    key: [u8; 32],
    http: Client,
    ports: Ports,
    folder: TempDir,
}

impl Azurite {
    /// Starts a server with an empty container. If the program is missing, reports that the test is skipped and
    /// returns `None`.
    ///
    /// # Errors
    /// When the server is not ready within the time limit.
    pub async fn start_or_skip(test: &str) -> crate::Result<Option<Self>> {
        if !tool::installed_or_skip(PROGRAM, test) {
            return Ok(None);
        }
        let (folder, ports) = (TempDir::with_prefix("portolan-azurite")?, Ports::take()?);
        let key: [u8; 32] = rand::random();
        let encoded = BASE64.encode(&key);
        let credentials = format!("AZURE_STORAGE_ACCOUNT_NAME={ACCOUNT}\nAZURE_STORAGE_ACCOUNT_KEY={encoded}\n");
        std::fs::write(folder.path().join("credentials"), credentials)?;
        let process = Command::new(PROGRAM)
            .args(["--blobHost", "127.0.0.1", "--blobPort", &ports.base().to_string(), "--location"])
            .arg(folder.path())
            .args(["--disableTelemetry", "--skipApiVersionCheck", "--silent"])
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{encoded}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let server = Self { _process: process, key, http: http_builder().no_proxy().build()?, ports, folder };
        wait::until("Azurite to start", WITHIN, || async {
            server.request(Method::PUT, "restype=container").await.map_err(|error| error.to_string())
        })
        .await?;
        Ok(Some(server))
    }

    /// Options of `storage set` that name a prefix of the container.
    #[must_use]
    pub fn arguments(&self, prefix: &str) -> Vec<String> {
        let url = format!("az://{CONTAINER}/{prefix}");
        let file = self.folder.path().join("credentials").display().to_string();
        ["--bucket", &url, "--endpoint", &self.endpoint(), "--credentials-file", &file].map(str::to_owned).into()
    }

    /// The first 5,000 objects whose keys begin with `prefix`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn list(&self, prefix: &str) -> crate::Result<Vec<StoredObject>> {
        let page = self.request(Method::GET, &format!("comp=list&prefix={prefix}&restype=container")).await?;
        parse_listing(str::from_utf8(&page)?, "Name", "Content-Length")
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}/{ACCOUNT}", self.ports.base())
    }

    /// Sends a request for the container, signed with the shared key. The parameters of `query` are sorted.
    async fn request(&self, method: Method, query: &str) -> crate::Result<Bytes> {
        let date = httpdate::fmt_http_date(SystemTime::now());
        // The request has none of the eleven standard headers that a signature covers.
        let headers = format!("{}x-ms-date:{date}\nx-ms-version:{API_VERSION}", "\n".repeat(11));
        let parameters = query.replace('=', ":").replace('&', "\n");
        let text = format!("{method}\n{headers}\n/{ACCOUNT}/{ACCOUNT}/{CONTAINER}\n{parameters}");
        let request = self
            .http
            .request(method, format!("{}/{CONTAINER}?{query}", self.endpoint()))
            .header("authorization", format!("SharedKey {ACCOUNT}:{}", BASE64.encode(&hmac_sha256(&self.key, &text))))
            .header("x-ms-date", date)
            .header("x-ms-version", API_VERSION);
        send(request).await
    }
}
