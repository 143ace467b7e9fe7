//! Measures the join of a node to a cluster with many tags, and its effect on writes.

use super::cluster::{JoinTimes, WITHIN, add_node, add_node_on_disk, options, pids, wait_voters};
use super::fill::{REPOS, SETTLED_AFTER, write_tags};
use super::plan::MembersPlan;
use super::writes::write;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use crate::geo::cpu_meter::{CpuMeter, CpuTimes};
use crate::geo::pace::{PacedRequest, Stop, p99};
use futures::future::join;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Machines};
use portolan_test_kit::image::Image;
use portolan_test_kit::report::plot::{Line, Plot};
use portolan_test_kit::report::text_format::count;
use portolan_units::rounded;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The nodes of the measurement join in the second region.
const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// Interval between two writes.
const INTERVAL: Duration = Duration::from_millis(10);
/// Duration of the writes before a join.
const BEFORE: Duration = Duration::from_secs(15);
/// Duration of the writes after a join.
const AFTER: Duration = Duration::from_secs(3);
/// Moves the votes soon, so that this does not happen during a measurement.
const SETTINGS: [(&str, &str); 1] = [("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000")];

/// File system in memory, for the data of the nodes that join.
const MEMORY: &str = "/dev/shm";
/// Space that a node needs besides its state, in bytes: its log, and the reserve for metadata.
const RESERVE_BYTES: u64 = 2 << 30;

struct Charts {
    time: ChartId,
    writes: ChartId,
    ratio: ChartId,
}

/// Observations during one join. All times are in seconds since the first write.
struct JoinResult {
    writes: Vec<PacedRequest>,
    from: f64,
    to: f64,
    times: JoinTimes,
    cpu_times: CpuTimes,
}

/// Measures several joins to the same cluster.
///
/// # Errors
/// A command fails, or a node does not become ready.
pub async fn run(bench: &mut Bench<MembersPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    if !bench.enter("a cluster with many tags", Duration::from_secs(60 + plan.tags as u64 / 5_000)) {
        return Ok(());
    }
    // Before the cluster, so that its processes end before the folder is removed.
    let memory = TempDir::with_prefix_in("portolan-join", MEMORY).ok();
    let (mut cluster, state_bytes) = fill(bench, plan.tags).await?;
    let disk = memory.as_ref().map(TempDir::path).filter(|disk| has_space(disk, plan.repetitions, state_bytes));
    let charts = charts(bench, disk.is_some());
    let token = cluster.create_token(&[0], &json!({ "region": REGIONS[1], "uses": plan.repetitions })).await?;
    let case = format!("{} tags, {} of metadata", count(plan.tags), rounded::size(state_bytes as f64));
    for repetition in 0..plan.repetitions {
        if !bench.enter("a node joins", BEFORE + AFTER + Duration::from_secs(30)) {
            continue;
        }
        let result = measure(&mut cluster, &token, disk).await?;
        report(bench, &charts, &case, &result);
        if repetition == 0 {
            bench.plot(charts.writes, plot(&result));
        }
        // The new node must have the tags. This one is in the first repository.
        let pulled = cluster.registry(cluster.nodes().len() - 1).manifest(&repo(0), &format!("n{REPOS:08}")).await;
        if let Err(error) = pulled {
            bench.add_error(charts.time, &case, "it accepts pushes", &error.into());
        }
    }
    cluster.stop().await?;
    Ok(())
}

/// Whether the state of this many nodes fits. A node may need twice the space while it merges files.
fn has_space(disk: &Path, nodes: usize, state_bytes: u64) -> bool {
    let needed = RESERVE_BYTES + 2 * state_bytes * nodes as u64;
    rustix::fs::statvfs(disk).is_ok_and(|disk| disk.f_bavail * disk.f_frsize >= needed)
}

/// `has_own_disk`: whether the new node does not share the disk of the others.
fn charts(bench: &mut Bench<MembersPlan>, has_own_disk: bool) -> Charts {
    let note = format!(
        "A cluster with one voter in each of three regions has many tags in {REPOS} repositories. Each tag has its own \
         manifest; the images of a repository share their blobs, so nearly all of the data is metadata. \
         `portolan-tag-writer` writes the tags before the second node joins. Another node then joins with a token. The \
         time starts with `portolan cluster join`, which ends before `portolan serve` loads the metadata."
    );
    let time = bench.chart("join", "Join of a node", ("s", Better::Lower), note);
    let disk = if has_own_disk {
        "In reality, the new node has a machine of its own. So it keeps its data in memory, and only uses processor \
         time that the others leave."
            .to_owned()
    } else {
        format!(
            "{MEMORY} has too little space for the data of the new node. So it shares the disk and the processors of \
             the leader, and slows it down more than in reality."
        )
    };
    let note = format!(
        "Meanwhile a client puts a small manifest under a new tag at the leader every {} ms. {disk}",
        INTERVAL.as_millis()
    );
    let writes = bench.chart("join", "Writes at the leader during a join, p99", ("ms", Better::Lower), note);
    let title = "Writes at the leader during a join, p99 relative to before";
    let ratio = bench.chart("join", title, ("× before", Better::Lower), "From the same writes.");
    bench.set_goal(ratio, 2.0);
    Charts { time, writes, ratio }
}

