//! Docker with a real engine.

use super::daemon::Daemon;
use super::shared::{busybox, pull_and_verify};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, image::Image, wait};
use std::time::Duration;

/// An engine with the address of its socket.
struct Docker {
    daemon: Daemon,
    host: String,
}

/// Starts an engine with its socket in its home folder. `settings` is the content of `daemon.json`.
pub(super) async fn start_engine(settings: &str) -> Result<Daemon> {
    start_engine_with(settings, &[]).await
}

pub(super) async fn start_engine_with(settings: &str, variables: &[&str]) -> Result<Daemon> {
    let home = Home::new()?;
    std::fs::write(home.path().join("daemon.json"), settings)?;
    let path = |name: &str| home.path().join(name).to_string_lossy().into_owned();
    let (data, exec, pid, host) = (path("data"), path("exec"), path("pid"), format!("unix://{}", path("socket")));
    let arguments = ["--data-root", &data, "--exec-root", &exec, "--pidfile", &pid, "--host", &host];
    let arguments =
        [variables, &["dockerd", "--config-file=daemon.json", "--bridge=none", "--iptables=false"], &arguments[..]]
            .concat();
    Daemon::start(home, "env", &arguments, &["docker", "--host", &host, "version"]).await
}

impl Docker {
    async fn start() -> Result<Self> {
        let daemon = start_engine("{}").await?;
        let host = format!("unix://{}", daemon.home().path().join("socket").display());
        Ok(Self { daemon, host })
    }

    async fn run(&self, arguments: &[&str]) -> Result<String> {
        self.daemon.home().run("docker", &[&["--host", &self.host], arguments].concat()).await
    }

    /// Creates an image with one layer. A push returns its digest: see [`Docker::digest_of`].
    async fn import(&self, image: &Image, change: &str, name: &str) -> Result<()> {
        std::fs::write(self.daemon.home().path().join("root.tar"), &image.layers[0].bytes)?;
        self.run(&["import", "--change", change, "root.tar", name]).await.map(|_| ())
    }

    /// The digest in the output of `docker pull` and `docker push`.
    async fn digest_of(&self, arguments: &[&str]) -> Result<String> {
        let output = self.run(arguments).await?.to_lowercase();
        let found = output.split_whitespace().find(|word| word.starts_with("sha256:") && word.len() == 71);
        Ok(found.ok_or_else(|| format!("no digest in {output}"))?.to_owned())
    }

    /// Pulls an image that the engine does not have, removes it again, and returns its digest.
    async fn pull_and_remove(&self, name: &str) -> Result<String> {
        let output = self.run(&["pull", name]).await?;
        assert!(
            output.contains("Pull complete") && !output.contains("Already exists"),
            "no layer was transferred: {output}"
        );
        let digest = self.run(&["inspect", "--format", "{{index .RepoDigests 0}}", name]).await?;
        self.run(&["rmi", "--force", name]).await?;
        let digest = digest.trim().rsplit('@').next().unwrap_or_default().to_owned();
        Ok(digest)
    }
}

/// `localhost:5001/name`. The engine accepts plain HTTP from localhost without configuration.
fn docker_name(cluster: &Cluster, node: usize, name: &str) -> Result<String> {
    let address = &cluster.nodes()[node].registry;
    let port = address.rsplit(':').next().ok_or("an address without a port")?;
    Ok(format!("localhost:{port}/{name}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_pushes_in_one_region_and_pulls_in_the_others() -> Result<()> {
    const NAME: &str = "docker_pushes_in_one_region_and_pulls_in_the_others";
    if !tool::installed_or_skip("dockerd", NAME) || !tool::root_or_skip(NAME) {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::patient()).await?;
    let docker = Docker::start().await?;
    let image = busybox("amd64").await?;
    let near = docker_name(&cluster, 0, "team/app:v1")?;
    docker.import(&image, "CMD [\"/bin/ls\"]", &near).await?;
    let pushed = docker.digest_of(&["push", &near]).await?;
    docker.run(&["rmi", "--force", &near]).await?;
    for node in [1, 2] {
        assert_eq!(pull_and_verify(&cluster, node, "team/app", "v1").await?, pushed, "at node {node}");
        let far = docker_name(&cluster, node, "team/app:v1")?;
        assert_eq!(docker.pull_and_remove(&far).await?, pushed, "at node {node}");
    }

    // The region of the push is lost. Another one accepts the next push, and the third one serves it.
    cluster.kill(0).await?;
    let (second, last) = (docker_name(&cluster, 1, "team/app:v2")?, docker_name(&cluster, 2, "team/app:v2")?);
    cluster.wait_writable(1).await?;
    docker.import(&image, "CMD [\"/bin/sh\"]", &second).await?;
    let later = docker.digest_of(&["push", &second]).await?;
    assert_ne!(later, pushed);
    docker.run(&["rmi", "--force", &second]).await?;
    assert_eq!(docker.pull_and_remove(&last).await?, later);
    cluster.restart(0)?;
    cluster.wait_ready(0).await?;
    let first = docker_name(&cluster, 0, "team/app:v2")?;
    assert_eq!(docker.pull_and_remove(&first).await?, later);
    check_full_quota(&cluster, &docker).await?;
    docker.daemon.stop().await?;
    cluster.stop().await?;
    Ok(())
}

/// Docker prints why a push is refused.
async fn check_full_quota(cluster: &Cluster, docker: &Docker) -> Result<()> {
    cluster.portolan(1, &["repo", "set", "team", "--quota", "1kB"]).await?;
    // The node permits uploads until it has measured the repositories.
    let uploads = cluster.registry(1);
    wait::until("a full quota", Duration::from_secs(60), async || {
        let refused = uploads.push("team/probe", "v1", &Image::seeded(1, &[100])).await.err();
        refused.filter(|refused| refused.to_string().contains("quota")).map(drop).ok_or_else(|| "accepted".to_owned())
    })
    .await?;
    let name = docker_name(cluster, 1, "team/other:v1")?;
    docker.import(&busybox("amd64").await?, "CMD [\"/bin/true\"]", &name).await?;
    let message = docker.run(&["push", &name]).await.err().ok_or("the push was accepted")?.to_string();
    assert!(message.contains("the quota of \"team\" is full"), "{message}");
    Ok(())
}
