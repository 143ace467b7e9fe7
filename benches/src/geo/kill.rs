//! Measures the failure of a node during pulls through other nodes: the effect on clients, and the time until no node
//! reads from the failed one.

use super::blobs;
use super::cpu_meter::CpuMeter;
use super::image;
use super::pace::{self, PacedRequest, Stop, latencies, p99, pace};
use super::plan::GeoPlan;
use super::site::Site;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use crate::transfer::Payload;
use futures::future::try_join_all;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::plot::{Line, Plot};
use portolan_test_kit::report::stats;
use portolan_test_kit::{Result, wait};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPO: &str = "kill/blobs";
const PREFIX: &str = "kill";
const SIZE: u64 = 256 << 10;
/// Interval between reads of the nodes' metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A pull counts as slowed if it takes longer than the earlier p99 times this factor.
const SLOWED: f64 = 2.0;

/// Metric: failed reads from a peer.
const FAILURES: &str = "portolan_replication_source_failures_total";

struct Charts {
    pulls: ChartId,
    detection: ChartId,
    times: ChartId,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureKind {
    /// The process stops, but its connections stay open.
    Hang,
    /// The process is killed, and its connections are reset.
    Kill,
}

impl FailureKind {
    fn name(self) -> &'static str {
        match self {
            Self::Hang => "a node hangs (SIGSTOP)",
            Self::Kill => "a node dies (SIGKILL)",
        }
    }
}

struct Reader {
    /// Whether the client is in the region of the failed node.
    same_region: bool,
    pulls: Vec<PacedRequest>,
}

/// Observations during one failure.
struct FailureResult {
    readers: Vec<Reader>,
    /// Time of the failure, in seconds since the first pull.
    failed_at: f64,
    /// Time of the last increase of [`FAILURES`] for the failed node.
    last_failure: Option<f64>,
    /// Number of failed reads from the failed node.
    failed_reads: f64,
    /// Time when all other nodes considered it unhealthy.
    unhealthy_at: Option<f64>,
}

/// Measures both kinds of failure, on a new cluster for each repetition.
///
/// # Errors
/// A cluster does not start or fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let charts = charts(bench, &plan);
    for repetition in 0..plan.repetitions {
        if !bench.enter("a cluster in which a node fails", Duration::from_secs(plan.kill_seconds * 4 + 60)) {
            continue;
        }
        let mut site = Site::up(&plan, &[]).await?;
        site.set(PREFIX, &["--regions", &site.far]).await?;
        for failure in [FailureKind::Hang, FailureKind::Kill] {
            bench.prepare(&format!("blobs for the pulls: {}", failure.name()));
            let payloads = push(&site, plan.kill_blobs).await?;
            bench.enter(failure.name(), Duration::ZERO);
            let cpu_meter = CpuMeter::open(&site)?;
            let result = measure(&mut site, &plan, failure, &payloads).await?;
            let cpu_times = cpu_meter.close(&site)?;
            cpu_times.add_to(bench.bar(charts.pulls, failure.name(), "failed"));
            report(bench, &charts, failure, &result);
            if repetition == 0 {
                bench.plot(charts.times, plot(failure, &result));
            }
        }
        site.down().await?;
    }
    Ok(())
}

fn charts(bench: &mut Bench<GeoPlan>, plan: &GeoPlan) -> Charts {
    let note = format!(
        "One region with {2} nodes has two copies of each of {0} blobs of {1} KiB. Clients pull each blob once \
         through every other node of the region and through one node of each other region, at a constant rate. In the \
         middle, a node with copies fails. A pull counts as slow if it takes more than {SLOWED} times as long as the \
         99th percentile before the failure. One in four clients checks digests.",
        plan.kill_blobs,
        SIZE >> 10,
        plan.nodes_per_region
    );
    let pulls = bench.chart("wan-kill", "A failing node: pulls through the others", ("pulls", Better::Lower), note);
    let note = format!(
        "Time from the failure until the last failed read from the node ({FAILURES} of all other nodes, read every {} \
         ms; including reads that were in progress), and until every other node considers it unhealthy and tries it \
         last (`health` in /api/v1/cluster).",
        POLL_INTERVAL.as_millis()
    );
    let detection =
        bench.chart("wan-kill", "Time until no node reads from the failed node", ("s", Better::Lower), note);
    bench.set_goal(detection, 2.0);
    let note = "From the same pulls: before the failure, in the first five seconds after it, and later.";
    let times = bench.chart("wan-kill", "A failing node: p99 of pulls through the others", ("ms", Better::Lower), note);
    Charts { pulls, detection, times }
}

