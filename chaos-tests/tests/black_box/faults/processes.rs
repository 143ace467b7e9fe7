//! Killed, paused and restarted processes, memory limits and clock jumps.

use super::{WITHIN, heal, inject, responds, start, wait_ended_under_load, world};
use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::logged_at;
use portolan_test_kit::{Result, tool, wait};
use std::time::{Duration, Instant, SystemTime};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_and_paused_nodes_do_not_respond_until_they_are_healed() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    for (fault_text, node) in [("kill eu-west-1", 0), ("pause us-east-1", 1)] {
        let injected = inject(&mut world, fault_text).await?;
        assert!(!responds(world.cluster, node).await, "{fault_text}");
        assert!(responds(world.cluster, 2).await, "{fault_text}");
        let event = heal(&mut world, injected).await?;
        assert_eq!((event.nodes, event.stops_writes, event.minority), (vec![node], false, vec![]));
    }
    let before = world.cluster.pid(2)?;
    let injected = inject(&mut world, "restart ap-south-1").await?;
    heal(&mut world, injected).await?;
    assert_ne!(world.cluster.pid(2)?, before, "another process");

    // Two faults at the same time, which end in reverse order.
    let first = inject(&mut world, "pause eu-west-1").await?;
    let mut second = inject(&mut world, "kill ap-south-1").await?;
    second.heal(&mut world).await?;
    let event = second.event(portolan_chaos_tests::history::Micros(0), None);
    assert_eq!((event.stops_writes, event.minority), (true, vec![1]), "one of three voters remained");
    heal(&mut world, first).await?;

    let injected = inject(&mut world, "kill-all").await?;
    for node in 0..3 {
        assert!(!responds(world.cluster, node).await, "{node}");
    }
    assert!(heal(&mut world, injected).await?.stops_writes);
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hang_leader_and_move_leader_result_in_another_leader() -> Result<()> {
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    for (fault_text, stopped) in [("hang-leader", true), ("move-leader", false)] {
        let until = Instant::now() + WITHIN;
        loop {
            let before = world.cluster.leader().await?;
            let injected = inject(&mut world, fault_text).await?;
            let description = injected.description().to_owned();
            let event = heal(&mut world, injected).await?;
            let nodes = if stopped { vec![before] } else { vec![] };
            assert_eq!((event.nodes, event.stops_writes), (nodes, false), "{fault_text}");
            let now = world.cluster.leader().await?;
            let name = |node: usize| &world.cluster.nodes()[node].name;
            if now != before && description == format!("{} led, now {}", name(before), name(now)) {
                break;
            }
            // A stalled machine causes elections, during which nodes refuse the transfer.
            assert!(Instant::now() < until, "{fault_text}: {description}, and {} leads", name(now));
        }
    }
    cluster.stop().await?;
    Ok(())
}

/// Waits until a node has logged a line at about this time by its own clock.
pub(super) async fn wait_logged_at(
    cluster: &Cluster,
    node: usize,
    offset: impl Fn(SystemTime) -> SystemTime,
) -> Result<()> {
    wait::until("a log line with the time of another clock", WITHIN, async || {
        let _ = responds(cluster, node).await;
        let wanted = offset(SystemTime::now());
        let logs = cluster.logs(node).map_err(|error| error.to_string())?;
        let times = logs.lines().filter_map(logged_at);
        let off = |time: SystemTime| time.duration_since(wanted).unwrap_or_else(|before| before.duration());
        let nearest = times.map(off).min();
        if nearest.is_some_and(|off| off < Duration::from_secs(30)) { Ok(()) } else { Err(format!("{nearest:?} off")) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_jump_changes_only_the_times_in_the_log() -> Result<()> {
    if !clock::settable_or_skip("a clock jump") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let mut cluster = start(Options { environment, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    let (hour, day) = (Duration::from_secs(3_600), Duration::from_secs(86_400));
    let before = world.cluster.pid(0)?;
    for fault_text in ["clock eu-west-1 +1day", "clock eu-west-1 -1h"] {
        let injected = inject(&mut world, fault_text).await?;
        wait_logged_at(world.cluster, 0, |now| if fault_text.contains('+') { now + day } else { now - hour }).await?;
        // The clocks of the other nodes do not jump.
        wait_logged_at(world.cluster, 1, |now| now).await?;
        super::Registry::new(&world.cluster.nodes()[0].registry, WITHIN)
            .push(super::REPO, "meanwhile", &super::image())
            .await?;
        assert!(heal(&mut world, injected).await?.nodes.is_empty(), "{fault_text} stops no node");
    }
    assert_eq!(world.cluster.pid(0)?, before, "the node was not restarted");
    // A restarted node has the changed clock too.
    let injected = inject(&mut world, "restart eu-west-1").await?;
    heal(&mut world, injected).await?;
    let injected = inject(&mut world, "clock eu-west-1 +2days").await?;
    wait_logged_at(world.cluster, 0, |now| now + 2 * day).await?;
    heal(&mut world, injected).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_jump_without_effect_is_reported() -> Result<()> {
    if !clock::settable_or_skip("a clock jump without effect") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let mut environment = clock::environment(clocks.path());
    // The file is written, but no library reads it.
    environment.retain(|(key, _)| *key != "LD_PRELOAD");
    let mut cluster = start(Options { environment, ..Options::default() }).await?;
    let mut world = world(&mut cluster).await?;
    let injected = "clock us-east-1 -1h".parse::<Fault>()?.inject(&mut world).await?;
    let [(1, report)] = injected.node_errors() else { panic!("{:?}", injected.node_errors()) };
    assert!(report.contains("does not show it"), "{report}");
    heal(&mut world, injected).await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_memory_limit_kills_only_a_node_that_exceeds_it() -> Result<()> {
    if !tool::root_or_skip("a_memory_limit_kills_only_a_node_that_exceeds_it") {
        return Ok(());
    }
    let mut cluster = start(Options::default()).await?;
    let mut world = world(&mut cluster).await?;
    let before = world.cluster.pid(0)?;
    let injected = inject(&mut world, "memory eu-west-1 1024MiB").await?;
    assert!(heal(&mut world, injected).await?.nodes.is_empty());
    assert_eq!(world.cluster.pid(0)?, before, "the limit was sufficient");

    let injected = inject(&mut world, "memory eu-west-1 8MiB").await?;
    wait_ended_under_load(world.cluster, 0).await?;
    assert_eq!(heal(&mut world, injected).await?.nodes, [0]);
    cluster.stop().await?;
    Ok(())
}
