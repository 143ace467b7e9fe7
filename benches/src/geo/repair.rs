//! Measures the permanent loss of a node: the time until all its blobs have their copies again, and the effect on
//! pulls.

use super::cpu_meter::CpuMeter;
use super::image::ImageRef;
use super::pace::{PacedRequest, Stop, p99, pace};
use super::plan::GeoPlan;
use super::site::Site;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::package::Package;
use crate::compare::push::next_seed;
use futures::future::try_join_all;
use portolan_test_kit::Result;
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::plot::{Line, Plot};
use std::sync::Arc;
use std::time::{Duration, Instant};

const PREFIX: &str = "repair";
const COLD: &str = "repair/cold";
const HOT: &str = "repair/hot";
const MIB: u64 = 1 << 20;
/// Layers per image on the lost node.
const LAYERS: u64 = 8;
const LAYER_MIB: u64 = 32;
/// Number of images that clients pull continuously.
const HOT_IMAGES: usize = 20;
const HOT_LAYERS: [u64; 3] = [64 << 10, 256 << 10, 1 << 20];
/// Interval between pulls at each node.
const PULL_EVERY: Duration = Duration::from_millis(100);
/// Duration of the pulls before the failure.
const BEFORE: Duration = Duration::from_secs(20);
/// Interval between reads of the nodes' metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const WITHIN: Duration = Duration::from_secs(600);

/// Shortens the time until a silent node is down, and until it is out.
const SETTINGS: [(&str, &str); 2] =
    [("PORTOLAN_CLUSTER_DOWN_AFTER_MS", "5000"), ("PORTOLAN_CLUSTER_OUT_AFTER_MS", "10000")];

const NODES: &str = "portolan_nodes";
const MISSING: &str = "portolan_replication_missing_bytes";
const BYTES: &str = "portolan_replication_bytes_total";
const COPIED: &str = "portolan_replication_copies_total";
/// Time without changes after which the repair counts as complete. Nodes compute the missing copies once a second.
const QUIET: Duration = Duration::from_secs(3);

struct Charts {
    time: ChartId,
    rate: ChartId,
    pulls: ChartId,
    ratio: ChartId,
}

/// Metrics of the remaining nodes at one moment.
struct Snapshot {
    seconds: f64,
    /// Number of nodes that are out.
    out: f64,
    /// Number of missing copies and copies in progress.
    pending: f64,
    /// Bytes of missing copies, as one node reports them.
    missing: f64,
    /// Bytes of background copies since the start of the nodes.
    copied: f64,
    /// Copies with a committed location since the start of the nodes.
    created: f64,
}

/// Observations during one loss. All times are in seconds since the first pull.
struct LossResult {
    pulls: Vec<PacedRequest>,
    lost_at: f64,
    snapshots: Vec<Snapshot>,
    /// Time when the node was out, and time of the last new copy.
    repairing: (f64, f64),
    /// Bytes that were copied in between.
    bytes: f64,
}

/// Measures the loss of a node, on a new cluster for each repetition.
///
/// # Errors
/// A cluster does not start or fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let charts = charts(bench, &plan);
    for repetition in 0..plan.repetitions {
        let duration = Duration::from_secs(120 + plan.repair_mib / 20);
        if !bench.enter("a cluster that loses a node", duration) {
            continue;
        }
        let mut site = Site::up(&plan, &SETTINGS).await?;
        site.set(PREFIX, &["--regions", &site.far]).await?;
        let hot = fill(bench, &site, &plan).await?;
        bench.enter("repair after a loss", Duration::ZERO);
        let cpu_meter = CpuMeter::open(&site)?;
        let result = lose_node(&mut site, &hot).await?;
        let cpu_times = cpu_meter.close(&site)?;
        cpu_times.add_to(bench.bar(charts.time, "all copies are there again", "from when it counts as lost"));
        report(bench, &charts, &result);
        if repetition == 0 {
            plots(bench, &charts, &result);
        }
        site.down().await?;
    }
    Ok(())
}

