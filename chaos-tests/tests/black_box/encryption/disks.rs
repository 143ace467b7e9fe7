//! Conversions of data folders.

use super::shared::{REPO, WITHIN, check_encrypted, options, wait_plain};
use super::upload::PausedUpload;
use crate::clients::upstreams::origin::{assert_fails, run, until};
use crate::load::Load;
use portolan_test_kit::cluster::{Cluster, MasterKeyFile, Options};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool};
use reqwest::Method;
use std::collections::BTreeSet;

const WITNESS: usize = 3;
const EDGE: usize = 4;

/// The ids of the keys in the headers of all blob files.
fn keys_in_use(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    for node in cluster.nodes() {
        for bytes in blob_files(&node.data)?.into_iter().filter_map(|file| std::fs::read(file.path).ok()) {
            keys.insert(format!("{:032x}", u128::from_be_bytes(bytes[8..24].try_into()?)));
        }
    }
    Ok(keys)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_folder_has_no_sample_of_images_or_open_uploads() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let mut cluster = Cluster::start(options(&["eu"], &key)).await?;
    let data = cluster.nodes()[0].data.clone();
    let [old, new] = [1, 2].map(|seed| Image::seeded(seed, &[600_000, 2_000]));
    cluster.registry(0).push(REPO, "old", &old).await?;
    // A node saves the hash state of an upload when it stops.
    let saved = PausedUpload::begin(&cluster, 3).await?;
    cluster.stop().await?;
    cluster.start_again().await?;
    let unsaved = PausedUpload::begin(&cluster, 4).await?;
    let mut samples = Samples::of([&old]);
    samples.add("saved", saved.sent());
    samples.add("unsaved", unsaved.sent());
    samples.check_present(&data)?;

    cluster.set_encryption("all").await?;
    check_encrypted(&cluster, &samples)?;
    cluster.registry(0).push(REPO, "new", &new).await?;
    let (killed, lasting) = (PausedUpload::begin(&cluster, 5).await?, PausedUpload::begin(&cluster, 6).await?);
    samples.add("killed", killed.sent());
    samples.add("lasting", lasting.sent());
    new.blobs().for_each(|blob| samples.add(&blob.digest.to_string(), &blob.bytes));
    cluster.kill(0).await?;
    check_encrypted(&cluster, &samples)?;
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    for upload in [saved, unsaved, killed] {
        upload.finish(&cluster).await?;
    }
    cluster.registry(0).pull_and_compare(REPO, "old", &old).await?;
    check_encrypted(&cluster, &samples)?;

    cluster.set_encryption("none").await?;
    samples.check_present(&data)?;
    lasting.finish(&cluster).await?;
    assert_eq!(blob_files(&data)?.iter().find(|file| file.is_encrypted()), None);
    Ok(cluster.registry(0).pull_and_compare(REPO, "new", &new).await?)
}

/// Makes a change while clients push and pull at all nodes. No request may fail.
async fn under_load(
    cluster: &mut Cluster,
    repo: &'static str,
    change: impl AsyncFnOnce(&mut Cluster, &Load) -> Result<String>,
) -> Result<()> {
    let load = Load::start(cluster, repo).await?;
    let changed = async { change(cluster, &load).await.map(|_| load.stop()) };
    tokio::try_join!(load.push_until_stopped(), load.pull_until_stopped(), changed)?;
    assert_eq!(load.failed_pushes(), [""; 0], "{repo}");
    load.pull_all().await.map(drop)
}