fn repo(number: usize) -> String {
    format!("join/{number:03}")
}

/// Creates a cluster of three regions with this number of tags. Returns it with the size of its metadata in bytes.
async fn fill(bench: &mut Bench<MembersPlan>, tags: usize) -> Result<(Cluster, u64)> {
    let created = Instant::now();
    let (mut cluster, tokens) = Cluster::create_with_tokens(Machines::loopback(&REGIONS), options(&SETTINGS)).await?;
    for number in 0..REPOS {
        let image = Image::seeded(next_seed(), &[1_000]);
        cluster.registry(0).push(&repo(number), "first", &image).await?;
    }
    tokio::time::sleep_until((created + SETTLED_AFTER).into()).await;
    cluster.terminate(0).await?;
    bench.prepare(&format!("{} tags", count(tags)));
    let state_bytes = write_tags(&cluster.nodes()[0].data, tags).await?;
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    for (region, token) in REGIONS[1..].iter().zip(&tokens) {
        bench.prepare(&format!("the join of a node in {region}"));
        add_node(&mut cluster, region, token).await?;
    }
    wait_voters(&cluster, REGIONS.len()).await?;
    Ok((cluster, state_bytes))
}

/// Writes at the leader, and lets a node join meanwhile, with its data folder in `disk`.
async fn measure(cluster: &mut Cluster, token: &str, disk: Option<&Path>) -> Result<JoinResult> {
    let leader = cluster.nodes()[cluster.leader().await?].registry.clone();
    let (started, stop) = (Instant::now(), Stop::default());
    let writing = write(&leader, started, INTERVAL, stop.clone());
    let joining = async {
        tokio::time::sleep(BEFORE).await;
        let from = started.elapsed().as_secs_f64();
        let joined = observe_join(cluster, token, disk).await;
        let to = started.elapsed().as_secs_f64();
        tokio::time::sleep(AFTER).await;
        stop.stop();
        joined.map(|(times, cpu_times)| (from, to, times, cpu_times))
    };
    let (writes, joined) = join(writing, joining).await;
    let (from, to, times, cpu_times) = joined?;
    Ok(JoinResult { writes: writes?, from, to, times, cpu_times })
}

async fn observe_join(cluster: &mut Cluster, token: &str, disk: Option<&Path>) -> Result<(JoinTimes, CpuTimes)> {
    let cpu_meter = CpuMeter::start(&pids(cluster), 0.0)?;
    let joining = add_node_on_disk(cluster, REGIONS[1], token, disk);
    let times = tokio::time::timeout(WITHIN, joining).await??;
    Ok((times, cpu_meter.stop(&pids(cluster), 0.0)?))
}

fn report(bench: &mut Bench<MembersPlan>, charts: &Charts, case: &str, result: &JoinResult) {
    let JoinResult { writes, from, to, times, cpu_times } = result;
    cpu_times.add_to(bench.bar(charts.time, case, "it accepts pushes"));
    bench.add_value(charts.time, case, "it accepts pushes", times.total);
    bench.add_value(charts.time, case, "the cluster has admitted it", times.command);
    let (before, during) = (p99(writes, 1.0, *from), p99(writes, *from, *to));
    bench.add_value(charts.writes, case, "before", before);
    bench.add_value(charts.writes, case, "during the join", during);
    let bar = bench.bar(charts.writes, case, "during the join");
    let errors: Vec<&String> = writes.iter().filter_map(|write| write.error.as_ref()).collect();
    bar.requests += writes.len() as u64;
    bar.errors += errors.len() as u64;
    bar.first_error = bar.first_error.take().or_else(|| errors.first().copied().cloned());
    bench.add_value(charts.ratio, case, "during the join", during / before);
}

fn plot(result: &JoinResult) -> Plot {
    let points = result.writes.iter().map(|write| (write.at - result.from, write.ms)).collect();
    let admitted = (result.times.command, "admitted".to_owned());
    Plot {
        title: "Every write, first repetition".to_owned(),
        across: "s since `portolan cluster join`",
        up: "ms",
        marks: vec![(0.0, "join".to_owned()), admitted, (result.to - result.from, "ready".to_owned())],
        lines: vec![Line { name: "one write".to_owned(), joined: false, points }],
    }
}
