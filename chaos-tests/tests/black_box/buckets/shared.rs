//! Clusters with a bucket region, and their status.

use portolan_oci::Digest;
use portolan_test_kit::bucket::{Minio, StoredObject};
use portolan_test_kit::cluster::{Cluster, Options, fast_changes};
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::Value;
use std::time::Duration;

pub(crate) const WITHIN: Duration = Duration::from_secs(120);

/// The region with the bucket, and its prefix there. It is the first region, so it has node 0.
pub(crate) const REGION: &str = "eu-west";

/// Options for [`REGION`] and `other_regions`, with `nodes_per_region` nodes each.
pub(crate) fn options(nodes_per_region: usize, other_regions: &[&'static str]) -> Options {
    Options { regions: [&[REGION], other_regions].concat(), nodes_per_region, ..Options::patient() }
}

/// Shortens the times after which nodes record failures, retry transfers and drop copies.
pub(crate) fn hurried(mut options: Options) -> Options {
    options.environment.extend(fast_changes());
    options
}

/// Starts a cluster whose [`REGION`] uses the bucket.
pub(crate) async fn start(minio: &Minio, options: Options) -> Result<Cluster> {
    let cluster = Cluster::start(options).await?;
    set_storage(&cluster, &minio.arguments(REGION), &["--wait"]).await?;
    Ok(cluster)
}

/// Runs `portolan storage set` for the region of node 0, with the options of a bucket and further ones.
pub(crate) async fn set_storage(cluster: &Cluster, bucket: &[String], more: &[&str]) -> Result<String> {
    let mut arguments = vec!["storage", "set", &cluster.nodes()[0].region];
    arguments.extend(bucket.iter().map(String::as_str));
    arguments.extend(more);
    cluster.command(first_running(cluster)?, &arguments).await
}

fn first_running(cluster: &Cluster) -> Result<usize> {
    Ok(*cluster.running().first().ok_or("no node is running")?)
}

/// The storage status of the region of node 0.
pub(crate) async fn status(cluster: &Cluster) -> Result<Value> {
    let (_, text) = cluster.request(first_running(cluster)?, Method::GET, "storage", None).await?;
    let report: Value = serde_json::from_str(&text)?;
    let mut regions = report["regions"].as_array().into_iter().flatten();
    Ok(regions.find(|entry| entry["region"] == cluster.nodes()[0].region).ok_or(text)?.clone())
}

/// Waits until that status satisfies a condition, and returns it.
pub(crate) async fn wait_status(cluster: &Cluster, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    wait::until(what, WITHIN, async || {
        let status = status(cluster).await.map_err(|error| error.to_string())?;
        if holds(&status) { Ok(status) } else { Err(status.to_string()) }
    })
    .await
}

/// Waits until the bucket has all blobs of its region, and the disks have no recorded copies.
pub(crate) async fn wait_in_bucket(cluster: &Cluster) -> Result<Value> {
    wait_status(cluster, "all blobs to be only in the bucket", |status| {
        status["kind"] == "bucket"
            && status["state"] == "up"
            && status["moving_bytes"] == 0
            && status["disk_bytes"] == 0
    })
    .await
}

/// Fails unless the bucket has the content of each blob of an image.
pub(crate) async fn check_objects(minio: &Minio, image: &Image) -> Result<()> {
    for blob in image.blobs() {
        // If two nodes have written the blob, one of the objects is about to be deleted.
        let mut contents = Vec::new();
        for object in objects_of(minio, &blob.digest).await? {
            contents.extend(minio.get(&object.key).await.ok());
        }
        let bytes = contents.last().ok_or_else(|| format!("the bucket lacks {}", blob.digest))?;
        assert!(*bytes == blob.bytes, "the object of {} has wrong bytes", blob.digest);
    }
    Ok(())
}

/// The objects of a blob below the prefix [`REGION`], with their checksum tables.
pub(crate) async fn objects_of(minio: &Minio, digest: &Digest) -> Result<Vec<StoredObject>> {
    minio.list(&format!("{REGION}/blobs/{}/", digest.to_string().replace(':', "/"))).await
}

/// Waits for [`wait_in_bucket`], then restarts the nodes of the bucket region without their blob files.
pub(crate) async fn empty_caches(cluster: &mut Cluster) -> Result<()> {
    wait_in_bucket(cluster).await?;
    let mut nodes = cluster.running();
    nodes.retain(|node| cluster.nodes()[*node].region == cluster.nodes()[0].region);
    for &node in &nodes {
        cluster.kill(node).await?;
        for file in blob_files(&cluster.nodes()[node].data)? {
            std::fs::remove_file(file.path)?;
        }
    }
    restart(cluster, &nodes).await
}

/// Restarts killed nodes, and waits until they accept pushes.
pub(crate) async fn restart(cluster: &mut Cluster, nodes: &[usize]) -> Result<()> {
    for &node in nodes {
        cluster.restart(node)?;
    }
    for &node in nodes {
        cluster.wait_writable(node).await?;
    }
    Ok(())
}
