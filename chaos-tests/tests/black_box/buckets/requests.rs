//! The requests that pushes and pulls cost, and the cache that saves them.

use super::shared::{
    WITHIN, check_objects, empty_caches, hurried, objects_of, options, restart, start, wait_in_bucket,
};
use futures::future::try_join_all;
use portolan_test_kit::binary::binary;
use portolan_test_kit::bucket::{Minio, RequestCounts};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::{Image, MANIFEST};
use portolan_test_kit::large_blob::{LargeBlob, PullOutcome, PullPattern};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::sickness::{self, StalledSyncs};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout, process, wait};
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::fs::{self, Permissions};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const REPO: &str = "team/app";
const MIB: u64 = 1 << 20;

/// Options for exact counts. A node that suspects the relay, or gives up on it, reads the bucket itself.
pub(crate) fn counting_options(nodes: usize) -> Options {
    let mut options = options(nodes, &[]);
    let settings = [
        ("PORTOLAN_CLUSTER_SUSPECT_PHI", "1000.0"),
        ("PORTOLAN_REPLICATION_OPEN_TIMEOUT_MS", "30000"),
        ("PORTOLAN_REPLICATION_RECLAIM_MS", "500"),
        // On a busy machine, a sync can take so long that no node may be the relay. This library skips all syncs.
        ("LD_PRELOAD", "libeatmydata.so"),
        // A larger cache keeps gigabytes of its disk free, which a small disk lacks.
        ("PORTOLAN_STORAGE_CACHE_BYTES", "536870912"),
    ];
    options.environment.extend(settings.map(|(name, value)| (name, value.to_owned())));
    options
}

/// Waits until the nodes agree on the relays. A node that has just returned is up, but no relay for the others yet.
async fn wait_connected(cluster: &Cluster) -> Result<()> {
    for at in cluster.running() {
        wait::until("all nodes to be healthy", WITHIN, async || {
            let (_, text) =
                cluster.request(at, Method::GET, "cluster", None).await.map_err(|error| error.to_string())?;
            let status: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
            let is_healthy = |node: &Value| node["health"]["state"] == "ok";
            if status["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(is_healthy)) {
                Ok(())
            } else {
                Err(text)
            }
        })
        .await?;
    }
    Ok(())
}

/// Pulls an image with many clients at the same time, which use all nodes.
async fn pull_together(cluster: &Cluster, image: &Image, clients: usize) -> Result<()> {
    let registries = (0..clients).map(|client| cluster.registry(client % cluster.nodes().len()));
    try_join_all(registries.map(|registry| async move { registry.pull_and_compare(REPO, "v1", image).await })).await?;
    Ok(())
}

