//! The push of one very large layer to a region with two nodes, and its cold pulls in another region.

use crate::peer::Program;
use crate::report::Report;
use crate::scenario::progress;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::image::{Blob, LAYER, MANIFEST, descriptor};
use portolan_test_kit::large_blob::{LargeBlob, PullPattern};
use portolan_test_kit::{Result, process, wait};
use serde_json::json;
use std::time::{Duration, Instant};

const REPO: &str = "bench/model";
const WITHIN: Duration = Duration::from_secs(120);
/// The node in the other region.
const FAR: usize = 1;

/// Measures each step once. Needs three times the size of the layer on the disk.
///
/// # Errors
/// A server does not start, a push fails at its first attempt, or a pull has wrong bytes.
pub async fn run(report: &mut Report, size_mib: u64, link_bytes_per_second: u64) -> Result<()> {
    let (bar, layer) = (progress("model", 5), LargeBlob::new(1, size_mib));
    for program in [Program::Distribution, Program::Zot] {
        if program.path().is_some() {
            let seconds = push(&program.start().await?.address, &layer).await?;
            report.add(format!("model, push with one copy: {}", program.name()), "s", vec![seconds]);
        } else {
            eprintln!("skipped: {} ({})", program.name(), program.source());
        }
        bar.inc(1);
    }
    let mut single = Cluster::start(Options { regions: vec!["solo"], ..Options::default() }).await?;
    let alone = push(&single.nodes()[0].registry, &layer).await?;
    single.stop().await?;
    drop(single);
    bar.inc(1);

    let mut cluster = start_cluster(link_bytes_per_second).await?;
    let (mirrored, link) =
        (push(&cluster.nodes()[0].registry, &layer).await?, layer.size() as f64 / link_bytes_per_second as f64);
    let copied = cluster.metrics(2).await?.sum("portolan_replication_fetched_bytes_total");
    report.add("model, push with one copy: portolan", "s", vec![alone]);
    report.add("model, push with two copies", "s", vec![mirrored]);
    report.add_ratio("model, push with two copies / slower of the link and one copy", &[mirrored], &[alone.max(link)]);
    report.add_ratio("model, copied bytes / size", &[copied], &[layer.size() as f64]);
    bar.inc(1);

    let mut peaks = Vec::new();
    for pattern in [PullPattern::Whole, PullPattern::Containerd, PullPattern::Ollama] {
        let started = Instant::now();
        layer.pull_as(pattern, &cluster.nodes()[FAR].registry, REPO).await?;
        report.add_ratio(format!("model, cold pull / link: {pattern:?}"), &[started.elapsed().as_secs_f64()], &[link]);
        peaks.push(process::peak_mib(cluster.pid(FAR)?.as_raw_nonzero().get())?);
        remove_far_copy(&mut cluster, &layer).await?;
    }
    for node in [0, 2] {
        peaks.push(process::peak_mib(cluster.pid(node)?.as_raw_nonzero().get())?);
    }
    report.add("model, peak memory of a node", "MiB", peaks);
    bar.finish();
    cluster.stop().await.map(drop)
}

/// A limit of the nodes sets the rate between them, because the emulated WAN would take one of two cores.
async fn start_cluster(link_bytes_per_second: u64) -> Result<Cluster> {
    let options = Options { nodes_per_region: 1, ..Options::default() };
    let mut cluster = Cluster::create(Machines::loopback(&["eu", "us"]), options).await?;
    cluster.join(&["eu"]).await?;
    cluster.wait_writable(2).await?;
    cluster.command(0, &["repo", "set", "bench", "--regions", "eu"]).await?;
    // The nodes of the receiving region share a limit.
    for (region, nodes) in [("eu", 2), ("us", 1)] {
        let rate = format!("{}B", link_bytes_per_second * nodes);
        cluster.command(0, &["bandwidth", "set", &rate, "--from", "eu", "--to", region]).await?;
    }
    Ok(cluster)
}

/// Returns the seconds from the first request to the `201` of the manifest.
async fn push(address: &str, layer: &LargeBlob) -> Result<f64> {
    let (registry, config) = (Registry::new(address, WITHIN), Blob::new(b"{}".to_vec()));
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": descriptor("application/vnd.example.model.v1+json", &config),
        "layers": [{"mediaType": LAYER, "digest": layer.digest, "size": layer.size()}],
    });
    let started = Instant::now();
    layer.push_streamed(address, REPO).await?;
    registry.push_blob(REPO, &config).await?;
    registry.push_manifest(REPO, "v1", MANIFEST, &Blob::new(manifest.to_string().into_bytes())).await?;
    Ok(started.elapsed().as_secs_f64())
}

/// Makes the next pull cold.
async fn remove_far_copy(cluster: &mut Cluster, layer: &LargeBlob) -> Result<()> {
    let file = wait::until("the copy of the pull", WITHIN, async || {
        let mut files = layer.files(&cluster.nodes()[FAR]).map_err(|error| error.to_string())?;
        files.pop().ok_or_else(|| "no file".to_owned())
    })
    .await?;
    cluster.kill(FAR).await?;
    std::fs::remove_file(file)?;
    cluster.restart(FAR)?;
    cluster.wait_writable(FAR).await
}
