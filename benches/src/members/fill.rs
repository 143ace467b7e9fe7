//! Fills the metadata of a node with many manifests, each with a tag.

use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::{Result, tool, wait};
use std::path::Path;
use std::time::{Duration, Instant};

/// Number of repositories that share the tags.
pub const REPOS: usize = 100;
/// Age of the cluster before the tags are written. By then, the leader has searched all manifests for missing edges,
/// which it does once. And a node that joins loads the state only if the cluster is older than ten seconds.
pub const SETTLED_AFTER: Duration = Duration::from_secs(12);
/// Maximum time to write ten million tags on a slow machine.
const FILLED_WITHIN: Duration = Duration::from_secs(1_800);
/// Maximum duration of the compactions after the manifests were written.
const COMPACTED_WITHIN: Duration = Duration::from_secs(600);
/// Metrics that are not 0 during compactions.
const COMPACTIONS: [&str; 2] = ["portolan_rocksdb_running_compactions", "portolan_rocksdb_compaction_pending"];

/// Restarts the only node of a cluster with this number of manifests, and waits until it is idle. Each repository must
/// have an image. `created`: when the cluster was created.
///
/// # Errors
/// The node fails, or the tags cannot be written.
pub async fn fill_single_node(cluster: &mut Cluster, created: Instant, manifests: usize) -> Result<()> {
    tokio::time::sleep_until((created + SETTLED_AFTER).into()).await;
    cluster.stop().await?;
    write_tags(&cluster.nodes()[0].data, manifests).await?;
    cluster.start_again().await?;
    cluster.wait_writable(0).await?;
    wait::until("the end of all compactions", COMPACTED_WITHIN, async || {
        let metrics = cluster.metrics(0).await.map_err(|error| error.to_string())?;
        let running: f64 = COMPACTIONS.iter().map(|name| metrics.sum(name)).sum();
        if running == 0.0 { Ok(()) } else { Err(format!("{running} are running or pending")) }
    })
    .await
}

/// Writes tags into the data folder of a stopped node, each with its own manifest. Returns the size of the metadata in
/// bytes.
///
/// # Errors
/// The program for that is missing or fails.
pub async fn write_tags(data: &Path, tags: usize) -> Result<u64> {
    let program = std::env::current_exe()?.with_file_name("portolan-tag-writer");
    if !program.is_file() {
        let build = "cargo build --release -p portolan-tag-writer";
        return Err(format!("there is no {}; build it: {build}", program.display()).into());
    }
    let (data, tags) = (data.display().to_string(), tags.to_string());
    let size = tool::run(FILLED_WITHIN, &program.to_string_lossy(), &[data.as_str(), "--tags", tags.as_str()]).await?;
    Ok(size.trim().parse()?)
}
