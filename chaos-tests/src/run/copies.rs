//! Counts the copies in the blob folders of the nodes, and in the bucket.

use crate::Result;
use crate::run_bucket::RunBucket;
use crate::run_content::{Content, RunContent};
use parking_lot::Mutex;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::data_folder::blob_files;
use portolan_test_kit::wait;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// Number of files of each blob in a data folder, by digest.
pub(super) fn files(data: &Path) -> std::io::Result<BTreeMap<String, usize>> {
    let mut copies: BTreeMap<String, usize> = BTreeMap::new();
    for file in blob_files(data)? {
        *copies.entry(file.digest).or_default() += 1;
    }
    Ok(copies)
}

/// Waits until every region has a copy of each blob. Returns the copies that are still missing after the time limit.
pub(super) async fn missing(
    cluster: &Cluster,
    bucket: Option<&RunBucket>,
    run_content: &RunContent,
    objects: &BTreeSet<(String, String)>,
    settle_timeout: Duration,
) -> Result<Vec<(String, String)>> {
    let is_blob = |digest: &&String| matches!(run_content.get(digest), Some(Content::Blob(_)));
    let blobs: BTreeSet<&String> = objects.iter().map(|(_, digest)| digest).filter(is_blob).collect();
    let last = Mutex::new(Vec::new());
    let _ = wait::until("copies in every region", settle_timeout, async || {
        let mut present: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for node in cluster.nodes() {
            let files = files(&node.data).map_err(|error| error.to_string())?;
            present.entry(&node.region).or_default().extend(files.into_keys());
        }
        if let Some(bucket) = bucket {
            // The disks of its region are caches, which do not count.
            let objects = bucket.digests().await.map_err(|error| error.to_string())?;
            present.insert(&bucket.region, objects.into_iter().collect());
        }
        let missing_in_region = |(region, digests): (&&str, &BTreeSet<String>)| -> Vec<(String, String)> {
            let absent = blobs.iter().filter(|blob| !digests.contains(**blob));
            absent.map(|blob| ((*region).to_owned(), (*blob).clone())).collect()
        };
        let found: Vec<_> = present.iter().flat_map(missing_in_region).collect();
        let count = found.len();
        *last.lock() = found;
        if count == 0 { Ok(()) } else { Err(format!("{count} copies are missing")) }
    })
    .await;
    // The copies that are still missing are the finding.
    Ok(last.into_inner())
}
