//! Nodes that drain, leave, join and are replaced, votes that move, and certificates that the clock does not accept.

use super::{REPO, distribute_image, heal, image, inject, start, world};
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Machines, Options, READY_WITHIN, fast_changes};

const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];

/// Starts a cluster of three nodes that joined with tokens. They vote and serve the image.
async fn create_cluster(mut environment: Vec<(&'static str, String)>) -> Result<Cluster> {
    environment.extend(fast_changes());
    let options = Options { nodes_per_region: 1, environment, ..Options::default() };
    let cluster = Cluster::create(Machines::loopback(&REGIONS), options).await?;
    cluster.wait_voters(&[0], READY_WITHIN, |voters| voters.len() == REGIONS.len()).await?;
    distribute_image(&cluster).await?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn votes_move_to_the_other_node_of_a_region() -> Result<()> {
    let mut cluster = start(Options { nodes_per_region: 2, environment: fast_changes(), ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    for (fault_text, loser, heir) in
        [("drain eu-west-1", 0, 1), ("demote us-east-1", 2, 3), ("promote ap-south-2", 4, 5)]
    {
        assert!(world.places()[loser].voter && !world.places()[heir].voter, "{fault_text}");
        let injected = inject(&mut world, fault_text).await?;
        assert!(!world.places()[loser].voter && world.places()[heir].voter, "{fault_text}");
        let event = heal(&mut world, injected).await?;
        let leaving = if event.kind == "drain" { vec![loser] } else { Vec::new() };
        assert_eq!((event.nodes, event.leaving), (Vec::new(), leaving), "{fault_text}");
        assert_eq!(world.places().iter().filter(|place| place.voter).count(), 3, "{fault_text}");
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_takes_the_place_of_a_removed_or_lost_one() -> Result<()> {
    let mut cluster = create_cluster(Vec::new()).await?;
    let mut world = world(&mut cluster).await?;
    for (fault_text, node) in [("remove ap-south-1", 2), ("replace us-east-1", 1)] {
        let before = world.cluster.nodes()[node].clone();
        let mut injected = inject(&mut world, fault_text).await?;
        injected.heal(&mut world).await?;
        assert_eq!(injected.node_errors(), [], "{fault_text}");
        let event = heal(&mut world, injected).await?;
        assert_eq!(event.nodes, [node], "{fault_text}");
        let after = &world.cluster.nodes()[node];
        assert!(after.name == before.name && after.id > before.id, "{fault_text}: {before:?}, {after:?}");
        assert!(world.places()[node].voter, "{fault_text}");
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_although_its_clock_is_a_year_off() -> Result<()> {
    if !clock::settable_or_skip("a clock that is a year off") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let mut cluster = create_cluster(environment).await?;
    let mut world = world(&mut cluster).await?;
    // Certificates are valid for less than a year.
    for fault_text in ["clock us-east-1 +400days", "clock us-east-1 -400days"] {
        let clock = inject(&mut world, fault_text).await?;
        let mut restart = inject(&mut world, "restart us-east-1").await?;
        restart.heal(&mut world).await?;
        world.cluster.wait_writable(1).await?;
        heal(&mut world, clock).await?;
    }
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_was_off_for_a_hundred_days_starts_without_help() -> Result<()> {
    if !clock::settable_or_skip("a stop of a hundred days") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let mut cluster = create_cluster(environment).await?;
    cluster.stop().await?;
    // Certificates are valid for 90 days.
    for node in cluster.nodes() {
        std::fs::write(clocks.path().join(format!("{}.clock", node.name)), "+8640000\n")?;
    }
    cluster.start_again().await?;
    for node in 0..REGIONS.len() {
        cluster.wait_writable(node).await?;
        cluster.registry(node).pull_and_compare(REPO, "v1", &image()).await?;
    }
    cluster.stop().await?;
    Ok(())
}
