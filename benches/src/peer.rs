//! The servers for comparison: registries that store files, and nginx with the same content as static files.

use crate::certificate::Certificate;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, process, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const READY_WITHIN: Duration = Duration::from_secs(20);

/// File with the output of a server.
const OUTPUT: &str = "output";

/// A server for comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// nginx with the same content as static files.
    Nginx,
    /// Version 3 of the registry `distribution`.
    Distribution,
    /// zot without extensions.
    Zot,
    /// zot with the setting `commit`: it fsyncs files, but no folders.
    ZotWithFsync,
    /// Debian's docker-registry, which is version 2 of `distribution`.
    DockerRegistry,
}

impl Program {
    /// All servers with their default settings.
    pub const ALL: [Self; 4] = [Self::Nginx, Self::Distribution, Self::Zot, Self::DockerRegistry];

    /// Returns the name of the software.
    #[must_use]
    pub fn name(self) -> &'static str {
        if self == Self::Distribution { "distribution" } else { self.command() }
    }

    /// Returns the name of the command.
    #[must_use]
    pub fn command(self) -> &'static str {
        match self {
            Self::Nginx => "nginx",
            Self::Distribution => "registry",
            Self::Zot | Self::ZotWithFsync => "zot",
            Self::DockerRegistry => "docker-registry",
        }
    }

    /// Returns how to install the server.
    #[must_use]
    pub fn source(self) -> &'static str {
        match self {
            Self::Nginx => "Debian package nginx-light",
            Self::Distribution | Self::Zot | Self::ZotWithFsync => "benches/compare builds it with Go",
            Self::DockerRegistry => "Debian package docker-registry",
        }
    }

    /// Returns the path of the command, if it is installed.
    #[must_use]
    pub fn path(self) -> Option<PathBuf> {
        let folders = std::env::var_os("PATH")?;
        std::env::split_paths(&folders).map(|folder| folder.join(self.command())).find(|path| path.is_file())
    }

    /// Starts the server with an empty folder.
    ///
    /// # Errors
    /// The program is not installed, or does not answer in time.
    pub async fn start(self) -> Result<Peer> {
        match self {
            Self::Nginx => Peer::nginx(None).await,
            Self::Zot | Self::ZotWithFsync => Peer::zot(self == Self::ZotWithFsync).await,
            Self::Distribution | Self::DockerRegistry => Peer::distribution(self.command(), None).await,
        }
    }
}

/// A running server. Dropping it kills the server and removes its data.
pub struct Peer {
    process: Child,
    /// Address for clients, `host:port`.
    pub address: String,
    folder: TempDir,
}

impl Peer {
    /// Starts Debian's docker-registry with an empty folder.
    ///
    /// # Errors
    /// The program is not installed, or does not answer in time.
    pub async fn docker_registry() -> Result<Self> {
        Program::DockerRegistry.start().await
    }

    /// Starts Debian's docker-registry with its data below `prefix` in the bucket. It redirects pulls to `endpoint`.
    ///
    /// # Errors
    /// The program is not installed, or does not answer in time.
    pub async fn docker_registry_on(minio: &Minio, endpoint: &str, prefix: &str) -> Result<Self> {
        let s3 = json!({
            "accesskey": Minio::ACCESS_KEY, "secretkey": minio.secret(), "region": Minio::REGION, "secure": false,
            "regionendpoint": endpoint, "bucket": Minio::BUCKET, "rootdirectory": format!("/{prefix}"),
        });
        Self::distribution(Program::DockerRegistry.command(), Some(s3)).await
    }

    /// Starts a version of `distribution` with the descriptor cache of Debian's configuration. Without settings for
    /// the S3 driver, it stores files.
    async fn distribution(program: &str, s3: Option<Value>) -> Result<Self> {
        let (folder, address) = new_folder_and_address()?;
        let config = folder.path().join("config.yml");
        let root = folder.path().join("data");
        let driver = match s3 {
            // The search for old uploads starts at a random time, and would count as requests of the load.
            Some(s3) => format!("s3: {s3}, maintenance: {{uploadpurging: {{enabled: false}}}}"),
            None => format!("filesystem: {{rootdirectory: {}}}", root.display()),
        };
        let text = format!(
            "version: 0.1\nlog: {{level: error, accesslog: {{disabled: true}}}}\nhttp: {{addr: {address}}}\n\
             storage: {{cache: {{blobdescriptor: inmemory}}, {driver}, delete: {{enabled: true}}}}\n"
        );
        fs::write(&config, text)?;
        let mut command = Command::new(program);
        // By default, version 3 sends traces to a collector on this machine.
        command.arg("serve").arg(&config).env("OTEL_TRACES_EXPORTER", "none");
        // The S3 driver of version 2 panics with a CA bundle, which a plain endpoint does not need.
        command.env("AWS_EC2_METADATA_DISABLED", "true").env_remove("AWS_CA_BUNDLE");
        let process = spawn(&mut command, folder.path())?;
        Self { process, address, folder }.wait_ready("/v2/").await
    }

