//! Measures reads of manifests by tag and digest, and of blobs of three sizes.

use super::bench::{Bench, ChartId, flush_disks};
use super::http::{Check, Connection};
use super::load::{Client, Kind, Meter};
use super::outcome::Better;
use super::plan::Plan;
use super::row::{self, Row};
use super::target::{BASELINE_3, NGINX, Target, Targets};
use crate::transfer::{self, Payload};
use bytes::Bytes;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::report::text_format::plural;
use portolan_units::exact;
use std::time::Duration;

pub(super) const REPO: &str = "compare/read";
pub(super) const TAG: &str = "v1";

/// Method, reference and number of clients of each row.
pub(super) const MANIFEST_ROWS: [(Method, Reference, usize); 6] = [
    (Method::GET, Reference::Tag, 1),
    (Method::GET, Reference::Tag, 64),
    (Method::GET, Reference::Digest, 1),
    (Method::GET, Reference::Digest, 64),
    (Method::HEAD, Reference::Tag, 64),
    (Method::HEAD, Reference::Digest, 64),
];
/// The rows for one of three nodes.
pub(super) const CLUSTER_ROWS: [Reference; 2] = [Reference::Tag, Reference::Digest];
const CLUSTER_CLIENTS: usize = 64;

/// Numbers of readers for a small blob, and for large ones.
pub(super) const READERS: [&[usize]; 2] = [&[1, 64], &[1, 8, 32]];

/// Size from which the rate of blobs is in bytes instead of requests.
pub(super) const LARGE_BYTES: u64 = 1 << 20;

/// How a request names a manifest.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reference {
    Tag,
    Digest,
}

pub(super) struct Reader {
    connection: Connection,
    method: Method,
    path: String,
    check: Check,
}

impl Client for Reader {
    async fn send(&mut self, number: usize, meter: &Meter) -> Result<Kind> {
        // Only the first response is hashed. With more, the result would depend on the speed of the client.
        let digest = self.check.digest.filter(|_| number == 0);
        let check = Check { digest, ..self.check };
        self.connection.read(self.method.clone(), &self.path, check, meter).await?;
        Ok(Kind::Read)
    }
}

pub(super) fn readers(count: usize, target: &Target, method: &Method, path: &str, check: Check) -> Vec<Reader> {
    let reader =
        |_| Reader { connection: Connection::to(target), method: method.clone(), path: path.to_owned(), check };
    (0..count).map(reader).collect()
}

/// Measures GET and HEAD of manifests, by tag and by digest.
pub async fn manifests(bench: &mut Bench, targets: &Targets) {
    let image = Image::seeded(1, &[10_000, 10_000]);
    let ready = prepare_manifest(bench, "manifests", targets, &image).await;
    let mut note = "The clients read in closed loops with one connection each. In Portolan, reads by tag are \
        linearizable: the leader first confirms with a majority that it still leads. nginx sends the same bytes as a \
        file.";
    for (method, reference, clients) in MANIFEST_ROWS {
        measure_manifest(bench, ("manifests", note), &ready, &image, (&method, reference, clients)).await;
        note = "";
    }
}

/// Measures GET of manifests at one of three nodes, relative to a single node.
///
/// # Errors
/// A cluster does not start or stop.
pub async fn cluster(bench: &mut Bench) -> Result<()> {
    bench.prepare("three nodes");
    let baseline = bench.plan.baseline.clone();
    let mut targets = Targets::start(&[], true, None).await?;
    if baseline.is_some() {
        targets.add_cluster(BASELINE_3, Cluster::start(Options { program: baseline, ..Options::default() }).await?);
    }
    let image = Image::seeded(2, &[10_000]);
    let ready = prepare_manifest(bench, "cluster", &targets, &image).await;
    let mut note = "The clients use one of three nodes, which share the cores of this machine. A read by tag needs the \
        confirmation of a second node.";
    for reference in CLUSTER_ROWS {
        let requests = (&Method::GET, reference, CLUSTER_CLIENTS);
        measure_manifest(bench, ("cluster", note), &ready, &image, requests).await;
        note = "";
    }
    targets.stop().await
}

/// Pushes an image to all registries, and adds its manifest to the files of nginx.
pub(super) async fn prepare_manifest(
    bench: &mut Bench,
    scenario: &str,
    targets: &Targets,
    image: &Image,
) -> Vec<Target> {
    let prepare = async |target: &Target| -> Result<()> {
        if target.name == NGINX {
            let content = [Bytes::copy_from_slice(&image.manifest.bytes)];
            targets.put_static(&manifest_path(Reference::Tag, image), &content)?;
            return targets.put_static(&manifest_path(Reference::Digest, image), &content);
        }
        Registry::new(&target.address, Duration::from_secs(30)).push(REPO, TAG, image).await?;
        target.settle().await
    };
    bench.prepare_each(scenario, targets.all(), prepare).await
}

