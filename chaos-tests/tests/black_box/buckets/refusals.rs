//! Servers that pass the probes, but refuse real operations or keep deleted bytes.

use super::restore::LARGE;
use super::shared::{
    REGION, WITHIN, check_objects, empty_caches, hurried, options, restart, start, wait_in_bucket, wait_status,
};
use super::upkeep::key_of;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};

const REPO: &str = "team/app";
const PURGE: [&str; 6] = ["image", "purge", "team/app:v1", "--reason", "a test", "--yes"];

/// Waits until both status commands fail with a text.
async fn wait_warned(cluster: &Cluster, text: &str) -> Result<()> {
    wait_status(cluster, text, |status| status["error"].to_string().contains(text)).await?;
    for noun in ["storage", "cluster"] {
        assert!(cluster.command(0, &[noun, "status"]).await.is_err(), "{noun}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_writes_are_an_outage_until_one_succeeds() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("refused layers").await? else { return Ok(()) };
    let (cluster, image) = (start(&minio, hurried(options(1, &[]))).await?, Image::seeded(1, &[1_000]));
    minio.proxy.refuse(&["PUT ", &image.layers[0].digest.hex()], 413, "EntityTooLarge");
    wait::until("a push", WITHIN, async || {
        cluster.registry(0).push(REPO, "v1", &image).await.map(drop).map_err(|error| error.to_string())
    })
    .await?;
    wait_warned(&cluster, "EntityTooLarge").await?;
    minio.proxy.end_refusal();
    wait_in_bucket(&cluster).await?;
    check_objects(&minio, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archived_object_is_a_warning_until_a_push_replaces_it() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("an archived object").await? else { return Ok(()) };
    let (mut cluster, image) = (start(&minio, options(1, &[])).await?, Image::seeded(1, &[1_000]));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    empty_caches(&mut cluster).await?;
    let key = key_of(&minio, &image.layers[0]).await?;
    minio.proxy.refuse(&["GET ", &key], 403, "InvalidObjectState");
    assert!(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await.is_err());
    wait_warned(&cluster, "InvalidObjectState: Refused.; this affects team/app:v1").await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    wait_status(&cluster, "the end of the warning", |status| status["error"].is_null()).await?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_part_is_repeated_and_no_part_or_version_outlasts_a_purge() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("parts and versions").await? else { return Ok(()) };
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    minio.configure("versioning=", versioning).await?;
    let (mut cluster, image) = (start(&minio, options(1, &[])).await?, Image::seeded(1, &[LARGE]));
    minio.proxy.refuse(&["PUT ", "partNumber=2"], 503, "SlowDown");
    cluster.registry(0).push_blob(REPO, &image.layers[0]).await?;
    let count = |text: &str| {
        minio.proxy.requests().iter().filter(|line| line.contains(text) && line.contains("blobs/")).count()
    };
    let is_repeated = async || if count("partNumber=2") >= 3 { Ok(()) } else { Err("too few".to_owned()) };
    wait::until("a repeated part", WITHIN, is_repeated).await?;
    assert_eq!(count("partNumber=1"), 1);
    cluster.kill(0).await?;
    assert!(minio.describe("uploads=").await?.contains("<UploadId>"));

    minio.proxy.end_refusal();
    restart(&mut cluster, &[0]).await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.command(0, &PURGE).await?;
    assert!(!minio.describe("uploads=").await?.contains("<UploadId>"));
    let versions = minio.describe(&format!("prefix={REGION}%2Fblobs&versions=")).await?;
    assert!(!versions.contains("<Version>"), "{versions}");
    Ok(())
}
