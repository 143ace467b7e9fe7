//! Damaged, corrupted and missing files.

use super::{REPO, WITHIN, heal, image, inject, responds, start, world};
use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::World;
use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, state_hash, wait};
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

/// The reason for the last exit of a node, from its log.
fn last_error(cluster: &Cluster, node: usize) -> Result<String> {
    let logs = cluster.logs(node)?;
    let error = logs.lines().rfind(|line| line.contains(r#""level":"ERROR""#));
    Ok(error.ok_or("no error in the log")?.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_blobs_are_never_served_completely_and_are_repaired() -> Result<()> {
    // Otherwise a node serves a recently verified file without another check.
    let environment = vec![("PORTOLAN_STORAGE_VERIFY_READS", "always".to_owned())];
    let mut cluster = start(Options { environment, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    let rot: Fault = "rot eu-west-1".parse()?;
    let others = [inject(&mut world, "pause us-east-1").await?, inject(&mut world, "kill ap-south-1").await?];
    assert!(!rot.is_possible(&world), "the only readable copy must not be damaged");
    for mut other in others {
        other.heal(&mut world).await?;
    }
    let injected = inject(&mut world, "rot eu-west-1").await?;
    let second: Fault = "rot us-east-1".parse()?;
    assert!(second.is_possible(&world), "the third node has an intact copy");
    let quarantine = world.cluster.nodes()[0].data.join("quarantine");
    let registry = world.cluster.registry(0);
    wait::until("the detection of the damage", WITHIN, async || {
        for blob in image().blobs() {
            // A response may be incomplete, or come from another node, but must never be complete and wrong.
            if let Err(wrong @ Failure::WrongBytes(_)) = registry.blob(REPO, &blob.digest.to_string()).await {
                panic!("{wrong}");
            }
        }
        let quarantined = std::fs::read_dir(&quarantine).map_err(|error| error.to_string())?.count();
        if quarantined > 0 { Ok(()) } else { Err("the quarantine is empty".to_owned()) }
    })
    .await?;
    let event = heal(&mut world, injected).await?;
    assert_eq!((event.damaged, event.nodes), (vec![0], vec![]));
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_empty_disk_is_refused_under_its_old_id() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    let injected = inject(&mut world, "lose-disk us-east-1").await?;
    assert!(injected.description().contains("(exit 2)"), "{}", injected.description());
    assert!(!responds(world.cluster, 1).await);
    let error = last_error(world.cluster, 1)?;
    assert!(error.contains("is empty, but the cluster knows the node us-east-1"), "{error}");
    let event = heal(&mut world, injected).await?;
    assert_eq!((event.wiped, event.nodes), (vec![], vec![1]), "the disk was restored");
    assert!(!world.cluster.nodes()[1].data.join("lost-disk").exists(), "the saved disk was restored completely");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_old_copy_of_its_data_is_refused_permanently() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    let registry = world.cluster.registry(0);
    // The copy must lack a write.
    let pushes = tokio::spawn(async move {
        for seed in 100..u64::MAX {
            // Other tests check whether pushes are acknowledged.
            let _ = registry.push("chaos/meanwhile", "latest", &Image::seeded(seed, &[100])).await;
        }
    });
    let injected = inject(&mut world, "old-copy us-east-1").await?;
    pushes.abort();
    assert!(injected.description().contains("(exit 2)"), "{}", injected.description());
    let error = last_error(world.cluster, 1)?;
    assert!(error.contains("must not be used any more") && error.contains("PORTOLAN_NODE_NAME=us-east-1-2"), "{error}");
    // The folder itself has the refusal from now on, so the other nodes are not needed.
    for _ in 0..2 {
        world.cluster.restart(1)?;
        assert_eq!(world.cluster.wait_ended(1, WITHIN).await?, Some(2));
    }
    assert_eq!(
        last_error(world.cluster, 1)?.split_once("error").map(|(_, text)| text),
        error.split_once("error").map(|(_, text)| text)
    );
    heal(&mut world, injected).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_returns_to_its_newer_folder_although_one_peer_would_have_accepted_the_old_copy() -> Result<()> {
    const INFORMED: usize = 0;
    const RESTORED: usize = 1;
    const UNINFORMED: usize = 2;
    const SILENT: [usize; 2] = [3, 4];
    let mut cluster = start(Options { regions: vec!["a", "b", "c", "d", "e"], ..Options::patient() }).await?;
    cluster.wait_settled(0..5, WITHIN).await?;
    // A connection from this peer would immediately stop the node that starts on the old copy.
    restart_with_rare_connections(&mut cluster, INFORMED).await?;
    let data = cluster.nodes()[RESTORED].data.clone();
    let [old, newer] = ["old", "newer"].map(|extension| data.with_extension(extension));

    // This peer never hears that the node has acknowledged more than the copy has.
    cluster.kill(UNINFORMED).await?;
    cluster.pause(RESTORED)?;
    let copied = Command::new("cp").arg("--archive").arg(&data).arg(&old).status()?;
    cluster.resume(RESTORED)?;
    assert!(copied.success());
    acknowledge_writes(&cluster, RESTORED).await?;
    cluster.kill(RESTORED).await?;
    cluster.restart(UNINFORMED)?;
    cluster.wait_writable(UNINFORMED).await?;

    // While the start waits for the silent peers, the uninformed one calls the node.
    fs::rename(&data, &newer)?;
    fs::rename(&old, &data)?;
    SILENT.into_iter().try_for_each(|node| cluster.pause(node))?;
    cluster.restart(RESTORED)?;
    assert_eq!(cluster.wait_ended(RESTORED, WITHIN).await?, Some(2));
    assert!(last_error(&cluster, RESTORED)?.contains("it had acknowledged the log"));
    SILENT.into_iter().try_for_each(|node| cluster.resume(node))?;

    fs::rename(&data, &old)?;
    fs::rename(&newer, &data)?;
    cluster.restart(RESTORED)?;
    cluster.wait_writable(RESTORED).await?;
    cluster.stop().await?;
    Ok(())
}

/// Restarts a node, which then waits long before it connects to a peer again.
async fn restart_with_rare_connections(cluster: &mut Cluster, node: usize) -> Result<()> {
    const BACKOFF: [&str; 2] = ["PORTOLAN_PEER_RECONNECT_MIN_MS", "PORTOLAN_PEER_RECONNECT_MAX_MS"];
    cluster.kill(node).await?;

    for key in BACKOFF {
        cluster.set_variable(key, Some("15000"));
    }
    cluster.restart(node)?;
    for key in BACKOFF {
        cluster.set_variable(key, None);
    }
    cluster.wait_writable(node).await
}

/// Pushes until the first node knows that `node` has applied many more log entries than now.
async fn acknowledge_writes(cluster: &Cluster, node: usize) -> Result<()> {
    const MORE_ENTRIES: u64 = 30;
    let (before, _) = state_hash::of(cluster, node).await?;
    let registry = cluster.admin_registry(0, WITHIN);
    let pushes = AtomicU64::new(0);

    wait::until("more acknowledged writes", WITHIN, async || {
        let image = Image::seeded(pushes.fetch_add(1, Ordering::Relaxed), &[100]);
        cluster.registry(0).push("chaos/meanwhile", "latest", &image).await.map_err(|error| error.to_string())?;

        let response = registry.get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
        let status: Value = response.json().await.map_err(|error| error.to_string())?;
        let rows = status["nodes"].as_array().into_iter().flatten();
        let applied =
            rows.filter(|row| row["name"] == cluster.nodes()[node].name).find_map(|row| row["applied"].as_u64());
        if applied > Some(before + MORE_ENTRIES) { Ok(()) } else { Err(format!("{applied:?} entries")) }
    })
    .await
}

/// Damages the metadata of a node and checks its error.
async fn check_refused_start(world: &mut World<'_>, fault_text: &str, node: usize) -> Result<()> {
    let injected = inject(world, fault_text).await?;
    assert!(!responds(world.cluster, node).await, "{fault_text}");
    let error = last_error(world.cluster, node)?;
    assert!(error.contains("database is corrupt"), "{error}");
    assert!(world.cluster.logs(node)?.contains("append a member with a new name"), "the log has instructions");
    let event = heal(world, injected).await?;
    assert_eq!((event.damaged, event.nodes), (vec![node], vec![node]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_with_a_damaged_raft_log() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    check_refused_start(&mut world, "damage-log ap-south-1 MANIFEST", 2).await?;
    // At its start, a node writes the write-ahead log into tables.
    check_refused_start(&mut world, "damage-log ap-south-1 .sst", 2).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_with_a_damaged_write_ahead_log() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    check_refused_start(&mut world, "damage-log ap-south-1 .log", 2).await?;
    cluster.stop().await?;
    Ok(())
}

/// Starts a cluster that creates a snapshot soon.
async fn start_with_snapshots() -> Result<Cluster> {
    let environment = vec![("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", "32768".to_owned())];
    start(Options { environment, ..Options::default() }).await
}

/// Pushes until the third node has a snapshot that can be damaged.
async fn wait_snapshot(world: &World<'_>) -> Result<()> {
    let fault: Fault = "damage-snapshot ap-south-1".parse()?;
    let pushes = AtomicU64::new(0);
    wait::until("a snapshot", WITHIN, async || {
        let number = pushes.fetch_add(1, Ordering::Relaxed);
        let image = Image::seeded(100 + number, &[2_000]);
        let pushed = world.cluster.registry(2).push(REPO, &format!("t{number}"), &image).await;
        pushed.map_err(|error| error.to_string())?;
        if fault.is_possible(world) { Ok(()) } else { Err(format!("none after {number} pushes")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_with_a_damaged_snapshot() -> Result<()> {
    let mut cluster = start_with_snapshots().await?;
    let mut world = world(&mut cluster).await?;
    for _ in 0..5 {
        // Each start writes the log into at least one table per column family, so there are soon more than RocksDB
        // opens at its start.
        wait_snapshot(&world).await?;
        check_refused_start(&mut world, "damage-snapshot ap-south-1", 2).await?;
    }
    cluster.stop().await?;
    Ok(())
}
