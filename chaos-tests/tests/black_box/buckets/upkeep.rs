//! Deletions, purges, orphans and damaged objects, and the reports about a bucket.

use super::shared::{
    REGION, WITHIN, check_objects, empty_caches, hurried, objects_of, options, restart, set_storage, start, status,
    wait_in_bucket, wait_status,
};
use crate::recovery::report_until;
use futures::stream::{StreamExt, TryStreamExt, iter};
use portolan_test_kit::bucket::{BucketFault, Minio};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::time::Instant;

const REPO: &str = "team/app";
const IMAGE: &str = "team/app:v1";
const PURGE: [&str; 6] = ["image", "purge", IMAGE, "--reason", "a test", "--yes"];
/// The default pause between two passes that delete objects.
const RECLAIM_SECONDS: u64 = 5;

/// Writes an object that has no location, and returns its key.
pub(crate) async fn put_orphan(minio: &Minio, blob: &Blob, index: u64) -> Result<String> {
    let key = format!("{REGION}/blobs/sha256/{}/{index:016x}0000{}", blob.digest.hex(), &blob.digest.hex()[..12]);
    minio.put(&key, &blob.bytes).await?;
    Ok(key)
}

pub(crate) async fn key_of(minio: &Minio, blob: &Blob) -> Result<String> {
    Ok(objects_of(minio, &blob.digest).await?.pop().ok_or("the blob has no object")?.key)
}

pub(crate) async fn keys(minio: &Minio) -> Result<Vec<String>> {
    Ok(minio.list(&format!("{REGION}/blobs/")).await?.into_iter().map(|object| object.key).collect())
}

/// Waits until the only object of a blob has its bytes.
pub(crate) async fn wait_repaired(minio: &Minio, blob: &Blob) -> Result<()> {
    wait::until("an intact object", WITHIN, async || {
        match &objects_of(minio, &blob.digest).await.map_err(|error| error.to_string())?[..] {
            [only] if minio.get(&only.key).await.is_ok_and(|bytes| bytes == blob.bytes) => Ok(()),
            objects => Err(format!("{objects:?}")),
        }
    })
    .await
}

async fn wait_report(cluster: &Cluster, command: &[&str], holds: impl Fn(&Value) -> bool) -> Result<()> {
    wait::until(&command.join(" "), WITHIN, async || {
        let report = cluster.portolan(0, command).await.map_err(|error| error.to_string())?;
        if holds(&report) { Ok(()) } else { Err(report.to_string()) }
    })
    .await
}

/// Runs a scrub, and returns the numbers of checked and damaged copies at node 0.
pub(crate) async fn scrub(cluster: &Cluster) -> Result<Value> {
    let report = cluster.portolan(0, &["scrub", "--now"]).await?;
    Ok(json!([report["nodes"][0]["checked"], report["nodes"][0]["damaged"]]))
}

