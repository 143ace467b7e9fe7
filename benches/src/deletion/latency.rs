//! Measures pushes and pulls while the nodes delete many blobs.

use super::images::{self, BLOBS};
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
use std::time::{Duration, Instant};

const REPO: &str = "bench/pulls";
/// Size of a deleted blob in bytes.
const SIZE: u64 = 1 << 10;
/// Interval between two pushes, and between two pulls.
const INTERVAL: Duration = Duration::from_millis(10);
/// Time after the deletes until the measurement before the collection begins.
const SETTLED_AFTER: f64 = 3.0;
/// Largest acceptable latency, relative to that before the deletion.
const GOAL: f64 = 1.2;
const WITHIN: Duration = Duration::from_secs(30);
/// Maximum time until the last blob is collected.
const COLLECTED_WITHIN: Duration = Duration::from_secs(600);
/// Interval between two reads of the number of collected blobs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Compares the latency of requests while the nodes delete half of the blobs with that shortly before.
///
/// # Errors
/// The cluster fails, or the files remain.
pub async fn run(bench: &mut Bench<DeletionPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let case = format!("{} blobs of 1 KiB", count(plan.blobs));
    let note = format!(
        "The nodes of a cluster of three regions delete half of {case}. Meanwhile a client puts a small manifest under \
         a new tag every {0} ms, and another one pulls a small blob every {0} ms, at the same node.",
        INTERVAL.as_millis()
    );
    let latency = bench.chart("latency", "Requests during the deletion, p99", ("ms", Better::Lower), note);
    let title = "Requests during the deletion, p99 relative to before";
    let ratio = bench.chart("latency", title, ("× before", Better::Lower), "From the same requests.");
    bench.set_goal(ratio, GOAL);
    for _ in 0..plan.repetitions {
        if !bench.enter("requests during the deletion", Duration::from_secs(60 + plan.blobs as u64 / 100)) {
            continue;
        }
        let mut cluster = images::start().await?;
        let images = images::push(&cluster, plan.blobs, SIZE).await?;
        let image = Image::seeded(next_seed(), &[1_000]);
        cluster.registry(0).push(REPO, "v1", &image).await?;
        let deleted = &images[..images.len() / 2];
        images::delete(&cluster, deleted).await?;
        let (server, started, stop) = (cluster.nodes()[0].registry.clone(), Instant::now(), Stop::default());
        let observing = async {
            let observed = observe_collection(&cluster, deleted.len() * BLOBS).await;
            stop.stop();
            observed
        };
        let pulling = pull(&server, &image, started, stop.clone());
        let (pushes, pulls, observed) =
            tokio::join!(write(&server, started, INTERVAL, stop.clone()), pulling, observing);
        let (first, last) = observed?;
        let at = |moment: Instant| moment.saturating_duration_since(started).as_secs_f64();
        for (name, requests) in [("pushes", pushes?), ("pulls", pulls?)] {
            let before = p99(&requests, SETTLED_AFTER, at(first));
            let during = p99(&requests, at(first), at(last));
            bench.add_value(latency, &format!("{name}, {case}"), "before", before);
            bench.add_value(latency, &format!("{name}, {case}"), "during the deletion", during);
            bench.add_value(ratio, &case, name, during / before);
        }
        cluster.stop().await?;
    }
    Ok(())
}

/// Waits until the leader has collected this number of blobs. Returns when that began and ended. The nodes delete the
/// files meanwhile; counting those would take more processor time than the deletion.
async fn observe_collection(cluster: &Cluster, blobs: usize) -> Result<(Instant, Instant)> {
    let (leader, started) = (cluster.leader().await?, Instant::now());
    let mut first = started;
    loop {
        let (now, collected) = (Instant::now(), cluster.metrics(leader).await?.sum("portolan_gc_blobs_total"));
        if collected >= blobs as f64 {
            return Ok((first, now));
        }
        if collected < 1.0 {
            first = now;
        }
        if started.elapsed() > COLLECTED_WITHIN {
            return Err(format!("only {collected} of {blobs} blobs are collected after {COLLECTED_WITHIN:?}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
