//! P10: the memory of the nodes stays constant during a push and pulls of a blob of 2 GiB.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::large_blob::{LargeBlob, PullOutcome};
use portolan_test_kit::{Result, process, wait};
use std::time::Duration;

const SIZE_MIB: u64 = 2048;
/// A tenth of the blob. An idle node has about 65 MiB. Up to 64 MiB are in the windows of a far node that fetches the
/// blob for itself and for a client at the same time, and the arenas of glibc keep some freed memory.
const LIMIT_MIB: f64 = 200.0;
const REPO: &str = "flat/memory";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stays_bounded_during_a_push_and_pulls_of_2_gib() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let blob = LargeBlob::new(1, SIZE_MIB);
    blob.push(&cluster.nodes()[0], REPO).await?;
    // The far region streams the blob before or during its replication.
    assert_eq!(blob.pull(&cluster.nodes()[2], REPO, async |_| {}).await?, PullOutcome::Complete);
    assert_eq!(blob.pull(&cluster.nodes()[0], REPO, async |_| {}).await?, PullOutcome::Complete);
    // The last pull has read the file of the first node.
    for node in &cluster.nodes()[1..] {
        wait::until(&format!("a copy at {}", node.name), Duration::from_secs(180), async || blob.check_file(node))
            .await?;
    }
    for node in cluster.nodes() {
        let peak = process::peak_mib(node.pid)?;
        eprintln!("{}: peak {peak:.0} MiB", node.name);
        assert!(peak < LIMIT_MIB, "{} peaked at {peak:.0} MiB", node.name);
    }
    cluster.stop().await?;
    Ok(())
}
