//! A `SeaweedFS` server with one bucket.

use super::s3::{ACCESS_KEY, BUCKET, S3Client, write_credentials};
use super::wire::{StoredObject, WITHIN};
use crate::ports::Ports;
use crate::{tool, wait};
use reqwest::Method;
use serde_json::json;
use std::fs::{self, File};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const PROGRAM: &str = "weed";
/// The parts of the server that listen, each for HTTP and for gRPC.
const SERVICES: [&str; 4] = ["s3", "master", "volume", "filer"];

/// A running server. Dropping it kills it and removes its data.
pub struct Seaweed {
    _process: Child,
    client: S3Client,
    _ports: Ports,
    folder: TempDir,
}

impl Seaweed {
    /// Starts a server with an empty bucket. If the program is missing, reports that the test is skipped and returns
    /// `None`.
    ///
    /// # Errors
    /// When the server is not ready within the time limit.
    pub async fn start_or_skip(test: &str) -> crate::Result<Option<Self>> {
        if !tool::installed_or_skip(PROGRAM, test) {
            return Ok(None);
        }
        let (folder, ports) = (TempDir::with_prefix("portolan-seaweed")?, Ports::take()?);
        let secret = write_credentials(&folder.path().join("credentials"))?;
        let credentials = json!([{"accessKey": ACCESS_KEY, "secretKey": secret}]);
        let identity =
            json!({"name": ACCESS_KEY, "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]});
        fs::write(folder.path().join("s3.json"), json!({"identities": [identity]}).to_string())?;
        let mut command = Command::new(tool::find(PROGRAM).ok_or("weed is not installed")?);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=32"]);
        command.args(["-volume.minFreeSpace=100MiB", "-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        for (index, service) in SERVICES.into_iter().enumerate() {
            let [http, grpc, _] = ports.of(index)?;
            command.args([format!("-{service}.port={http}"), format!("-{service}.port.grpc={grpc}")]);
        }
        let log = File::create(folder.path().join("log"))?;
        command.current_dir(&folder).env_clear().env("HOME", folder.path());
        let process = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true).spawn()?;
        let client = S3Client::new(format!("127.0.0.1:{}", ports.base()), secret)?;
        let server = Self { _process: process, client, _ports: ports, folder };
        // The bucket can exist before a volume accepts its objects. After the first object, the master creates further
        // volumes, and may hold back the next write for 20 s.
        for key in ["", "ready", "ready", "ready"] {
            wait::until("SeaweedFS to start", WITHIN, || async {
                let log = || fs::read_to_string(server.folder.path().join("log")).unwrap_or_default();
                let response = server.client.request(Method::PUT, key, "", key.into()).await;
                response.map_err(|error| format!("{error}\n{}", log()))
            })
            .await?;
        }
        Ok(Some(server))
    }

    /// Options of `storage set` and `restore` that name a prefix of the bucket.
    #[must_use]
    pub fn arguments(&self, prefix: &str) -> Vec<String> {
        let (url, endpoint) = (format!("s3://{BUCKET}/{prefix}"), format!("http://{}", self.client.address));
        let file = self.folder.path().join("credentials").display().to_string();
        ["--bucket", &url, "--endpoint", &endpoint, "--credentials-file", &file].map(str::to_owned).into()
    }

    /// The objects whose keys begin with `prefix`.
    ///
    /// # Errors
    /// When the server refuses.
    pub async fn list(&self, prefix: &str) -> crate::Result<Vec<StoredObject>> {
        self.client.list(prefix).await
    }
}
