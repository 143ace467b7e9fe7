//! Backups, restores and recoveries of a region with a bucket.

use super::shared::{REGION, WITHIN, empty_caches, objects_of, options, set_storage, start, wait_in_bucket};
use crate::backup::{Place, small_cluster};
use crate::operator_cli::{CommandOutput, run};
use crate::restore::{Machine, administer};
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::process::Stdio;
use tokio::process::Command;

const REPO: &str = "team/app";
/// A layer with several parts and a checksum table.
pub(crate) const LARGE: usize = 17 << 20;
pub(crate) const TAKE_OVER: [&str; 4] = ["--region", REGION, "--take-over", "--yes"];

pub(crate) fn restore(machine: &Machine, place: &Place, bucket: &[String], more: &[&str]) -> Command {
    let bucket: Vec<&str> = bucket.iter().map(String::as_str).collect();
    let mut command = machine.set_up(&[&["restore", &place.target][..], &bucket, more].concat(), &[]);
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

async fn marker(minio: &Minio) -> Result<Value> {
    Ok(serde_json::from_slice(&minio.get(&format!("{REGION}/portolan-bucket.json")).await?)?)
}

fn assert_refused(output: &CommandOutput, reason: &str) {
    assert!(output.code == Some(1) && output.stderr.contains(reason), "{reason}: {}", output.stderr);
}

/// Checks that a restored node returns `v1`, and acknowledges a push only with its objects in the bucket.
async fn check_bucket_node(machine: &mut Machine, minio: &Minio, image: &Image) -> Result<()> {
    machine.start().await?;
    assert!(blob_files(&machine.folder)?.is_empty());
    machine.registry().pull_and_compare(REPO, "v1", image).await?;
    let new = Image::seeded(9, &[10_000]);
    machine.registry().push(REPO, "new", &new).await?;
    assert_eq!(objects_of(minio, &new.layers[0].digest).await?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_restore_never_contacts_the_live_bucket() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a_plain_restore_never_contacts_the_live_bucket").await? else {
        return Ok(());
    };
    let (mut old, root) = (start(&minio, options(1, &[])).await?, tempfile::tempdir()?);
    let (place, image) = (Place::folder(root.path()), Image::seeded(1, &[50_000, 2_000_000]));
    set_storage(&old, &minio.arguments(REGION), &["--redirect", "on"]).await?;
    old.registry(0).push(REPO, "v1", &image).await?;
    empty_caches(&mut old).await?;
    place.back_up(&old, &["--same-disk"]).await?.success_output()?;
    assert_eq!(place.blobs()?.len(), 3);
    old.kill(0).await?;

    let mut machine = Machine::new(root.path(), "new")?;
    let (owner, requests) = (marker(&minio).await?, minio.proxy.requests());
    let summary = run(restore(&machine, &place, &[], &["--region", REGION])).await?.json()?;
    assert_eq!(summary["missing"], json!([]), "{summary}");
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v1", &image).await?;
    machine.registry().push(REPO, "v2", &Image::seeded(2, &[10_000])).await?;
    let storage = administer(&machine.addresses[0], &machine.folder, &["storage", "status"]).await?;
    assert_eq!(storage["regions"][0]["kind"], "disks", "{storage}");
    assert_eq!(minio.proxy.requests(), requests);
    assert_eq!(marker(&minio).await?, owner);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_into_a_new_bucket_continues_after_a_kill() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a_restore_into_a_new_bucket_continues_after_a_kill").await? else {
        return Ok(());
    };
    let (mut old, root) = (small_cluster().await?, tempfile::tempdir()?);
    let (image, damaged) = (Image::seeded(1, &[50_000, LARGE, 0]), Image::seeded(2, &[1_000]));
    old.registry(0).push(REPO, "v1", &image).await?;
    old.registry(0).push(REPO, "damaged", &damaged).await?;
    let place = Place::folder(root.path());
    place.back_up(&old, &["--same-disk"]).await?.success_output()?;
    old.kill(0).await?;
    let file = place.blobs()?.into_iter().find(|(digest, _)| *digest == damaged.layers[0].digest.to_string());
    std::fs::write(file.ok_or("no file")?.1, vec![0; damaged.layers[0].bytes.len()])?;

    let (mut machine, bucket) = (Machine::new(root.path(), "new")?, minio.arguments(REGION));
    minio.put("used/file", b"of another program").await?;
    assert_refused(&run(restore(&machine, &place, &minio.arguments("used"), &[])).await?, "not empty");
    minio.proxy.pause([image.layers[1].digest]);
    let mut first = restore(&machine, &place, &bucket, &[]).spawn()?;
    wait::until("the first object", WITHIN, async || {
        let objects = objects_of(&minio, &image.layers[0].digest).await.map_err(|error| error.to_string())?;
        if objects.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    })
    .await?;
    first.kill().await?;
    minio.proxy.pause([]);

    let summary = run(restore(&machine, &place, &bucket, &[])).await?.json_of_failure()?;
    assert_eq!(summary["missing"], json!([format!("{REPO}:damaged")]), "{summary}");
    for (blob, objects) in [(&image.layers[0], 1), (&image.layers[1], 2), (&damaged.layers[0], 0)] {
        assert_eq!(objects_of(&minio, &blob.digest).await?.len(), objects);
    }
    check_bucket_node(&mut machine, &minio, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_metadata_backup_and_a_bucket_restore_a_cluster() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a_metadata_backup_and_a_bucket_restore_a_cluster").await? else {
        return Ok(());
    };
    let (mut old, root) = (start(&minio, options(1, &[])).await?, tempfile::tempdir()?);
    let (image, later) = (Image::seeded(1, &[50_000, LARGE]), Image::seeded(2, &[1_000]));
    old.registry(0).push(REPO, "v1", &image).await?;
    let place = Place::folder(root.path());
    place.back_up(&old, &["--same-disk", "--metadata-only", "--without-keys"]).await?.success_output()?;
    old.registry(0).push(REPO, "later", &later).await?;
    old.kill(0).await?;

    let (mut machine, owner) = (Machine::new(root.path(), "new")?, marker(&minio).await?);
    for (prefix, more, reason) in [
        (REGION, &TAKE_OVER[..2], "add --take-over"),
        (REGION, &TAKE_OVER[..3], "add --yes"),
        (REGION, &TAKE_OVER[2..], "use --region eu-west"),
        ("typo", &TAKE_OVER[..], "check the URL"),
    ] {
        assert_refused(&run(restore(&machine, &place, &minio.arguments(prefix), more)).await?, reason);
    }
    assert_eq!(marker(&minio).await?, owner);
    minio.proxy.take_counts();
    let bucket = minio.arguments(REGION);
    let summary = run(restore(&machine, &place, &bucket, &TAKE_OVER)).await?.json()?;
    assert_eq!(
        json!([summary["missing"], summary["unreadable"], summary["bucket"]["reused_blobs"]]),
        json!([[], [], 3])
    );
    assert_eq!(minio.proxy.take_counts().total(), 1, "one listing");
    check_bucket_node(&mut machine, &minio, &image).await?;
    // Each scrub lists the bucket, and the second listing would delete an orphan.
    for _ in 0..2 {
        administer(&machine.addresses[0], &machine.folder, &["scrub", "--now"]).await?;
    }
    assert_eq!(objects_of(&minio, &later.layers[0].digest).await?.len(), 1, "the orphan stays");

    drop(machine);
    let mut second = Machine::new(root.path(), "second")?;
    assert_refused(&run(restore(&second, &place, &bucket, &TAKE_OVER)).await?, "and the backup to");
    minio.delete(&format!("{REGION}/portolan-bucket.json")).await?;
    run(restore(&second, &place, &bucket, &TAKE_OVER)).await?.success_output()?;
    second.start().await?;
    second.registry().pull_and_compare(REPO, "v1", &image).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_keeps_the_bucket_and_writes_its_epoch() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a_recovery_keeps_the_bucket_and_writes_its_epoch").await? else {
        return Ok(());
    };
    let mut cluster = start(&minio, options(3, &[])).await?;
    let (image, new) = (Image::seeded(1, &[50_000]), Image::seeded(2, &[50_000]));
    cluster.registry(1).push(REPO, "v1", &image).await?;
    cluster.registry(0).manifest(REPO, "v1").await?;
    wait_in_bucket(&cluster).await?;
    let before = marker(&minio).await?;
    cluster.kill(1).await?;
    cluster.kill(2).await?;
    // The node refuses until it has noticed the loss.
    wait::until("the recovery", WITHIN, async || {
        cluster
            .command(0, &["cluster", "recover", "--force-new-cluster", "--yes"])
            .await
            .map_err(|error| error.to_string())
    })
    .await?;
    wait::until("the new epoch in the marker", WITHIN, async || {
        let now = marker(&minio).await.map_err(|error| error.to_string())?;
        let is_later = now["cluster_id"] == before["cluster_id"] && now["epoch"].as_u64() > before["epoch"].as_u64();
        if is_later { Ok(()) } else { Err(now.to_string()) }
    })
    .await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    cluster.registry(0).push(REPO, "v2", &new).await?;
    assert_eq!(objects_of(&minio, &new.layers[0].digest).await?.len(), 1);
    Ok(())
}
