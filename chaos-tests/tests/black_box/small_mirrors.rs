//! If a push waits for two regions, a blob of up to 16 MiB reaches the second one in a single call, beside its commit. No
//! failure of that call fails the push.

use crate::buckets::shared as buckets;
use crate::upload_mirrors::{FETCHED, MIRRORS, wait_metric, wait_outcomes};
use futures::future::try_join_all;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const REPO: &str = "team/app";
const WITHIN: Duration = Duration::from_secs(120);
const OWNER: usize = 0;
const MIRROR: usize = 1;
const THIRD: usize = 2;
const CALLS: &str = "portolan_peer_calls_total";

/// Only [`MIRROR`] can complete the policy of [`REPO`].
async fn start(settings: &[(&'static str, &str)]) -> Result<Cluster> {
    let mut options = Options { regions: vec!["eu", "us", "ap"], ..Options::patient() };
    options.environment.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));

    let cluster = Cluster::start(options).await?;
    require_two_regions(&cluster, &["--never-outside", "eu,us"]).await?;
    Ok(cluster)
}

async fn require_two_regions(cluster: &Cluster, more: &[&str]) -> Result<()> {
    let policy = ["repo", "set", "team", "--ack-regions", "2", "--ack-copies", "1"];
    cluster.command(OWNER, &[&policy, more].concat()).await.map(drop)
}

fn has_file(cluster: &Cluster, node: usize, blob: &Blob) -> bool {
    files_of(&cluster.nodes()[node].data, &blob.digest).is_ok_and(|files| !files.is_empty())
}

fn layer(seed: u64, size: usize) -> Blob {
    Image::seeded(seed, &[size]).layers.remove(0)
}

/// The calls of the owner to mirrors, and the reads of blobs by the node of the mirror.
async fn count_calls(cluster: &Cluster) -> Result<[u64; 2]> {
    let owner = cluster.metrics(OWNER).await?;
    let to_mirrors = owner.sum_with(CALLS, "write_mirror") + owner.sum_with(CALLS, "forward_upload");
    let fetches = cluster.metrics(MIRROR).await?.sum_with(CALLS, "read_blob");
    Ok([to_mirrors as u64, fetches as u64])
}

