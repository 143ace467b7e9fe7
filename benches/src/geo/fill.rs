//! Measures background copies to a remote region after a change of policy: the utilization of the link.

use super::blobs;
use super::cpu_meter::CpuMeter;
use super::plan::GeoPlan;
use super::site::Site;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::memory::MemoryReserve;
use crate::compare::outcome::Better;
use crate::compare::plan::size_name;
use crate::compare::push::next_seed;
use crate::transfer::{self, Payload, manifest};
use futures::future::try_join_all;
use portolan_test_kit::Result;
use portolan_test_kit::image::{self, Blob};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::plot::{Line, Plot};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Size of a small blob in bytes.
const SMALL: u64 = 10 << 10;
/// Layers per image of small blobs. One entry of the log writes at most 4,096 rows.
const LAYERS: usize = 1_000;
/// Interval between reads of the nodes' metrics, once a full link could have transferred all bytes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Longest interval before that. At the short one, the reads would take a tenth of the CPU time.
const EARLY_POLL_INTERVAL: Duration = Duration::from_secs(1);
const WITHIN: Duration = Duration::from_secs(180);
/// Copies per region, if it has enough nodes.
const COPIES: usize = 2;

/// Metric: copies with a committed location since the start of a node.
const COPIED: &str = "portolan_replication_copies_total";
/// Metric: bytes that a node has read from each peer.
const FETCHED: &str = "portolan_replication_fetched_bytes_total";

struct Load {
    case: String,
    repo: String,
    blobs: usize,
    bytes: u64,
}

/// Metrics of the far nodes at one moment.
struct Snapshot {
    seconds: f64,
    transferred: f64,
    copies: f64,
}

/// Measures one large blob and many small ones, on clusters with one node and with several nodes per region. Fewer
/// nodes leave more CPU time to fill the link.
///
/// # Errors
/// A cluster does not start or fails.
pub async fn run(bench: &mut Bench<GeoPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let charts = charts(bench);
    for nodes_per_region in [1, plan.nodes_per_region] {
        bench.prepare("a cluster across regions");
        let site = Site::up(&GeoPlan { nodes_per_region, ..plan.clone() }, &[]).await?;
        for repetition in 0..plan.repetitions {
            for small in [false, true] {
                if !bench.enter("background copies", Duration::from_secs(60)) {
                    continue;
                }
                let mut load = if small {
                    push_small(&site, plan.small_blobs).await?
                } else {
                    push_large(&site, plan.large_mib).await?
                };
                load.case += if nodes_per_region == 1 { ", 1 node a region" } else { ", all nodes" };
                copy(bench, &site, charts, &load, repetition == 0).await?;
            }
            let stream = site.plain_stream().await?.rate;
            bench.add_value(charts[0], "no registry", "one plain TCP stream", stream / site.rate() * 100.0);
        }
        site.down().await?;
    }
    Ok(())
}

fn charts(bench: &mut Bench<GeoPlan>) -> [ChartId; 2] {
    let nodes = bench.plan.nodes_per_region;
    let note = format!(
        "`portolan repo set` adds a remote region to the regions that store an image, and its nodes (1 or {nodes}) \
         copy the blobs in the background, over a link with 1 Gbit/s and a round trip of 100 ms. The time starts when \
         the command returns. \"All transferred\": the region has read all bytes. \"All durable\": it has {COPIES} \
         durable copies of each blob, or one with a single node ({COPIED}, exact to {} ms). The utilization counts \
         only the data of blobs; for comparison, the chart has a plain TCP stream of 3 s. The time includes the first \
         round trips and the slow start of TCP: a full link needs 0.83 s for 100 MB.",
        POLL_INTERVAL.as_millis()
    );
    let chart = bench.chart("wan-fill", "Background copies to a far region", ("% of the link", Better::Higher), note);
    bench.set_goal(chart, 80.0);
    let note = "Of the same copies, from the wish to the last committed location.";
    let times = bench.chart("wan-fill", "Until all is durable in the far region", ("s", Better::Lower), note);
    [chart, times]
}

