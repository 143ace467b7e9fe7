//! Layers that reach a disk without a push: from upstreams, for scans, and in the quarantine.

use super::shared::{REPO, check_encrypted, options, wait_plain};
use crate::clients::upstreams::origin::{OriginFault, OriginProxy, assert_fails, run, until};
use crate::scanning::fixtures::{findings, report, script, start, trivy_or_skip, vulnerable, wait_status};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, MasterKeyFile};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::samples::Samples;
use std::path::Path;
use tempfile::TempDir;

async fn restart(cluster: &mut Cluster) -> Result<()> {
    cluster.restart(0)?;
    cluster.wait_writable(0).await
}

async fn wait_present(samples: &Samples, folder: &Path) -> Result<()> {
    until("plain layers", async || samples.check_present(folder).map(|()| true)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_images_of_an_upstream_and_a_killed_download_leave_no_sample() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let start = || Cluster::start(options(&["eu"], &key));
    let (mut cluster, origin) = tokio::try_join!(start(), start())?;
    let proxy = OriginProxy::start(&origin.nodes()[0].registry).await?;
    run(&cluster, &format!("upstream set hub --url http://{}", proxy.address)).await?;
    let [old, new] = [1, 2].map(|seed| Image::seeded(seed, &[3_000_000, 1_000]));
    for (tag, image) in [("old", &old), ("new", &new)] {
        origin.registry(0).push(REPO, tag, image).await?;
    }
    let (cache, samples) = (format!("hub/{REPO}"), Samples::of([&old, &new]));
    cluster.registry(0).pull_and_compare(&cache, "old", &old).await?;
    wait_plain(&cluster, &[0], &Samples::of([&old])).await?;
    cluster.set_encryption("all").await?;

    proxy.fail(format!("GET /v2/{REPO}/blobs/{}", new.layers[0].digest), OriginFault::Stall);
    cluster.registry(0).manifest(&cache, "new").await?;
    let mut download = cluster.registry(0).get(&format!("/v2/{cache}/blobs/{}", new.layers[0].digest)).await?;
    let mut received = 0;
    while received < 300_000 {
        received += download.chunk().await?.ok_or("the download has ended")?.len();
    }
    cluster.kill(0).await?;
    check_encrypted(&cluster, &samples)?;
    proxy.heal();
    restart(&mut cluster).await?;
    for (tag, image) in [("old", &old), ("new", &new)] {
        cluster.registry(0).pull_and_compare(&cache, tag, image).await?;
    }
    assert_eq!(proxy.count(&format!("GET {}", old.layers[0].digest)), 1);
    check_encrypted(&cluster, &samples)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_file_that_is_damaged_leaves_no_sample_in_the_quarantine() -> Result<()> {
    let key = MasterKeyFile::create()?;
    let cluster = Cluster::start(options(&["eu"], &key)).await?;
    let (image, data) = (Image::seeded(1, &[600_000; 2]), &cluster.nodes()[0].data);
    let samples = Samples::of([&image]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let damage = |blob: &Blob| std::fs::write(&files_of(data, &blob.digest)?[0], [b"rot", &blob.bytes[3..]].concat());
    // The scrub finds the damage of the first layer, and the conversion that of the second.
    damage(&image.layers[0])?;
    until("the quarantine", async || {
        assert_fails(run(&cluster, "scrub --now").await, "no copy left");
        Ok(!samples.search(&data.join("quarantine"))?.is_empty())
    })
    .await?;
    damage(&image.layers[1])?;
    cluster.set_encryption("disks").await?;
    check_encrypted(&cluster, &samples)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_write_plain_layers_only_into_their_own_work_folder() -> Result<()> {
    let Some(trivy) = trivy_or_skip("scans with encrypted disks") else { return Ok(()) };
    let (key, tools, work) = (MasterKeyFile::create()?, TempDir::new()?, TempDir::new()?);
    let hanging = script(tools.path(), "trivy", "exec sleep 1000")?;
    let mut cluster = start(options(&["eu"], &key), &hanging).await?;
    let (image, scan) = (vulnerable()?, cluster.nodes()[0].data.join("scan"));
    let samples = Samples::of([&image]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    wait_present(&samples, &scan).await?;

    // The files of a killed scan go even if the node scans no more.
    cluster.kill(0).await?;
    cluster.set_variable("PORTOLAN_SCAN_TRIVY", None);
    restart(&mut cluster).await?;
    samples.check_absent(&scan)?;
    cluster.kill(0).await?;
    cluster.set_variable("PORTOLAN_SCAN_TRIVY", hanging.to_str());
    restart(&mut cluster).await?;
    wait_present(&samples, &scan).await?;

    cluster.set_encryption("all").await?;
    wait_status(&cluster, |status| status["warnings"].to_string().contains("set scan.work_dir")).await?;
    cluster.kill(0).await?;
    check_encrypted(&cluster, &samples)?;

    cluster.set_variable("PORTOLAN_SCAN_WORK_DIR", work.path().to_str());
    restart(&mut cluster).await?;
    wait_present(&samples, work.path()).await?;
    cluster.kill(0).await?;
    check_encrypted(&cluster, &samples)?;

    cluster.set_variable("PORTOLAN_SCAN_TRIVY", trivy.to_str());
    restart(&mut cluster).await?;
    assert_eq!(findings(&report(&cluster, &format!("{REPO}:v1")).await?), "1,2,3");
    samples.check_absent(work.path())?;
    check_encrypted(&cluster, &samples)
}