/// Lets a node write its uses of a system call to `log`, with the names of the files, from its next start on.
pub(crate) fn trace_calls(cluster: &mut Cluster, node: usize, call: &str, log: &Path) -> Result<()> {
    let script = log.with_extension("sh");
    // With `-D`, the node keeps the process id of the script.
    let strace = format!("strace -D -f -y --seccomp-bpf -e trace={call} -o '{}'", log.display());
    fs::write(&script, format!("#!/bin/sh\nexec {strace} '{}' \"$@\"\n", binary().display()))?;
    fs::set_permissions(&script, Permissions::from_mode(0o755))?;
    cluster.replace_program(node, &script);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_blob_is_written_once_and_read_once_per_region() -> Result<()> {
    const NAME: &str = "the requests to a bucket";
    if !tool::installed_or_skip("skopeo", NAME) || !tool::installed_or_skip("strace", NAME) {
        return Ok(());
    }
    let Some(minio) = Minio::start_or_skip(NAME).await? else { return Ok(()) };
    let mut cluster = start(&minio, counting_options(3)).await?;
    let (home, image) = (Home::new()?, Image::seeded(1, &[1_000_000; 5]));
    layout::write_image(&home.path().join("image"), &image, "v1")?;
    for (node, tag, writes) in [(0, "v1", 6), (1, "v2", 0)] {
        let target = format!("docker://{}/{REPO}:{tag}", cluster.nodes()[node].registry);
        home.run("skopeo", &["copy", "--dest-tls-verify=false", "oci:image:v1", &target]).await?;
        assert_eq!(take_counts(&minio), RequestCounts { writes, ..RequestCounts::default() }, "push of {tag}");
    }
    check_objects(&minio, &image).await?;
    let status = wait_in_bucket(&cluster).await?;
    let bytes: usize = image.blobs().map(|blob| blob.bytes.len()).sum();
    assert!(status["objects"] == 6 && status["bucket_bytes"] == bytes, "{status}");
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    assert_eq!(take_counts(&minio), RequestCounts::default(), "pull at the node of the push");

    empty_caches(&mut cluster).await?;
    wait_connected(&cluster).await?;
    pull_together(&cluster, &image, 50).await?;
    assert_eq!(take_counts(&minio), RequestCounts { reads: 6, ..RequestCounts::default() }, "first pulls");
    pull_together(&cluster, &image, 3).await?;
    assert_eq!(take_counts(&minio), RequestCounts::default(), "further pulls");

    let log = home.path().join("sendfile.log");
    trace_calls(&mut cluster, 0, "sendfile", &log)?;
    cluster.kill_all().await?;
    restart(&mut cluster, &[0, 1, 2]).await?;
    wait_connected(&cluster).await?;
    // A node that still has to verify a file reads it itself.
    wait::until("sendfile for each layer", WITHIN, async || {
        pull_together(&cluster, &image, 3).await.map_err(|error| error.to_string())?;
        let calls = fs::read_to_string(&log).map_err(|error| error.to_string())?;
        if image.layers.iter().all(|layer| calls.contains(&layer.digest.hex())) { Ok(()) } else { Err(calls) }
    })
    .await?;
    assert_eq!(take_counts(&minio), RequestCounts::default(), "pulls after a restart");
    let listings = minio.proxy.requests().iter().filter(|line| line.contains("blobs%2F")).count();
    assert!(listings <= 3, "{listings} listings, more than one for each start of the cluster");
    Ok(())
}

/// The counts without listings, because the first daily one may run at any time.
pub(crate) fn take_counts(minio: &Minio) -> RequestCounts {
    RequestCounts { lists: 0, ..minio.proxy.take_counts() }
}

pub(crate) async fn check_range(cluster: &Cluster, node: usize, blob: &LargeBlob, range: Range<u64>) -> Result<()> {
    let url = format!("http://{}/v2/{REPO}/blobs/{}", cluster.nodes()[node].registry, blob.digest);
    let response = http_client().get(url).header("range", format!("bytes={}-{}", range.start, range.end - 1));
    let response = response.timeout(WITHIN).send().await?;
    assert_eq!(response.status(), StatusCode::PARTIAL_CONTENT);
    assert!(response.bytes().await? == blob.bytes(range.clone()), "wrong bytes in {range:?}");
    Ok(())
}

pub(crate) async fn pull(cluster: &Cluster, node: usize, blob: &LargeBlob) -> Result<()> {
    assert_eq!(blob.pull(&cluster.nodes()[node], REPO, async |_| {}).await?, PullOutcome::Complete);
    Ok(())
}

/// The same formulas give 67 writes and 130 reads for 1 GiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_blob_is_written_in_parts_and_read_in_ranges() -> Result<()> {
    const SIZE_MIB: usize = 100;
    let Some(minio) = Minio::start_or_skip("a large blob in a bucket").await? else { return Ok(()) };
    let mut cluster = start(&minio, counting_options(2)).await?;
    let blob = LargeBlob::new(1, SIZE_MIB as u64);
    blob.push(&cluster.nodes()[0], REPO).await?;
    empty_caches(&mut cluster).await?;
    // The parts, the start and the end of the upload, and the checksum table.
    assert_eq!(take_counts(&minio), RequestCounts { writes: SIZE_MIB.div_ceil(16) + 3, ..RequestCounts::default() });
    let objects = objects_of(&minio, &blob.digest).await?;
    assert!(matches!(&objects[..], [bytes, table] if bytes.size == blob.size() && table.key.ends_with(".sum")));

    wait_connected(&cluster).await?;
    try_join_all((0..4).map(|client| pull(&cluster, client % 2, &blob))).await?;
    let counts = take_counts(&minio);
    eprintln!("cold read of {SIZE_MIB} MiB: {counts:?}");
    assert!((1..=SIZE_MIB.div_ceil(8) + 2).contains(&counts.total()), "{counts:?}");
    check_range(&cluster, 1, &blob, 50 * MIB..51 * MIB).await?;
    assert_eq!(take_counts(&minio), RequestCounts::default());

    empty_caches(&mut cluster).await?;
    for node in 0..2 {
        check_range(&cluster, node, &blob, blob.size() - 1_000..blob.size()).await?;
        check_range(&cluster, node, &blob, 32 * MIB - 7..32 * MIB + 7).await?;
    }
    Ok(())
}