/// Uploads a blob, and returns the calls that this has added to [`count_calls`].
async fn calls_of_upload(cluster: &Cluster, blob: &Blob) -> Result<[u64; 2]> {
    let before = count_calls(cluster).await?;
    cluster.registry(OWNER).push_blob(REPO, blob).await?;
    assert!(has_file(cluster, MIRROR, blob), "the 201 has not waited for the second region");

    cluster.wait_settled([OWNER, MIRROR], WITHIN).await?;
    let after = count_calls(cluster).await?;
    Ok([after[0] - before[0], after[1] - before[1]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_makes_one_call_to_its_mirror_and_that_node_no_fetch() -> Result<()> {
    let cluster = start(&[]).await?;
    let seeds = AtomicU64::new(0);

    // In a batch, in memory, and in a part.
    for size in [100, 600_000, 3_000_000] {
        // On a busy machine, a commit can overtake the call. Then the node fetches the blob.
        wait::until("an upload with one call", WITHIN, async || {
            let blob = layer(seeds.fetch_add(1, Ordering::Relaxed), size);
            match calls_of_upload(&cluster, &blob).await {
                Ok([1, 0]) => Ok(()),
                other => Err(format!("{size} bytes: {other:?}")),
            }
        })
        .await?;
    }

    wait_metric(&cluster, THIRD, (FETCHED, ""), 0.0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_durable_blob_and_a_push_that_waits_for_one_region_get_no_mirror() -> Result<()> {
    let cluster = start(&[]).await?;
    cluster.command(OWNER, &["repo", "set", "plain", "--ack-regions", "1", "--ack-copies", "1"]).await?;

    let client = cluster.registry(OWNER);
    let image = Image::seeded(1, &[100]);
    client.push(REPO, "v1", &image).await?;
    wait_metric(&cluster, OWNER, (MIRRORS, ""), 2.0).await?;

    client.push("team/other", "v1", &image).await?;
    client.push("plain", "v1", &Image::seeded(2, &[100])).await?;

    cluster.wait_settled(0..3, WITHIN).await?;
    assert_eq!(count_calls(&cluster).await?[0], 2);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_through_another_node_has_its_second_copy_at_its_201() -> Result<()> {
    let cluster = start(&[]).await?;
    let blob = LargeBlob::new(1, 2);

    blob.push_across(&cluster.nodes()[OWNER], &cluster.nodes()[THIRD], REPO).await?;

    blob.check_file(&cluster.nodes()[MIRROR])?;
    wait_metric(&cluster, OWNER, (MIRRORS, ""), 1.0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_whose_mirror_refuses_waits_for_a_fetched_copy() -> Result<()> {
    let cluster = start(&[("PORTOLAN_UPLOADS_SESSIONS", "1"), ("PORTOLAN_UPLOADS_ACK_TIMEOUT_MS", "100s")]).await?;
    let only_session = format!("http://{}/v2/other/blobs/uploads/", cluster.nodes()[MIRROR].registry);
    http_client().post(only_session).send().await?.error_for_status()?;
    let blob = layer(1, 3_000_000);

    cluster.registry(OWNER).push_blob(REPO, &blob).await?;

    assert!(has_file(&cluster, MIRROR, &blob));
    wait_metric(&cluster, OWNER, (MIRRORS, ""), 1.0).await?;
    wait_outcomes(&cluster, "stored", 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_whose_mirror_stalls_takes_the_copy_of_a_third_region() -> Result<()> {
    let options = Options { regions: vec!["eu", "us", "ap"], ..Options::patient() };
    let cluster = Cluster::start(options).await?;
    require_two_regions(&cluster, &[]).await?;
    let client = cluster.registry(OWNER);
    let stalled = if cluster.leader().await? == MIRROR { THIRD } else { MIRROR };

    // Until the owner suspects the node, each upload chooses it with a chance of one half.
    let images: Vec<Image> = (0..16).map(|seed| Image::seeded(seed, &[100])).collect();
    cluster.pause(stalled)?;
    try_join_all(images.iter().map(|image| client.push(REPO, "v1", image))).await?;

    let remaining = MIRROR + THIRD - stalled;
    assert!(images.iter().flat_map(Image::blobs).all(|blob| has_file(&cluster, remaining, blob)));
    cluster.resume(stalled)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_behind_a_slow_link_declines_a_blob_that_may_have_a_delta() -> Result<()> {
    let cluster = start(&[]).await?;
    cluster.command(MIRROR, &["bandwidth", "set", "2MB"]).await?;
    let blob = layer(1, 1_500_000);

    cluster.registry(OWNER).push_blob(REPO, &blob).await?;

    wait_outcomes(&cluster, "declined", 1).await?;
    wait_metric(&cluster, MIRROR, (FETCHED, ""), blob.bytes.len() as f64).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_needs_an_object_gets_no_mirror() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("mirrors beside a bucket").await? else { return Ok(()) };
    let cluster = buckets::start(&minio, buckets::options(1, &["us", "ap"])).await?;
    require_two_regions(&cluster, &["--regions", "eu-west,us"]).await?;

    for at in [OWNER, MIRROR] {
        let image = Image::seeded(at as u64, &[100]);
        cluster.registry(at).push(REPO, "v1", &image).await?;

        buckets::check_objects(&minio, &image).await?;
        assert!(cluster.metrics(at).await?.sum_with(CALLS, "write_mirror") < 0.5);
    }
    Ok(())
}

/// An upload whose mirror has answered, and whose commit waits because all voters are paused.
struct UncommittedUpload {
    cluster: Cluster,
    voters: Vec<usize>,
    owner: usize,
    mirror: usize,
    /// Its config is committed, and its only layer is not.
    image: Image,
    /// The last request of the session.
    finish: String,
}

impl UncommittedUpload {
    async fn create() -> Result<Self> {
        let options = Options { regions: vec!["eu", "us", "ap"], nodes_per_region: 2, ..Options::patient() };
        let cluster = Cluster::start(options).await?;
        require_two_regions(&cluster, &[]).await?;
        let names = cluster.wait_voters(&[0], WITHIN, |names| names.len() == 3).await?;
        let (voters, others): (Vec<usize>, Vec<usize>) =
            (0..6).partition(|at| names.contains(&cluster.nodes()[*at].name));
        let owner = others[0];

        let image = Image::seeded(1, &[100]);
        cluster.registry(owner).push_blob(REPO, &image.config).await?;
        let base = format!("http://{}", cluster.nodes()[owner].registry);
        let begun = http_client().post(format!("{base}/v2/{REPO}/blobs/uploads/")).send().await?.error_for_status()?;
        let finish = format!("{base}{}?digest={}", begun.headers()["location"].to_str()?, image.layers[0].digest);

        voters.iter().try_for_each(|voter| cluster.pause(*voter))?;
        for voter in &voters {
            cluster.wait_member(owner, *voter, WITHIN, |member| member["state"] == "down").await?;
        }
        let refused = http_client().put(&finish).body(image.layers[0].bytes.clone()).timeout(WITHIN).send().await?;
        assert_eq!(refused.status(), 503);

        let has_layer = |node: &usize| has_file(&cluster, *node, &image.layers[0]);
        let find_mirror = async || others[1..].iter().copied().find(has_layer).ok_or_else(String::new);
        let mirror = wait::until("the file of the mirror", WITHIN, find_mirror).await?;
        Ok(Self { cluster, voters, owner, mirror, image, finish })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_without_a_commit_removes_its_file() -> Result<()> {
    let UncommittedUpload { cluster, mirror, image, .. } = UncommittedUpload::create().await?;

    wait::until("the removal of the file", WITHIN, async || {
        if has_file(&cluster, mirror, &image.layers[0]) { Err("it exists".to_owned()) } else { Ok(()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_manifest_waits_for_a_fetched_copy_if_a_mirror_dies_after_its_answer() -> Result<()> {
    let UncommittedUpload { mut cluster, voters, owner, mirror, image, finish } = UncommittedUpload::create().await?;

    cluster.kill(mirror).await?;
    voters.iter().try_for_each(|voter| cluster.resume(*voter))?;
    cluster.wait_writable(owner).await?;
    http_client().put(&finish).timeout(WITHIN).send().await?.error_for_status()?;
    cluster.registry(owner).push_manifest(REPO, "v1", MANIFEST, &image.manifest).await?;

    let is_elsewhere = |node: &usize| cluster.nodes()[*node].region != cluster.nodes()[owner].region;
    assert!(cluster.running().into_iter().filter(is_elsewhere).any(|node| has_file(&cluster, node, &image.layers[0])));
    Ok(())
}
