//! Changes of a region that has a bucket: its options, its marker, and the ways out of it.

use super::shared::{
    REGION, WITHIN, empty_caches, hurried, options, set_storage, start, status, wait_in_bucket, wait_status,
};
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::{Value, json};

const REPO: &str = "team/app";
const MARKER: &str = "eu-west/portolan-bucket.json";

async fn check_refused(cluster: &Cluster, bucket: &[String], more: &[&str], expected: &str) -> Result<()> {
    let revision = status(cluster).await?["revision"].clone();
    let error = set_storage(cluster, bucket, more).await.err().ok_or_else(|| format!("accepted despite {expected}"))?;
    assert!(error.to_string().contains(expected), "no {expected:?} in: {error}");
    assert_eq!(status(cluster).await?["revision"], revision);
    Ok(())
}

async fn wait_text(cluster: &Cluster, path: &str, expected: &str) -> Result<String> {
    wait::until(expected, WITHIN, async || {
        let response = cluster.registry(0).get(path).await.map_err(|error| error.to_string())?;
        let text = response.text().await.map_err(|error| error.to_string())?;
        if text.contains(expected) { Ok(text) } else { Err(text) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_bucket_keeps_its_options_and_gets_its_marker_back_only_with_its_blobs() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("changes of a bucket").await? else { return Ok(()) };
    let mut options = options(1, &["us-east"]);
    options.environment.push(("PORTOLAN_LIMITS_PRINCIPAL_BYTES", (1 << 30).to_string()));
    let cluster = start(&minio, options).await?;
    let (image, url, direct) = (Image::seeded(1, &[1_200_000]), Minio::url(REGION), minio.direct_endpoint());
    cluster.registry(0).push(REPO, "v1", &image).await?;
    wait_in_bucket(&cluster).await?;

    // The status names regions with one node only while pushes wait for one region.
    cluster.set_repos(0, "", &json!({"ack": {"regions": 1, "copies": 1}})).await?;
    wait_text(&cluster, "/api/v1/cluster", "only one full node in us-east:").await?;

    // The node of the other region delegates the check.
    cluster.command(1, &["storage", "set", REGION, "--bucket", &url, "--redirect", "on"]).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    assert_eq!(minio.proxy.counts().signed_reads, 0, "a client has escaped its rate limit");
    let same = ["--bucket".to_owned(), url.clone()];
    check_refused(&cluster, &same, &["--endpoint", &direct], "needs the credentials again").await?;

    minio.delete(MARKER).await?;
    let moved = ["--endpoint", &direct, "--credentials-file", &minio.credentials_file()];
    check_refused(&cluster, &same, &moved, "lacks the marker").await?;
    set_storage(&cluster, &same, &[]).await?;
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&minio.get(MARKER).await?)?["url"], url);
    set_storage(&cluster, &same, &moved).await?;
    let current = status(&cluster).await?;
    assert_eq!((&current["redirect"], &current["endpoint"]), (&json!(true), &json!(direct)));
    wait_text(&cluster, "/ui/regions", &url).await?;

    let node = &cluster.nodes()[0];
    let token = std::fs::read_to_string(node.data.join("admin.token"))?;
    for (revision, expected) in [(&json!(1), 412), (&current["revision"], 200)] {
        let request = http_client().put(format!("http://{}/api/v1/storage/{REGION}?dry_run=true", node.registry));
        let request = request.bearer_auth(token.trim()).header("If-Match", format!("\"{revision}\""));
        assert_eq!(request.json(&json!({"kind": "disks"})).timeout(WITHIN).send().await?.status(), expected);
    }
    for object in minio.list(REGION).await? {
        minio.delete(&object.key).await?;
    }
    check_refused(&cluster, &same, &[], "lacks both the marker and the blobs").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoning_names_the_lost_images_and_spares_the_bucket_that_is_up() -> Result<()> {
    let Some(old) = Minio::start_or_skip("an abandoned bucket").await? else { return Ok(()) };
    let (new, cluster) = (Minio::start().await?, start(&old, hurried(options(1, &[]))).await?);
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[10_000])).await?;
    wait_in_bucket(&cluster).await?;
    // Without a terminal and without --yes.
    check_refused(&cluster, &[], &["--disks", "--abandon"], "team/app:v1").await?;

    old.proxy.set_fault(BucketFault::Deny);
    cluster.registry(0).push_blob(REPO, &Blob::new(b"shows the outage".to_vec())).await?;
    assert!(wait_text(&cluster, "/api/v1/cluster", "bucket_down").await?.contains("AccessDenied"));
    assert!(cluster.command(0, &["storage", "status"]).await.is_err());
    set_storage(&cluster, &new.arguments("second"), &[]).await?;
    check_refused(&cluster, &new.arguments("third"), &[], "still leaving").await?;
    assert!(new.list("third").await?.is_empty());

    let other = json!({"kind": "disks", "abandon": true, "abandoned": [Minio::url("second")]});
    assert_eq!(cluster.request(0, Method::PUT, "storage/eu-west", Some(&other)).await?.0, 412);
    let change = cluster.portolan(0, &["storage", "set", REGION, "--disks", "--abandon", "--yes", "--wait"]).await?;
    assert_eq!(change["abandoned"], json!([Minio::url(REGION)]));
    let is_on_disks = |status: &Value| status["kind"] == "disks" && status["error"].is_null() && status["objects"] == 0;
    wait_status(&cluster, "the end of both buckets", is_on_disks).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_stays_in_its_bucket_if_its_disks_lack_the_space() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("small disks and a bucket").await? else { return Ok(()) };
    let mut cluster = start(&minio, options(1, &[])).await?;
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[10_000])).await?;
    empty_caches(&mut cluster).await?;
    cluster.kill(0).await?;
    let config = &cluster.nodes()[0].data.join("portolan.toml");
    std::fs::write(config, std::fs::read_to_string(config)? + "\n[storage]\nreserve_bytes = \"1000TB\"\n")?;
    cluster.restart(0)?;
    wait_text(&cluster, "/api/v1/cluster", "pushes fail at eu-west-1").await?;
    check_refused(&cluster, &[], &["--disks"], "lack the space").await
}
