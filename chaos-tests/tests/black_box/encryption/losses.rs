//! Keys, settings and blobs that a node, a backup or a recovery has lost.

use super::shared::{REPO, WITHIN};
use crate::backup::Place;
use crate::buckets::restore::{TAKE_OVER, restore};
use crate::buckets::shared::{REGION, empty_caches, hurried, options, restart, start};
use crate::buckets::upkeep::scrub;
use crate::operator_cli::run;
use crate::restore::{Machine, administer};
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, MasterKeyFile};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use serde_json::{Value, json};
use std::fs;

async fn repeat(cluster: &Cluster, node: usize, command: &[&str]) -> Result<String> {
    let attempt = async || cluster.command(node, command).await.map_err(|error| error.to_string());
    wait::until(&command.join(" "), WITHIN, attempt).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_key_is_a_warning_until_a_push_replaces_its_files() -> Result<()> {
    let (key, image) = (MasterKeyFile::create()?, Image::seeded(1, &[1_000]));
    let mut cluster = Cluster::start(options(1, &[]).with_master_key(&key)).await?;
    cluster.set_encryption("all").await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.kill(0).await?;
    fs::remove_file(cluster.nodes()[0].data.join("keyring"))?;
    restart(&mut cluster, &[0]).await?;
    let names_image = |report: &Value| report["nodes"][0]["error"].to_string().contains(&format!("{REPO}:v1"));
    cluster.wait_encryption(WITHIN, names_image).await?;
    assert!(cluster.command(0, &["cluster", "status"]).await.is_err());
    cluster.command(0, &["cluster", "encryption", "rotate", "--wait"]).await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    repeat(&cluster, 0, &["cluster", "encryption", "status"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_from_before_the_encryption_takes_the_bucket_over_with_its_keys() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("keys in a bucket").await? else { return Ok(()) };
    let (key, root, image) = (MasterKeyFile::create()?, tempfile::tempdir()?, Image::seeded(1, &[1_000]));
    let (mut old, place) = (start(&minio, options(1, &[]).with_master_key(&key)).await?, Place::folder(root.path()));
    old.registry(0).push(REPO, "v1", &image).await?;
    place.back_up(&old, &["--same-disk", "--metadata-only"]).await?.success_output()?;
    old.set_encryption("buckets").await?;
    old.command(0, &["cluster", "encryption", "rotate", "--rewrite", "--wait"]).await?;
    old.kill(0).await?;

    let (mut machine, bucket) = (Machine::new(root.path(), "new")?, minio.arguments(REGION));
    let refusal = run(restore(&machine, &place, &bucket, &TAKE_OVER)).await?;
    assert!(refusal.code != Some(0) && refusal.stderr.contains("master key"), "{}", refusal.stderr);
    let arguments = [&TAKE_OVER[..], &["--key-file", key.path()]].concat();
    assert_eq!(run(restore(&machine, &place, &bucket, &arguments)).await?.json()?["missing"], json!([]));
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v1", &image).await?;
    let report = administer(&machine.addresses[0], &machine.folder, &["cluster", "encryption", "status"]).await?;
    assert_eq!(report["scopes"], json!(["buckets"]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bucket_opens_an_encrypted_backup_from_before_the_current_master_key() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a replaced master key").await? else { return Ok(()) };
    let (key, new, root) = (MasterKeyFile::create()?, MasterKeyFile::create()?, tempfile::tempdir()?);
    let (mut old, image) = (start(&minio, options(1, &[]).with_master_key(&key)).await?, Image::seeded(1, &[1_000]));
    old.set_encryption("all").await?;
    old.registry(0).push(REPO, "v1", &image).await?;
    let place = Place::folder(root.path());
    place.back_up(&old, &["--same-disk", "--metadata-only", "--key-file", key.path()]).await?.success_output()?;
    fs::write(key.path(), [fs::read(new.path())?, fs::read(key.path())?].concat())?;
    old.kill(0).await?;
    restart(&mut old, &[0]).await?;
    old.command(0, &["cluster", "encryption", "rotate", "--master", "--wait"]).await?;
    old.kill(0).await?;

    let (mut machine, bucket) = (Machine::new(root.path(), "new")?, minio.arguments(REGION));
    let arguments = [&TAKE_OVER[..], &["--key-file", new.path()]].concat();
    assert_eq!(run(restore(&machine, &place, &bucket, &arguments)).await?.json()?["missing"], json!([]));
    machine.start().await?;
    machine.registry().pull_and_compare(REPO, "v1", &image).await?;
    administer(&machine.addresses[0], &machine.folder, &["cluster", "encryption", "status"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_brings_back_the_keys_in_a_bucket() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("deleted keys").await? else { return Ok(()) };
    let (key, folder) = (MasterKeyFile::create()?, format!("{REGION}/keys/"));
    let cluster = start(&minio, options(1, &[]).with_master_key(&key)).await?;
    cluster.set_encryption("buckets").await?;
    let stored = minio.list(&folder).await?;
    assert_eq!(stored.len(), 2, "a key and the settings");
    for object in &stored {
        minio.delete(&object.key).await?;
    }
    scrub(&cluster).await?;
    let is_restored =
        async || minio.list(&folder).await.ok().filter(|now| *now == stored).ok_or_else(|| "none".to_owned());
    wait::until("the keys", WITHIN, is_restored).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_description_of_an_encrypted_backup_is_refused() -> Result<()> {
    let (key, root) = (MasterKeyFile::create()?, tempfile::tempdir()?);
    let (cluster, place) = (Cluster::start(options(1, &[])).await?, Place::folder(root.path()));
    place.back_up(&cluster, &["--same-disk", "--key-file", key.path()]).await?.success_output()?;
    let folder = fs::read_dir(format!("{}/backups", place.target))?.next().ok_or("no backup")??;
    let path = folder.path().join("backup.json");
    let (original, machine): (Value, _) =
        (serde_json::from_slice(&fs::read(&path)?)?, Machine::new(root.path(), "new")?);
    for (has_mac, field, value) in [(true, "at_ms", 1), (false, "at_ms", 1), (false, "format", 2)] {
        let mut changed = original.clone();
        changed[field] = value.into();
        changed.as_object_mut().ok_or("no object")?.retain(|name, _| has_mac || name != "mac");
        fs::write(&path, changed.to_string())?;
        let output = machine.restore(&place, &["--key-file", key.path()]).await?;
        assert!(output.code == Some(1) && output.stderr.contains("its MAC"), "{field}: {}", output.stderr);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_returns_after_a_recovery_brings_back_the_scopes_and_its_objects() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("settings that a recovery has lost").await? else { return Ok(()) };
    let (key, image) = (MasterKeyFile::create()?, Image::seeded(1, &[1_000]));
    let mut options = hurried(options(1, &["us", "ap"])).with_master_key(&key);
    // Only a node that is out can miss a change of the scopes.
    options.environment.push(("PORTOLAN_CLUSTER_OUT_AFTER_MS", "15000".to_owned()));
    let mut cluster = start(&minio, options).await?;
    cluster.set_repos(0, REPO, &json!({"regions": {"only": [REGION]}, "ack": {"regions": 1, "copies": 1}})).await?;
    cluster.kill(1).await?;
    repeat(&cluster, 0, &["cluster", "encryption", "set", "disks", "--yes"]).await?;
    cluster.registry(0).push(REPO, "v1", &image).await?;
    empty_caches(&mut cluster).await?;
    for node in [0, 2] {
        cluster.kill(node).await?;
    }
    cluster.restart(1)?;
    repeat(&cluster, 1, &["cluster", "recover", "--force-new-cluster", "--yes"]).await?;
    cluster.wait_writable(1).await?;
    restart(&mut cluster, &[0]).await?;
    cluster.wait_encryption(WITHIN, |report| report["scopes"] == json!(["disks"])).await?;

    let folder = cluster.nodes()[0].data.display().to_string();
    let given_up =
        fs::read_dir(&folder)?.flatten().find(|entry| entry.file_name().to_string_lossy().starts_with("before-"));
    let given_up = given_up.ok_or("the node has not followed")?.path().display().to_string();
    cluster.command(0, &["cluster", "recover", "--compare", &given_up, "--key-file", key.path(), "--yes"]).await?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}