async fn refusal(cluster: &Cluster, command: &[&str]) -> Result<String> {
    Ok(cluster.command(0, command).await.err().ok_or(format!("{command:?} succeeded"))?.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_is_one_request_whose_late_arrival_spares_a_second_push() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the collection in a bucket").await? else { return Ok(()) };
    let mut options = options(1, &[]);
    options.environment.push(("PORTOLAN_UPLOADS_PIN_MS", "15000".to_owned()));
    let mut cluster = start(&minio, options).await?;
    let (image, others) = (Image::seeded(1, &[1_000]), Image::seeded(2, &[100; 27]));
    for blob in image.blobs().chain(others.blobs()) {
        cluster.registry(0).push_blob(REPO, blob).await?;
    }
    assert_eq!(wait_in_bucket(&cluster).await?["objects"], 30);
    wait_report(&cluster, &["gc", "status"], |report| report["due"] == 30).await?;
    minio.proxy.set_fault(BucketFault::HoldDeletes);
    let started = Instant::now();
    assert_eq!(cluster.portolan(0, &["gc", "run", "--wait"]).await?["freed_blobs"], 30);
    // A slow node splits the collection into several commands, and a pass may come between them.
    let (passes, requests) = (1 + started.elapsed().as_secs() / RECLAIM_SECONDS, minio.proxy.held() as u64);
    assert!((1..=passes).contains(&requests), "{requests} requests in {passes} passes");

    cluster.registry(0).push(REPO, "v1", &image).await?;
    assert_eq!(keys(&minio).await?.len(), 32);
    minio.proxy.deliver_held().await?;
    assert_eq!(keys(&minio).await?.len(), 2);
    empty_caches(&mut cluster).await?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_deletes_orphans_too_but_nothing_without_the_marker_of_the_cluster() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a purge in a bucket").await? else { return Ok(()) };
    let cluster = start(&minio, hurried(options(2, &[]))).await?;
    let image = Image::seeded(1, &[1_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    // Afterwards no listing is due.
    scrub(&cluster).await?;
    for index in [1, 2] {
        put_orphan(&minio, &image.layers[0], index).await?;
    }
    let (before, marker_key) = (keys(&minio).await?, format!("{REGION}/portolan-bucket.json"));
    let marker = minio.get(&marker_key).await?;
    let mut foreign: Value = serde_json::from_slice(&marker)?;
    foreign["cluster_id"] = json!("another");
    minio.put(&marker_key, foreign.to_string().as_bytes()).await?;
    refusal(&cluster, &PURGE).await?;
    wait_status(&cluster, "the outage", |status| status["state"] == "down").await?;
    minio.delete(&marker_key).await?;
    refusal(&cluster, &PURGE).await?;
    let text = cluster.command(0, &["gc", "status"]).await?;
    assert!(text.contains("on the bucket of eu-west, which does not answer"), "{text}");
    assert_eq!(keys(&minio).await?, before);

    minio.put(&marker_key, &marker).await?;
    wait_in_bucket(&cluster).await?;
    cluster.command(1, &PURGE).await?;
    assert_eq!(keys(&minio).await?, [""; 0]);
    // The floor is now beyond the log.
    cluster.registry(0).push(REPO, "v1", &image).await?;
    check_objects(&minio, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_and_the_scrub_repair_missing_and_wrong_objects() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("damaged objects").await? else { return Ok(()) };
    let mut cluster = start(&minio, options(1, &["us-east"])).await?;
    let image = Image::seeded(1, &[2_000; 8]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.command(0, &["image", "wait", IMAGE]).await?;
    empty_caches(&mut cluster).await?;
    assert_eq!(scrub(&cluster).await?, json!([9, 0]));
    let (pulled, unused) = image.layers.split_at(4);
    for layers in [pulled, unused] {
        minio.delete(&key_of(&minio, &layers[0]).await?).await?;
        for (layer, size) in layers[1..].iter().zip([layers[1].bytes.len(), 10, 0]) {
            minio.put(&key_of(&minio, layer).await?, &vec![7; size]).await?;
        }
    }
    for layer in pulled {
        assert!(cluster.registry(0).blob(REPO, &layer.digest.to_string()).await? == layer.bytes);
    }
    for layer in pulled {
        wait_repaired(&minio, layer).await?;
    }
    wait_in_bucket(&cluster).await?;
    assert_eq!(scrub(&cluster).await?, json!([9, 4]));
    for layer in unused {
        wait_repaired(&minio, layer).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listings_recover_a_last_copy_delete_other_orphans_and_keep_foreign_keys() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("orphans").await? else { return Ok(()) };
    let mut options = options(1, &[]);
    options.environment.push(("PORTOLAN_REPLICATION_BUCKET_LIST_MS", "3000".to_owned()));
    let mut cluster = start(&minio, options).await?;
    let (image, unknown) = (Image::seeded(1, &[600_000, 1_000]), Blob::new(b"unknown".to_vec()));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    empty_caches(&mut cluster).await?;
    cluster.kill(0).await?;
    minio.delete(&key_of(&minio, &image.layers[0]).await?).await?;
    minio.put(&key_of(&minio, &image.layers[1]).await?, b"short").await?;
    // More than one page of a listing.
    let many: Vec<Blob> = (0..1_100_u32).map(|number| Blob::new(number.to_be_bytes().to_vec())).collect();
    let puts = iter(image.blobs().chain(&many)).map(|blob| put_orphan(&minio, blob, 1));
    let orphans: Vec<String> = puts.buffer_unordered(16).try_collect().await?;
    put_orphan(&minio, &unknown, 2).await?;
    let foreign = [format!("{REGION}/blobs/notes.txt"), put_orphan(&minio, &unknown, u64::MAX).await?];
    minio.put(&foreign[0], b"notes").await?;
    minio.proxy.take_counts();
    restart(&mut cluster, &[0]).await?;
    wait::until("three objects beside the foreign keys", WITHIN, async || match keys(&minio).await {
        Ok(keys) if keys.len() == 5 && !keys.iter().any(|key| orphans.contains(key)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    check_objects(&minio, &image).await?;
    let counts = minio.proxy.counts();
    assert!(counts.deletes < 20 && counts.reads < 10, "{counts:?}");

    put_orphan(&minio, &unknown, 2).await?;
    set_storage(&cluster, &[], &["--disks", "--wait"]).await?;
    wait::until("only the foreign keys to remain", WITHIN, async || match minio.list(REGION).await {
        Ok(left) if left.iter().map(|object| &object.key).eq(&foreign) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_count_a_bucket_as_the_copy_of_its_region_until_it_is_abandoned() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("reports about a bucket").await? else { return Ok(()) };
    let mut cluster = start(&minio, options(1, &["us-east"])).await?;
    for action in [&["drain"][..], &["remove", "--yes"]] {
        let text = refusal(&cluster, &[&["cluster"], action, &[cluster.nodes()[0].name.as_str()]].concat()).await?;
        assert!(text.contains("it is the last full node of eu-west"), "{text}");
    }
    let settings =
        ["repo", "set", "team", "--regions", REGION, "--copies", "3", "--ack-regions", "1", "--ack-copies", "3"];
    let report = cluster.portolan(0, &settings).await?.to_string();
    assert!(!report.contains("full nodes"), "{report}");
    let image = Image::seeded(1, &[1_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let bytes: usize = image.blobs().map(|blob| blob.bytes.len()).sum();
    for command in ["wait", "status"] {
        let region = &cluster.portolan(1, &["image", command, IMAGE]).await?["regions"][0];
        assert_eq!(
            json!([region["copies"], region["bytes"], region["missing_bytes"]]),
            json!([1, bytes, 0]),
            "{region}"
        );
    }
    empty_caches(&mut cluster).await?;
    wait_report(&cluster, &["rpo"], |rpo| rpo["regions"][0]["images"] == json!([IMAGE])).await?;

    let before = keys(&minio).await?;
    set_storage(&cluster, &[], &["--disks", "--abandon", "--yes", "--wait"]).await?;
    report_until(&cluster, 0, "rpo", |rpo| rpo["damaged_blobs"] == 2).await?;
    assert_eq!(status(&cluster).await?["kind"], "disks");
    assert_eq!(keys(&minio).await?, before);
    // The first listing of the bucket finds the objects again.
    set_storage(&cluster, &minio.arguments(REGION), &[]).await?;
    cluster.command(0, &["image", "wait", IMAGE]).await?;
    Ok(cluster.registry(1).pull_and_compare(REPO, "v1", &image).await?)
}
