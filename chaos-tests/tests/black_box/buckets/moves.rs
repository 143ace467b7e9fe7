//! A live region moves into a bucket, to another one, and back to its disks.

use super::shared::{REGION, WITHIN, empty_caches, hurried, restart, set_storage, status, wait_in_bucket, wait_status};
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval};

const REPO: &str = "team/app";
/// The only node of the other region. Nodes 0 and 1 are in the region that moves.
const FAR: usize = 2;

/// A cluster and its images. The tag of an image is its index.
struct MovingRegion {
    cluster: Cluster,
    minio: Minio,
    images: Vec<Image>,
}

/// Pushes new images and pulls earlier ones, except the first. It repeats no request.
pub(crate) async fn run_load(registry: &Registry, images: &mut Vec<Image>, stop: &AtomicBool) -> Result<()> {
    let mut pace = interval(Duration::from_millis(400));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for earlier in (1..).take_while(|_| !stop.load(Ordering::Acquire)) {
        let new = images.len();
        images.push(Image::seeded(new as u64, &[20_000]));
        let pushed = registry.push(REPO, &new.to_string(), &images[new]).await;
        pushed.map_err(|error| format!("push of image {new}: {error}"))?;
        for index in [earlier, new] {
            let pulled = registry.pull_and_compare(REPO, &index.to_string(), &images[index]).await;
            pulled.map_err(|error| format!("pull of image {index}: {error}"))?;
        }
        pace.tick().await;
    }
    Ok(())
}

impl MovingRegion {
    async fn start(minio: Minio) -> Result<Self> {
        let mut options = hurried(Options::patient());
        // Otherwise a node would give up a paused read, and ask the other region.
        options.environment.push(("PORTOLAN_REPLICATION_OPEN_TIMEOUT_MS", "60000".to_owned()));
        let mut cluster = Cluster::create(Machines::loopback(&[REGION, "us-east"]), options).await?;
        cluster.join(&[REGION, "us-east"]).await?;
        cluster.wait_voters(&[0], WITHIN, |voters| voters.len() == 3).await?;
        let images: Vec<Image> = (0..4).map(|seed| Image::seeded(seed, &[100_000; 6])).collect();
        for (index, image) in images.iter().enumerate() {
            cluster.registry(0).push(REPO, &index.to_string(), image).await?;
        }
        cluster.wait_settled(0..3, WITHIN).await?;
        Ok(Self { cluster, minio, images })
    }

    /// Moves the region while clients use one of its nodes. The other is killed while the first image is under way.
    async fn move_to(&mut self, target: &[String]) -> Result<()> {
        let Self { cluster, minio, images } = self;
        let served_before = served_bytes(cluster).await?;
        let victim = usize::from(cluster.leader().await? != 1);
        let (registry, stop) = (cluster.registry(1 - victim), AtomicBool::new(false));
        minio.proxy.pause(images[0].layers.iter().map(|layer| layer.digest));
        let operator = async {
            set_storage(cluster, target, &[]).await?;
            wait::until("a transfer", WITHIN, async || {
                (minio.proxy.paused() > 0).then_some(()).ok_or_else(String::new)
            })
            .await?;
            let progress = status(cluster).await?;
            assert!(progress["moving_bytes"].as_u64() >= Some(600_000), "{progress}");
            // A paused read would end at another source, so only the move from the disks waits for this.
            if progress["leaving"][0].is_null() {
                wait_status(cluster, "an end time", |status| status["eta_ms"].is_u64()).await?;
            }
            cluster.kill(victim).await?;
            minio.proxy.pause([]);
            restart(cluster, &[victim]).await?;
            set_storage(cluster, target, &["--wait"]).await?;
            stop.store(true, Ordering::Release);
            Ok(())
        };
        tokio::try_join!(operator, run_load(&registry, images, &stop))?;
        cluster.wait_settled(0..3, WITHIN).await?;
        assert_eq!(served_bytes(cluster).await? - served_before, 0.0, "bytes from the other region, for {target:?}");
        Ok(())
    }

    async fn check_in_bucket(&self, prefix: &str) -> Result<()> {
        assert_eq!(wait_in_bucket(&self.cluster).await?["url"], Minio::url(prefix));
        let objects = self.minio.list(prefix).await?;
        for blob in self.images.iter().flat_map(Image::blobs) {
            let hex = blob.digest.hex();
            assert!(objects.iter().any(|object| object.key.contains(&hex)), "{prefix} lacks {hex}");
        }
        Ok(())
    }

    /// Waits until a prefix has neither blobs nor a marker.
    async fn wait_empty(&self, prefix: &str) -> Result<()> {
        wait::until(&format!("{prefix} to be empty"), WITHIN, async || {
            let objects = self.minio.list(prefix).await.map_err(|error| error.to_string())?;
            if objects.is_empty() { Ok(()) } else { Err(format!("{objects:?}")) }
        })
        .await
    }
}

/// Bytes of blobs that the other region has sent.
async fn served_bytes(cluster: &Cluster) -> Result<f64> {
    Ok(cluster.metrics(FAR).await?.sum("portolan_replication_served_bytes_total"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_moves_between_disks_and_buckets_under_load_and_through_kills() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the moves of a region").await? else { return Ok(()) };
    let mut region = MovingRegion::start(minio).await?;
    for prefix in ["first", "second"] {
        region.move_to(&region.minio.arguments(prefix)).await?;
        region.check_in_bucket(prefix).await?;
        // The next move has to read the bucket.
        empty_caches(&mut region.cluster).await?;
    }
    region.wait_empty("first").await?;
    region.move_to(&["--disks".to_owned()]).await?;
    region.wait_empty("second").await?;

    let MovingRegion { cluster, images, .. } = &region;
    assert_eq!(status(cluster).await?["kind"], "disks");
    for (index, image) in images.iter().enumerate() {
        for (node, blob) in cluster.nodes().iter().flat_map(|node| image.blobs().map(move |blob| (node, blob))) {
            wait::until(&format!("{} at {}", blob.digest, node.name), WITHIN, async || {
                files_of(&node.data, &blob.digest).map_err(|error| error.to_string())?.pop().ok_or_else(String::new)
            })
            .await?;
        }
        cluster.registry(index % 2).pull_and_compare(REPO, &index.to_string(), image).await?;
    }
    Ok(())
}
