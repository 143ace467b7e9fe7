//! Measures pushes that wait for one region or for two, and the time from their `201` until the image is durable in all
//! regions.

use super::cpu_meter::CpuMeter;
use super::image::ImageRef;
use super::plan::GeoPlan;
use super::site::Site;
use crate::compare::bench::Bench;
use crate::compare::outcome::Better;
use crate::compare::package::Package;
use crate::compare::push::next_seed;
use futures::future::{join, try_join_all};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Error, Result};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Repository, name and policy options of each variant.
const VARIANTS: [(&str, &str, &[&str]); 3] = [
    ("acks/one", "ack = { regions = 1, copies = 2 }", &["--ack-regions", "1", "--ack-copies", "2"]),
    ("acks/two", "the default: one copy in each of two regions", &[]),
    ("acks/four", "ack = { regions = 2, copies = 2 }", &["--ack-regions", "2", "--ack-copies", "2"]),
];
/// Interval between reads of the nodes' metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const WITHIN: Duration = Duration::from_secs(120);
/// Copies per region, if it has enough nodes.
const COPIES: usize = 2;
const MIB: u64 = 1 << 20;
const CASE: &str = "from the first request to the 201";

/// Metric: copies with a committed location since the start of a node.
const COPIED: &str = "portolan_replication_copies_total";

/// Durations in seconds.
struct Durations {
    /// From the first request of the push to the `201` of the manifest.
    push: f64,
    /// From the `201` until all other regions have their copies.
    durable: f64,
    /// From the `201` until `portolan image wait` returns.
    image_wait: f64,
}

/// Measures all variants in turn.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench<GeoPlan>, site: &Site) -> Result<()> {
    let plan = bench.plan.clone();
    let mib = plan.push_mib;
    let note = format!(
        "A client in the leader's region pushes an image of {mib} MiB with five layers, as docker does: all layers in \
         parallel, then the config and the manifest. The time runs from the first request to the 201 of the manifest. \
         Each layer is copied from its own 201 on, so a push that waits for two regions waits only for the remaining \
         copies. The policies alternate."
    );
    let pushes = bench.chart("wan-acks", format!("Push of {mib} MiB"), ("s", Better::Lower), note);
    let note = format!(
        "From the same pushes: time from the 201 of the manifest until each other region has {} durable copies of \
         every blob ({COPIED}, read every {} ms without the delay of the WAN), and until `portolan image wait` in the \
         leader's region returns. A full link needs {:.2} s for {mib} MiB.",
        COPIES.min(plan.nodes_per_region),
        POLL_INTERVAL.as_millis(),
        (mib * MIB) as f64 * 8.0 / (site.rate() * 0.965)
    );
    let title = format!("From the 201 of {mib} MiB until durable in all regions");
    let durable = bench.chart("wan-acks", title, ("s", Better::Lower), note);
    for (prefix, _, options) in VARIANTS.iter().filter(|(.., options)| !options.is_empty()) {
        site.set(prefix, options).await?;
    }
    for _ in 0..plan.repetitions {
        for (repo, name, _) in VARIANTS {
            if !bench.enter(&format!("a push, {name}"), Duration::from_secs(20)) {
                continue;
            }
            site.settle().await?;
            let cpu_meter = CpuMeter::open(site)?;
            let result = measure(site, repo, mib).await;
            let cpu_times = cpu_meter.close(site)?;
            match result {
                Ok(durations) => {
                    bench.bar(pushes, CASE, name).values.push(durations.push);
                    let bar = bench.bar(durable, "two copies in each other region", name);
                    bar.values.push(durations.durable);
                    bar.bytes += mib * MIB;
                    cpu_times.add_to(bar);
                    bench.add_value(durable, "portolan image wait", name, durations.image_wait);
                }
                Err(error) => bench.add_error(pushes, CASE, name, &error),
            }
        }
    }
    Ok(())
}

async fn measure(site: &Site, repo: &str, mib: u64) -> Result<Durations> {
    let tenth = mib * MIB / 10;
    let package = Arc::new(Package::seeded(next_seed(), &[tenth * 5, tenth * 2, tenth, tenth, mib * MIB - tenth * 9]));
    let image = ImageRef::of(&package, repo);
    let mut watches = Vec::new();
    for region in [&site.third, &site.far] {
        let nodes = site.nodes_of(region);
        let copies = (image.blobs() * COPIES.min(nodes.len())) as f64;
        let wanted = site.sum(&nodes, COPIED, "").await? + copies;
        watches.push(watch(site, nodes, wanted));
    }
    let (pushed, address, to) = (Arc::clone(&package), site.address(&site.near), repo.to_owned());
    let push = async {
        let push = async move || {
            let started = Instant::now();
            pushed.push(&http_client(), &address, &to, &pushed.tag()).await?;
            Ok((started.elapsed().as_secs_f64(), Instant::now()))
        };
        let (seconds, acknowledged) = site.inside(&site.near, push).await?;
        site.image_wait(&format!("{repo}:{}", package.tag()), WITHIN).await?;
        Ok::<_, Error>((seconds, acknowledged, acknowledged.elapsed().as_secs_f64()))
    };
    let (push, copied) = join(push, try_join_all(watches)).await;
    let ((push, acknowledged, image_wait), copied) = (push?, copied?);
    let last = copied.into_iter().max().unwrap_or(acknowledged);
    image.pull(&site.address(&site.far), true).await?;
    Ok(Durations { push, durable: last.saturating_duration_since(acknowledged).as_secs_f64(), image_wait })
}

/// Waits until these nodes have committed `wanted` copies, and returns the time.
async fn watch(site: &Site, nodes: Vec<usize>, wanted: f64) -> Result<Instant> {
    let started = Instant::now();
    while started.elapsed() < WITHIN {
        if site.sum(&nodes, COPIED, "").await? >= wanted {
            return Ok(Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(format!("not durable in every region after {WITHIN:?}").into())
}
