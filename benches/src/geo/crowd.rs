//! Measures simultaneous pulls of one image by many clients in a remote region: first cold, without any copy there,
//! then warm.

use super::cpu_meter::{CpuMeter, CpuTimes};
use super::image::ImageRef;
use super::plan::GeoPlan;
use super::site::Site;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::package::Package;
use crate::compare::push::next_seed;
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::stats;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Barrier;
use tokio::task::JoinSet;

const REPO: &str = "crowd/image";
/// Prefix of repositories without copies in the far region.
const PREFIX: &str = "crowd";
/// One of this number of clients checks digests.
const HASH_INTERVAL: usize = 25;
/// Metric: bytes that a node has read from each peer.
const FETCHED: &str = "portolan_replication_fetched_bytes_total";
/// Duration of the measurement of an idle link.
const IDLE: Duration = Duration::from_secs(3);
const MIB: u64 = 1 << 20;

struct Charts {
    wire: ChartId,
    times: ChartId,
    ratio: ChartId,
}

struct CrowdResult {
    seconds: Vec<f64>,
    errors: Vec<String>,
    cpu_times: CpuTimes,
    wire_bytes: u64,
    fetched_bytes: f64,
}

/// Measures cold and warm pulls in each repetition.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench<GeoPlan>, site: &Site) -> Result<()> {
    let plan = bench.plan.clone();
    let charts = charts(bench, &plan);
    site.set(PREFIX, &["--regions", &format!("{},{}", site.near, site.third)]).await?;
    for _ in 0..plan.repetitions {
        if !bench.enter("concurrent pulls", Duration::from_secs(plan.crowd_mib * plan.clients as u64 / 500 + 30)) {
            continue;
        }
        let package = Package::seeded(next_seed(), &layers(plan.crowd_mib));
        package.push(&http_client(), &site.address(&site.near), REPO, &package.tag()).await?;
        site.settle().await?;
        let image = Arc::new(ImageRef::of(&package, REPO));
        let idle = idle_rate(site).await?;
        let cold = crowd(site, &image, plan.clients).await?;
        let warm = crowd(site, &image, plan.clients).await?;
        let image_bytes = image.bytes() as f64;
        for (name, result) in [("cold", &cold), ("warm", &warm)] {
            add_times(bench, &charts, name, result);
            let bar = bench.bar(charts.wire, name, "packets on the links");
            bar.values.push(result.wire_bytes as f64 / image_bytes);
            result.cpu_times.add_to(bar);
            let bar = bench.bar(charts.wire, name, "packets, less what an idle cluster sends");
            bar.values.push((result.wire_bytes as f64 - idle * result.cpu_times.seconds).max(0.0) / image_bytes);
            bench.add_value(
                charts.wire,
                name,
                "bytes of blobs, as nodes count them",
                result.fetched_bytes / image_bytes,
            );
        }
        for percent in [50, 99] {
            let of = |result: &CrowdResult| stats::percentile(&result.seconds, percent);
            bench.add_value(charts.ratio, "cold against warm", &format!("p{percent}"), of(&cold) / of(&warm));
        }
    }
    Ok(())
}

fn charts(bench: &mut Bench<GeoPlan>, plan: &GeoPlan) -> Charts {
    let (clients, mib, nodes) = (plan.clients, plan.crowd_mib, plan.nodes_per_region);
    let note = format!(
        "Two regions have copies of an image of {mib} MiB with five layers. {clients} clients in the third region, \
         which has {nodes} nodes, pull the image by its tag at the same time, each with three layers in parallel. The \
         chart shows the packets that enter the region meanwhile, including headers, relative to the size of the \
         image. TCP and IP headers are 3.6 % of a full packet."
    );
    let title = format!("WAN traffic while {clients} clients pull {mib} MiB");
    let wire = bench.chart("wan-crowd", title, ("× the image", Better::Lower), note);
    bench.set_goal(wire, 1.05);
    let note = format!(
        "Time from the connection of a client to its last byte. Afterwards the same clients pull the image again \
         (warm), from the page cache of the nodes. The {clients} clients, the nodes and the router share the cores of \
         this machine, and each run moves {:.0} GiB over its loopback interface. The kernel discards the received \
         data; one in {HASH_INTERVAL} clients checks digests.",
        (clients as u64 * mib) as f64 / 1024.0
    );
    let title = format!("Duration of {clients} concurrent pulls of {mib} MiB");
    let times = bench.chart("wan-crowd", title, ("s", Better::Lower), note);
    let note = "Of the same pulls.";
    let ratio = bench.chart("wan-crowd", "The cold crowd's times", ("× warm", Better::Lower), note);
    Charts { wire, times, ratio }
}

