//! Measures the time from the `201` of a push until all regions have a copy of the image.

use super::super::bench::Bench;
use super::super::outcome::Better;
use super::super::package::Package;
use super::super::push::next_seed;
use super::super::target::ANSWER_WITHIN;
use super::site::Site;
use futures::future::{join, try_join_all};
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::plain_http::http_client;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPO: &str = "compare/copies";
const MIB: u64 = 1 << 20;
const SMALL: [u64; 5] = [64 << 10; 5];
const LARGE: [u64; 5] = [MIB, 2 * MIB, 4 * MIB, 9 * MIB, 16 * MIB];
/// Interval between reads of the nodes' metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const WITHIN: Duration = Duration::from_secs(60);

/// Metric: copies with a committed location since the start of a node.
const COPIES: &str = "portolan_replication_copies_total";
/// Metric: blobs that were opened for pulls.
const OPENED: &str = "portolan_blob_open_total";

/// Measures a small image and one of 32 MiB.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench, site: &Site) -> Result<()> {
    let note = format!(
        "Time from the 201 of a manifest that is pushed in the leader's region until the node of another region has a \
         copy of each blob: the file is fsynced and its location is committed ({COPIES}, read every {} ms without the \
         delay of the WAN). A pull through that node then checks the digests. Each blob is copied from its own 201 \
         on, so a small image may be complete before its manifest.",
        POLL_INTERVAL.as_millis()
    );
    let chart = bench.chart("wan-durable", "From the 201 to a copy in every region", ("s", Better::Lower), note);
    for _ in 0..bench.plan.repetitions {
        for (case, sizes) in [("5 layers of 64 KiB", SMALL), ("5 layers, 32 MiB in total", LARGE)] {
            let target = site.target(site.leader);
            if !bench.begin(&format!("copies everywhere, {case}"), &target, Duration::from_secs(15)) {
                continue;
            }
            target.settle().await?;
            match measure(site, &sizes).await {
                Ok(seconds) => {
                    let first = seconds.iter().copied().fold(f64::INFINITY, f64::min);
                    let last = seconds.iter().copied().fold(0.0, f64::max);
                    bench.add_value(chart, case, "one more region", first);
                    bench.add_value(chart, case, "every region", last);
                }
                Err(error) => bench.add_error(chart, case, "every region", &error),
            }
        }
    }
    site.check_leader().await
}

/// Returns for each other region the seconds until it has a copy of a new image.
async fn measure(site: &Site, sizes: &[u64]) -> Result<Vec<f64>> {
    let target = site.target(site.leader);
    let others: Vec<usize> = (0..site.nodes()).filter(|node| *node != site.leader).collect();
    let package = Arc::new(Package::seeded(next_seed(), sizes));
    let blobs = package.layers.len() + 1;
    let mut watches = Vec::new();
    for node in &others {
        let ops = Registry::new(&target.ops[*node], ANSWER_WITHIN);
        let wanted = Metrics::read(&ops).await?.sum(COPIES) + blobs as f64;
        watches.push(watch(ops, wanted));
    }
    let (pushed, address) = (Arc::clone(&package), target.address.clone());
    let push = site.inside(site.leader, async move || {
        pushed.push(&http_client(), &address, REPO, &pushed.tag()).await?;
        Ok(Instant::now())
    });
    let (acknowledged, copied) = join(push, try_join_all(watches)).await;
    let (acknowledged, copied) = (acknowledged?, copied?);
    for node in others {
        check_local(site, node, &package).await?;
    }
    Ok(copied.iter().map(|copied| copied.saturating_duration_since(acknowledged).as_secs_f64()).collect())
}

/// Waits until the counter of the node reaches `wanted`, and returns the time.
async fn watch(ops: Registry, wanted: f64) -> Result<Instant> {
    let started = Instant::now();
    while started.elapsed() < WITHIN {
        if Metrics::read(&ops).await?.sum(COPIES) >= wanted {
            return Ok(Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!("a node has not copied everything after {WITHIN:?}").into())
}

/// Pulls the image through a node, and checks that the node read all layers from its own disk.
async fn check_local(site: &Site, node: usize, package: &Package) -> Result<()> {
    let target = site.target(node);
    let local_reads = async || -> Result<f64> {
        Ok(Metrics::of(&target.ops[node], ANSWER_WITHIN).await?.sum_with(OPENED, "source=\"local\""))
    };
    let before = local_reads().await?;
    package.verify(&target.address, REPO, &package.tag()).await?;
    let local = local_reads().await? - before;
    let wanted = package.layers.len() as f64;
    if local < wanted {
        return Err(format!("{} read {local} of {wanted} layers from its own disk", site.region(node)).into());
    }
    Ok(())
}
