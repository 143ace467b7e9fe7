//! Servers that pass the probes, but refuse real operations or keep deleted bytes.

use super::restore::LARGE;
use super::shared::{
    REGION, WITHIN, check_objects, empty_caches, hurried, options, restart, set_storage, start, wait_in_bucket,
    wait_status,
};
use super::upkeep::key_of;
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::cluster::{Cluster, MasterKeyFile};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};

const REPO: &str = "team/app";
const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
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
async fn refused_listings_and_deletions_are_warnings_until_they_succeed() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("refused background work").await? else { return Ok(()) };
    let mut options = hurried(options(1, &[]));
    options.environment.push(("PORTOLAN_REPLICATION_BUCKET_LIST_MS", "1000".to_owned()));
    let cluster = start(&minio, options).await?;
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[1_000])).await?;
    minio.proxy.refuse(&["list-type", "blobs"], 403, "ListingDenied");
    wait_warned(&cluster, "ListingDenied").await?;
    minio.proxy.end_refusal();
    wait_status(&cluster, "the end of the warning", |status| status["error"].is_null()).await?;

    minio.proxy.set_fault(BucketFault::DenyDeletes);
    let (purge, warning) = tokio::join!(cluster.command(0, &PURGE), wait_warned(&cluster, "AccessDenied"));
    assert!(purge.is_err() && warning.is_ok(), "{purge:?} {warning:?}");
    minio.proxy.set_fault(BucketFault::None);
    wait_status(&cluster, "the end of the warning", |status| status["error"].is_null()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversion_leaves_no_plain_version() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("versions after a conversion").await? else { return Ok(()) };
    minio.configure("versioning=", VERSIONING).await?;
    let (key, image) = (MasterKeyFile::create()?, Image::seeded(1, &[1_000]));
    let cluster = start(&minio, options(1, &[]).with_master_key(&key)).await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let plain = key_of(&minio, &image.layers[0]).await?;
    cluster.set_encryption("buckets").await?;
    let versions = minio.describe(&format!("prefix={REGION}%2Fblobs&versions=")).await?;
    let kept: Vec<_> = versions.split("<Version>").skip(1).filter_map(|rest| rest.split("</Version>").next()).collect();
    assert!(kept.len() == 2 && kept.iter().all(|version| !version.contains(&plain)), "{versions}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_leaves_a_bucket_only_without_the_versions_of_an_unfinished_purge() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("versions in a previous bucket").await? else { return Ok(()) };
    minio.configure("versioning=", VERSIONING).await?;
    let cluster = start(&minio, hurried(options(1, &[]))).await?;
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[1_000])).await?;
    cluster.registry(0).push(REPO, "v2", &Image::seeded(2, &[1_000])).await?;
    minio.proxy.refuse(&["DELETE ", "versionId"], 403, "VersionLocked");
    assert!(cluster.command(0, &PURGE).await.is_err());
    wait_warned(&cluster, "VersionLocked").await?;
    let change = cluster.portolan(0, &["storage", "set", REGION, "--disks"]).await?;
    assert!(change["warnings"].to_string().contains("keeps versions"), "{change}");
    wait_warned(&cluster, "the cleanup in").await?;
    minio.proxy.end_refusal();
    wait_status(&cluster, "the end of the move", |status| status["moving"] == false).await?;
    let versions = minio.describe(&format!("prefix={REGION}%2Fblobs&versions=")).await?;
    assert!(!versions.contains("<Version>"), "{versions}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_aborts_the_upload_of_parts() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a stop during a write").await? else { return Ok(()) };
    let (mut cluster, image) = (start(&minio, options(1, &[])).await?, Image::seeded(1, &[LARGE]));
    minio.proxy.refuse(&["PUT ", "partNumber=2"], 503, "SlowDown");
    cluster.registry(0).push_blob(REPO, &image.layers[0]).await?;
    let is_sent = |line: &String| line.contains("partNumber=2");
    let has_begun = async || minio.proxy.requests().into_iter().find(is_sent).ok_or_else(|| "no part".to_owned());
    wait::until("the second part", WITHIN, has_begun).await?;
    cluster.terminate(0).await?;
    assert!(!minio.describe("uploads=").await?.contains("<UploadId>"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_part_is_repeated_and_no_part_or_version_outlasts_a_purge() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("parts and versions").await? else { return Ok(()) };
    minio.configure("versioning=", VERSIONING).await?;
    let (mut cluster, image) = (start(&minio, options(1, &[])).await?, Image::seeded(1, &[LARGE]));
    minio.proxy.refuse(&["PUT ", "partNumber=2"], 503, "SlowDown");
    cluster.registry(0).push_blob(REPO, &image.layers[0]).await?;
    let count = |text: &str| {
        minio.proxy.requests().iter().filter(|line| line.contains(text) && line.contains("blobs/")).count()
    };
    // The large first part may arrive after several attempts of the second one.
    let is_repeated = async || match (count("partNumber=1"), count("partNumber=2")) {
        (1.., 3..) => Ok(()),
        counts => Err(format!("{counts:?}")),
    };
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_that_does_not_tell_about_versions_confirms_no_purge() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("unknown versions").await? else { return Ok(()) };
    let cluster = Cluster::start(hurried(options(1, &[]))).await?;
    for (words, action) in
        [(["DELETE ", "uploadId"], "s3:AbortMultipartUpload"), (["GET ", "version"], "s3:GetBucketVersioning")]
    {
        minio.proxy.refuse(&words, 403, "AccessDenied");
        let refusal =
            set_storage(&cluster, &minio.arguments(REGION), &[]).await.err().ok_or("the keys were accepted")?;
        assert!(refusal.to_string().contains(action), "{refusal}");
    }
    minio.proxy.refuse(&["GET ", "version"], 501, "NotImplemented");
    set_storage(&cluster, &minio.arguments(REGION), &["--wait"]).await?;

    minio.configure("versioning=", VERSIONING).await?;
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[1_000])).await?;
    minio.configure("versioning=", &VERSIONING.replace("Enabled", "Suspended")).await?;
    minio.proxy.refuse(&["GET ", "version"], 403, "AccessDenied");
    assert!(cluster.command(0, &PURGE).await.is_err());
    wait_warned(&cluster, "versions of deleted objects may remain").await?;

    // The right to list versions is as good as that to read the setting.
    minio.proxy.refuse(&["GET ", "versioning"], 403, "AccessDenied");
    cluster.command(0, &PURGE).await?;
    let versions = minio.describe(&format!("prefix={REGION}%2Fblobs&versions=")).await?;
    assert!(!versions.contains("<Version>"), "{versions}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_that_cannot_be_aborted_is_a_warning_and_stops_no_purge_of_another_image() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a refused abort").await? else { return Ok(()) };
    let mut cluster = start(&minio, options(1, &[])).await?;
    minio.proxy.refuse(&["PUT ", "partNumber=2"], 503, "SlowDown");
    cluster.registry(0).push_blob("model", &Image::seeded(1, &[LARGE]).layers[0]).await?;
    let is_sent = |line: &String| line.contains("partNumber=2");
    let has_begun = async || minio.proxy.requests().into_iter().find(is_sent).ok_or_else(|| "no part".to_owned());
    wait::until("the second part", WITHIN, has_begun).await?;
    cluster.kill(0).await?;

    minio.proxy.refuse(&["DELETE ", "uploadId"], 403, "AbortDenied");
    restart(&mut cluster, &[0]).await?;
    wait_warned(&cluster, "AbortDenied").await?;
    cluster.registry(0).push(REPO, "v1", &Image::seeded(2, &[1_000])).await?;
    cluster.command(0, &PURGE).await.map(drop)
}
