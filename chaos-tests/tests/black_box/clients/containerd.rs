//! containerd with its client `ctr`: a `hosts.toml` lists the regions, the nearest first.

use super::daemon::Daemon;
use super::tap::{Stop, Tap};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout};
use std::path::PathBuf;

/// Host in the image names. No request goes to it.
const HOST: &str = "registry.example";

/// Enables only the plugins for images, so that the daemon does not touch the rest of the machine.
const CONFIG: &str = r#"
version = 2
root = "HOME/root"
state = "HOME/state"
disabled_plugins = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.internal.v1.opt",
    "io.containerd.internal.v1.restart",
    "io.containerd.internal.v1.tracing",
    "io.containerd.runtime.v1.linux",
    "io.containerd.runtime.v2.task",
    "io.containerd.snapshotter.v1.aufs",
    "io.containerd.snapshotter.v1.btrfs",
    "io.containerd.snapshotter.v1.devmapper",
    "io.containerd.snapshotter.v1.overlayfs",
    "io.containerd.snapshotter.v1.zfs",
    "io.containerd.tracing.processor.v1.otlp",
]
[grpc]
address = "HOME/socket"
[ttrpc]
address = "HOME/ttrpc"
# A pull into a new namespace fetches all blobs again.
[plugins."io.containerd.metadata.v1.bolt"]
content_sharing_policy = "isolated"
"#;

/// A daemon with an empty store.
struct Containerd {
    daemon: Daemon,
}

/// Starts containerd with its socket in its home folder.
pub(crate) async fn start_containerd() -> Result<Daemon> {
    let home = Home::new()?;
    let config = CONFIG.replace("HOME", &home.path().to_string_lossy());
    std::fs::write(home.path().join("config.toml"), config)?;
    let ready = ["ctr", "--address", "socket", "version"];
    Daemon::start(home, "containerd", &["--config", "config.toml"], &ready).await
}

impl Containerd {
    async fn start() -> Result<Self> {
        Ok(Self { daemon: start_containerd().await? })
    }

    async fn ctr(&self, arguments: &[&str]) -> Result<String> {
        self.daemon.home().run("ctr", &[&["--address", "socket"], arguments].concat()).await
    }

    /// Sets the addresses for [`HOST`], the nearest first. containerd calls the last one the server.
    fn write_hosts(&self, addresses: &[&str]) -> Result<()> {
        let folder = self.daemon.home().path().join("hosts").join(HOST);
        std::fs::create_dir_all(&folder)?;
        let Some((server, mirrors)) = addresses.split_last() else { return Err("no addresses".into()) };
        let mirrors: String = mirrors
            .iter()
            .map(|address| format!("[host.\"http://{address}\"]\ncapabilities = [\"pull\", \"resolve\", \"push\"]\n"))
            .collect();
        std::fs::write(folder.join("hosts.toml"), format!("server = \"http://{server}\"\n{mirrors}"))?;
        Ok(())
    }

    /// Pulls and unpacks an image, one layer after the other.
    async fn pull(&self, name: &str) -> Result<String> {
        let name = format!("{HOST}/{name}");
        let options = ["--hosts-dir=hosts", "--snapshotter=native", "--max-concurrent-downloads=1"];
        self.ctr(&[&["images", "pull", "--platform=linux/amd64"], &options[..], &[&name]].concat()).await
    }

    /// Path of a complete blob in the store.
    fn blob_path(&self, blob: &Blob) -> PathBuf {
        let blobs = self.daemon.home().path().join("root/io.containerd.content.v1.content/blobs/sha256");
        blobs.join(blob.digest.hex())
    }

    fn assert_has_image(&self, image: &Image) -> Result<()> {
        for blob in image.blobs().chain([&image.manifest]) {
            assert!(std::fs::read(self.blob_path(blob))? == blob.bytes, "{}", blob.digest);
        }
        Ok(())
    }
}

/// Whether one of these requests reads the blob.
fn has_request_for(heads: &[String], blob: &Blob) -> bool {
    heads.iter().any(|head| head.starts_with("GET ") && head.contains(&blob.digest.to_string()))
}