/// A relay has to store the blob. So after a stall of all disks, the region has no relay until the leader has committed
/// that they work again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn just_after_a_stall_of_all_disks_each_node_reads_a_blob_at_most_once() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a pull after a stall").await? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut options = counting_options(2);
    // The library that stalls syncs has to come before the one that skips them.
    options.environment = [sickness::environment(folder.path())?, options.environment].concat();
    let mut cluster = start(&minio, options).await?;
    let blob = LargeBlob::new(1, 100);
    blob.push(&cluster.nodes()[0], REPO).await?;
    empty_caches(&mut cluster).await?;

    let stalls = [StalledSyncs::begin(&cluster, 0)?, StalledSyncs::begin(&cluster, 1)?];
    for node in 0..2 {
        wait::until("the node to notice its stall", WITHIN, async || {
            let status = cluster.ops(node).get("/readyz/write").await.map_err(|error| error.to_string())?.status();
            if status.is_success() { Err(status.to_string()) } else { Ok(()) }
        })
        .await?;
    }
    stalls.into_iter().try_for_each(StalledSyncs::end)?;
    try_join_all((0..2).map(|node| cluster.wait_writable(node))).await?;

    take_counts(&minio);
    try_join_all((0..4).map(|client| pull(&cluster, client % 2, &blob))).await?;
    let reads = take_counts(&minio).reads;
    eprintln!("cold read after a stall: {reads} reads");
    // Thirteen segments and the table.
    assert!(reads <= 2 * 14, "{reads} reads");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cold_pull_costs_one_request_for_each_segment_and_one_for_the_table() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("the requests of cold pulls").await? else { return Ok(()) };
    let mut cluster = start(&minio, counting_options(2)).await?;
    let small = LargeBlob::new(1, 48);
    let large = LargeBlob::new(2, 128);
    for blob in [small, large] {
        blob.push(&cluster.nodes()[0], REPO).await?;
    }
    for (blob, pattern, expected) in [
        (small, PullPattern::Whole, 7),
        (large, PullPattern::Whole, 17),
        (large, PullPattern::Containerd, 17),
        (large, PullPattern::Ollama, 17),
    ] {
        // One of them is the relay.
        for node in 0..2 {
            empty_caches(&mut cluster).await?;
            wait_connected(&cluster).await?;
            take_counts(&minio);
            blob.pull_as(pattern, &cluster.nodes()[node].registry, REPO).await?;
            let reads = take_counts(&minio).reads;
            eprintln!("{} MiB, {pattern:?}, node {node}: {reads} reads", blob.size() / MIB);
            assert_eq!(reads, expected, "{pattern:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_push_whose_object_is_late_needs_the_copies_on_disks_and_warns() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("a late object").await? else { return Ok(()) };
    let cluster = start(&minio, counting_options(2)).await?;
    let (mirrored, single) = (Image::seeded(1, &[17 << 20]), Image::seeded(2, &[2 << 20]));
    // A bucket that does not take even this one is broken, not slow.
    let small = Image::seeded(3, &[1_000]);
    minio.proxy.pause([&mirrored, &single, &small].map(|image| image.layers[0].digest));
    let push = async |image: &Image, tag: &str| {
        for blob in image.blobs() {
            cluster.registry(0).push_blob(REPO, blob).await?;
        }
        let url = format!("http://{}/v2/{REPO}/manifests/{tag}", cluster.nodes()[0].registry);
        let put = http_client().put(url).header("content-type", MANIFEST).body(image.manifest.bytes.clone());
        Result::Ok(put.send().await?)
    };
    let responses = try_join_all([push(&mirrored, "v1"), push(&single, "v2"), push(&small, "small")]).await?;
    assert_eq!(Vec::from_iter(responses.iter().map(|response| response.status().as_u16())), [201, 201, 429]);
    assert!(responses[0].headers()["warning"].to_str()?.contains("not in the bucket yet"));
    let name = format!("{REPO}:v1");
    assert!(cluster.command(0, &["image", "wait", &name, "--timeout", "1s"]).await.is_err());
    minio.proxy.pause([]);
    cluster.command(0, &["image", "wait", &name, "--timeout", "60s"]).await?;
    assert!(!push(&mirrored, "v3").await?.error_for_status()?.headers().contains_key("warning"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_ten_times_the_cache_is_served_with_bounded_memory() -> Result<()> {
    const CACHE_MIB: u64 = 32;
    const LIMIT_MIB: f64 = 400.0;
    let Some(minio) = Minio::start_or_skip("more data than the cache holds").await? else { return Ok(()) };
    let mut options = options(2, &[]);
    options.environment.push(("PORTOLAN_STORAGE_CACHE_BYTES", (CACHE_MIB * MIB).to_string()));
    let cluster = start(&minio, hurried(options)).await?;
    // Beside these 320 MiB, one blob does not fit into the cache. All together exceed the limit for memory.
    let sizes = [4, 8, 12, 16, 24].repeat(5).into_iter().chain([5 * CACHE_MIB]);
    let blobs: Vec<LargeBlob> = (1..).zip(sizes).map(|(seed, mib)| LargeBlob::new(seed, mib)).collect();
    try_join_all(blobs.iter().map(|blob| blob.push(&cluster.nodes()[0], REPO))).await?;
    wait_in_bucket(&cluster).await?;
    try_join_all(blobs.iter().map(|blob| pull(&cluster, 0, blob))).await?;
    eprintln!("{} blobs: {:?}", blobs.len(), minio.proxy.counts());
    // One node is the relay of the largest blob, and the other is not.
    for node in 0..2 {
        check_range(&cluster, node, &blobs[blobs.len() - 1], 70 * MIB + 1..90 * MIB).await?;
    }

    for node in cluster.nodes() {
        let peak = process::peak_mib(node.pid)?;
        eprintln!("{}: peak {peak:.0} MiB", node.name);
        assert!(peak < LIMIT_MIB, "{} peaked at {peak:.0} MiB", node.name);
        wait::until("the files to fit into the cache", WITHIN, async || {
            let files = blob_files(&node.data).map_err(|error| error.to_string())?;
            let bytes: u64 = files.iter().filter_map(|file| Some(file.path.metadata().ok()?.len())).sum();
            if bytes <= CACHE_MIB * MIB { Ok(()) } else { Err(format!("{} has {bytes} bytes", node.name)) }
        })
        .await?;
    }
    Ok(())
}
