//! Pushes over a slow link and a load balancer that take longer than an access token lasts.

use super::super::shared::layers;
use super::buildkit;
use super::commands::{CLIENTS, ClientCommands};
use super::session::Session;
use futures::future::join_all;
use portolan_test_kit::Result;
use portolan_test_kit::balancer::Balancer;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options, PATIENT};
use portolan_test_kit::image::Image;
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Lifetime of a token, the shortest that a node accepts.
const TOKEN: Duration = Duration::from_secs(60);
/// With this many bytes and bits per second, the request of the layer alone takes 72 seconds.
const LAYER_BYTES: usize = 900_000;
const BITS_PER_SECOND: u64 = 100_000;

/// Pushes an image, and returns how long that took. `None`: the client cannot run here.
async fn push(client: &ClientCommands, host: &str, secret: &str, image: &Image) -> Result<Option<Duration>> {
    if !client.can_run() {
        return Ok(None);
    }
    let mut session = Session::start(client, host, secret, image).await?;
    session.sign_in().await?;
    let started = Instant::now();
    session.run(if client.push_layer.is_empty() { client.push } else { client.push_layer }, "team").await?;
    let took = started.elapsed();
    session.stop().await?;
    Ok(Some(took))
}

/// Pulls everything that a client has pushed, and returns the size of its layers.
async fn pull(registry: &Registry, repo: &str, tag: &str) -> Result<usize> {
    let mut manifest: Value = serde_json::from_slice(&registry.manifest(repo, tag).await?.bytes)?;
    // Some clients push an index with one image.
    if let Some(digest) = manifest["manifests"][0]["digest"].as_str() {
        manifest = serde_json::from_slice(&registry.manifest(repo, digest).await?.bytes)?;
    }
    let mut size = 0;
    for layer in layers(&manifest) {
        size += registry.blob(repo, &layer).await?.len();
    }
    Ok(size)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_may_take_longer_than_its_token_lasts() -> Result<()> {
    let environment =
        vec![(PATIENT.0, PATIENT.1.to_owned()), ("PORTOLAN_AUTH_TOKEN_MS", TOKEN.as_millis().to_string())];
    let mut cluster = Cluster::start(Options { access: true, environment, ..Options::default() }).await?;
    let secret = cluster.add_robot(0, "ci", "team", "writer").await?;
    let faults = Faults { rate: BITS_PER_SECOND, ..Faults::default() };
    let folder = tempfile::tempdir()?;
    let balancer = Balancer::start(cluster.nodes(), folder.path()).await?;
    let proxy = Proxy::start(balancer.address().parse()?, faults).await?;
    let host = proxy.address().to_string();
    let image = Image::seeded(17, &[LAYER_BYTES]);
    let pushes = join_all(CLIENTS.iter().map(|client| push(client, &host, &secret, &image)));
    let (mut pushed, built) = tokio::join!(pushes, buildkit::push_layer(&host, &secret, &image, "team/buildkit"));
    pushed.push(built);

    let registry = Registry::new(&cluster.nodes()[1].registry, Duration::from_secs(30)).with_login("ci", &secret);
    let mut failures = Vec::new();
    for (name, took) in CLIENTS.iter().map(|client| client.name).chain(["buildkit"]).zip(pushed) {
        // helm takes the name of the repository and the tag from the chart.
        let (repo, tag) = if name == "helm" { ("chart", "0.1.0") } else { (name, "v1") };
        match took {
            Ok(Some(took)) => {
                assert!(took > TOKEN, "the push of {name} took only {took:?}");
                let size = pull(&registry, &format!("team/{repo}"), tag).await?;
                assert!(size >= LAYER_BYTES, "{name} has pushed only {size} bytes");
            }
            Ok(None) => {}
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    cluster.stop().await?;
    Ok(())
}
