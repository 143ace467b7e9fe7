//! Encrypted objects on `MinIO`, and the conversion of a bucket.

use super::shared::{REPO, WITHIN};
use crate::backup::Place;
use crate::buckets::moves::run_load;
use crate::buckets::requests::{check_range, counting_options, pull, take_counts};
use crate::buckets::restore::{LARGE, TAKE_OVER, restore};
use crate::buckets::shared::{
    REGION, check_objects, empty_caches, hurried, objects_of, options, restart, set_storage, start, status,
    wait_in_bucket,
};
use crate::buckets::upkeep::{key_of, keys, put_orphan, scrub};
use crate::operator_cli::run;
use crate::restore::Machine;
use portolan_test_kit::bucket::{BucketFault, Minio, RequestCounts};
use portolan_test_kit::cluster::{Cluster, MasterKeyFile};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::{Result, wait};
use serde_json::json;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SET: [&str; 5] = ["cluster", "encryption", "set", "buckets", "--yes"];
const REWRITE: [&str; 5] = ["cluster", "encryption", "rotate", "--rewrite", "--wait"];

/// Fails unless all objects and tables are encrypted, and free of samples.
pub(crate) async fn check_encrypted(minio: &Minio, samples: &Samples) -> Result<()> {
    for key in keys(minio).await? {
        assert!(&key.rsplit('/').next().unwrap_or_default()[16..20] != "0000", "{key} has no key number");
        // The nodes may have deleted the object of a second writer meanwhile.
        let Ok(bytes) = minio.get(&key).await else { continue };
        assert!(bytes.starts_with(b"PORTENC1") && samples.found_in(&bytes).is_empty(), "{key} is plain");
    }
    Ok(())
}

async fn wait_for(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    wait::until(what, WITHIN, async || {
        holds().await.map_err(|error| error.to_string())?.then_some(()).ok_or_else(String::new)
    })
    .await
}

