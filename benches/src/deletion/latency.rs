//! Measures pushes and pulls while the nodes delete many blobs.

use super::images::{self, BLOBS, request};
use super::plan::DeletionPlan;
use crate::compare::bench::Bench;
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use crate::geo::pace::{PacedRequest, Stop, p99, pace};
use crate::members::writes::write;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::report::text_format::count;
use portolan_test_kit::{Error, Result};
use reqwest::Method;
use serde_json::json;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const REPO: &str = "bench/pulls";
/// Size of a deleted blob in bytes.
const SIZE: u64 = 1 << 10;
/// Interval between two pushes, and between two pulls.
const INTERVAL: Duration = Duration::from_millis(10);
/// Time after the last deletion until the measurement of a pause begins.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// Length of a pause of the collection, and of a run.
const PERIOD: Duration = Duration::from_secs(8);
/// Maximum number of runs in one cluster. The rounds of the leader become rarer with each tag that the client pushes.
const MAX_CYCLES: usize = 9;
/// Largest acceptable latency, relative to that before the deletion.
const GOAL: f64 = 1.2;
const WITHIN: Duration = Duration::from_secs(30);
/// Maximum time until a run begins, and until its files are deleted.
const COLLECTED_WITHIN: Duration = Duration::from_secs(600);
/// Interval between two checks of the progress.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A period while the collection is paused, and one while the nodes delete blobs in the next round of the leader.
struct Cycle {
    before: Range<Instant>,
    during: Range<Instant>,
}

/// Compares the latency of requests while the nodes delete half of the blobs with that shortly before. The collection
/// is paused again and again, because the latency of a shared machine changes more within minutes than by a collection.
///
/// # Errors
/// The cluster fails, or the files remain.
pub async fn run(bench: &mut Bench<DeletionPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let case = format!("{} blobs of 1 KiB", count(plan.blobs));
    let note = format!(
        "The nodes of a cluster of three regions delete up to half of {case}. Meanwhile a client puts a small manifest \
         under a new tag every {0} ms, and another one pulls a small blob every {0} ms, at the same node. The \
         collection pauses and runs in turn, for {PERIOD:?} each. A value is from one pause, or from one run until its \
         files are deleted.",
        INTERVAL.as_millis()
    );
    let latency = bench.chart("latency", "Requests during the deletion, p99", ("ms", Better::Lower), note);
    let title = "Requests during the deletion, p99 relative to before";
    let ratio = bench.chart("latency", title, ("× before", Better::Lower), "Each run, relative to the pause before.");
    bench.set_goal(ratio, GOAL);
    for _ in 0..plan.repetitions {
        if !bench.enter("requests during the deletion", Duration::from_secs(60 + plan.blobs as u64 / 16)) {
            continue;
        }
        let mut cluster = images::start().await?;
        let images = images::push(&cluster, plan.blobs, SIZE).await?;
        let image = Image::seeded(next_seed(), &[1_000]);
        cluster.registry(0).push(REPO, "v1", &image).await?;
        let deleted = &images[..images.len() / 2];
        pause_collection(&cluster, COLLECTED_WITHIN).await?;
        images::delete(&cluster, deleted).await?;
        let (server, started, stop) = (cluster.nodes()[0].registry.clone(), Instant::now(), Stop::default());
        let collecting = async {
            let cycles = collect_in_cycles(&cluster, deleted.len() * BLOBS).await;
            stop.stop();
            cycles
        };
        let pulling = pull(&server, &image, started, stop.clone());
        let (pushes, pulls, cycles) =
            tokio::join!(write(&server, started, INTERVAL, stop.clone()), pulling, collecting);
        let cycles = cycles?;
        let at = |moment: Instant| moment.saturating_duration_since(started).as_secs_f64();
        for (name, requests) in [("pushes", pushes?), ("pulls", pulls?)] {
            let p99_in = |period: &Range<Instant>| p99(&requests, at(period.start), at(period.end));
            for cycle in &cycles {
                let (before, during) = (p99_in(&cycle.before), p99_in(&cycle.during));
                bench.add_value(latency, &format!("{name}, {case}"), "before", before);
                bench.add_value(latency, &format!("{name}, {case}"), "during the deletion", during);
                bench.add_value(ratio, &case, name, during / before);
            }
        }
        cluster.stop().await?;
    }
    Ok(())
}

/// Resumes and pauses the collection while some of this number of blobs are left. The run that collects the last one is
/// idle for a part of its time, so it counts only if it is the only one.
async fn collect_in_cycles(cluster: &Cluster, blobs: usize) -> Result<Vec<Cycle>> {
    let (mut cycles, mut collected) = (Vec::new(), 0.0);
    while collected < blobs as f64 && cycles.len() < MAX_CYCLES {
        sleep(SETTLED_AFTER).await;
        let paused = Instant::now();
        sleep(PERIOD).await;
        let before = paused..Instant::now();
        pause_collection(cluster, Duration::ZERO).await?;
        poll("the next collected blob", async || Ok(collected_blobs(cluster).await? > collected)).await?;
        let resumed = Instant::now();
        sleep(PERIOD).await;
        pause_collection(cluster, COLLECTED_WITHIN).await?;
        let are_deleted = async || Ok(request(cluster, Method::GET, "gc", None).await?["pending_files"] == json!([]));
        poll("the deletion of the files", are_deleted).await?;
        let during = resumed..Instant::now();
        collected = collected_blobs(cluster).await?;
        if collected < blobs as f64 || cycles.is_empty() {
            cycles.push(Cycle { before, during });
        }
    }
    Ok(cycles)
}

/// A length of zero resumes the collection.
async fn pause_collection(cluster: &Cluster, length: Duration) -> Result<()> {
    request(cluster, Method::POST, "gc/pause", Some(&json!({"for_ms": length.as_secs() * 1_000}))).await.map(drop)
}

async fn collected_blobs(cluster: &Cluster) -> Result<f64> {
    Ok(cluster.metrics(cluster.leader().await?).await?.sum("portolan_gc_blobs_total"))
}

/// Waits for a condition with few requests, because each one may delay the measured ones.
async fn poll(what: &str, is_met: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !is_met().await? {
        if started.elapsed() > COLLECTED_WITHIN {
            return Err(format!("waited {COLLECTED_WITHIN:?} for {what}").into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Pulls a layer at each interval, until it is stopped.
async fn pull(server: &str, image: &Image, started: Instant, stop: Stop) -> Result<Vec<PacedRequest>> {
    let (registry, digest) = (Registry::new(server, WITHIN), image.layers[0].digest.to_string());
    pace(started, INTERVAL, stop, |_| {
        let (registry, digest) = (registry.clone(), digest.clone());
        Some(async move { registry.blob(REPO, &digest).await.map(drop).map_err(Error::from) })
    })
    .await
}