pub(super) fn manifest_path(reference: Reference, image: &Image) -> String {
    match reference {
        Reference::Tag => format!("/v2/{REPO}/manifests/{TAG}"),
        Reference::Digest => format!("/v2/{REPO}/manifests/{}", image.manifest.digest),
    }
}

async fn measure_manifest(
    bench: &mut Bench,
    (scenario, note): (&'static str, &str),
    targets: &[Target],
    image: &Image,
    (method, reference, clients): (&Method, Reference, usize),
) {
    let by = match reference {
        Reference::Tag => "tag",
        Reference::Digest => "digest",
    };
    let (title, load) = (format!("Manifest {method} by {by}"), plural(clients, "client", "clients"));
    let row = Row { scenario, title: &title, load: &load, unit: "requests/s", note };
    let check = Check { length: Some(image.manifest.bytes.len() as u64), digest: Some(image.manifest.digest) };
    let path = manifest_path(reference, image);
    row::measure(bench, &row, targets, |target| readers(clients, target, method, &path, check)).await;
}

/// Measures GET of blobs with 4 KiB, 10 MiB and the largest size, and the memory of the servers during the last one.
///
/// # Errors
/// The runtime is stopping.
pub async fn blobs(bench: &mut Bench, targets: &Targets) -> Result<()> {
    let sizes @ [.., largest] = blob_sizes(&bench.plan);
    for (seed, size) in sizes.into_iter().enumerate() {
        bench.prepare(&format!("a blob of {}", exact::size(size)));
        let payload = Payload::of_bytes(seed as u64, size);
        let path = blob_path(&payload);
        let prepare = async |target: &Target| -> Result<()> {
            store_blob(targets, target, &payload).await?;
            transfer::verify(&target.address, REPO, &payload).await
        };
        let ready = bench.prepare_each("blobs", targets.all(), prepare).await;
        flush_disks().await?;
        // The digests of large blobs are checked before and after the measurement. During it, the result would depend
        // on the speed of the client.
        let (chart, load) = measure_blob(bench, &ready, &payload, &path).await;
        for target in &ready {
            if let Err(error) = transfer::verify(&target.address, REPO, &payload).await {
                bench.add_error(chart, &load, target.name, &error);
            }
        }
        if size == largest {
            add_memory(bench, &ready, (chart, load.as_str()), &exact::size(size));
        }
    }
    Ok(())
}

pub(super) fn blob_sizes(plan: &Plan) -> [u64; 3] {
    [4 << 10, 10 << 20, plan.largest_mib << 20]
}

pub(super) fn blob_path(payload: &Payload) -> String {
    format!("/v2/{REPO}/blobs/{}", payload.digest())
}

/// Pushes a blob to a registry, or adds it to the files of nginx.
pub(super) async fn store_blob(targets: &Targets, target: &Target, payload: &Payload) -> Result<()> {
    if target.name == NGINX {
        return targets.put_static(&blob_path(payload), payload.chunks());
    }
    transfer::push(&target.address, REPO, payload).await?;
    target.settle().await
}

/// Returns the chart of the last row and its load.
async fn measure_blob(bench: &mut Bench, targets: &[Target], payload: &Payload, path: &str) -> (ChartId, String) {
    let is_small = payload.size() < LARGE_BYTES;
    let [few, many] = READERS;
    let (counts, unit) = if is_small { (few, "requests/s") } else { (many, "MiB/s") };
    let check = Check { length: Some(payload.size()), digest: is_small.then_some(payload.digest()) };
    let title = format!("Blob GET, {}", exact::size(payload.size()));
    let mut note = "Each reader has one connection and reads in a closed loop; the content is in the page cache. nginx \
        sends files with sendfile, and Portolan those that it does not keep in memory.";
    let mut last = None;
    for count in counts {
        let load = plural(*count, "reader", "readers");
        let row = Row { scenario: "blobs", title: &title, load: &load, unit, note };
        let clients = |target: &Target| readers(*count, target, &Method::GET, path, check);
        last = Some((row::measure(bench, &row, targets, clients).await, load));
        note = "";
    }
    last.expect("there is a row for each size")
}

/// Adds a chart with the peak memory of the servers during the reads of another chart.
fn add_memory(bench: &mut Bench, targets: &[Target], (reads, load): (ChartId, &str), size: &str) {
    let note = "Resident memory of the largest process of each server, during the same reads.";
    let chart = bench.chart("blobs", format!("Peak memory, {load} of {size}"), ("MiB", Better::Lower), note);
    for target in targets {
        let peak = bench.bar(reads, load, target.name).peak_mib;
        if peak > 0.0 {
            bench.add_value(chart, load, target.name, peak);
        }
    }
}
