//! Full, slow, failing and forgetting disks.

use super::processes::wait_logged_at;
use super::{REPO, WITHIN, heal, image, inject, responds, start, wait_ended_under_load, world};
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::Options;
use portolan_test_kit::forget::Forgetting;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool, wait};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_blobs_until_it_has_free_space() -> Result<()> {
    if !tool::root_or_skip("a_full_disk_refuses_blobs_until_it_has_free_space") {
        return Ok(());
    }
    let folder = tempfile::Builder::new().prefix("portolan-chaos").tempdir()?;
    let data = folder.path().join("data");
    let _disk = Tmpfs::mount_at(&data.join("eu-west-1"), 512).await?;
    let environment = vec![("PORTOLAN_STORAGE_RESERVE_BYTES", (64 * MIB).to_string())];
    let mut cluster = start(Options { folder: Some(data), environment, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    let fault: portolan_chaos_tests::fault::Fault = "full-disk us-east-1".parse()?;
    assert!(!fault.is_possible(&world), "the disk of the machine is never filled");

    let injected = inject(&mut world, "full-disk eu-west-1").await?;
    let registry = world.cluster.registry(0);
    let result = registry.push_blob(REPO, &Blob::new(vec![9; MIB])).await;
    assert!(matches!(&result, Err(Failure::Status { status, .. }) if *status == 507), "{result:?}");
    registry.pull_and_compare(REPO, "v1", &image()).await?;
    let event = heal(&mut world, injected).await?;
    assert!(event.nodes.is_empty(), "the node responded all the time");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_failing_and_ignored_syncs_end_with_their_fault() -> Result<()> {
    let forgetting = Some(Forgetting::default());
    let mut cluster = start(Options { forgetting, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;

    let injected = inject(&mut world, "slow-fsync us-east-1 400ms").await?;
    let slow = Instant::now();
    world.cluster.registry(1).push(REPO, "slow", &Image::seeded(8, &[10_000])).await?;
    let slow = slow.elapsed();
    assert!(slow > Duration::from_millis(400), "{slow:?}");
    assert!(heal(&mut world, injected).await?.nodes.is_empty());
    let (registry, number) = (world.cluster.registry(1), AtomicU64::new(100));
    wait::until("a push without the delay", WITHIN, async || {
        let image = Image::seeded(number.fetch_add(1, Ordering::Relaxed), &[10_000]);
        let began = Instant::now();
        registry.push(REPO, "quick", &image).await.map_err(|error| error.to_string())?;
        let quick = began.elapsed();
        if quick < slow { Ok(()) } else { Err(format!("{quick:?} after {slow:?}")) }
    })
    .await?;

    let injected = inject(&mut world, "failing-fsync us-east-1 uploads/*/data").await?;
    let result = world.cluster.registry(1).push(REPO, "refused", &Image::seeded(10, &[10_000])).await;
    assert!(result.is_err(), "an unsynced push was acknowledged");
    assert!(heal(&mut world, injected).await?.nodes.is_empty(), "the node responded all the time");

    let injected = inject(&mut world, "failing-fsync ap-south-1 raft/*.log").await?;
    wait_ended_under_load(world.cluster, 2).await?;
    assert_eq!(heal(&mut world, injected).await?.nodes, [2]);

    let injected = inject(&mut world, "forget eu-west-1").await?;
    assert!(!responds(world.cluster, 0).await);
    assert!(injected.description().contains("its disk forgot"), "{}", injected.description());
    assert_eq!(heal(&mut world, injected).await?.nodes, [0]);
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgetting_disk_and_a_clock_jump_can_be_combined() -> Result<()> {
    if !clock::settable_or_skip("a forgetting disk and a clock jump") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let forgetting = Some(Forgetting::default());
    let mut cluster = start(Options { forgetting, environment, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    let day = Duration::from_secs(86_400);
    let mut forget = inject(&mut world, "forget eu-west-1").await?;
    assert!(!forget.description().contains("forgot 0 names and 0 bytes"), "{}", forget.description());
    let clock = inject(&mut world, "clock us-east-1 +1day").await?;
    wait_logged_at(world.cluster, 1, |now| now + day).await?;
    forget.heal(&mut world).await?;
    heal(&mut world, clock).await?;
    cluster.stop().await?;
    Ok(())
}