fn charts(bench: &mut Bench<GeoPlan>, plan: &GeoPlan) -> Charts {
    let note = format!(
        "A region with {} nodes has images of {} MiB, with two copies of each blob: about {:.1} GiB per node. One \
         node is killed and loses its disk. It counts as lost ({}) after a silence of {} ms (default: 15 minutes). \
         Then the other nodes create its copies again; the last one ends the repair ({COPIED}, read every {} ms).",
        plan.nodes_per_region,
        LAYERS * LAYER_MIB,
        plan.repair_mib as f64 / 1024.0,
        SETTINGS[1].0,
        SETTINGS[1].1,
        POLL_INTERVAL.as_millis()
    );
    let time = bench.chart("wan-repair", "Repair after the loss of a node", ("s", Better::Lower), note);
    let note = "From the same repairs: data that the remaining nodes read from each other, divided by the duration.";
    let rate = bench.chart("wan-repair", "Rate of the repair", ("MiB/s", Better::Higher), note);
    let note = format!(
        "Meanwhile a client at each remaining node pulls one of {HOT_IMAGES} small images (1.3 MiB, three layers) by \
         its tag every {} ms. The leader, with a round trip of 100 ms, confirms each tag.",
        PULL_EVERY.as_millis()
    );
    let pulls = bench.chart("wan-repair", "Pulls during the repair, p99", ("ms", Better::Lower), note);
    let ratio = bench.chart(
        "wan-repair",
        "Pulls during the repair, p99 relative to the p99 before the failure",
        ("× before", Better::Lower),
        "From the same pulls.",
    );
    bench.set_goal(ratio, 1.5);
    Charts { time, rate, pulls, ratio }
}

/// Pushes the images of the lost node, and those for the pulls. Returns the latter.
async fn fill(bench: &mut Bench<GeoPlan>, site: &Site, plan: &GeoPlan) -> Result<Arc<Vec<ImageRef>>> {
    // Each blob has two copies in the region, so this is the share of each node.
    let share = 2.0 / plan.nodes_per_region.max(2) as f64;
    let images = (plan.repair_mib as f64 / share / (LAYERS * LAYER_MIB) as f64).round().max(1.0) as usize;
    // The pushes go through the node that will fail. This node may keep additional copies of them. On a remaining node,
    // these would make the repair shorter.
    let through = *site.nodes_of(&site.far).last().ok_or("a region without nodes")?;
    let address = site.node(through).registry.clone();
    let mut hot = Vec::new();
    for number in 0..HOT_IMAGES {
        let package = Package::seeded(next_seed(), &HOT_LAYERS);
        bench.prepare(&format!("small images, {number} of {HOT_IMAGES}"));
        hot.push(ImageRef::of(&package, HOT));
        push(site, package, &address, HOT).await?;
    }
    for number in 0..images {
        bench.prepare(&format!("images for the node that is lost, {number} of {images}"));
        push(site, Package::seeded(next_seed(), &[LAYER_MIB * MIB; LAYERS as usize]), &address, COLD).await?;
    }
    site.settle().await?;
    Ok(Arc::new(hot))
}

async fn push(site: &Site, package: Package, address: &str, repo: &'static str) -> Result<()> {
    let address = address.to_owned();
    let push = async move || package.push(&http_client(), &address, repo, &package.tag()).await;
    site.inside(&site.far, push).await
}

/// Pulls continuously, kills a node, and returns when no copy is missing.
async fn lose_node(site: &mut Site, hot: &Arc<Vec<ImageRef>>) -> Result<LossResult> {
    let far = site.nodes_of(&site.far);
    let (&victim, survivors) = far.split_last().ok_or("a region without nodes")?;
    let (started, stop) = (Instant::now(), Stop::default());
    let pulling = survivors.iter().map(|at| {
        let (address, stop, hot) = (site.node(*at).registry.clone(), stop.clone(), Arc::clone(hot));
        tokio::spawn(portolan_test_kit::geo::run_in_region(site.far.clone(), async move || {
            pace(started, PULL_EVERY, stop, |number| {
                let (image, address) = (hot[number % hot.len()].clone(), address.clone());
                Some(async move { image.pull(&address, false).await })
            })
            .await
        }))
    });
    let pulling: Vec<_> = pulling.collect();
    tokio::time::sleep_until((started + BEFORE).into()).await;
    site.kill(victim).await?;
    let lost_at = started.elapsed().as_secs_f64();
    site.lose_disk(victim)?;
    let result = watch(site, survivors, started).await;
    stop.stop();
    let results = try_join_all(pulling).await?.into_iter().collect::<Result<Vec<_>>>()?;
    let (snapshots, repairing) = result?;
    let copied =
        |from: f64| snapshots.iter().find(|snapshot| snapshot.seconds >= from).map_or(0.0, |snapshot| snapshot.copied);
    let bytes = snapshots.last().map_or(0.0, |snapshot| snapshot.copied) - copied(repairing.0);
    Ok(LossResult { pulls: results.into_iter().flatten().collect(), lost_at, snapshots, repairing, bytes })
}