/// Sets the scopes, and kills a follower as soon as it has a file in the new form.
async fn set_through_kill(cluster: &mut Cluster, load: &Load, scopes: &str) -> Result<String> {
    let victim = if cluster.leader().await? == 1 { 2 } else { 1 };
    // The other two may pass their uploads to the victim.
    let affected = [victim, WITNESS, EDGE];
    for node in affected {
        load.take_out_of_service(node).await;
    }
    run(cluster, &format!("cluster encryption set {scopes} --yes")).await?;
    let (data, encrypts) = (&cluster.nodes()[victim].data, scopes != "none");
    until("a converted file", async || Ok(blob_files(data)?.iter().any(|file| file.is_encrypted() == encrypts)))
        .await?;
    cluster.kill(victim).await?;
    cluster.restart(victim)?;
    cluster.wait_writable(victim).await?;
    for node in affected {
        load.put_into_service(cluster, node).await;
    }
    cluster.set_encryption(scopes).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_converts_in_both_directions_through_kills_without_a_failed_request() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let regions = vec!["eu", "us", "ap", "witness", "edge"];
    let arguments = ["--witness", "witness", "--edge", "edge"].map(str::to_owned).into();
    let mut cluster =
        Cluster::start(Options { regions, arguments, ..Options::patient() }.with_master_key(&key)).await?;
    // Otherwise a killed node may have the only copy of a new image.
    run(&cluster, "repo set load --ack-regions 2 --ack-copies 1").await?;
    let image = Image::seeded(1 << 32, &[[700_000; 2].as_slice(), &[5_000; 30]].concat());
    let samples = Samples::of([&image]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    cluster.registry(EDGE).pull_and_compare(REPO, "v1", &image).await?;
    wait_plain(&cluster, &[0, 1, 2, EDGE], &samples).await?;

    under_load(&mut cluster, "load/all", async |cluster, load| set_through_kill(cluster, load, "all").await).await?;
    check_encrypted(&cluster, &samples)?;

    let (old_keys, rewrite) = (keys_in_use(&cluster)?, "cluster encryption rotate --rewrite --wait");
    under_load(&mut cluster, "load/rewrite", async |cluster, _| run(cluster, rewrite).await).await?;
    let status = cluster.wait_converted(WITHIN).await?;
    let active = status["active_key"].as_str().ok_or("no active key")?;
    assert!(!old_keys.contains(active) && status["pending_bytes"] == 0, "{status}");
    assert_eq!(keys_in_use(&cluster)?, [active.to_owned()].into());
    for node in cluster.running() {
        cluster.registry(node).pull_and_compare(REPO, "v1", &image).await?;
    }
    check_encrypted(&cluster, &samples)?;

    under_load(&mut cluster, "load/none", async |cluster, load| set_through_kill(cluster, load, "none").await).await?;
    for node in [0, 1, 2, EDGE] {
        let data = &cluster.nodes()[node].data;
        samples.check_present(data)?;
        assert_eq!(blob_files(data)?.iter().find(|file| file.is_encrypted()), None);
        assert_eq!(std::fs::read_dir(data.join("quarantine"))?.count(), 0, "node {node}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_does_not_fit_twice_stays_pending_with_a_warning() -> Result<()> {
    if !tool::root_or_skip("the conversion of a full disk") {
        return Ok(());
    }
    let (key, disk) = (MasterKeyFile::create()?, Tmpfs::mount(400).await?);
    let mut options = Options { folder: Some(disk.path().join("data")), ..options(&["eu"], &key) };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", "200MiB".to_owned()));
    let cluster = Cluster::start(options).await?;
    let image = Image::seeded(1, &[6 << 20, 1_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let ballast = disk.path().join("ballast");
    std::fs::write(&ballast, vec![0; disk.free()? - (202 << 20)])?;

    run(&cluster, "cluster encryption set disks --yes").await?;
    let status = cluster.wait_encryption(WITHIN, |status| status["nodes"][0]["error"].is_string()).await?;
    assert!(status["converting"] == true && status["pending_bytes"].as_u64() >= Some(6 << 20), "{status}");
    until("the warning and the gauge", async || {
        let (_, text) = cluster.request(0, Method::GET, "cluster", None).await?;
        let pending = cluster.metrics(0).await?.sum("portolan_encryption_pending_bytes");
        if text.contains("encryption_failing") { Ok(pending > 6e6) } else { Err(text.into()) }
    })
    .await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;

    std::fs::remove_file(ballast)?;
    cluster.wait_converted(WITHIN).await?;
    check_encrypted(&cluster, &Samples::of([&image]))?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_master_key_brings_back_images_from_the_disk_of_a_lost_node() -> Result<()> {
    let (key, wrong) = (MasterKeyFile::create()?, MasterKeyFile::create()?);
    let mut cluster = Cluster::start(options(&["eu", "us", "ap"], &key)).await?;
    cluster.set_encryption("all").await?;
    cluster.kill(0).await?;
    let image = Image::seeded(1, &[600_000]);
    until("a push", async || Ok(cluster.registry(1).push(REPO, "v1", &image).await.map(|()| true)?)).await?;
    cluster.kill_all().await?;
    cluster.restart(0)?;
    let recover = "cluster recover --force-new-cluster --yes";
    until("the recovery", async || run(&cluster, recover).await.map(|_| true)).await?;

    let compare = format!("cluster recover --compare {} --yes", cluster.nodes()[1].data.display());
    assert_fails(run(&cluster, &compare).await, "master key");
    assert_fails(run(&cluster, &format!("{compare} --key-file {}", wrong.path())).await, "master key");
    run(&cluster, &format!("{compare} --key-file {}", key.path())).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    check_encrypted(&cluster, &Samples::of([&image]))
}
