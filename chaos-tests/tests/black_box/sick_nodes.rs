//! Nodes that answer, but cannot do their work: pushes, health checks, copies and mirror lists follow what they can do.

use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::{files_of, remove_blob_folder};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::sickness::{self, BlockedPort, StalledSyncs};
use portolan_test_kit::tmpfs::{Tmpfs, limit_inodes};
use portolan_test_kit::{Result, tool, wait};
use reqwest::StatusCode;
use std::fs;
use std::time::Duration;
use tempfile::TempDir;

const REPO: &str = "team/app";
const MIB: usize = 1 << 20;
const RESERVE: usize = 64 * MIB;
const WITHIN: Duration = Duration::from_secs(60);
const HEALTHY: usize = 0;
const SICK: usize = 1;

/// A region in which the node [`SICK`] has a small disk.
struct Region {
    // The order of the fields matters: the nodes stop before the disk is unmounted.
    cluster: Cluster,
    disk: Tmpfs,
    _folder: TempDir,
}

impl Region {
    async fn with_free_bytes(free: usize) -> Result<Self> {
        Self::start(2, free).await
    }

    async fn start(nodes_per_region: usize, free: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let disk = Tmpfs::mount_at(&folder.path().join("eu-2"), 256).await?;
        let mut options = Options { regions: vec!["eu"], nodes_per_region, ..Options::patient() };
        options.folder = Some(folder.path().to_owned());
        options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", RESERVE.to_string()));
        let cluster = Cluster::start(options).await?;
        cluster.registry(SICK).push(REPO, "before", &Image::seeded(0, &[1_000])).await?;
        fs::write(disk.path().join("ballast"), vec![1; disk.free()? - free])?;
        Ok(Self { cluster, disk, _folder: folder })
    }
}

async fn wait_failing(cluster: &Cluster, check: &str) -> Result<()> {
    wait::until(&format!("{check} to fail"), WITHIN, async || {
        let status = cluster.ops(SICK).get(check).await.map_err(|error| error.to_string())?.status();
        if status == StatusCode::SERVICE_UNAVAILABLE { Ok(()) } else { Err(status.to_string()) }
    })
    .await
}

/// Waits until a field of the status at the healthy node begins with a text.
async fn wait_status(cluster: &Cluster, field: &str, start: &str) -> Result<()> {
    wait::until(start, WITHIN, async || {
        let response = cluster.registry(HEALTHY).get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
        let status: serde_json::Value = response.json().await.map_err(|error| error.to_string())?;
        let text = status.pointer(field).and_then(|text| text.as_str()).unwrap_or_default();
        if text.starts_with(start) { Ok(()) } else { Err(text.to_owned()) }
    })
    .await
}

/// Looks only at the files, because a pull would make the node fetch them.
async fn wait_files(cluster: &Cluster, image: &Image) -> Result<()> {
    for blob in image.blobs() {
        wait::until("the file of a blob", WITHIN, async || {
            let files = files_of(&cluster.nodes()[SICK].data, &blob.digest).map_err(|error| error.to_string())?;
            if files.is_empty() { Err(format!("{} is missing", blob.digest)) } else { Ok(()) }
        })
        .await?;
    }
    Ok(())
}