/// Reads the metrics of the remaining nodes until the failed node is out and no more copies are made.
async fn watch(site: &Site, survivors: &[usize], started: Instant) -> Result<(Vec<Snapshot>, (f64, f64))> {
    let (mut snapshots, mut lost, mut last): (Vec<Snapshot>, Option<f64>, f64) = (Vec::new(), None, 0.0);
    let watch_started = Instant::now();
    while watch_started.elapsed() < WITHIN {
        let texts = try_join_all(survivors.iter().map(|at| site.metrics(*at))).await?;
        let seconds = started.elapsed().as_secs_f64();
        let snapshot = Snapshot::of(seconds, &texts);
        let before = snapshots.last().map_or((0.0, 0.0), |snapshot: &Snapshot| (snapshot.created, snapshot.copied));
        if lost.is_none() && snapshot.out > 0.0 {
            // Uses the time of the previous reading, because a short repair may have ended since then.
            lost = snapshots.last().map(|snapshot| snapshot.seconds).or(Some(seconds));
        }
        if (snapshot.created, snapshot.copied) != before {
            last = seconds;
        }
        let quiet = snapshot.pending == 0.0 && seconds - last > QUIET.as_secs_f64();
        snapshots.push(snapshot);
        if let Some(lost) = lost.filter(|lost| quiet && seconds - lost > QUIET.as_secs_f64()) {
            return Ok((snapshots, (lost, last.max(lost))));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let pending = snapshots.last().map_or(0.0, |snapshot| snapshot.pending);
    Err(format!("not repaired after {WITHIN:?}: {pending} copies are pending, lost at {lost:?}").into())
}

impl Snapshot {
    fn of(seconds: f64, nodes: &[Metrics]) -> Self {
        let sum = |name: &str, label: &str| nodes.iter().map(|node| node.sum_with(name, label)).sum::<f64>();
        let pulled = ["class=\"pull\"", "class=\"through\""].map(|class| sum(BYTES, class)).iter().sum::<f64>();
        Self {
            seconds,
            out: sum(NODES, "state=\"out\""),
            pending: nodes.iter().flat_map(Metrics::pending_copies).map(|(_, value)| value).sum(),
            missing: nodes.first().map_or(0.0, |node| node.sum(MISSING)),
            copied: sum(BYTES, "") - pulled,
            created: sum(COPIED, ""),
        }
    }
}

fn report(bench: &mut Bench<GeoPlan>, charts: &Charts, result: &LossResult) {
    let (first, last) = result.repairing;
    let case = "all copies are there again";
    let bar = bench.bar(charts.time, case, "from when it counts as lost");
    bar.values.push(last - first);
    bar.bytes += result.bytes as u64;
    bench.add_value(charts.time, case, "from the node's death", last - result.lost_at);
    bench.add_value(charts.rate, case, "made anew", result.bytes / MIB as f64 / (last - first));
    let errors: Vec<&String> = result.pulls.iter().filter_map(|pull| pull.error.as_ref()).collect();
    let intervals = [
        ("before", 0.0, result.lost_at),
        ("killed, not counted as lost yet", result.lost_at, first),
        ("during the repair", first, last),
    ];
    for (name, from, to) in intervals {
        bench.add_value(charts.pulls, "pull of a small image", name, p99(&result.pulls, from, to));
    }
    let bar = bench.bar(charts.pulls, "pull of a small image", "during the repair");
    bar.errors += errors.len() as u64;
    bar.first_error = bar.first_error.take().or_else(|| errors.first().map(ToString::to_string));
    let before = p99(&result.pulls, 0.0, result.lost_at);
    for (name, from, to) in &intervals[1..] {
        bench.add_value(charts.ratio, "p99", name, p99(&result.pulls, *from, *to) / before);
    }
}

fn plots(bench: &mut Bench<GeoPlan>, charts: &Charts, result: &LossResult) {
    let marks = || {
        let (first, last) = (result.repairing.0 - result.lost_at, result.repairing.1 - result.lost_at);
        vec![(0.0, "killed".to_owned()), (first, "lost".to_owned()), (last, "repaired".to_owned())]
    };
    let points = result
        .snapshots
        .iter()
        .map(|snapshot| (snapshot.seconds - result.lost_at, snapshot.missing / MIB as f64))
        .collect();
    let line = Line { name: "missing".to_owned(), joined: true, points };
    let title = "Missing copies, first repetition".to_owned();
    let across = "s since it was killed";
    bench.plot(charts.time, Plot { title, across, up: "MiB", marks: marks(), lines: vec![line] });
    let points = result.pulls.iter().map(|pull| (pull.at - result.lost_at, pull.ms)).collect();
    let line = Line { name: "one pull".to_owned(), joined: false, points };
    let title = "Every pull, first repetition".to_owned();
    bench.plot(charts.pulls, Plot { title, across, up: "ms", marks: marks(), lines: vec![line] });
}