fn image(seed: u64) -> Image {
    Image::seeded(seed, &[1_500_000, 1_500_000, 1_500_000])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_pulls_only_from_the_nearest_region() -> Result<()> {
    const NAME: &str = "containerd_pulls_only_from_the_nearest_region";
    if !tool::installed_or_skip("containerd", NAME)
        || !tool::installed_or_skip("ctr", NAME)
        || !tool::root_or_skip(NAME)
    {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::patient()).await?;
    let (pusher, puller) = (Containerd::start().await?, Containerd::start().await?);
    let image = image(1);
    let home = pusher.daemon.home();
    layout::write_image(&home.path().join("layout"), &image, "v1")?;
    home.run("tar", &["-C", "layout", "-cf", "layout.tar", "."]).await?;
    let base = format!("--base-name={HOST}/team/app");
    pusher.ctr(&["images", "import", "--snapshotter=native", "--no-unpack", &base, "layout.tar"]).await?;
    pusher.write_hosts(&[&cluster.nodes()[0].registry, &cluster.nodes()[1].registry])?;
    pusher.ctr(&["images", "push", "--hosts-dir=hosts", &format!("{HOST}/team/app:v1")]).await?;
    cluster.registry(1).pull_and_compare("team/app", "v1", &image).await?;

    let mut taps = Vec::new();
    for node in [2, 1, 0] {
        taps.push(Tap::start(&cluster.nodes()[node].registry, None).await?);
    }
    let addresses: Vec<String> = taps.iter().map(Tap::address).collect();
    puller.write_hosts(&addresses.iter().map(String::as_str).collect::<Vec<_>>())?;
    puller.pull("team/app:v1").await?;
    puller.assert_has_image(&image)?;
    assert!(image.blobs().all(|blob| has_request_for(&taps[0].heads(), blob)), "{:?}", taps[0].heads());
    assert!(taps[1].heads().is_empty() && taps[2].heads().is_empty(), "a more distant node got a request");
    puller.daemon.stop().await?;
    pusher.daemon.stop().await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_containerd_pull_survives_the_death_of_the_nearest_node() -> Result<()> {
    const NAME: &str = "a_containerd_pull_survives_the_death_of_the_nearest_node";
    const NEAREST: usize = 2;
    if !tool::installed_or_skip("containerd", NAME)
        || !tool::installed_or_skip("ctr", NAME)
        || !tool::root_or_skip(NAME)
    {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::patient()).await?;
    // Stops the nearest node between two layers, within a layer, and within the last one.
    for (number, (layer, response_bytes)) in [(1, 0), (1, 700_000), (2, 1_400_000)].into_iter().enumerate() {
        let image = image(100 + number as u64);
        let tag = format!("v{number}");
        cluster.registry(0).push("team/app", &tag, &image).await?;
        let containerd = Containerd::start().await?;
        let stop = Stop { request: format!("GET /v2/team/app/blobs/{}", image.layers[layer].digest), response_bytes };
        let mut nearest = Tap::start(&cluster.nodes()[NEAREST].registry, Some(stop)).await?;
        let next = Tap::start(&cluster.nodes()[1].registry, None).await?;
        let last = Tap::start(&cluster.nodes()[0].registry, None).await?;
        containerd.write_hosts(&[&nearest.address(), &next.address(), &last.address()])?;

        let name = format!("team/app:{tag}");
        let killing = async {
            nearest.stopped().await?;
            for (at, blob) in image.layers.iter().enumerate() {
                assert_eq!(
                    containerd.blob_path(blob).exists(),
                    at < layer,
                    "layer {at} before the kill in layer {layer}"
                );
            }
            cluster.kill(NEAREST).await?;
            nearest.close().await;
            Ok(())
        };
        tokio::try_join!(containerd.pull(&name), killing)?;
        containerd.assert_has_image(&image)?;
        assert!(!has_request_for(&next.heads(), &image.layers[0]), "a complete layer was fetched again");
        assert!(has_request_for(&next.heads(), &image.layers[layer]), "{:?}", next.heads());
        assert!(last.heads().is_empty(), "the most distant node got a request: {:?}", last.heads());
        // containerd requests only the rest of the layer.
        let resumed = next.heads().iter().any(|head| head.to_lowercase().contains("\nrange: bytes="));
        assert_eq!(resumed, response_bytes > 0, "{:?}", next.heads());
        containerd.daemon.stop().await?;
        cluster.restart(NEAREST)?;
        cluster.wait_ready(NEAREST).await?;
    }
    cluster.stop().await?;
    Ok(())
}