async fn pending_bytes(cluster: &Cluster) -> Result<u64> {
    Ok(cluster.wait_encryption(WITHIN, |_| true).await?["pending_bytes"].as_u64().ok_or("no pending_bytes")?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_is_converted_under_load_and_through_kills_and_back() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the conversion of a bucket").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let mut cluster = start(&minio, hurried(options(3, &[])).with_master_key(&key)).await?;
    let first = Image::seeded(0, &[LARGE, 0, 300_000]);
    let mut images = vec![first.clone()];
    images.extend((1..12).map(|seed| Image::seeded(seed, &[100_000])));
    for (index, image) in images.iter().enumerate() {
        cluster.registry(0).push(REPO, &index.to_string(), image).await?;
    }
    empty_caches(&mut cluster).await?;
    let (samples, plain) = (Samples::of(&images), minio.get(&key_of(&minio, &first.layers[2]).await?).await?);
    assert!(!samples.found_in(&plain).is_empty());

    let leader = cluster.leader().await?;
    let (registry, stop) = (cluster.registry(leader), AtomicBool::new(false));
    minio.proxy.pause([first.layers[0].digest]);
    let operator = async {
        cluster.command(0, &SET).await?;
        wait_for("a conversion", async || Ok(minio.proxy.paused() > 0)).await?;
        assert!(pending_bytes(&cluster).await? >= LARGE as u64);
        cluster.kill((leader + 1) % 3).await?;
        minio.proxy.pause([]);
        restart(&mut cluster, &[(leader + 1) % 3]).await?;
        cluster.wait_converted(WITHIN).await?;
        stop.store(true, Ordering::Release);
        Ok(())
    };
    tokio::try_join!(operator, run_load(&registry, &mut images, &stop))?;
    let encrypted = keys(&minio).await?;
    check_encrypted(&minio, &Samples::of(&images)).await?;

    // This time the kill certainly hits the node that converts.
    minio.proxy.pause([first.layers[0].digest]);
    cluster.command(0, &REWRITE[..4]).await?;
    wait_for("a conversion", async || Ok(minio.proxy.paused() > 0)).await?;
    empty_caches(&mut cluster).await?;
    minio.proxy.pause([]);
    cluster.wait_converted(WITHIN).await?;
    assert_eq!(keys(&minio).await?.iter().find(|key| encrypted.contains(key)), None);
    cluster.registry(1).pull_and_compare(REPO, "0", &first).await?;

    cluster.set_encryption("none").await?;
    for image in &images[1..] {
        check_objects(&minio, image).await?;
    }
    let large = objects_of(&minio, &first.layers[0].digest).await?;
    assert!(minio.get(&large[0].key).await? == first.layers[0].bytes);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conversion_ends_only_after_deletions_earlier_writes_and_orphans() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the end of a conversion").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let cluster = start(&minio, hurried(options(1, &[])).with_master_key(&key)).await?;
    let (image, late) = (Image::seeded(1, &[50_000]), Image::seeded(2, &[1_000, 1_000]));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    // Afterwards no listing is due.
    scrub(&cluster).await?;
    let plain = key_of(&minio, &image.layers[0]).await?;
    let index = u64::from_str_radix(&plain[plain.len() - 32..][..16], 16)?;
    put_orphan(&minio, &late.layers[1], index + 5).await?;
    minio.proxy.pause([late.layers[0].digest]);
    cluster.registry(0).push_blob(REPO, &late.layers[0]).await?;
    wait_for("a plain write", async || Ok(minio.proxy.paused() > 0)).await?;

    minio.proxy.set_fault(BucketFault::DenyDeletes);
    cluster.command(0, &SET).await?;
    wait_for("a denied deletion", async || Ok(minio.proxy.counts().deletes > 0)).await?;
    assert!(pending_bytes(&cluster).await? >= 50_000);
    minio.proxy.set_fault(BucketFault::None);
    wait_for("the deletion", async || Ok(!keys(&minio).await?.contains(&plain))).await?;
    // A conversion that ends now misses the orphan of the paused write.
    let _ = cluster.wait_converted(Duration::from_secs(3)).await;
    // The node never learns that its write has arrived.
    minio.proxy.inject([BucketFault::LoseResponse; 3]);
    minio.proxy.pause([]);
    cluster.wait_converted(WITHIN).await?;
    wait_in_bucket(&cluster).await?;
    check_encrypted(&minio, &Samples::of([&image, &late])).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encryption_adds_no_request_to_pushes_and_pulls_and_ends_redirects() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the requests for encrypted objects").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let mut cluster = start(&minio, counting_options(1).with_master_key(&key)).await?;
    set_storage(&cluster, &minio.arguments(REGION), &["--redirect", "on"]).await?;
    cluster.set_encryption("all").await?;
    let (image, blob) = (Image::seeded(1, &[1_200_000, 256 << 10]), LargeBlob::new(1, 48));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    assert_eq!(take_counts(&minio), RequestCounts { writes: 3, ..RequestCounts::default() });
    blob.push(&cluster.nodes()[0], REPO).await?;
    empty_caches(&mut cluster).await?;
    // Three parts, the start and the end of the upload, and the checksum table.
    assert_eq!(take_counts(&minio), RequestCounts { writes: 6, ..RequestCounts::default() });
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    assert_eq!(take_counts(&minio), RequestCounts { reads: 3, ..RequestCounts::default() });
    pull(&cluster, 0, &blob).await?;
    // Six pieces and the checksum table, as without encryption.
    assert_eq!(take_counts(&minio), RequestCounts { reads: 7, ..RequestCounts::default() });

    empty_caches(&mut cluster).await?;
    for range in [(40 << 20) - 1..(40 << 20) + 1, (48 << 20) - 5..48 << 20, 3..700_000] {
        check_range(&cluster, 0, &blob, range).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_object_is_never_sent_and_is_repaired() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("damage of encrypted objects").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let mut cluster = start(&minio, hurried(options(1, &["us-east"])).with_master_key(&key)).await?;
    let image = Image::seeded(1, &[600_000; 4]);
    cluster.set_encryption("buckets").await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.wait_settled(0..2, WITHIN).await?;
    empty_caches(&mut cluster).await?;
    let mut damaged = Vec::new();
    for (case, layer) in image.layers.iter().enumerate() {
        let key = key_of(&minio, layer).await?;
        let mut bytes = minio.get(&key).await?;
        match case {
            0 => bytes = minio.get(&key_of(&minio, &image.layers[1]).await?).await?,
            1 => bytes[400_000] ^= 1,
            // The id of the data key.
            2 => bytes[10] ^= 1,
            _ => bytes.truncate(84 + (256 << 10) + 28),
        }
        minio.put(&key, &bytes).await?;
        damaged.push(key);
    }
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    wait_for("the repair", async || {
        Ok(keys(&minio).await?.iter().all(|key| !damaged.contains(key)) && status(&cluster).await?["objects"] == 5)
    })
    .await?;
    check_encrypted(&minio, &Samples::of([&image])).await?;

    // The other region loses its copies, and reads the new objects.
    empty_caches(&mut cluster).await?;
    cluster.kill(1).await?;
    for file in blob_files(&cluster.nodes()[1].data)? {
        fs::remove_file(file.path)?;
    }
    restart(&mut cluster, &[1]).await?;
    Ok(cluster.registry(1).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_data_key_is_no_damage() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("objects without their key").await? else { return Ok(()) };
    let (key, image) = (MasterKeyFile::create()?, Image::seeded(1, &[1_000]));
    let mut cluster = start(&minio, options(1, &[]).with_master_key(&key)).await?;
    cluster.set_encryption("buckets").await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let report = cluster.wait_converted(WITHIN).await?;
    let lost = report["active_key"].as_str().ok_or("no key")?;
    // The credentials of the bucket get another key.
    cluster.command(0, &["cluster", "encryption", "rotate", "--wait"]).await?;
    let path = cluster.nodes()[0].data.join("keyring");
    let all = fs::read_to_string(&path)?;
    let stored = minio.list(&format!("{REGION}/keys/")).await?.into_iter().find(|object| object.key.contains(lost));
    let stored = stored.ok_or("the bucket lacks the key")?.key;
    let wrapped = minio.get(&stored).await?;
    minio.delete(&stored).await?;
    fs::write(&path, all.split_inclusive('\n').filter(|line| !line.contains(lost)).collect::<String>())?;
    empty_caches(&mut cluster).await?;

    let refusal = cluster.registry(0).pull_and_compare(REPO, "v1", &image).await.err().ok_or("a pull worked")?;
    assert!(refusal.to_string().contains("503"), "{refusal}");
    cluster.command(0, &["cluster", "encryption", "set", "none", "--yes"]).await?;
    wait_for("a failed conversion", async || Ok(cluster.logs(0)?.contains("bucket_conversion"))).await?;
    assert_eq!(status(&cluster).await?["objects"], 2);
    // The node takes the key from there.
    minio.put(&stored, &wrapped).await?;
    empty_caches(&mut cluster).await?;
    cluster.wait_converted(WITHIN).await?;
    check_objects(&minio, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_over_the_objects_whose_keys_it_has_and_encrypts_new_ones() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a restore with encrypted objects").await? else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let roots = [tempfile::tempdir()?, tempfile::tempdir()?];
    let mut old = start(&minio, options(1, &[]).with_master_key(&key)).await?;
    let image = Image::seeded(1, &[50_000, LARGE]);
    let key_file = ["--key-file", key.path()];
    let [full, metadata] = roots.each_ref().map(|root| Place::folder(root.path()));
    old.set_encryption("all").await?;
    old.registry(0).push(REPO, "v1", &image).await?;
    full.back_up(&old, &["--same-disk", "--key-file", key.path()]).await?.success_output()?;
    old.command(0, &REWRITE).await?;
    metadata.back_up(&old, &["--same-disk", "--metadata-only", "--key-file", key.path()]).await?.success_output()?;
    old.kill(0).await?;

    let marker_key = format!("{REGION}/portolan-bucket.json");
    let marker = minio.get(&marker_key).await?;
    let arguments = [&TAKE_OVER[..], &key_file].concat();
    // The full backup is older than the key of the objects.
    for (name, place) in [("full", &full), ("metadata", &metadata)] {
        let mut machine = Machine::new(roots[0].path(), name)?;
        let take_over = async || {
            minio.put(&marker_key, &marker).await?;
            run(restore(&machine, place, &minio.arguments(REGION), &arguments)).await
        };
        let mut output = take_over().await?;
        // The killed node of the previous round may have had a write of its own marker under way.
        if name == "metadata" && output.stderr.contains("belongs to the cluster") {
            output = take_over().await?;
        }

        let summary = output.json()?;
        assert!(summary["missing"] == json!([]) && summary["bucket"]["reused_blobs"] == 3, "{summary}");
        machine.start().await?;
        machine.registry().pull_and_compare(REPO, "v1", &image).await?;
        machine.registry().push(REPO, "new", &Image::seeded(2, &[1_000])).await?;
    }
    check_encrypted(&minio, &Samples::of([&image])).await
}