async fn push(site: &Site, count: usize) -> Result<Arc<Vec<Payload>>> {
    let seed = next_seed();
    let payloads: Arc<Vec<_>> =
        Arc::new((0..count as u64).map(|at| Payload::of_bytes((seed << 32) + at, SIZE)).collect());
    let (address, pushed) = (site.address(&site.far), Arc::clone(&payloads));
    site.inside(&site.far, async move || blobs::push_all(&http_client(), &address, REPO, &pushed).await).await?;
    site.settle().await?;
    Ok(payloads)
}

async fn measure(
    site: &mut Site,
    plan: &GeoPlan,
    failure: FailureKind,
    payloads: &Arc<Vec<Payload>>,
) -> Result<FailureResult> {
    let far = site.nodes_of(&site.far);
    let (&victim, same_region) = far.split_last().ok_or("a region without nodes")?;
    let id = site.node(victim).id;
    let others: Vec<usize> = site.alive().into_iter().filter(|at| *at != victim).collect();
    let other_regions = [&site.near, &site.third].map(|region| site.nodes_of(region).first().copied());
    let readers: Vec<(usize, bool)> = same_region
        .iter()
        .map(|at| (*at, true))
        .chain(other_regions.into_iter().flatten().map(|at| (at, false)))
        .collect();
    let seconds = Duration::from_secs(plan.kill_seconds);
    let interval = seconds * 2 / u32::try_from(payloads.len())?;
    let (started, stop) = (Instant::now(), Stop::default());
    let reading = readers.iter().map(|(at, _)| {
        let (address, stop, payloads) = (site.node(*at).registry.clone(), stop.clone(), Arc::clone(payloads));
        let order = shuffled(payloads.len(), *at as u64);
        let region = site.node(*at).region.clone();
        tokio::spawn(portolan_test_kit::geo::run_in_region(region, async move || {
            pace(started, interval, stop, |number| {
                let payload = payloads.get(*order.get(number)?)?;
                let (address, digest, size) = (address.clone(), payload.digest(), payload.size());
                Some(async move { image::pull_blob(&address, REPO, digest, size, number % 4 == 0).await })
            })
            .await
        }))
    });
    let reading: Vec<_> = reading.collect();
    tokio::time::sleep_until((started + seconds).into()).await;
    let label = format!("peer=\"{id}\"");
    let before = site.sum(&others, FAILURES, &label).await?;
    let failed_at = started.elapsed().as_secs_f64();
    match failure {
        FailureKind::Hang => site.pause(victim)?,
        FailureKind::Kill => site.kill(victim).await?,
    }
    let (mut failed_reads, mut last_failure, mut unhealthy_at) = (0.0, None, None);
    while reading.iter().any(|reader| !reader.is_finished()) {
        let now = site.sum(&others, FAILURES, &label).await? - before;
        if now > failed_reads {
            (failed_reads, last_failure) = (now, Some(started.elapsed().as_secs_f64()));
        }
        if unhealthy_at.is_none() && site.count_trusting(&others, victim).await? == 0 {
            unhealthy_at = Some(started.elapsed().as_secs_f64());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let results = try_join_all(reading).await?.into_iter().collect::<Result<Vec<_>>>()?;
    if failure == FailureKind::Hang {
        site.resume(victim)?;
        wait_up(site, victim).await?;
    }
    let readers = readers
        .iter()
        .zip(results)
        .map(|((_, same_region), pulls)| Reader { same_region: *same_region, pulls })
        .collect();
    Ok(FailureResult { readers, failed_at, last_failure, failed_reads, unhealthy_at })
}

/// Waits until all nodes report the node as up.
async fn wait_up(site: &Site, node: usize) -> Result<()> {
    let (alive, name) = (site.alive(), format!("name=\"{}\"", site.node(node).name));
    let all = alive.len() as f64;
    wait::until("the node to be up again", Duration::from_secs(60), || async {
        match site.sum(&alive, "portolan_node_up", &name).await {
            Ok(up) if up >= all => Ok(()),
            Ok(up) => Err(format!("{up} of {all} nodes report it as up")),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    site.settle().await
}

fn shuffled(count: usize, seed: u64) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.shuffle(&mut StdRng::seed_from_u64(seed));
    order
}

fn report(bench: &mut Bench<GeoPlan>, charts: &Charts, failure: FailureKind, result: &FailureResult) {
    let case = failure.name();
    let all = || result.readers.iter().flat_map(|reader| &reader.pulls);
    let errors: Vec<&String> = all().filter_map(|pull| pull.error.as_ref()).collect();
    let bar = bench.bar(charts.pulls, case, "failed");
    bar.values.push(errors.len() as f64);
    bar.requests += all().count() as u64;
    bar.errors += errors.len() as u64;
    bar.first_error = bar.first_error.take().or_else(|| errors.first().map(ToString::to_string));
    let slowed: usize = result.readers.iter().map(|reader| slowed(reader, result.failed_at)).sum();
    bench.add_value(charts.pulls, case, "slowed", slowed as f64);
    let after = latencies_of(result, |_| true, result.failed_at, f64::INFINITY);
    bench.add_value(charts.times, case, "slowest of all afterwards", stats::percentile(&after, 100));
    for (same_region, place) in [(true, "its region"), (false, "other regions")] {
        for (name, from, to) in intervals(result.failed_at) {
            let latencies = latencies_of(result, |reader| reader.same_region == same_region, from, to);
            bench.add_value(charts.times, case, &format!("{place}, {name}"), stats::percentile(&latencies, 99));
        }
    }
    let detection = result.last_failure.map_or(0.0, |last| last - result.failed_at);
    bench.add_value(charts.detection, case, "last failed read of it", detection);
    match result.unhealthy_at {
        Some(at) => bench.add_value(charts.detection, case, "every node asks it last", at - result.failed_at),
        None => bench.add_error(
            charts.detection,
            case,
            "every node asks it last",
            &"a node still considers it healthy".into(),
        ),
    }
    bench.print(&format!("{case}: {} reads from it failed", result.failed_reads));
}

fn intervals(failed_at: f64) -> [(&'static str, f64, f64); 3] {
    [("before", 0.0, failed_at), ("next 5 s", failed_at, failed_at + 5.0), ("later", failed_at + 5.0, f64::INFINITY)]
}

fn latencies_of(result: &FailureResult, which: impl Fn(&Reader) -> bool, from: f64, to: f64) -> Vec<f64> {
    result.readers.iter().filter(|reader| which(reader)).flat_map(|reader| latencies(&reader.pulls, from, to)).collect()
}

/// Number of slowed pulls. Includes those that began up to a second before the failure, because it interrupts them.
fn slowed(reader: &Reader, failed_at: f64) -> usize {
    let baseline = p99(&reader.pulls, 0.0, failed_at - 1.0);
    let affected = pace::latencies(&reader.pulls, failed_at - 1.0, f64::INFINITY);
    affected.iter().filter(|ms| **ms > SLOWED * baseline).count()
}

fn plot(failure: FailureKind, result: &FailureResult) -> Plot {
    let line = |same_region, name: &str| {
        let pulls =
            result.readers.iter().filter(|reader| reader.same_region == same_region).flat_map(|reader| &reader.pulls);
        let mut points: Vec<_> = pulls.map(|pull| (pull.at - result.failed_at, pull.ms)).collect();
        points.sort_by(|a, b| a.0.total_cmp(&b.0));
        Line { name: name.to_owned(), joined: false, points }
    };
    Plot {
        title: format!("{}: every pull, first repetition", failure.name()),
        across: "s since it failed",
        up: "ms",
        marks: vec![(0.0, "failure".to_owned())],
        lines: vec![line(true, "through other nodes of its region"), line(false, "through nodes of other regions")],
    }
}

#[cfg(test)]
mod tests {
    use super::{PacedRequest, Reader, shuffled, slowed};

    #[test]
    fn a_slow_pull_exceeds_twice_the_p99_before_the_failure() {
        let pull = |at, ms| PacedRequest { at, ms, error: None };
        let mut pulls: Vec<PacedRequest> = (0..100).map(|at| pull(f64::from(at) / 10.0, 10.0)).collect();
        pulls.extend([pull(9.5, 400.0), pull(11.0, 19.0), pull(12.0, 21.0)]);
        assert_eq!(slowed(&Reader { same_region: true, pulls }, 10.0), 2);
    }

    #[test]
    fn each_reader_pulls_every_blob_once_in_its_own_order() {
        let mut order = shuffled(50, 1);
        assert_ne!(order, shuffled(50, 2));
        order.sort_unstable();
        assert_eq!(order, (0..50).collect::<Vec<_>>());
    }
}