/// Adds the far region to the policy, and measures until it has all copies.
async fn copy(
    bench: &mut Bench<GeoPlan>,
    site: &Site,
    [chart, times]: [ChartId; 2],
    load: &Load,
    draw: bool,
) -> Result<()> {
    let far = site.nodes_of(&site.far);
    let per_blob = COPIES.min(far.len());
    let copies = load.blobs * per_blob;
    // The page cache of the copies.
    let mut memory = MemoryReserve::take(usize::try_from(load.bytes)? * per_blob).await?;
    let before = snapshot(site, &far, Instant::now()).await?;
    let cpu_meter = CpuMeter::open(site)?;
    site.add_far(&load.repo).await?;
    let started = Instant::now();
    let mut snapshots: Vec<Snapshot> = Vec::new();
    while snapshots.last().is_none_or(|snapshot| snapshot.copies < copies as f64) {
        if started.elapsed() > WITHIN {
            bench.add_error(chart, &load.case, "all durable", &format!("copies are missing after {WITHIN:?}").into());
            return Ok(());
        }
        let now = snapshot(site, &far, started).await?;
        let transferred = now.transferred - before.transferred;
        snapshots.push(Snapshot { transferred, copies: now.copies - before.copies, ..now });
        let until_next_poll = site.rate() / 8.0 * EARLY_POLL_INTERVAL.as_secs_f64();
        memory.free_up_to((transferred + until_next_poll) as usize * per_blob);
        let earliest_end = Duration::from_secs_f64((load.bytes as f64 - transferred).max(0.0) * 8.0 / site.rate());
        tokio::time::sleep(earliest_end.clamp(POLL_INTERVAL, EARLY_POLL_INTERVAL)).await;
    }
    let cpu_times = cpu_meter.close(site)?;
    let percent = |seconds: f64| load.bytes as f64 * 8.0 / seconds / site.rate() * 100.0;
    let durable = snapshots.last().map_or(0.0, |snapshot| snapshot.seconds);
    let transferred = snapshots
        .iter()
        .find(|snapshot| snapshot.transferred >= load.bytes as f64)
        .map_or(durable, |snapshot| snapshot.seconds);
    for (name, seconds) in [("all transferred", transferred), ("all durable", durable)] {
        let bar = bench.bar(chart, &load.case, name);
        bar.values.push(percent(seconds));
        bar.bytes += load.bytes;
        cpu_times.add_to(bar);
    }
    bench.add_value(times, &load.case, "all durable", durable);
    if draw {
        bench.plot(chart, curve(load, &snapshots));
    }
    Ok(())
}

fn curve(load: &Load, snapshots: &[Snapshot]) -> Plot {
    let rate = |pair: &[Snapshot]| {
        (pair[1].seconds, (pair[1].transferred - pair[0].transferred) / 1e6 / (pair[1].seconds - pair[0].seconds))
    };
    let points = snapshots.windows(2).map(rate).collect();
    let line = Line { name: "blob data over the WAN".to_owned(), joined: true, points };
    let title = format!("{}: data read by the nodes of the remote region, first repetition", load.case);
    Plot { title, across: "s since the change of the setting", up: "MB/s", marks: Vec::new(), lines: vec![line] }
}

async fn snapshot(site: &Site, far: &[usize], started: Instant) -> Result<Snapshot> {
    let near = site.nodes_of(&site.near);
    let labels: Vec<String> = near.iter().map(|at| format!("peer=\"{}\"", site.node(*at).id)).collect();
    let seconds = started.elapsed().as_secs_f64();
    let texts = try_join_all(far.iter().map(|at| site.metrics(*at))).await?;
    let transferred = texts.iter().flat_map(|text| labels.iter().map(|label| text.sum_with(FETCHED, label))).sum();
    let copies = texts.iter().map(|text| text.sum(COPIED)).sum();
    Ok(Snapshot { seconds, transferred, copies })
}

/// Pushes an image with one layer of `mib` MiB, whose copies stay in one region.
async fn push_large(site: &Site, mib: u64) -> Result<Load> {
    let seed = next_seed();
    let repo = format!("fill/large-{seed}");
    site.restrict_to_near(&repo).await?;
    transfer::push(&site.address(&site.near), &repo, &Payload::seeded(seed, mib)).await?;
    site.settle().await?;
    // The config is also a blob.
    Ok(Load { case: format!("one blob of {}", size_name(mib)), repo, blobs: 2, bytes: mib << 20 })
}

/// Pushes images with up to [`LAYERS`] small layers each, whose copies stay in one region.
async fn push_small(site: &Site, count: usize) -> Result<Load> {
    let seed = next_seed();
    let repo = format!("fill/small-{seed}");
    site.restrict_to_near(&repo).await?;
    let payloads = (0..count as u64).map(|number| Payload::of_bytes((seed << 32) + number, SMALL));
    let payloads: Arc<Vec<_>> = Arc::new(payloads.collect());
    let (address, pushed, to) = (site.address(&site.near), Arc::clone(&payloads), repo.clone());
    let images = count.div_ceil(LAYERS);
    site.inside(&site.near, async move || {
        let http = http_client();
        blobs::push_all(&http, &address, &to, &pushed).await?;
        for (number, layers) in pushed.chunks(LAYERS).enumerate() {
            push_manifest(&http, &address, &to, number, layers).await?;
        }
        Ok(())
    })
    .await?;
    site.settle().await?;
    let case = format!("{count} blobs of {} KiB", SMALL >> 10);
    Ok(Load { case, repo, blobs: count + images, bytes: count as u64 * SMALL })
}

async fn push_manifest(
    http: &reqwest::Client,
    address: &str,
    repo: &str,
    number: usize,
    layers: &[Payload],
) -> Result<()> {
    // Each image has its own config. Otherwise the far region would already have some of the counted blobs.
    let config = json!({"architecture": "amd64", "os": "linux", "repo": repo, "number": number});
    let config = Blob::new(config.to_string().into_bytes());
    blobs::push(http, address, repo, config.digest, config.bytes.clone().into()).await?;
    let url = format!("http://{address}/v2/{repo}/manifests/v{number}");
    let put =
        http.put(url).header("content-type", image::MANIFEST).body(manifest(&config, layers).bytes).send().await?;
    let status = put.status();
    if status == reqwest::StatusCode::CREATED { Ok(()) } else { Err(format!("{status}: {}", put.text().await?).into()) }
}