/// A cluster that has recorded the copies of an image in all regions.
async fn cluster_with(image: &Image) -> Result<Cluster> {
    let cluster = Cluster::start(Options::patient()).await?;
    cluster.registry(HEALTHY).push(REPO, "v1", image).await?;
    cluster.command(SICK, &["image", "wait", &format!("{REPO}:v1"), "--timeout", "60s"]).await?;
    wait_files(&cluster, image).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_node_fails_only_pushes_that_demand_its_copy() -> Result<()> {
    if !tool::root_or_skip("a_full_node_fails_only_pushes_that_demand_its_copy") {
        return Ok(());
    }
    let region = Region::with_free_bytes(RESERVE / 2).await?;
    let cluster = &region.cluster;
    wait_failing(cluster, "/readyz/write").await?;
    cluster.registry(HEALTHY).push(REPO, "v1", &Image::seeded(1, &[1_000])).await?;

    cluster.command(HEALTHY, &["repo", "set", "strict", "--ack-regions", "1", "--ack-copies", "2"]).await?;
    let pushed = cluster.registry(HEALTHY).push("strict/app", "v1", &Image::seeded(2, &[1_000])).await;
    let refusal = pushed.err().ok_or("a push with one of two copies was acknowledged")?.to_string();
    assert!(refusal.contains(&cluster.nodes()[SICK].name), "the refusal does not name the full node: {refusal}");
    wait_status(cluster, "/summary", "pushes to strict fail").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_refuses_a_layer_fails_its_write_check_until_it_has_space() -> Result<()> {
    if !tool::root_or_skip("a_node_that_refuses_a_layer_fails_its_write_check_until_it_has_space") {
        return Ok(());
    }
    let region = Region::with_free_bytes(RESERVE + 10 * MIB).await?;
    let cluster = &region.cluster;
    let layer = Blob::new(vec![7; 20 * MIB]);
    match cluster.registry(SICK).push_blob(REPO, &layer).await {
        // The node may close the connection while the client still sends.
        Err(Failure::Status { status: StatusCode::INSUFFICIENT_STORAGE, .. } | Failure::Broken(_)) => {}
        other => return Err(format!("a layer that does not fit got {other:?}").into()),
    }
    wait_failing(cluster, "/readyz/write").await?;
    cluster.wait_ready(SICK).await?;
    cluster.command(HEALTHY, &["repo", "set", "strict", "--ack-regions", "1", "--ack-copies", "2"]).await?;
    wait_status(cluster, "/summary", "large pushes to strict fail").await?;
    cluster.registry(HEALTHY).push("strict/app", "small", &Image::seeded(1, &[1_000])).await?;

    fs::remove_file(region.disk.path().join("ballast"))?;
    cluster.wait_writable(SICK).await?;
    Ok(cluster.registry(SICK).push_blob(REPO, &layer).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_free_inodes_hands_over_and_follows_the_log() -> Result<()> {
    if !tool::root_or_skip("a_leader_without_free_inodes_hands_over_and_follows_the_log") {
        return Ok(());
    }
    // Of two nodes, only the first would vote.
    let region = Region::start(3, 2 * RESERVE).await?;
    let cluster = &region.cluster;
    let disk = region.disk.path();
    cluster.command(HEALTHY, &["cluster", "transfer-leader", "eu-2"]).await?;
    let is_reserved = async || fs::metadata(disk.join("spare/inodes/63")).map_err(|error| error.to_string());
    wait::until("the reserve of inodes", WITHIN, is_reserved).await?;
    limit_inodes(disk, 2_000).await?;
    while fs::write(disk.join(rand::random::<u64>().to_string()), "").is_ok() {}
    wait_status(cluster, "/summary", "pushes fail at eu-2").await?;
    wait_failing(cluster, "/readyz/fresh").await?;
    wait::until("another node to lead", WITHIN, async || match cluster.leader().await {
        Ok(leader) if leader != SICK => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;

    let is_released = async || if is_reserved().await.is_err() { Ok(()) } else { Err("none is free".to_owned()) };
    wait::until("the release of inodes", WITHIN, is_released).await?;
    // So many bytes make RocksDB create its next files.
    let mut manifest: serde_json::Value = serde_json::from_slice(&Image::seeded(0, &[1_000]).manifest.bytes)?;
    for number in 0..12 {
        manifest["padding"] = format!("{number:02}").repeat(MIB / 2).into();
        let padded = Blob::new(serde_json::to_vec(&manifest)?);
        cluster.registry(HEALTHY).push_manifest(REPO, "padded", MANIFEST, &padded).await?;
        cluster.registry(SICK).manifest(REPO, &padded.digest.to_string()).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_whose_writes_hang_stops_neither_pulls_nor_the_pushes_of_other_nodes() -> Result<()> {
    for database in ["/raft/", "/state/"] {
        let (folder, image) = (tempfile::tempdir()?, Image::seeded(1, &[1_000]));
        let mut options = Options { regions: vec!["eu"], nodes_per_region: 3, ..Options::patient() };
        options.environment.extend(sickness::environment(folder.path())?);
        options.environment.push((sickness::WRITES, database.to_owned()));
        let cluster = Cluster::start(options).await?;
        cluster.command(HEALTHY, &["cluster", "transfer-leader", "eu-1"]).await?;
        cluster.registry(SICK).push(REPO, "v1", &image).await?;
        let stalled = StalledSyncs::begin(&cluster, SICK)?;
        cluster.registry(HEALTHY).push(REPO, "v2", &Image::seeded(2, &[1_000; 4])).await?;
        wait_failing(&cluster, "/readyz/write").await?;
        wait_failing(&cluster, "/readyz/fresh").await?;
        cluster.registry(SICK).blob(REPO, &image.layers[0].digest.to_string()).await?;
        stalled.end()?;
        cluster.wait_writable(SICK).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_region_is_no_failure_that_the_cluster_still_survives() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    cluster.kill(SICK).await?;
    cluster.wait_down(HEALTHY, SICK, WITHIN).await?;
    wait_status(&cluster, "/tolerance/summary", "no further failure").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_witness_fails_its_write_check_if_no_full_node_can_store() -> Result<()> {
    let arguments = vec!["--witness".to_owned(), "us".to_owned()];
    let cluster = Cluster::start(Options { regions: vec!["eu", "us"], arguments, ..Options::patient() }).await?;
    cluster.wait_writable(SICK).await?;
    remove_blob_folder(&cluster.nodes()[0].data)?;
    wait_failing(&cluster, "/readyz/write").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_that_meets_a_failing_disk_names_the_cause() -> Result<()> {
    let cluster = Cluster::start(Options::patient()).await?;
    remove_blob_folder(&cluster.nodes()[SICK].data)?;
    let pushed = cluster.registry(SICK).push_blob(REPO, &Blob::new(vec![7; MIB])).await;
    let refusal = pushed.err().ok_or("the node has stored a blob without a folder")?.to_string();
    assert!(refusal.contains("the storage of this node has failed"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_starts_without_its_blob_folder_fetches_its_copies_again() -> Result<()> {
    let image = Image::seeded(1, &[1_000, 2_000]);
    let mut cluster = cluster_with(&image).await?;
    cluster.kill(SICK).await?;
    remove_blob_folder(&cluster.nodes()[SICK].data)?;
    cluster.restart(SICK)?;
    wait_files(&cluster, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_missing_file_makes_a_node_check_all_its_copies() -> Result<()> {
    let image = Image::seeded(1, &[1_000_000, 2_000]);
    let cluster = cluster_with(&image).await?;
    for blob in image.blobs() {
        files_of(&cluster.nodes()[SICK].data, &blob.digest)?.iter().try_for_each(fs::remove_file)?;
    }
    cluster.registry(SICK).blob(REPO, &image.layers[0].digest.to_string()).await?;
    wait_files(&cluster, &image).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_loss_of_the_blob_folder_of_a_running_node_is_reported_or_repaired() -> Result<()> {
    let image = Image::seeded(1, &[1_000]);
    let cluster = cluster_with(&image).await?;
    let sick = &cluster.nodes()[SICK];
    remove_blob_folder(&sick.data)?;
    let reported = wait::until("a warning", WITHIN, async || {
        let response = cluster.registry(HEALTHY).get("/api/v1/cluster").await.map_err(|error| error.to_string())?;
        let status: serde_json::Value = response.json().await.map_err(|error| error.to_string())?;
        let mut issues = status["issues"].as_array().into_iter().flatten();
        let is_named = issues.any(|issue| issue["node"] == sick.name && issue["severity"] != "notice");
        if is_named { Ok(()) } else { Err(status["issues"].to_string()) }
    });
    tokio::select! {
        reported = reported => reported,
        repaired = wait_files(&cluster, &image) => repaired,
    }
}

/// The nodes in the mirror list that a node writes for a machine in the region of [`SICK`].
async fn mirrors(cluster: &Cluster, asked: usize) -> Result<Vec<usize>> {
    let folder = tempfile::tempdir()?;
    let output = folder.path().display().to_string();
    let options = ["--region", &cluster.nodes()[SICK].region, "--name", "registry.example", "--output", &output];
    cluster.command(asked, &[&["client-config", "containerd"], &options[..]].concat()).await?;
    let hosts = fs::read_to_string(folder.path().join("registry.example/hosts.toml"))?;
    let node_of = |line: &str| cluster.nodes().iter().position(|node| line.contains(&node.registry));
    Ok(hosts.lines().filter(|line| line.starts_with("[host.")).filter_map(node_of).collect())
}

async fn wait_mirror_position(cluster: &Cluster, asked: usize, position: usize) -> Result<()> {
    wait::until(&format!("position {position} in the list of node {asked}"), WITHIN, async || {
        let mirrors = mirrors(cluster, asked).await.map_err(|error| error.to_string())?;
        if mirrors.get(position) == Some(&SICK) { Ok(()) } else { Err(format!("{mirrors:?}")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_node_is_the_last_mirror_also_in_its_own_list() -> Result<()> {
    if !tool::root_or_skip("a_cut_off_node_is_the_last_mirror_also_in_its_own_list") {
        return Ok(());
    }
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    // A node learns the public addresses of the others from their pings.
    for asked in [HEALTHY, SICK] {
        wait::until("a list of all nodes", WITHIN, async || match mirrors(&geo.cluster, asked).await {
            Ok(mirrors) if matches!(mirrors[..], [SICK, _, _]) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await?;
    }
    geo.wan.cut(&geo.node(SICK).region)?;
    for asked in [HEALTHY, SICK] {
        wait_mirror_position(&geo.cluster, asked, 2).await?;
    }
    geo.wan.heal();
    wait_mirror_position(&geo.cluster, SICK, 0).await?;
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_port_is_blocked_is_replaced_although_it_keeps_writing() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut options = Options::patient();
    options.environment.extend(sickness::environment(folder.path())?);
    let cluster = Cluster::start(options).await?;
    let leader = cluster.leader().await?;
    let image = Image::seeded(1, &[1_000]);
    cluster.registry(leader).push(REPO, "before", &image).await?;

    let _blocked = BlockedPort::begin(&cluster, leader)?;

    let writes_at_leader = async {
        let registry = cluster.registry(leader);
        loop {
            // They fail once it has lost the leadership.
            let _ = registry.push_manifest(REPO, "busy", MANIFEST, &image.manifest).await;
        }
    };
    let push_elsewhere = wait::until("a push in another region", WITHIN, async || {
        let pushed = cluster.registry((leader + 1) % 3).push(REPO, "after", &Image::seeded(2, &[1_000])).await;
        pushed.map_err(|error| error.to_string())
    });
    tokio::select! {
        never = writes_at_leader => never,
        pushed = push_elsewhere => pushed,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_layer_that_cannot_fit_is_not_fetched_until_there_is_room() -> Result<()> {
    if !tool::root_or_skip("a layer that cannot fit") {
        return Ok(());
    }
    let region = Region::with_free_bytes(RESERVE + 10 * MIB).await?;
    let cluster = &region.cluster;
    let fetched = async || Result::Ok(cluster.metrics(SICK).await?.sum("portolan_replication_bytes_total"));

    cluster.registry(HEALTHY).push(REPO, "large", &Image::seeded(1, &[15 * MIB])).await?;

    let status = cluster.registry(HEALTHY).get("/api/v1/cluster").await?.text().await?;
    assert!(status.contains("disk_full"), "{status}");
    assert!(fetched().await? < MIB as f64);

    fs::remove_file(region.disk.path().join("ballast"))?;
    wait::until("the copy", WITHIN, async || match fetched().await {
        Ok(bytes) if bytes >= (15 * MIB) as f64 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await
}
