//! A cluster that has lost its latest changes sends nothing until `sync`, because the downstream may have them.

use super::shared::{APP, COPY, TargetKind, TargetRegistry, WITHIN, expect, one_node, retry, three_nodes, wait_state};
use crate::backup::Place;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Machines, MasterKeyFile, Options};
use portolan_test_kit::image::Image;

const GOOD: u64 = 1;
const FAULTY: u64 = 2;
const LOST: u64 = 3;

fn build(seed: u64) -> Image {
    Image::seeded(seed, &[1_000])
}

async fn deliver(cluster: &Cluster, at: usize, tag: &str, seed: u64) -> Result<()> {
    retry("a push", async || Ok(cluster.registry(at).push(APP, tag, &build(seed)).await?)).await?;
    wait_state(cluster, at, "current").await.map(drop)
}

/// The changes that survive: both tags name a faulty build. With `--overwrite`, no conflict protects the tags there.
async fn release(cluster: &Cluster, target: &TargetRegistry) -> Result<()> {
    expect(cluster, 0, &format!("{} --overwrite", target.set_command()), 0, &[]).await?;
    deliver(cluster, 0, "stable", GOOD).await?;
    deliver(cluster, 0, "stable", FAULTY).await?;
    deliver(cluster, 0, "latest", FAULTY).await
}

/// The changes that only the downstream keeps: a rollback, and a new build.
async fn correct(cluster: &Cluster, at: usize) -> Result<()> {
    deliver(cluster, at, "stable", GOOD).await?;
    deliver(cluster, at, "latest", LOST).await
}

async fn check_pause(cluster: &Cluster, target: &TargetRegistry) -> Result<()> {
    let writes = || Result::Ok(target.requests()?.iter().filter(|request| request.starts_with('P')).count());
    let before = writes()?;
    let new = build(4);
    wait_state(cluster, 0, "paused").await?;
    cluster.registry(0).pull_and_compare(APP, "stable", &build(FAULTY)).await?;
    retry("a push", async || Ok(cluster.registry(0).push(APP, "new", &new).await?)).await?;

    expect(cluster, 0, "downstream ls --image prod/app:new --wait 3s", 1, &[]).await?;
    let differences = ["prod/app:stable", "prod/app:latest", "prod/app:new"];
    expect(cluster, 0, "downstream sync prod other --dry-run", 1, &differences).await?;
    expect(cluster, 0, &format!("{} --no-overwrite", target.set_command()), 0, &[]).await?;
    expect(cluster, 0, "downstream ls", 1, &["paused", "downstream sync"]).await?;
    assert_eq!(writes()?, before);
    target.client.pull_and_compare(COPY, "stable", &build(GOOD)).await?;

    // The last `set` has ended `--overwrite`, so even `sync` leaves the lost changes there.
    expect(cluster, 0, "downstream sync prod other", 1, &["prod/app:stable", "prod/app:latest", "--overwrite"]).await?;
    target.client.pull_and_compare(COPY, "latest", &build(LOST)).await?;
    target.client.pull_and_compare(COPY, "stable", &build(GOOD)).await?;
    target.client.pull_and_compare(COPY, "new", &new).await?;

    cluster.registry(0).push(APP, "latest", &build(LOST)).await?;
    deliver(cluster, 0, "stable", 5).await?;
    Ok(target.client.pull_and_compare(COPY, "stable", &build(5)).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_rolls_nothing_back_before_a_sync() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut old = Cluster::start(one_node()).await?;
    let folder = tempfile::tempdir()?;
    let place = Place::folder(&folder.path().join("backup"));

    release(&old, &target).await?;
    let key = MasterKeyFile::create()?;
    place.back_up(&old, &["--same-disk", "--key-file", key.path()]).await?.success_output()?;
    correct(&old, 0).await?;
    old.kill_all().await?;

    let arguments = [&place.target, "--key-file", key.path()];
    let mut restored = Cluster::restore(Machines::loopback(&["eu"]), Options::patient(), &arguments).await?;
    check_pause(&restored, &target).await?;
    restored.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_cluster_rolls_nothing_back_before_a_sync() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut cluster = Cluster::start(three_nodes()).await?;
    expect(&cluster, 0, "repo set prod --ack-regions 3 --ack-copies 1", 0, &[]).await?;
    release(&cluster, &target).await?;
    expect(&cluster, 0, "repo set prod --ack-regions 1 --ack-copies 1", 0, &[]).await?;
    cluster.wait_settled(0..3, WITHIN).await?;

    // The survivor misses the last changes.
    cluster.terminate(0).await?;
    correct(&cluster, 1).await?;
    cluster.kill_all().await?;
    cluster.restart(0)?;

    retry("the recovery", async || expect(&cluster, 0, "cluster recover --force-new-cluster --yes", 0, &[]).await)
        .await?;
    check_pause(&cluster, &target).await?;
    cluster.kill_all().await
}
