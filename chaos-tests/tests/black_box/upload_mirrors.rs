//! A large upload is copied while it arrives, and no failure of such a mirror fails the upload or leaves bytes behind.

use portolan_oci::Digest;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

const REPO: &str = "team/model";
const MIB: u64 = 1 << 20;
const WITHIN: Duration = Duration::from_secs(90);
const OWNER: usize = 0;
const MIRROR: usize = 1;
pub(crate) const MIRRORS: &str = "portolan_upload_mirrors_total";
pub(crate) const FETCHED: &str = "portolan_replication_fetched_bytes_total";

/// Three nodes, so that one may fail. Only [`MIRROR`] can complete the policy of [`REPO`].
async fn start(settings: &[(&'static str, &str)]) -> Result<Cluster> {
    let mut options = Options { regions: vec!["eu", "us", "ap"], ..Options::patient() };
    options.environment.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
    let cluster = Cluster::start(options).await?;
    let policy = ["repo", "set", "team", "--never-outside", "eu,us", "--ack-regions", "2", "--ack-copies", "1"];
    cluster.command(OWNER, &policy).await?;
    Ok(cluster)
}

/// An upload whose requests the test sends one by one.
struct SteppedUpload {
    blob: LargeBlob,
    url: String,
}

impl SteppedUpload {
    async fn begin(cluster: &Cluster, mib: u64) -> Result<Self> {
        let base = format!("http://{}", cluster.nodes()[OWNER].registry);
        let begun = http_client().post(format!("{base}/v2/{REPO}/blobs/uploads/")).send().await?.error_for_status()?;
        Ok(Self { blob: LargeBlob::new(mib, mib), url: base + begun.headers()["location"].to_str()? })
    }

    /// Sends the first 17 MiB, and waits until the mirror has them.
    async fn mirrored(cluster: &Cluster, mib: u64) -> Result<Self> {
        let (upload, before) = (Self::begin(cluster, mib).await?, cluster.metrics(MIRROR).await?.sum(FETCHED));
        upload.send(0..10).await?;
        upload.send(10..17).await?;
        wait_metric(cluster, MIRROR, (FETCHED, ""), before + (17 * MIB) as f64).await?;
        Ok(upload)
    }

    async fn send(&self, mib: Range<u64>) -> Result<()> {
        let patch = http_client().patch(&self.url).body(self.blob.bytes(mib.start * MIB..mib.end * MIB));
        Ok(patch.timeout(WITHIN).send().await?.error_for_status().map(drop)?)
    }

    async fn finish(&self, digest: Digest) -> Result<u16> {
        Ok(http_client().put(format!("{}?digest={digest}", self.url)).timeout(WITHIN).send().await?.status().as_u16())
    }

    /// Finishes the upload, and waits until the node of the mirror has the blob and nothing else.
    async fn complete(&self, cluster: &Cluster) -> Result<()> {
        assert_eq!(self.finish(self.blob.digest).await?, 201);
        wait::until("the second copy", WITHIN, async || self.blob.check_file(&cluster.nodes()[MIRROR])).await?;
        wait_no_mirror(cluster).await
    }
}

pub(crate) async fn wait_metric(
    cluster: &Cluster,
    node: usize,
    (name, label): (&str, &str),
    expected: f64,
) -> Result<()> {
    wait::until(&format!("{name} {label} to be {expected}"), WITHIN, async || {
        let found = cluster.metrics(node).await.map_err(|error| error.to_string())?.sum_with(name, label);
        if (found - expected).abs() < 0.5 { Ok(()) } else { Err(found.to_string()) }
    })
    .await
}

pub(crate) async fn wait_outcomes(cluster: &Cluster, outcome: &str, count: u32) -> Result<()> {
    wait_metric(cluster, OWNER, (MIRRORS, outcome), count.into()).await
}

async fn wait_no_mirror(cluster: &Cluster) -> Result<()> {
    wait_no_mirror_within(cluster, WITHIN).await
}

async fn wait_no_mirror_within(cluster: &Cluster, within: Duration) -> Result<()> {
    wait::until("the removal of the mirror", within, async || {
        let parts = fs::read_dir(cluster.nodes()[MIRROR].data.join("uploads")).map_err(|error| error.to_string())?;
        if parts.count() == 0 { Ok(()) } else { Err("its part exists".to_owned()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_continues_after_a_pause_and_gets_each_byte_once() -> Result<()> {
    let cluster = start(&[]).await?;
    let upload = SteppedUpload::mirrored(&cluster, 20).await?;
    upload.send(17..20).await?;
    upload.complete(&cluster).await?;
    wait_outcomes(&cluster, "stored", 1).await?;
    wait_metric(&cluster, MIRROR, (FETCHED, ""), upload.blob.size() as f64).await?;
    wait_metric(&cluster, 2, (FETCHED, ""), 0.0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_whose_call_has_ended_continues_from_its_own_length() -> Result<()> {
    let cluster =
        start(&[("PORTOLAN_UPLOADS_IDLE_TIMEOUT_MS", "3s"), ("PORTOLAN_UPLOADS_SWEEP_INTERVAL_MS", "1s")]).await?;
    let upload = SteppedUpload::mirrored(&cluster, 20).await?;
    // The pause of the client outlasts the time in which a mirror expires without its owner.
    tokio::time::sleep(Duration::from_secs(55)).await;
    upload.send(17..20).await?;
    upload.complete(&cluster).await?;
    wait_outcomes(&cluster, "stored", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_ends_after_ten_idle_minutes_and_its_upload_continues() -> Result<()> {
    const IDLE: Duration = Duration::from_secs(600);
    let (cluster, began) = (start(&[]).await?, Instant::now());
    let upload = SteppedUpload::mirrored(&cluster, 20).await?;
    wait_no_mirror_within(&cluster, IDLE + WITHIN).await?;
    assert!(began.elapsed() >= IDLE, "the mirror ended after {:?}", began.elapsed());
    wait_outcomes(&cluster, "cancelled", 1).await?;
    upload.send(17..20).await?;
    upload.complete(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_digest_or_a_cancelled_upload_ends_the_mirror() -> Result<()> {
    let cluster = start(&[]).await?;
    let cancelled = SteppedUpload::mirrored(&cluster, 18).await?;
    http_client().delete(&cancelled.url).send().await?.error_for_status()?;
    wait_no_mirror(&cluster).await?;

    let mistyped = SteppedUpload::mirrored(&cluster, 17).await?;
    assert_eq!(mistyped.finish(cancelled.blob.digest).await?, 400);
    wait_no_mirror(&cluster).await?;
    wait_outcomes(&cluster, "cancelled", 2).await?;
    mistyped.complete(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_continues_without_a_mirror_that_refuses() -> Result<()> {
    let cluster = start(&[("PORTOLAN_UPLOADS_SESSIONS", "1")]).await?;
    let only_session = format!("http://{}/v2/other/blobs/uploads/", cluster.nodes()[MIRROR].registry);
    http_client().post(only_session).send().await?.error_for_status()?;
    let blob = LargeBlob::new(1, 40);
    blob.push(&cluster.nodes()[OWNER], REPO).await?;
    wait_outcomes(&cluster, "failed", 1).await?;
    wait::until("the second copy", WITHIN, async || blob.check_file(&cluster.nodes()[MIRROR])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_continues_without_a_mirror_that_stalls() -> Result<()> {
    // The paused node may miss the cancellation. Its mirror then has to expire.
    let cluster =
        start(&[("PORTOLAN_PEER_BULK_KEEPALIVE_TIMEOUT_MS", "10min"), ("PORTOLAN_UPLOADS_SWEEP_INTERVAL_MS", "1s")])
            .await?;
    let upload = SteppedUpload::mirrored(&cluster, 80).await?;
    cluster.pause(MIRROR)?;
    upload.send(17..80).await?;
    wait_outcomes(&cluster, "failed", 1).await?;
    cluster.resume(MIRROR)?;
    upload.complete(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_removes_its_mirrors() -> Result<()> {
    let mut cluster = start(&[]).await?;
    let upload = SteppedUpload::mirrored(&cluster, 20).await?;
    cluster.kill(MIRROR).await?;
    cluster.restart(MIRROR)?;
    wait_no_mirror(&cluster).await?;
    cluster.wait_writable(MIRROR).await?;
    upload.send(17..20).await?;
    upload.complete(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_that_restarts_begins_a_new_mirror_and_the_old_one_expires() -> Result<()> {
    let mut cluster = start(&[("PORTOLAN_UPLOADS_SWEEP_INTERVAL_MS", "1s")]).await?;
    let upload = SteppedUpload::mirrored(&cluster, 20).await?;
    cluster.kill(OWNER).await?;
    cluster.restart(OWNER)?;
    cluster.wait_writable(OWNER).await?;
    cluster.wait_member(OWNER, OWNER, WITHIN, |member| member["state"] == "up").await?;
    upload.send(17..20).await?;
    upload.complete(&cluster).await?;
    wait_outcomes(&cluster, "stored", 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_mirror_slows_the_client_down() -> Result<()> {
    let cluster = start(&[]).await?;
    cluster.command(MIRROR, &["bandwidth", "set", "4MB", "--class", "ack"]).await?;
    let upload = SteppedUpload::begin(&cluster, 96).await?;
    upload.send(0..96).await?;
    let left_mib = 96.0 - cluster.metrics(MIRROR).await?.sum(FETCHED) / MIB as f64;
    eprintln!("left to copy when the upload ends: {left_mib:.1} MiB");
    assert!(left_mib <= 32.0, "{left_mib} MiB");
    upload.complete(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_layers_without_mirrors_do_not_outrun_a_slow_link() -> Result<()> {
    let cluster = Cluster::start(Options { regions: vec!["eu"], nodes_per_region: 2, ..Options::patient() }).await?;
    // Each of the two nodes gets half of it.
    cluster.command(MIRROR, &["bandwidth", "set", "8MB", "--from", "eu", "--to", "eu"]).await?;
    Ok(cluster.registry(OWNER).push(REPO, "v1", &Image::seeded(1, &[8_000_000; 14])).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_layers_do_not_outrun_a_slow_link() -> Result<()> {
    let cluster = start(&[]).await?;
    cluster.command(MIRROR, &["bandwidth", "set", "2MB"]).await?;
    let push = async |mib: u64| {
        let upload = SteppedUpload::begin(&cluster, mib).await?;
        upload.send(0..mib).await?;
        upload.finish(upload.blob.digest).await
    };
    assert_eq!(futures::future::try_join_all([18, 19, 21, 22].map(push)).await?, [201; 4]);
    wait_outcomes(&cluster, "stored", 4).await?;
    wait_metric(&cluster, MIRROR, (FETCHED, ""), (80 * MIB) as f64).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_ends_when_its_region_is_forbidden() -> Result<()> {
    let cluster = start(&[]).await?;
    SteppedUpload::mirrored(&cluster, 20).await?;
    cluster.command(OWNER, &["repo", "set", "team", "--never-outside", "eu,ap"]).await?;
    wait_no_mirror(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_other_copy_in_the_region_of_a_mirror_does_not_cross_the_wan() -> Result<()> {
    let options = Options { regions: vec!["eu", "us", "ap"], nodes_per_region: 2, ..Options::patient() };
    let cluster = Cluster::start(options).await?;
    let policy = ["repo", "set", "team", "--regions", "eu,us", "--ack-regions", "2", "--ack-copies", "1"];
    cluster.command(OWNER, &policy).await?;
    let (blob, mut from_owner) = (LargeBlob::new(1, 20), 0.0);
    blob.push(&cluster.nodes()[OWNER], REPO).await?;
    for (index, node) in cluster.nodes().iter().enumerate().filter(|(_, node)| node.region == "us") {
        wait::until("a copy", WITHIN, async || blob.check_file(node)).await?;
        from_owner += cluster.metrics(index).await?.sum_with(FETCHED, "=\"1\"");
    }
    assert!((from_owner - blob.size() as f64).abs() < 0.5, "{from_owner} bytes");
    Ok(())
}
