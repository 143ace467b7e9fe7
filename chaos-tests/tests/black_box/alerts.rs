//! Tests the alert rules with real faults: exactly the expected alerts must fire.

use crate::prometheus::Prometheus;
use crate::warnings::start_unlisted;
use portolan_chaos_tests::fault::Fault;
use portolan_chaos_tests::faults::{World, clock};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, seed, tool, wait};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Time limit for an alert. The metrics may take 45 s to change, and the alert fires three intervals later. An interval
/// is one second here and 15 s in production, where the alert therefore fires within 90 s.
const FIRES_WITHIN: Duration = Duration::from_secs(45 + 3);
/// Time limit for other conditions on a busy machine.
const WITHIN: Duration = Duration::from_secs(120);

/// The alerts about voters, nodes and their connections. Alerts about disks depend on the test machine.
const WATCHED: [&str; 8] = [
    "PortolanNoMajority",
    "PortolanNoLeader",
    "PortolanCutOff",
    "PortolanNodeDown",
    "PortolanOneMoreFailureStopsWrites",
    "PortolanRedundancyLost",
    "PortolanPeerSilent",
    "PortolanGone",
];

/// The watched alerts whose condition is met, with whether they fire.
async fn watched_alerts(prometheus: &Prometheus) -> std::result::Result<BTreeMap<String, bool>, String> {
    let mut alerts = prometheus.alerts().await?;
    alerts.retain(|name, _| WATCHED.contains(&name.as_str()));
    Ok(alerts)
}

/// Waits until exactly these alerts fire. The conditions of those in `pending` may be met too.
async fn wait_for_firing(prometheus: &Prometheus, expected: &[&str], pending: &[&str]) -> Result<Duration> {
    let started = Instant::now();
    let expected: BTreeSet<&str> = expected.iter().copied().collect();
    wait::until(&format!("{expected:?}"), WITHIN, || async {
        let alerts = watched_alerts(prometheus).await?;
        let firing: BTreeSet<&str> =
            alerts.iter().filter(|(_, fires)| **fires).map(|(name, _)| name.as_str()).collect();
        let others = alerts.keys().any(|name| !expected.contains(name.as_str()) && !pending.contains(&name.as_str()));
        if firing == expected && !others { Ok(()) } else { Err(format!("{alerts:?}")) }
    })
    .await?;
    Ok(started.elapsed())
}

