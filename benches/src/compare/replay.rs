//! Replays a realistic mix of requests. Requests and popularity follow a study; see [`super::study`].

use super::bench::{Bench, ChartId, flush_disks};
use super::http::{Check, Connection};
use super::load::{self, Client, Kind, Meter, Sample, Until};
use super::outcome::Better;
use super::package::Package;
use super::push::next_seed;
use super::study::{self, LAYERS, Request};
use super::target::{Target, Targets, rotated};
use crate::transfer::{self, Payload, PushMethod};
use bytes::Bytes;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::stats;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const REPO: &str = "compare/replay";
const CLIENTS: usize = 8;
const WITHIN: Duration = Duration::from_secs(120);
/// Name of the load in the charts.
const LOAD: &str = "95 % reads";

struct Shared {
    address: String,
    images: Arc<Vec<Package>>,
    new_layers: Arc<Vec<Payload>>,
    next_layer: AtomicUsize,
    repetition: usize,
}

struct Replayer {
    shared: Arc<Shared>,
    client: usize,
    requests: Vec<Request>,
    connection: Connection,
    http: reqwest::Client,
}

impl Client for Replayer {
    async fn send(&mut self, number: usize, meter: &Meter) -> Result<Kind> {
        let shared = Arc::clone(&self.shared);
        let request = *self.requests.get(number).ok_or("all requests of the replay are used")?;
        match request {
            Request::Manifest { image } | Request::Head { image } => {
                let package = &shared.images[image];
                let head = matches!(request, Request::Head { .. });
                let digest = if head { None } else { Some(package.manifest.digest) };
                let check = Check { length: Some(package.manifest.bytes.len() as u64), digest };
                let path = format!("/v2/{REPO}/manifests/{}", package.tag());
                let method = if head { Method::HEAD } else { Method::GET };
                self.connection.read(method, &path, check, meter).await?;
            }
            Request::Layer { image, layer, verify } => {
                let layer = &shared.images[image].layers[layer];
                let check = Check { length: Some(layer.size()), digest: verify.then_some(layer.digest()) };
                let path = format!("/v2/{REPO}/blobs/{}", layer.digest());
                self.connection.read(Method::GET, &path, check, meter).await?;
            }
            Request::PushLayer => {
                let at = shared.next_layer.fetch_add(1, Ordering::Relaxed);
                let payload = shared.new_layers.get(at).ok_or("all new layers are used")?;
                transfer::push_blob(&self.http, &shared.address, REPO, payload, PushMethod::Streamed).await?;
                meter.add(usize::try_from(payload.size())?);
            }
            Request::Tag { image } => {
                let bytes = Bytes::copy_from_slice(&shared.images[image].manifest.bytes);
                let path = format!("/v2/{REPO}/manifests/new-{}-{}-{number}", shared.repetition, self.client);
                self.connection.put(&path, image::MANIFEST, bytes, meter).await?;
            }
        }
        Ok(if request.writes() { Kind::Write } else { Kind::Read })
    }
}

/// Measures the replay with the same requests for all targets.
pub async fn replay(bench: &mut Bench, targets: &Targets) {
    bench.prepare("the images of the replay");
    let count = bench.plan.replay_images;
    let seeds = (0..count).map(|_| next_seed());
    let images = seeds.map(|seed| Package::seeded(seed, &study::layer_sizes(seed, LAYERS)));
    let images = Arc::new(images.collect::<Vec<_>>());
    let prepare = async |target: &Target| -> Result<()> {
        let http = http_client();
        for package in images.iter() {
            package.push(&http, &target.address, REPO, &package.tag()).await?;
        }
        target.settle().await
    };
    let ready = bench.prepare_each("replay", targets.registries(), prepare).await;
    let charts = replay_charts(bench);
    for repetition in 0..bench.plan.repetitions {
        bench.prepare("new layers of the replay");
        let count = bench.plan.replay_requests;
        let requests: Vec<_> =
            (0..CLIENTS).map(|_| study::replay(next_seed(), bench.plan.replay_images, count)).collect();
        let pushes = requests.iter().flatten().filter(|request| matches!(request, Request::PushLayer)).count();
        let sizes = study::layer_sizes(next_seed(), pushes);
        let new_layers: Arc<Vec<_>> =
            Arc::new(sizes.iter().map(|size| Payload::of_bytes(next_seed(), *size)).collect());
        for target in rotated(&ready, repetition) {
            if !bench.begin("replay", target, Duration::from_secs(10)) {
                continue;
            }
            let (address, images, new_layers) = (target.address.clone(), Arc::clone(&images), Arc::clone(&new_layers));
            let shared = Arc::new(Shared { address, images, new_layers, next_layer: AtomicUsize::new(0), repetition });
            match replay_once(bench, target, &shared, &requests).await {
                Ok(sample) => add_replay(bench, charts, target, &sample),
                Err(error) => bench.add_error(charts[0], LOAD, target.name, &error),
            }
        }
    }
}

async fn replay_once(
    bench: &Bench,
    target: &Target,
    shared: &Arc<Shared>,
    requests: &[Vec<Request>],
) -> Result<Sample> {
    flush_disks().await?;
    let replayer = |(client, requests): (usize, &Vec<Request>)| Replayer {
        shared: Arc::clone(shared),
        client,
        requests: requests.clone(),
        connection: Connection::new(&target.address),
        http: http_client(),
    };
    let usage_at_start = target.start_usage()?;
    let until = Until::Requests { each: bench.plan.replay_requests, within: WITHIN.min(bench.time_limit.remaining()) };
    let mut sample = load::run(target, requests.iter().enumerate().map(replayer).collect(), until).await?;
    target.settle().await?;
    sample.usage = target.usage_since(&usage_at_start)?;
    Ok(sample)
}

fn replay_charts(bench: &mut Bench) -> [ChartId; 2] {
    let note = format!(
        "{CLIENTS} clients send {} requests each, in the same sequence to every server: 95 % reads (55 % GET of a \
         layer, 35 % GET and 5 % HEAD of a manifest by tag) and 5 % writes (pushes of new layers, and new tags). \
         There are {} images with {LAYERS} layers; the image with rank r gets 1/r of the requests of the first.",
        bench.plan.replay_requests, bench.plan.replay_images
    );
    let rate = bench.chart("replay", "Mixed load", ("requests/s", Better::Higher), note);
    let note = "From the same run. The latency of a layer ends with its last byte.";
    let latency = bench.chart("replay", "Latency under mixed load", ("ms", Better::Lower), note);
    [rate, latency]
}

fn add_replay(bench: &mut Bench, [rate, latency]: [ChartId; 2], target: &Target, sample: &Sample) {
    bench.add(rate, LOAD, target.name, sample.requests_per_second(), sample);
    for (kind, name) in [(Kind::Read, "reads"), (Kind::Write, "writes")] {
        let latencies: Vec<f64> = sample.only(kind).latencies_ms().collect();
        for percent in [50, 99] {
            let value = stats::percentile(&latencies, percent);
            bench.add_value(latency, &format!("{name}, p{percent}"), target.name, value);
        }
    }
}
