//! Drains that the cluster refuses, cannot finish, or has to finish without the node.

use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::World;
use portolan_test_kit::cluster::{Cluster, Options, PATIENT, Refused, fast_changes};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::Image;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, seed, tool, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::time::Duration;

const REPO: &str = "drains/app";
/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;

/// A cluster in one region, whose members change quickly.
fn options(nodes: usize) -> Options {
    let mut environment = fast_changes();
    environment.push((PATIENT.0, PATIENT.1.to_owned()));
    Options { regions: vec!["solo"], nodes_per_region: nodes, environment, ..Options::default() }
}

/// Requests a change of a node, such as `drain`, through another one.
async fn change(
    cluster: &Cluster,
    at: usize,
    node: usize,
    action: &str,
) -> Result<std::result::Result<Value, Refused>> {
    let name = &cluster.nodes()[node].name;
    cluster.change(&[at], &format!("nodes/{name}/{action}"), None, WITHIN).await
}

/// Requests a drain that the cluster must refuse for this reason.
async fn check_refusal(cluster: &Cluster, at: usize, node: usize, reason: &str) -> Result<()> {
    match change(cluster, at, node, "drain").await? {
        Err(refused) if refused.status == StatusCode::CONFLICT && refused.reason.contains(reason) => Ok(()),
        other => Err(format!("expected {reason:?}, but got {other:?}").into()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_is_refused_if_the_copies_have_no_place() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let can_fill_disk = tool::root_or_skip("a_drain_is_refused_if_the_copies_have_no_place: a full disk");
    let _disk = if can_fill_disk { Some(Tmpfs::mount_at(&data.join("solo-2"), 512).await?) } else { None };
    let mut options = Options { folder: Some(data), ..options(2) };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", (64 * MIB).to_string()));
    let mut cluster = Cluster::start(options).await?;
    // Only one of the nodes has each blob.
    cluster.set_repos(0, "drains", &json!({"copies": 1})).await?;
    let image = Image::seeded(seed(), &[20_000; 16]);
    cluster.registry(0).push(REPO, "v1", &image).await?;

    cluster.set_repos(0, "strict", &json!({"ack": {"regions": 1, "copies": 2}})).await?;
    check_refusal(&cluster, 1, 0, "wait for 2 copies in each of 1 region, but none would have enough nodes").await?;
    cluster.set_repos(0, "strict", &json!({})).await?;

    if can_fill_disk {
        let mut world = World::new(&mut cluster, None, 1).await?;
        let mut full = "full-disk solo-2".parse::<Fault>()?.inject(&mut world).await?;
        // Nodes report their free space regularly.
        wait::until("the report of the full disk", WITHIN, async || {
            let refusal = change(world.cluster, 0, 0, "drain?dry_run=true").await;
            if format!("{refusal:?}").contains("solo-2 would need") { Ok(()) } else { Err(format!("{refusal:?}")) }
        })
        .await?;
        check_refusal(world.cluster, 0, 0, "free space there, or add a node").await?;
        full.heal(&mut world).await?;
        wait::until("the report of the free disk", WITHIN, async || {
            let preview = change(world.cluster, 0, 0, "drain?dry_run=true").await;
            if matches!(preview, Ok(Ok(_))) { Ok(()) } else { Err(format!("{preview:?}")) }
        })
        .await?;
    }

    assert!(change(&cluster, 1, 0, "drain").await?.is_ok());
    cluster.wait_member(1, 0, WITHIN, |member| member["copies_left"] == 0 && member["voter"] == false).await?;
    check_refusal(&cluster, 1, 1, "no other node stores blobs").await?;
    // The drained node still serves its clients.
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    cluster.stop().await?;
    Ok(())
}

/// Waits until each blob of an image is on three of these nodes.
async fn wait_three_copies(cluster: &Cluster, nodes: &[usize], image: &Image) -> Result<()> {
    wait::until("three copies of each blob", WITHIN, async || {
        let lacking = image.blobs().filter(|blob| {
            let has_copy = |node: &&usize| {
                files_of(&cluster.nodes()[**node].data, &blob.digest).is_ok_and(|files| !files.is_empty())
            };
            nodes.iter().filter(has_copy).count() < 3
        });
        let lacking = lacking.count();
        if lacking == 0 { Ok(()) } else { Err(format!("{lacking} blobs have fewer")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_for_disk_space_and_loses_nothing() -> Result<()> {
    if !tool::root_or_skip("a_drain_waits_for_disk_space_and_loses_nothing") {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let _disk = Tmpfs::mount_at(&data.join("solo-4"), 512).await?;
    let mut options = Options { folder: Some(data), ..options(4) };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", (64 * MIB).to_string()));
    let mut cluster = Cluster::start(options).await?;
    let (drained, observer, full) = (0, 1, 3);
    let image = Image::seeded(seed(), &[5_000; 60]);
    // So that no other node can take the copies of the fourth one.
    cluster.set_repos(drained, "drains", &json!({"copies": 3})).await?;
    cluster.registry(drained).push(REPO, "v1", &image).await?;
    cluster.wait_settled(0..4, WITHIN).await?;

    // The disk fills up after the check of the drain, and before the node has got a copy.
    let mut world = World::new(&mut cluster, None, 1).await?;
    world.cluster.pause(full)?;
    assert!(change(world.cluster, observer, drained, "drain").await?.is_ok());
    let mut ballast = "full-disk solo-4".parse::<Fault>()?.inject(&mut world).await?;
    world.cluster.resume(full)?;
    wait::until("the name of the full node", WITHIN, async || {
        let status = world.cluster.request(observer, Method::GET, "cluster", None).await;
        let (_, status) = status.map_err(|error| error.to_string())?;
        if status.contains("too little disk space on solo-4") { Ok(()) } else { Err(status) }
    })
    .await?;
    let is_waiting = |member: &Value| member["copies_left"].as_u64().is_some_and(|left| left > 0);
    world.cluster.wait_member(observer, drained, WITHIN, is_waiting).await?;
    for node in [drained, full] {
        world.cluster.registry(node).pull_and_compare(REPO, "v1", &image).await?;
    }

    ballast.heal(&mut world).await?;
    cluster.wait_member(observer, drained, WITHIN, |member| member["copies_left"] == 0).await?;
    wait_three_copies(&cluster, &[1, 2, 3], &image).await?;
    cluster.registry(full).pull_and_compare(REPO, "v1", &image).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_survives_restarts_and_can_be_cancelled_halfway() -> Result<()> {
    let mut cluster = Cluster::start(options(4)).await?;
    let (drained, observer, absent) = (0, 1, 3);
    let seed = seed();
    let image = Image::seeded(seed, &[5_000; 60]);
    // So that no other node can take the copies of the fourth one.
    cluster.set_repos(drained, "drains", &json!({"copies": 3})).await?;
    cluster.registry(drained).push(REPO, "v1", &image).await?;
    cluster.registry(drained).push("movable", "v1", &Image::seeded(seed + 2, &[5_000; 40])).await?;
    cluster.wait_settled(0..4, WITHIN).await?;

    // The absent node should get some of the copies, so the drain cannot end.
    cluster.kill(absent).await?;
    cluster.wait_down(observer, absent, WITHIN).await?;
    let accepted = change(&cluster, observer, drained, "drain").await?.map_err(|refused| refused.reason)?;
    let copies = accepted["node"]["copies_left"].as_u64().ok_or("the response has no number of copies")?;
    let is_halfway = |member: &Value| {
        let left = member["copies_left"].as_u64();
        member["intent"] == "draining" && left.is_some_and(|left| (1..copies).contains(&left))
    };
    cluster.wait_member(observer, drained, WITHIN, is_halfway).await?;
    cluster.kill(drained).await?;
    cluster.restart(drained)?;
    cluster.wait_ready(drained).await?;
    cluster.wait_member(observer, drained, WITHIN, is_halfway).await?;
    cluster.registry(drained).pull_and_compare(REPO, "v1", &image).await?;

    assert!(change(&cluster, observer, drained, "undrain").await?.is_ok());
    cluster.wait_member(observer, drained, WITHIN, |member| member["intent"] == "member").await?;
    cluster.restart(absent)?;
    cluster.wait_writable(absent).await?;
    cluster.wait_settled(0..4, WITHIN).await?;
    wait_three_copies(&cluster, &[0, 1, 2, 3], &image).await?;

    // The draining node dies. Its copies do not count any more, long before it is out.
    assert!(change(&cluster, observer, drained, "drain").await?.is_ok());
    cluster.kill(drained).await?;
    let others = [1, 2, 3];
    let meanwhile = Image::seeded(seed + 1, &[5_000; 8]);
    wait::until("a push without the draining node", WITHIN, async || {
        cluster.registry(observer).push(REPO, "v2", &meanwhile).await.map_err(|error| error.to_string())
    })
    .await?;
    for (tag, image) in [("v1", &image), ("v2", &meanwhile)] {
        wait_three_copies(&cluster, &others, image).await?;
        cluster.registry(absent).pull_and_compare(REPO, tag, image).await?;
    }
    cluster.restart(drained)?;
    cluster.wait_member(observer, drained, WITHIN, |member| member["copies_left"] == 0).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_leaves_as_a_whole_or_not_at_all() -> Result<()> {
    let options = Options { regions: vec!["eu", "us"], ..options(2) };
    let mut cluster = Cluster::start(options).await?;
    let (observer, leaving) = (0, [2, 3]);
    let image = Image::seeded(seed(), &[20_000; 4]);
    cluster.registry(leaving[0]).push(REPO, "v1", &image).await?;

    let remove = ["cluster", "remove", "--region", "us"];
    cluster.set_repos(observer, "pinned", &json!({"regions": {"only": ["us"]}})).await?;
    let refused = cluster.command(observer, &remove).await.err().ok_or("nothing can store \"pinned\"")?.to_string();
    assert!(refused.contains("pinned") && refused.contains("require copies in us"), "{refused}");
    for node in leaving {
        cluster.wait_member(observer, node, WITHIN, |member| member["intent"] == "member").await?;
    }

    cluster.set_repos(observer, "pinned", &json!({})).await?;
    let output = cluster.command(observer, &remove).await?;
    assert!(output.contains("us-1 leaves the cluster") && output.contains("us-2 leaves the cluster"), "{output}");
    for node in leaving {
        cluster.wait_removed(observer, node, WITHIN).await?;
        cluster.wait_ended(node, WITHIN).await?;
    }
    cluster.registry(observer).pull_and_compare(REPO, "v1", &image).await?;
    cluster.registry(observer).push(REPO, "v2", &image).await?;
    cluster.stop().await?;
    Ok(())
}