fn add_times(bench: &mut Bench<GeoPlan>, charts: &Charts, name: &str, result: &CrowdResult) {
    for percent in [50, 99] {
        let bar = bench.bar(charts.times, &format!("p{percent}"), name);
        bar.values.push(stats::percentile(&result.seconds, percent));
        bar.requests += result.seconds.len() as u64;
        result.cpu_times.add_to(bar);
        if percent == 99 {
            bar.errors += result.errors.len() as u64;
            bar.first_error = bar.first_error.take().or_else(|| result.errors.first().cloned());
        }
    }
}

/// Sizes of five layers. The largest is half of the image.
fn layers(mib: u64) -> [u64; 5] {
    let rest = mib * MIB;
    let parts = [rest / 2, rest / 4, rest / 8, rest / 16];
    [parts[0], parts[1], parts[2], parts[3], rest - parts.iter().sum::<u64>()]
}

/// Returns the traffic into the far region without pulls, in bytes per second.
async fn idle_rate(site: &Site) -> Result<f64> {
    let (before, started) = (site.bytes_into(&site.far).await?, Instant::now());
    tokio::time::sleep(IDLE).await;
    Ok((site.bytes_into(&site.far).await? - before) as f64 / started.elapsed().as_secs_f64())
}

/// Pulls the image with all clients at the same time, through all nodes of the far region.
async fn crowd(site: &Site, image: &Arc<ImageRef>, clients: usize) -> Result<CrowdResult> {
    let nodes = site.nodes_of(&site.far);
    let addresses: Vec<String> = nodes.iter().map(|at| site.node(*at).registry.clone()).collect();
    let (wire, fetched) = (site.bytes_into(&site.far).await?, fetched(site, &nodes).await?);
    let cpu_meter = CpuMeter::open(site)?;
    let image = Arc::clone(image);
    let results = site
        .inside(&site.far, async move || {
            let (barrier, mut tasks) = (Arc::new(Barrier::new(clients)), JoinSet::new());
            for client in 0..clients {
                let (image, barrier) = (Arc::clone(&image), Arc::clone(&barrier));
                let address = addresses[client % addresses.len()].clone();
                tasks.spawn(async move {
                    barrier.wait().await;
                    let started = Instant::now();
                    let result = image.pull(&address, client % HASH_INTERVAL == 0).await;
                    result.map(|()| started.elapsed().as_secs_f64()).map_err(|error| format!("{address}: {error}"))
                });
            }
            Ok(tasks.join_all().await)
        })
        .await?;
    let cpu_times = cpu_meter.close(site)?;
    let (seconds, errors): (Vec<_>, Vec<_>) = results.into_iter().partition(std::result::Result::is_ok);
    Ok(CrowdResult {
        seconds: seconds.into_iter().flatten().collect(),
        errors: errors.into_iter().filter_map(std::result::Result::err).collect(),
        cpu_times,
        wire_bytes: site.bytes_into(&site.far).await? - wire,
        fetched_bytes: self::fetched(site, &nodes).await? - fetched,
    })
}

/// Returns the bytes that nodes of the far region have read from nodes of other regions.
async fn fetched(site: &Site, nodes: &[usize]) -> Result<f64> {
    let others = [&site.near, &site.third].map(|region| site.nodes_of(region));
    let mut bytes = 0.0;
    for other in others.iter().flatten() {
        bytes += site.sum(nodes, FETCHED, &format!("peer=\"{}\"", site.node(*other).id)).await?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{MIB, layers};

    #[test]
    fn layers_add_up_to_the_image() {
        for mib in [1, 40, 500] {
            assert_eq!(layers(mib).iter().sum::<u64>(), mib * MIB, "{mib}");
            assert!(layers(mib).iter().all(|layer| *layer > 0), "{mib}");
        }
    }
}
