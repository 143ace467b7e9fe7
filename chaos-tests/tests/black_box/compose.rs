//! The two commands of `deploy/compose.yaml`, with a real docker engine.

use crate::clients::daemon::Daemon;
use crate::default_ack::wait_survives_a_region;
use crate::packages::image_archive;
use crate::scanning::fixtures::{
    DATABASE, TRIVY_IMAGE, check_installation, trivy_or_skip, write_layouts, write_trivy_image,
};
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::packages_or_skip;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout};
use serde_json::Value;
use std::path::Path;
use std::time::Instant;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/compose.yaml");
const UP: [&str; 3] = ["up", "--detach", "--wait"];

/// A docker engine with the image of Portolan.
struct Engine {
    daemon: Daemon,
    /// The variable with which its clients find it.
    host: String,
}

impl Engine {
    /// Starts the engine with its usual network, in which containers find each other by their names.
    async fn start(image: &str) -> Result<Self> {
        let home = Home::new()?;
        std::fs::write(home.path().join("daemon.json"), "{}")?;
        let path = |name: &str| home.path().join(name).display().to_string();
        let (data, exec, pid, host) = (path("data"), path("exec"), path("pid"), format!("unix://{}", path("socket")));
        let folders = ["--data-root", &data, "--exec-root", &exec, "--pidfile", &pid, "--host", &host];
        let ready = ["docker", "--host", &host, "version"];
        let daemon =
            Daemon::start(home, "dockerd", &[&["--config-file=daemon.json"], &folders[..]].concat(), &ready).await?;
        daemon.home().run("docker", &["--host", &host, "load", "--input", image]).await?;
        Ok(Self { daemon, host: format!("DOCKER_HOST={host}") })
    }

    /// Runs a command of Docker Compose.
    async fn compose(&self, arguments: &[&str]) -> Result<String> {
        let trivy = format!("TRIVY_IMAGE={TRIVY_IMAGE}");
        let compose = [self.host.as_str(), &trivy, "docker-compose", "--file", FILE];
        self.daemon.home().run("env", &[&compose, arguments].concat()).await
    }

    /// Adds Trivy to the running nodes, and scans an image. `push` has the CA and the login.
    async fn scan(&self, trivy: &Path, push: &[&str]) -> Result<()> {
        let home = self.daemon.home();
        let archive = write_trivy_image(trivy, home.path()).await?.display().to_string();
        home.run("env", &[&self.host, "docker", "load", "--input", &archive]).await?;
        self.compose(&[&["--file", &FILE.replace(".yaml", ".scan.yaml")], &UP[..]].concat()).await?;
        write_layouts(home.path())?;
        for (layout, name) in [("database", DATABASE), ("vulnerable", "team/scanned:v1")] {
            self.copy(push, &format!("oci:{layout}:v1"), &format!("docker://localhost:5001/{name}")).await?;
        }
        let login = push.last().and_then(|login| login.strip_prefix("admin:")).unwrap_or_default();
        let password = format!("PORTOLAN_PASSWORD={login}");
        let portolan = ["exec", "-T", "--env", "PORTOLAN_USER=admin", "--env", &password, "eu-west", "portolan"];
        check_installation(async |arguments| self.compose(&[&portolan, arguments].concat()).await).await
    }

    /// Copies an image to or from the registry at a port of this machine. `options` have the CA and the login.
    async fn copy(&self, options: &[&str], from: &str, to: &str) -> Result<()> {
        self.daemon.home().run("skopeo", &[&["copy"], options, &[from, to]].concat()).await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_commands_create_three_regions_with_https_and_an_admin() -> Result<()> {
    const NAME: &str = "two_commands_create_three_regions_with_https_and_an_admin";
    let programs = ["dockerd", "docker", "docker-compose", "iptables", "skopeo"];
    if !programs.iter().all(|program| tool::installed_or_skip(program, NAME)) || !tool::root_or_skip(NAME) {
        return Ok(());
    }
    let Some(packages) = packages_or_skip(NAME) else { return Ok(()) };
    let started = Instant::now();
    let engine = Engine::start(&packages.join(image_archive()).display().to_string()).await?;
    engine.compose(&UP).await?;
    let admin = ["exec", "-T", "eu-west", "portolan", "user", "add", "admin", "--role", "admin", "--json"];
    let admin: Value = serde_json::from_str(&engine.compose(&admin).await?)?;
    let login = format!("admin:{}", admin["secret"].as_str().ok_or("the admin has no secret")?);

    let access = engine.compose(&["exec", "-T", "eu-west", "portolan", "access", "--json"]).await?;
    assert_eq!(serde_json::from_str::<Value>(&access)?["mode"], "enforce");
    wait_survives_a_region(async || engine.compose(&["exec", "-T", "eu-west", "portolan", "cluster", "status"]).await)
        .await?;

    let home = engine.daemon.home();
    std::fs::create_dir(home.path().join("ca"))?;
    engine.compose(&["cp", "eu-west:/var/lib/portolan/trust/ca.pem", "ca/ca.crt"]).await?;
    layout::write_image(&home.path().join("pushed"), &Image::seeded(1, &[200_000]), "v1")?;
    let push = ["--dest-cert-dir", "ca", "--dest-creds", &login];
    engine.copy(&push, "oci:pushed:v1", "docker://localhost:5001/team/app:v1").await?;
    eprintln!("compose: first push after {:.1} s, 4 commands", started.elapsed().as_secs_f32());
    let pull = ["--src-cert-dir", "ca", "--src-creds", &login];
    engine.copy(&pull, "docker://localhost:5003/team/app:v1", "dir:pulled").await?;

    // The volumes keep the cluster, its users and its images.
    engine.compose(&["down"]).await?;
    engine.compose(&UP).await?;
    engine.copy(&pull, "docker://localhost:5002/team/app:v1", "dir:pulled-again").await?;
    if let Some(trivy) = trivy_or_skip(NAME) {
        engine.scan(&trivy, &push).await?;
    }
    engine.compose(&["down", "--volumes", "--remove-orphans"]).await?;
    engine.daemon.stop().await
}
