//! BuildKit, which builds on a private image.

use super::super::daemon::Daemon;
use super::session::{pinned_version, refused};
use super::site::Site;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::{self, Home};
use std::time::{Duration, Instant};

/// Whether this machine has everything for BuildKit. If not, prints the reason.
fn can_run(test: &str) -> bool {
    ["buildkitd", "buildctl", "runc"].iter().all(|program| tool::installed_or_skip(program, test))
        && tool::root_or_skip(test)
}

async fn start_buildkit(host: &str) -> Result<Daemon> {
    let home = Home::new()?;
    std::fs::write(home.path().join("buildkitd.toml"), format!("[registry.\"{host}\"]\nhttp = true\n"))?;
    std::fs::create_dir(home.path().join("context"))?;
    std::fs::write(home.path().join("context/word"), "portolan")?;
    std::fs::write(home.path().join("context/Dockerfile"), format!("FROM {host}/team/base:v1\nCOPY word /word\n"))?;
    std::fs::create_dir(home.path().join("label"))?;
    std::fs::write(home.path().join("label/Dockerfile"), format!("FROM {host}/team/base:v1\nLABEL word=portolan\n"))?;
    let path = |name: &str| format!("{}/{name}", home.path().display());
    let address = format!("--addr=unix://{}", path("socket"));
    let (root, traces) = (format!("--root={}", path("root")), format!("--otel-socket-path={}", path("traces")));
    let arguments = [
        "--config=buildkitd.toml",
        &address,
        &root,
        &traces,
        "--containerd-worker=false",
        "--oci-worker-snapshotter=native",
        "--oci-worker-net=host",
    ];
    Daemon::start(home, "buildkitd", &arguments, &["buildctl", &address, "debug", "workers"]).await
}

/// BuildKit has no command for a login. It reads what docker and others have stored.
async fn sign_in(daemon: &Daemon, host: &str, secret: &str) -> Result<()> {
    let home = daemon.home();
    std::fs::write(home.path().join("login"), format!("ci:{secret}"))?;
    let login = home.run("base64", &["--wrap=0", "login"]).await?;
    std::fs::create_dir_all(home.path().join(".docker"))?;
    let config = serde_json::json!({ "auths": { host: { "auth": login } } });
    Ok(std::fs::write(home.path().join(".docker/config.json"), config.to_string())?)
}

/// Builds the image of a folder, and pushes it to `repo`.
async fn build(daemon: &Daemon, host: &str, folder: &str, repo: &str) -> Result<String> {
    build_to(daemon, folder, &format!("type=image,name={host}/{repo}:v1,push=true")).await
}

async fn build_to(daemon: &Daemon, folder: &str, output: &str) -> Result<String> {
    let address = format!("--addr=unix://{}/socket", daemon.home().path().display());
    let output = format!("--output={output}");
    let (context, dockerfile) = (format!("--local=context={folder}"), format!("--local=dockerfile={folder}"));
    let sources = ["--frontend=dockerfile.v0", &context, &dockerfile];
    let arguments = [&[address.as_str(), "build", "--progress=plain"], &sources[..], &[output.as_str()]].concat();
    daemon.home().run("buildctl", &arguments).await
}

pub(super) async fn builds_on_a_private_image(site: &Site) -> Result<()> {
    const NAME: &str = "the login of buildkit";
    if !can_run(NAME) {
        return Ok(());
    }
    let daemon = start_buildkit(site.host()).await?;
    refused(build(&daemon, site.host(), "context", "team/built").await)?;
    // A public image needs no login, but a push beside it does.
    let folder = daemon.home().path().join("public");
    std::fs::create_dir(&folder)?;
    std::fs::write(folder.join("Dockerfile"), format!("FROM {}/pub/base:v1\nCOPY Dockerfile /\n", site.host()))?;
    build_to(&daemon, "public", "type=oci,dest=public.tar").await?;
    refused(build(&daemon, site.host(), "public", "pub/built").await)?;

    sign_in(&daemon, site.host(), site.secret()).await?;
    // This build does not read the layer of its base image, so BuildKit does not download it, and mounts it.
    build(&daemon, site.host(), "label", "team/labelled").await?;
    site.wait_mounted("team/labelled").await?;
    build(&daemon, site.host(), "context", "team/built").await?;
    for repo in ["team/labelled", "team/built"] {
        site.registry(1).manifest(repo, "v1").await?;
    }
    eprintln!("| buildkit | {} |", pinned_version("buildkitd").unwrap_or_default());
    daemon.stop().await
}

/// Builds on `team/base`, which downloads its layers. `false`: BuildKit cannot run here.
pub(super) async fn pull_base(host: &str, secret: &str) -> Result<bool> {
    if !can_run("a redirected pull of buildkit") {
        return Ok(false);
    }
    let daemon = start_buildkit(host).await?;
    sign_in(&daemon, host, secret).await?;
    build_to(&daemon, "context", "type=oci,dest=built.tar").await?;
    daemon.stop().await?;
    Ok(true)
}

/// Builds an image that has the layer of another one as a file, and pushes it to `repo`. Returns how long that took.
/// `None`: BuildKit cannot run here.
pub(super) async fn push_layer(host: &str, secret: &str, image: &Image, repo: &str) -> Result<Option<Duration>> {
    if !can_run("a long push of buildkit") {
        return Ok(None);
    }
    let daemon = start_buildkit(host).await?;
    sign_in(&daemon, host, secret).await?;
    let folder = daemon.home().path().join("layer");
    std::fs::create_dir(&folder)?;
    std::fs::write(folder.join("layer"), &image.layers[0].bytes)?;
    std::fs::write(folder.join("Dockerfile"), "FROM scratch\nCOPY layer /layer\n")?;
    let started = Instant::now();
    build(&daemon, host, "layer", repo).await?;
    let took = started.elapsed();
    daemon.stop().await?;
    Ok(Some(took))
}
