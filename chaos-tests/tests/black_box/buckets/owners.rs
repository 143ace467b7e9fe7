//! Steps that would lose the objects of a bucket.

use super::shared::{
    REGION, check_objects, empty_caches, hurried, options, restart, set_storage, start, wait_in_bucket, wait_status,
};
use super::upkeep::{key_of, keys, put_orphan, scrub, wait_repaired};
use portolan_test_kit::Result;
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::image::{Blob, Image};
use reqwest::Method;
use serde_json::json;
use std::process::Command;

const REPO: &str = "team/app";

fn assert_refused(result: Result<String>, reason: &str) {
    let text = result.map_or_else(|error| error.to_string(), |output| format!("no refusal: {output}"));
    assert!(text.contains(reason) && !text.starts_with("no refusal"), "{reason}: {text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_data_folder_deletes_nothing_and_warns_until_a_takeover() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a copy of a data folder").await? else { return Ok(()) };
    let (mut cluster, root) = (start(&minio, hurried(options(1, &[]))).await?, tempfile::tempdir()?);
    let ([old, new], data) = ([1, 2].map(|seed| Image::seeded(seed, &[1_000])), cluster.nodes()[0].data.clone());
    cluster.registry(0).push(REPO, "old", &old).await?;
    cluster.kill(0).await?;
    assert!(Command::new("cp").arg("-a").arg(&data).arg(root.path().join("copy")).status()?.success());
    restart(&mut cluster, &[0]).await?;
    cluster.registry(0).push(REPO, "new", &new).await?;
    scrub(&cluster).await?;
    cluster.kill(0).await?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(root.path().join("copy"), &data)?;
    restart(&mut cluster, &[0]).await?;

    wait_status(&cluster, "the warning", |status| status["error"].to_string().contains("another copy")).await?;
    assert_refused(set_storage(&cluster, &minio.arguments(REGION), &[]).await, "--take-over");
    set_storage(&cluster, &minio.arguments(REGION), &["--take-over"]).await?;
    wait_status(&cluster, "the end of the warning", |status| status["error"].is_null()).await?;
    for _ in 0..2 {
        scrub(&cluster).await?;
    }
    check_objects(&minio, &new).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_from_beyond_the_log_stays_and_is_a_warning() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("an object of another copy").await? else { return Ok(()) };
    let cluster = start(&minio, hurried(options(1, &[]))).await?;
    let key = put_orphan(&minio, &Image::seeded(1, &[1_000]).layers[0], 1 << 30).await?;
    // Each change is followed by a listing.
    set_storage(&cluster, &minio.arguments(REGION), &[]).await?;
    wait_status(&cluster, "the warning", |status| status["error"].to_string().contains("another copy")).await?;
    assert_eq!(keys(&minio).await?, [key]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_with_the_marker_of_another_store_is_refused() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("two URLs of a prefix").await? else { return Ok(()) };
    let cluster = start(&minio, options(1, &[])).await?;
    let marker = minio.get(&format!("{REGION}/portolan-bucket.json")).await?;
    let mut released: serde_json::Value = serde_json::from_slice(&marker)?;
    released.as_object_mut().ok_or("no object")?.retain(|field, _| field != "url" && field != "claim");
    for marker in [marker, released.to_string().into_bytes()] {
        minio.put("alias/portolan-bucket.json", &marker).await?;
        assert_refused(set_storage(&cluster, &minio.arguments("alias"), &["--take-over"]).await, "already uses");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_object_stops_a_change_and_an_upload_replaces_it() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a missing object").await? else { return Ok(()) };
    let (mut cluster, image) = (start(&minio, options(1, &[])).await?, Image::seeded(1, &[1_000]));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    scrub(&cluster).await?;
    empty_caches(&mut cluster).await?;
    minio.delete(&key_of(&minio, &image.layers[0]).await?).await?;

    let mut elsewhere = minio.arguments(REGION);
    elsewhere[3] = minio.direct_endpoint();
    for target in [elsewhere, minio.arguments("other"), vec!["--disks".to_owned()]] {
        assert_refused(set_storage(&cluster, &target, &["--dry-run"]).await, "1 blob, of team/app:v1");
    }
    cluster.registry(0).push_blob("team/other", &image.layers[0]).await?;
    empty_caches(&mut cluster).await?;
    assert_eq!(keys(&minio).await?.len(), 2);
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_move_has_the_missing_object_restored_from_the_cache() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a missing object in a cache").await? else { return Ok(()) };
    let (cluster, image) = (start(&minio, hurried(options(1, &[]))).await?, Image::seeded(1, &[1_000]));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    wait_in_bucket(&cluster).await?;
    scrub(&cluster).await?;
    minio.delete(&key_of(&minio, &image.layers[0]).await?).await?;
    assert_refused(set_storage(&cluster, &minio.arguments("other"), &["--wait"]).await, "1 blob, of team/app:v1");
    wait_repaired(&minio, &image.layers[0]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_during_an_outage_replaces_a_missing_object_afterwards() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("an upload during an outage").await? else { return Ok(()) };
    let (mut cluster, image) = (start(&minio, hurried(options(1, &[]))).await?, Image::seeded(1, &[1_000]));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    empty_caches(&mut cluster).await?;
    // The listing of the start would find the loss too.
    minio.proxy.refuse(&["list-type", "blobs"], 403, "ListingDenied");
    minio.delete(&key_of(&minio, &image.layers[0]).await?).await?;
    minio.proxy.set_fault(BucketFault::Deny);
    cluster.registry(0).push_blob(REPO, &Blob::new(b"shows the outage".to_vec())).await?;
    wait_status(&cluster, "the outage", |status| status["state"] == "down").await?;
    cluster.registry(0).push_blob("team/other", &image.layers[0]).await?;
    let (_, planned) =
        cluster.request(0, Method::PUT, "storage/eu-west?dry_run=true", Some(&json!({"kind": "disks"}))).await?;
    assert!(planned.contains("has all objects: it is down"), "{planned}");
    minio.proxy.set_fault(BucketFault::None);
    wait_repaired(&minio, &image.layers[0]).await
}
