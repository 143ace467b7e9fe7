//! The bad days of the runbook. Each function causes one, follows the section, and checks its promise.

use super::operator::{AP, EU, Operator, RECOVERY, REPO, US, WITHIN, set_clock};
use crate::joining::expire_certificate;
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool, wait};
use serde_json::Value;

const MIB: usize = 1 << 20;
/// Size of the small disk, and its reserve for metadata.
const DISK_MIB: usize = 512;
const RESERVE: usize = 64 * MIB;

pub(super) async fn prepare(section: &str) -> Result<Operator> {
    Operator::prepare(RECOVERY, section, Options::default()).await
}

pub(super) async fn lose_node(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    operator.lose(US).await?;
    operator.see_symptom().await?;
    operator.wait_down(US).await?;
    operator.follow().await?;
    operator.check_service(US).await
}

pub(super) async fn lose_region(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    operator.lose(US).await?;
    operator.see_symptom().await?;
    operator.wait_down(US).await?;
    operator.follow().await?;
    operator.check_service(AP).await
}

pub(super) async fn split(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    operator.recover().await?;
    operator.cluster.kill(EU).await?;
    for node in [US, AP] {
        operator.cluster.restart(node)?;
    }
    operator.check_service(US).await?;
    operator.cluster.wait_writable(AP).await?;
    operator.cluster.restart(EU)?;
    operator.see_symptom().await?;
    operator.follow().await?;
    operator.cluster.registry(EU).manifest(REPO, "next").await?;
    Ok(())
}

pub(super) async fn lose_all_disks(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    operator.type_in("portolan backup /mnt/backup").await?;
    lose_all(&mut operator).await?;
    operator.follow().await?;
    operator.check_service(EU).await?;
    operator.check_service(US).await
}

/// Loses all nodes with their disks, and the configuration of the first one.
pub(super) async fn lose_all(operator: &mut Operator) -> Result<()> {
    operator.cluster.kill_all().await?;
    for node in [EU, US, AP] {
        operator.cluster.lose_disk(node)?;
    }
    Ok(std::fs::remove_file(operator.cluster.nodes()[EU].data.join("portolan.toml"))?)
}

pub(super) async fn delete_and_overwrite(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    let registry = operator.cluster.registry(EU);
    let images = [11, 12].map(|seed| Image::seeded(seed, &[50_000]));
    registry.push(REPO, "latest", &images[0]).await?;
    let history = registry.get(&format!("/api/v1/history?image={REPO}:latest")).await?;
    let history: Value = history.json().await?;
    let pushed_at = history["moves"][0]["at"].as_str().ok_or_else(|| history.to_string())?.to_owned();
    registry.push(REPO, "latest", &images[1]).await?;
    let digest = operator.image.manifest.digest;
    let url = format!("http://{}/v2/{REPO}/manifests/{digest}", operator.cluster.nodes()[EU].registry);
    http_client().delete(url).send().await?.error_for_status()?;
    assert!(registry.manifest(REPO, "v1").await.is_err(), "the image was deleted");

    operator.changes.push(("2026-12-18T09:30Z", pushed_at));
    operator.follow().await?;
    registry.pull_and_compare(REPO, "latest", &images[0]).await?;
    operator.check_service(EU).await
}

pub(super) async fn fill_disk(section: &str) -> Result<()> {
    if !tool::root_or_skip("an_emptied_trash_makes_room") {
        return Ok(());
    }
    let folder = tempfile::Builder::new().prefix("portolan-chaos").tempdir()?;
    let data = folder.path().join("data");
    let disk = Tmpfs::mount_at(&data.join("us-east-1"), DISK_MIB).await?;
    let environment = vec![("PORTOLAN_STORAGE_RESERVE_BYTES", RESERVE.to_string())];
    let options = Options { folder: Some(data), environment, ..Options::default() };
    let mut operator = Operator::prepare(RECOVERY, section, options).await?;
    // A deleted image, whose blobs the trash still needs.
    let (registry, old) = (operator.cluster.registry(EU), Image::seeded(21, &[100 * MIB]));
    registry.push("old/data", "v1", &old).await?;
    operator.cluster.wait_settled([EU, US, AP], WITHIN).await?;
    let url = format!("http://{}/v2/old/data/manifests/{}", operator.cluster.nodes()[EU].registry, old.manifest.digest);
    http_client().delete(url).send().await?.error_for_status()?;
    // The node lacks a part of the reserve, but less than the image needs.
    let ballast = disk.free()?.checked_sub(RESERVE - 30 * MIB).ok_or("the disk is too small")?;
    std::fs::write(disk.path().join("ballast"), vec![1; ballast])?;
    operator.see_symptom().await?;
    operator.follow().await?;
    operator.check_service(US).await
}

pub(super) async fn expire_certificates(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    let file = |operator: &Operator, node: usize, name: &str| operator.cluster.nodes()[node].data.join(name);
    wait::until("the key of the CA on every voter", WITHIN, async || {
        let has_key = [EU, US, AP].iter().all(|node| file(&operator, *node, "trust/ca.key").exists());
        if has_key { Ok(()) } else { Err("missing".to_owned()) }
    })
    .await?;
    operator.cluster.kill_all().await?;
    let mut expired = Vec::new();
    for node in [EU, US, AP] {
        expire_certificate(&operator.cluster.nodes()[node].data)?;
        expired.push(std::fs::read(file(&operator, node, "trust/node.pem"))?);
    }
    operator.follow().await?;
    for (node, expired) in expired.into_iter().enumerate() {
        assert_ne!(
            std::fs::read(file(&operator, node, "trust/node.pem"))?,
            expired,
            "node {node} has not renewed its certificate"
        );
        operator.check_service(node).await?;
    }
    Ok(())
}

pub(super) async fn set_clock_ahead(section: &str) -> Result<()> {
    if !clock::settable_or_skip("a_corrected_clock_ends_the_warning") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let mut operator = Operator::prepare(RECOVERY, section, Options { environment, ..Options::default() }).await?;
    set_clock(&operator.cluster, US, "+86400.000")?;
    operator.see_symptom().await?;
    operator.follow().await?;
    operator.check_service(US).await
}

pub(super) async fn steal_node(section: &str) -> Result<()> {
    let mut operator = prepare(section).await?;
    operator.cluster.kill(US).await?;
    operator.wait_down(US).await?;
    operator.follow().await?;
    operator.cluster.wait_removed(EU, US, WITHIN).await?;
    let before = refusals(&operator.cluster).await?;
    operator.cluster.restart(US)?;
    wait::until("the refusal of the stolen node", WITHIN, async || {
        let refused = refusals(&operator.cluster).await.map_err(|error| error.to_string())?;
        // A node that learns about its removal stops.
        let is_refused = refused > before || !operator.cluster.is_running(US);
        if is_refused { Ok(()) } else { Err(format!("{refused} refused messages")) }
    })
    .await?;
    operator.check_service(AP).await
}

/// Number of messages that the other nodes have refused because of their senders.
async fn refusals(cluster: &Cluster) -> Result<f64> {
    let (eu, ap) = (cluster.metrics(EU).await?, cluster.metrics(AP).await?);
    Ok(eu.sum("portolan_peer_refused_total") + ap.sum("portolan_peer_refused_total"))
}