async fn check_alerts(keep_leader: bool, test: &str) -> Result<()> {
    if !tool::installed_or_skip("prometheus", test) {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::default()).await?;
    let prometheus = Prometheus::start(&cluster).await?;
    // Every rule was then evaluated with complete data.
    prometheus.wait_true("min(count_over_time(portolan_raft_voters_up[5m])) >= 3").await?;
    wait_for_firing(&prometheus, &[], &[]).await?;

    let leader = cluster.leader().await?;
    let [survivor, first, second] = if keep_leader { [0, 1, 2] } else { [1, 0, 2] }.map(|after| (leader + after) % 3);
    cluster.kill(first).await?;
    let down = ["PortolanNodeDown", "PortolanOneMoreFailureStopsWrites"];
    let elapsed = wait_for_firing(&prometheus, &down, &["PortolanRedundancyLost"]).await?;
    eprintln!("one of three voters is down: {down:?} fire after {elapsed:?}");
    assert!(elapsed < FIRES_WITHIN, "{elapsed:?}");

    // The leadership may have moved between the two remaining nodes.
    let now = cluster.leader().await?;
    let (survivor, second) = if (now == survivor) == keep_leader { (survivor, second) } else { (second, survivor) };
    cluster.kill(second).await?;
    let lost = ["PortolanNoMajority", "PortolanNoLeader", "PortolanNodeDown"];
    let elapsed = wait_for_firing(&prometheus, &lost, &[]).await?;
    eprintln!(
        "only {} remains: {lost:?} fire after {elapsed:?}",
        if keep_leader { "the old leader" } else { "a follower" }
    );
    assert!(elapsed < FIRES_WITHIN, "{elapsed:?}");
    // A long silence of a dead node does not point to the network. The rule applies from 30 s on, and was then
    // evaluated.
    prometheus.wait_true("min(portolan_peer_silence_seconds) > 33").await?;
    assert!(!watched_alerts(&prometheus).await?.contains_key("PortolanPeerSilent"));

    for node in [first, second] {
        cluster.restart(node)?;
    }
    wait_for_firing(&prometheus, &[], &[]).await?;
    cluster.wait_writable(survivor).await?;
    prometheus.stop().await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_fire_within_90_seconds_if_only_the_leader_remains() -> Result<()> {
    check_alerts(true, "alerts_fire_within_90_seconds_if_only_the_leader_remains").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alerts_fire_within_90_seconds_if_only_a_follower_remains() -> Result<()> {
    check_alerts(false, "alerts_fire_within_90_seconds_if_only_a_follower_remains").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_join_triggers_an_alert() -> Result<()> {
    if !tool::installed_or_skip("prometheus", "a_node_that_cannot_join_triggers_an_alert") {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::default()).await?;
    let prometheus = Prometheus::start(&cluster).await?;
    let folder = tempfile::tempdir()?;
    let mut unlisted = start_unlisted(&cluster, folder.path())?;
    wait::until("PortolanNodeCannotJoin", WITHIN, || async {
        let alerts = prometheus.alerts().await?;
        if alerts.get("PortolanNodeCannotJoin") == Some(&true) { Ok(()) } else { Err(format!("{alerts:?}")) }
    })
    .await?;
    unlisted.kill().await?;
    prometheus.stop().await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_maintenance_is_not_reported_as_down() -> Result<()> {
    if !tool::installed_or_skip("prometheus", "a_node_in_maintenance_is_not_reported_as_down") {
        return Ok(());
    }
    let environment = vec![("PORTOLAN_LIMITS_MAINTENANCE_WAIT_MS", "5min".to_owned())];
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let prometheus = Prometheus::start(&cluster).await?;
    cluster.take_out_of_service(2).await?;
    // Without the maintenance, the alert would fire after one second.
    prometheus.wait_true("count_over_time((min(portolan_node_up) == 0)[15s:1s]) >= 10").await?;
    let alerts = watched_alerts(&prometheus).await?;
    assert!(!alerts.contains_key("PortolanNodeDown"), "{alerts:?}");
    cluster.restart(2)?;
    cluster.wait_writable(2).await?;
    prometheus.stop().await?;
    cluster.stop().await?;
    Ok(())
}

/// Faults in text form, each with the alerts whose condition is met during the fault. No other condition may be met.
const FAULTS: [(&str, &[&str]); 4] = [
    ("clock us-east-1 +1day", &["PortolanClockOff"]),
    ("full-disk eu-west-1", &["PortolanDiskFull", "PortolanDiskNearReserve"]),
    ("pause us-east-1", &NODE_DOWN),
    ("kill us-east-1", &NODE_DOWN),
];
/// The alerts for one silent node in a cluster of three regions with one node each.
const NODE_DOWN: [&str; 4] =
    ["PortolanNodeDown", "PortolanOneMoreFailureStopsWrites", "PortolanRedundancyLost", "PortolanScrapeFails"];
/// Alerts that do not count: any fault may lead to elections, failed proposals, stale responses and missing copies, and
/// the other conditions cover hours, so that they outlast their cause even here.
const IGNORED: [&str; 6] = [
    "PortolanCopiesMissing",
    "PortolanDiskFillsSoon",
    "PortolanElectionsRepeat",
    "PortolanProposalsFail",
    "PortolanRestarts",
    "PortolanStaleAnswers",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_fault_triggers_only_its_own_alerts() -> Result<()> {
    const TEST: &str = "each_fault_triggers_only_its_own_alerts";
    if !tool::installed_or_skip("prometheus", TEST) || !tool::root_or_skip(TEST) || !clock::settable_or_skip(TEST) {
        return Ok(());
    }
    let folder = tempfile::Builder::new().prefix("portolan-chaos").tempdir()?;
    let data = folder.path().join("data");
    let _disks = [
        Tmpfs::mount_at(&data.join("eu-west-1"), 512).await?,
        Tmpfs::mount_at(&data.join("us-east-1"), 512).await?,
        Tmpfs::mount_at(&data.join("ap-south-1"), 512).await?,
    ];
    let mut environment = clock::environment(folder.path());
    environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", (64 << 20).to_string()));
    let mut cluster = Cluster::start(Options { folder: Some(data), environment, ..Options::default() }).await?;
    let prometheus = Prometheus::start(&cluster).await?;
    wait_for_conditions(&prometheus, "nothing", &[]).await?;
    let mut world = World::new(&mut cluster, None, seed()).await?;
    for (fault_text, expected) in FAULTS {
        inject_and_heal(&mut world, &prometheus, fault_text, expected).await?;
    }
    prometheus.stop().await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_data_triggers_only_its_own_alerts() -> Result<()> {
    if !tool::installed_or_skip("prometheus", "damaged_data_triggers_only_its_own_alerts") {
        return Ok(());
    }
    let environment = vec![("PORTOLAN_STORAGE_VERIFY_READS", "always".to_owned())];
    let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
    let prometheus = Prometheus::start(&cluster).await?;
    // An old copy must lack a write, and damaged bits are found by reads.
    let registry = cluster.registry(0);
    let client = tokio::spawn(async move {
        let image = Image::seeded(8, &[200_000, 3_000]);
        // A constant load.
        let mut pace = tokio::time::interval(Duration::from_millis(200));
        for number in 0..u64::MAX {
            pace.tick().await;
            // Other tests cover failed requests.
            let _ = registry.push("chaos/alerts", &format!("v{}", number % 10), &image).await;
            for blob in image.blobs() {
                let _ = registry.blob("chaos/alerts", &blob.digest.to_string()).await;
            }
        }
    });
    let mut world = World::new(&mut cluster, None, seed()).await?;
    inject_and_heal(&mut world, &prometheus, "old-copy us-east-1", &NODE_DOWN).await?;
    let rot: Fault = "rot eu-west-1".parse()?;
    wait::until("a blob with another copy", WITHIN, async || {
        if rot.is_possible(&world) { Ok(()) } else { Err("none".to_owned()) }
    })
    .await?;
    let mut injected = rot.inject(&mut world).await?;
    wait_for_conditions(&prometheus, "rot", &["PortolanDamagedFile"]).await?;
    injected.heal(&mut world).await?;
    client.abort();
    prometheus.stop().await?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_links_trigger_only_their_own_alerts() -> Result<()> {
    const TEST: &str = "cut_links_trigger_only_their_own_alerts";
    if !tool::installed_or_skip("prometheus", TEST) || !tool::root_or_skip(TEST) {
        return Ok(());
    }
    let mut geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let prometheus = Prometheus::start(&geo.cluster).await?;
    wait_for_conditions(&prometheus, "nothing", &[]).await?;
    let leader = geo.cluster.leader().await?;
    let regions: Vec<String> = geo.cluster.nodes().iter().map(|node| node.region.clone()).collect();
    let followers: Vec<&str> = (0..3).filter(|node| *node != leader).map(|node| regions[node].as_str()).collect();
    let cut = format!("cut {} {}", followers[0], followers[1]);
    let isolate = format!("isolate {}", followers[0]);
    let cut_off = ["PortolanCutOff", "PortolanNodeDown", "PortolanOneMoreFailureStopsWrites", "PortolanRedundancyLost"];
    let mut world = World::new(&mut geo.cluster, Some(&geo.wan), seed()).await?;
    inject_and_heal(&mut world, &prometheus, &cut, &["PortolanPeerSilent"]).await?;
    inject_and_heal(&mut world, &prometheus, &isolate, &cut_off).await?;
    prometheus.stop().await?;
    geo.down().await
}

/// Injects a fault, waits for its alerts, ends the fault, and waits until no alert is left.
async fn inject_and_heal(
    world: &mut World<'_>,
    prometheus: &Prometheus,
    fault_text: &str,
    expected: &[&str],
) -> Result<()> {
    let fault: Fault = fault_text.parse()?;
    assert!(fault.is_possible(world), "{fault_text} is possible");
    let mut injected = fault.inject(world).await?;
    wait_for_conditions(prometheus, fault_text, expected).await?;
    injected.heal(world).await?;
    wait_for_conditions(prometheus, &format!("{fault_text}, healed"), &[]).await
}

/// Waits until exactly the conditions of these alerts are met.
async fn wait_for_conditions(prometheus: &Prometheus, state: &str, expected: &[&str]) -> Result<()> {
    let expected: BTreeSet<&str> = expected.iter().copied().collect();
    // After 30 s, a node that is cut off also reports the others as silent. A busy machine may need longer than that.
    let is_late = |name: &str| name == "PortolanPeerSilent" && expected.contains("PortolanCutOff");
    wait::until(&format!("{expected:?} by {state}"), WITHIN, || async {
        let alerts = prometheus.alerts().await?;
        let counts = |name: &&str| !IGNORED.contains(name) && !is_late(name);
        let active: BTreeSet<&str> = alerts.keys().map(String::as_str).filter(counts).collect();
        if active == expected { Ok(()) } else { Err(format!("{active:?}")) }
    })
    .await
}
