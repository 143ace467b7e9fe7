//! Tests the responses of a cluster without a majority, and of a node with a full disk.

use portolan_test_kit::Result;
use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{tool, wait};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;

const REPO: &str = "bad/days";
const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_pulls_work_and_pushes_get_retry_after() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let image = Image::seeded(7, &[300_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let survivor = cluster.registry(2);
    survivor.pull_and_compare(REPO, "v1", &image).await?;
    cluster.kill(0).await?;
    cluster.kill(1).await?;

    let digest = image.manifest.digest.to_string();
    assert_eq!(survivor.manifest(REPO, &digest).await?.bytes, image.manifest.bytes, "reads by digest continue");
    for blob in image.blobs() {
        survivor.blob(REPO, &blob.digest.to_string()).await?;
    }
    let stale = survivor.manifest(REPO, "v1").await?;
    assert_eq!(stale.bytes, image.manifest.bytes);
    assert!(stale.warning.is_some_and(|warning| warning.starts_with("299 ")), "a stale response has a warning");

    let unknown_tag = survivor.manifest(REPO, "never-seen").await;
    assert!(matches!(unknown_tag, Err(Failure::Status { status, .. }) if status == 503), "{unknown_tag:?}");
    let unknown_blob = survivor.blob(REPO, &Blob::new(b"never seen".to_vec()).digest.to_string()).await;
    assert!(matches!(unknown_blob, Err(Failure::Status { status, .. }) if status == 503), "{unknown_blob:?}");
    let result = survivor.push(REPO, "v2", &Image::seeded(8, &[1_000])).await;
    match result {
        Err(Failure::Status { status, retry_after: Some(seconds), .. }) => {
            assert_eq!(status, 503);
            assert!(seconds.parse::<u32>().is_ok(), "Retry-After: {seconds}");
        }
        other => panic!("a push without a quorum got {other:?}"),
    }

    cluster.restart(0)?;
    cluster.restart(1)?;
    cluster.wait_writable(2).await?;
    survivor.push(REPO, "v2", &Image::seeded(8, &[1_000])).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_full_disk_refuses_uploads_and_serves_pulls() -> Result<()> {
    if !tool::root_or_skip("a_node_with_a_full_disk_refuses_uploads_and_serves_pulls") {
        return Ok(());
    }
    let disk = Tmpfs::mount(256).await?;
    let reserve = 64 * MIB;
    let mut cluster = Cluster::start(Options {
        regions: vec!["solo"],
        folder: Some(disk.path().join("data")),
        environment: vec![("PORTOLAN_STORAGE_RESERVE_BYTES", reserve.to_string())],
        ..Options::default()
    })
    .await?;
    let registry = cluster.registry(0);
    let image = Image::seeded(3, &[MIB]);
    registry.push(REPO, "fits", &image).await?;

    let mut bytes = vec![0; 240 * MIB];
    StdRng::seed_from_u64(4).fill_bytes(&mut bytes);
    let result = registry.push_blob(REPO, &Blob::new(bytes)).await;
    // The node may close the connection during the request. The client then gets a broken pipe instead of a response.
    match &result {
        Err(Failure::Status { status, .. }) => assert_eq!(*status, 507, "{result:?}"),
        Err(Failure::Broken(_)) => {}
        other => panic!("an upload beyond the free space got {other:?}"),
    }
    registry.pull_and_compare(REPO, "fits", &image).await?;
    wait::until("the removal of the partial upload", Duration::from_secs(30), || async {
        let free = disk.free().map_err(|error| error.to_string())?;
        // RocksDB preallocates about 90 MiB for its log.
        if free > 128 * MIB { Ok(()) } else { Err(format!("{free} bytes free")) }
    })
    .await?;
    cluster.wait_writable(0).await?;
    registry.push(REPO, "fits-too", &Image::seeded(5, &[MIB])).await?;

    // Files of other programs count too: there is no space at the start of an upload.
    std::fs::write(disk.path().join("ballast"), vec![1; disk.free()? - reserve / 2])?;
    let ops = cluster.ops(0);
    wait::until("/readyz/write to fail", Duration::from_secs(10), || async {
        match ops.get("/readyz/write").await {
            Ok(response) if response.status() == 503 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await?;
    let result = registry.push_blob(REPO, &Blob::new(vec![9; MIB])).await;
    assert!(matches!(&result, Err(Failure::Status { status, .. }) if *status == 507), "{result:?}");
    registry.pull_and_compare(REPO, "fits", &image).await?;
    cluster.stop().await?;
    Ok(())
}
