//! The cost of a copy does not grow with the number of blobs on a node.

use crate::buckets::requests::trace_calls;
use crate::upload_mirrors::{FETCHED, wait_metric};
use portolan_oci::{Algorithm, Hasher};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Blob;
use portolan_test_kit::{Result, tool};

/// Blobs whose files are in the folder `00`, and too long for a batch.
fn blobs_of_one_folder() -> impl Iterator<Item = Blob> {
    let (front, mut hashed) = (vec![7; 300_000], Hasher::new(Algorithm::Sha256));
    hashed.update(&front);
    (0..u32::MAX).map(u32::to_be_bytes).filter_map(move |end| {
        let mut hasher = hashed.clone();
        hasher.update(&end);
        (hasher.finish().raw()[0] == 0).then(|| Blob::new([&front[..], &end].concat()))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_lists_no_folder() -> Result<()> {
    if !tool::installed_or_skip("strace", "the listings of copies") {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options { regions: vec!["eu", "us"], ..Options::patient() }).await?;
    // With the default, the blobs would arrive as mirrors of their uploads instead of as copies.
    cluster.command(0, &["repo", "set", "/", "--ack-regions", "1", "--ack-copies", "1"]).await?;

    let home = tool::Home::new()?;
    let log = home.path().join("listings.log");
    trace_calls(&mut cluster, 1, "getdents64", &log)?;
    cluster.kill(1).await?;
    cluster.restart(1)?;
    cluster.wait_writable(1).await?;
    for blob in blobs_of_one_folder().take(20) {
        cluster.registry(0).push_blob("team/app", &blob).await?;
    }
    wait_metric(&cluster, 1, (FETCHED, ""), 20.0 * 300_004.0).await?;
    let calls = std::fs::read_to_string(log)?;
    // After a start, up to three tasks list each folder once, with two calls.
    assert!(calls.contains("getdents64") && calls.matches("sha256/00>").count() <= 6, "{calls}");
    Ok(())
}