    /// Starts zot without the background tasks that read stored blobs.
    async fn zot(fsync: bool) -> Result<Self> {
        let (folder, address) = new_folder_and_address()?;
        let config = folder.path().join("config.json");
        let (host, port) = address.split_once(':').ok_or("an address without a port")?;
        let settings = json!({
            "distSpecVersion": "1.1.1",
            "storage": {"rootDirectory": folder.path().join("data"), "dedupe": false, "gc": false, "commit": fsync},
            "http": {"address": host, "port": port},
            "log": {"level": "error"},
        });
        fs::write(&config, settings.to_string())?;
        let process = spawn(Command::new("zot").arg("serve").arg(&config), folder.path())?;
        Self { process, address, folder }.wait_ready("/v2/").await
    }

    /// Starts nginx with an empty folder, and with TLS if there is a certificate. [`Peer::put`] adds files.
    ///
    /// # Errors
    /// The program is not installed, or does not answer in time.
    pub async fn nginx(certificate: Option<&Certificate>) -> Result<Self> {
        let (folder, address) = new_folder_and_address()?;
        let root = folder.path();
        fs::create_dir(root.join("data"))?;
        // If root starts nginx, its workers run as another user.
        let readable: fs::Permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(root, readable)?;
        let root = root.display();
        let tls = certificate.map_or_else(String::new, |Certificate { file, key_file, .. }| {
            let (file, key_file) = (file.display(), key_file.display());
            format!(" ssl; ssl_protocols TLSv1.3; ssl_certificate {file}; ssl_certificate_key {key_file}")
        });
        // Portolan has the same send buffer for clients on its own machine, and closes no connection after a number of
        // requests. It keeps small content in memory, so nginx may keep its files open.
        let text = format!(
            "daemon off; worker_processes auto; pid {root}/pid; error_log {root}/error.log;\n\
             events {{ worker_connections 1024; }}\n\
             http {{ access_log off; sendfile on; keepalive_requests 1000000000; open_file_cache max=1000;\n\
             client_body_temp_path {root}/body; proxy_temp_path {root}/proxy;\n\
             fastcgi_temp_path {root}/f; uwsgi_temp_path {root}/u; scgi_temp_path {root}/s;\n\
             server {{ listen {address} sndbuf=256k{tls}; root {root}/data; }} }}\n"
        );
        let config = folder.path().join("nginx.conf");
        fs::write(&config, text)?;
        let process = spawn(Command::new("nginx").arg("-c").arg(&config), folder.path())?;
        // With TLS, nginx refuses this plain request, which is a response too.
        Self { process, address, folder }.wait_ready("/").await
    }

    /// Adds a file to the root of nginx.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn put(&self, path: &str, chunks: &[bytes::Bytes]) -> Result<()> {
        let target = self.folder.path().join("data").join(path.trim_start_matches('/'));
        fs::create_dir_all(target.parent().unwrap_or(Path::new("/")))?;
        let mut file = fs::File::create(target)?;
        for chunk in chunks {
            std::io::Write::write_all(&mut file, chunk)?;
        }
        Ok(())
    }

    /// Returns the process id of the server.
    ///
    /// # Errors
    /// The server has stopped.
    pub fn pid(&self) -> Result<i32> {
        Ok(i32::try_from(self.process.id().ok_or("the server has ended")?)?)
    }

    /// Waits until the server responds, or ends with an error.
    async fn wait_ready(mut self, path: &str) -> Result<Self> {
        let url = format!("http://{}{path}", self.address);
        let process = &mut self.process;
        let ended = wait::until("the server to respond", READY_WITHIN, || {
            let (status, response) = (process.try_wait(), http_client().get(url.clone()).send());
            async move {
                match status.map_err(|error| error.to_string())? {
                    Some(status) => Ok(Some(status)),
                    None => response.await.map(|_| None).map_err(|error| error.to_string()),
                }
            }
        })
        .await?;
        let Some(status) = ended else { return Ok(self) };
        let output = fs::read_to_string(self.folder.path().join(OUTPUT)).unwrap_or_default();
        Err(format!("the server ended, {status}: {}", output.lines().next_back().unwrap_or_default()).into())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let Some(pid) = self.process.id().and_then(|pid| i32::try_from(pid).ok()) else { return };
        // The master is killed first, because it replaces killed workers. The workers survive it.
        for pid in process::with_children(pid).into_iter().filter_map(Pid::from_raw) {
            // The process may have stopped already.
            let _ended = kill_process(pid, Signal::KILL);
        }
    }
}

fn new_folder_and_address() -> Result<(TempDir, String)> {
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    Ok((TempDir::with_prefix("portolan-bench-peer")?, format!("127.0.0.1:{port}")))
}

fn spawn(command: &mut Command, folder: &Path) -> Result<Child> {
    let name = format!("{:?}", command.as_std().get_program());
    let output = fs::File::create(folder.join(OUTPUT))?;
    let command = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    command.kill_on_drop(true).spawn().map_err(|error| format!("{name}: {error}").into())
}

#[cfg(test)]
mod tests {
    use super::Peer;

    #[tokio::test]
    async fn a_server_that_ends_during_its_start_is_reported_immediately() {
        let error = Peer::distribution("false", None).await.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(error.starts_with("the server ended, exit status: 1"), "{error}");
    }
}
