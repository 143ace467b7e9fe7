//! Single pulls and pushes of real clients. Each has an empty store, so that it transfers all blobs.

use crate::clients::daemon::Daemon;
use crate::clients::podman::STORE;
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::Home;
use portolan_test_kit::{Result, layout};
use std::time::Duration;

/// Time after which an operation counts as failed.
const WITHIN: Duration = Duration::from_secs(45);

/// File with the output of a client.
const LOG: &str = "client.log";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Skopeo,
    Podman,
    Containerd,
}

/// A client with its own store, for one operation.
pub(super) struct Session {
    client: Client,
    home: Home,
    /// The program and its global options.
    program: String,
}

impl Session {
    /// `number` is unique among the sessions.
    pub(super) fn new(client: Client, containerd: &Daemon, number: u64) -> Result<Self> {
        let socket = containerd.home().path().join("socket");
        let program = match client {
            Client::Skopeo => "skopeo --insecure-policy".to_owned(),
            Client::Podman => format!("podman {}", STORE.join(" ")),
            Client::Containerd => format!("ctr --address={} --namespace=n{number}", socket.display()),
        };
        Ok(Self { client, home: Home::new()?, program })
    }

    /// Puts an image into the store, and returns the arguments that push it as `name`.
    pub(super) async fn prepare_push(&self, image: &Image, name: &str) -> Result<String> {
        layout::write_image(&self.home.path().join("layout"), image, "v1")?;
        Ok(match self.client {
            Client::Skopeo => format!("copy --quiet --dest-tls-verify=false oci:layout:v1 docker://{name}"),
            Client::Podman => {
                self.run("pull --quiet oci:layout:v1").await?;
                format!("push --quiet --tls-verify=false {} {name}", image.config.digest.hex())
            }
            Client::Containerd => {
                self.home.run("tar", &["-C", "layout", "-cf", "layout.tar", "."]).await?;
                self.run("images import --no-unpack --all-platforms --base-name=localhost/app layout.tar").await?;
                format!("images push --plain-http {name} localhost/app:v1")
            }
        })
    }

    /// The arguments that pull an image.
    pub(super) fn pull_arguments(&self, name: &str) -> String {
        match self.client {
            Client::Skopeo => format!("copy --quiet --src-tls-verify=false docker://{name} dir:pulled"),
            Client::Podman => format!("pull --quiet --tls-verify=false {name}"),
            Client::Containerd => format!("images pull --plain-http --all-platforms --snapshotter=native {name}"),
        }
    }

    /// Runs the client, which has to succeed at its first attempt.
    pub(super) async fn run(&self, arguments: &str) -> Result<()> {
        let words: Vec<&str> = self.program.split(' ').chain(arguments.split(' ')).collect();
        let mut child = self.home.start(LOG, words[0], &words[1..])?;
        let ended = tokio::time::timeout(WITHIN, child.wait()).await;
        let status = ended.map_err(|_| format!("not done after {WITHIN:?}"))??;
        let output = std::fs::read_to_string(self.home.path().join(LOG))?;
        // podman 4 has no option that turns off its retries, but it announces each.
        if let Some(retry) = output.lines().find(|line| line.contains("retrying in")) {
            return Err(retry.into());
        }
        if status.success() { Ok(()) } else { Err(output.trim_end().lines().last().unwrap_or("no output").into()) }
    }
}
