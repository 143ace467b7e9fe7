//! A node that was stopped for longer than the others keep their log: it returns with a snapshot, even if it is killed
//! again at any time.

use crate::kill_loop::{kills, run_with_kills};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::forget::Forgetting;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, seed, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

const REPO: &str = "chaos/snapshot";
/// Enough for a dozen pushes.
const LOG_BYTES: &str = "16384";
/// Time limit for a push, which may need an election.
const WITHIN: Duration = Duration::from_secs(60);

fn short_logs() -> Vec<(&'static str, String)> {
    vec![("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", LOG_BYTES.to_owned())]
}

/// A cluster with all acknowledged images.
struct TestCluster {
    cluster: Cluster,
    seed: u64,
    acked: Vec<(String, Image)>,
}

impl TestCluster {
    async fn start() -> Result<Self> {
        let cluster = Cluster::start(Options { environment: short_logs(), ..Options::default() }).await?;
        Ok(Self { cluster, seed: seed(), acked: Vec::new() })
    }

    /// Pushes another image to a node, with retries.
    async fn push(&mut self, node: usize) -> Result<()> {
        let number = self.acked.len() as u64;
        let (tag, image) = (format!("t{number}"), Image::seeded(self.seed ^ number, &[2_000]));
        let registry = self.cluster.registry(node);
        let pushed = || async { registry.push(REPO, &tag, &image).await.map_err(|error| error.to_string()) };
        wait::until("a push", WITHIN, pushed).await?;
        self.acked.push((tag, image));
        Ok(())
    }

    /// Pushes to the first of these nodes until all of them have purged their logs up to an index.
    async fn push_until_purged(&mut self, nodes: &[usize], index: u64) -> Result<()> {
        let begin = self.acked.len();
        for &node in nodes {
            while self.metric(node, "portolan_raft_purged_index").await? <= index {
                if self.acked.len() - begin > 2_000 {
                    return Err("no purge".into());
                }
                self.push(nodes[0]).await?;
            }
        }
        Ok(())
    }

    async fn metric(&self, node: usize, name: &str) -> Result<u64> {
        Ok(self.cluster.metrics(node).await?.sum(name) as u64)
    }

    /// Reads every tag, which is linearizable, and compares every byte of its image.
    async fn check(&self, node: usize) -> Result<()> {
        self.cluster.wait_ready(node).await?;
        let registry = self.cluster.registry(node);
        for (tag, image) in &self.acked {
            let name = &self.cluster.nodes()[node].name;
            let pulled = registry.pull_and_compare(REPO, tag, image).await;
            pulled.map_err(|error| format!("{REPO}:{tag} of {} at {name}: {error}", self.acked.len()))?;
        }
        Ok(())
    }

    /// A follower, and the two other nodes with the leader first.
    async fn roles(&self) -> Result<(usize, [usize; 2])> {
        let leader = self.cluster.leader().await?;
        Ok(((leader + 1) % 3, [leader, (leader + 2) % 3]))
    }

    /// Kills a node, and lets the others purge the part of the log that it needs.
    async fn kill_and_purge(&mut self, stopped: usize, others: &[usize]) -> Result<()> {
        let last_index = self.metric(stopped, "portolan_raft_last_log_index").await?;
        self.cluster.kill(stopped).await?;
        // The node may have received further entries after its last metrics.
        self.push(others[0]).await?;
        let last_index = last_index.max(self.metric(others[0], "portolan_raft_last_log_index").await?);
        self.push_until_purged(others, last_index).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_needs_purged_entries_catches_up_with_a_snapshot() -> Result<()> {
    let mut world = TestCluster::start().await?;
    let (stopped, others) = world.roles().await?;
    world.push(stopped).await?;
    world.kill_and_purge(stopped, &others).await?;
    world.cluster.restart(stopped)?;
    world.check(stopped).await?;
    let installed = world.metric(stopped, "portolan_raft_snapshots_installed_total").await?;
    assert!(installed >= 1, "the node returned without a snapshot");
    for _ in 0..2 {
        world.cluster.kill(stopped).await?;
        world.cluster.restart(stopped)?;
        world.check(stopped).await?;
    }
    // The log and the state of the node must match, because it is part of the only majority without the leader.
    world.cluster.kill(others[0]).await?;
    world.push(stopped).await?;
    world.check(stopped).await?;
    world.cluster.restart(others[0])?;
    world.check(others[0]).await?;
    world.cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_recovers_after_kills_during_a_snapshot_installation() -> Result<()> {
    let mut world = TestCluster::start().await?;
    let mut random = StdRng::seed_from_u64(world.seed);
    let mut installed = 0;
    for _ in 0..4 {
        let (stopped, others) = world.roles().await?;
        world.kill_and_purge(stopped, &others).await?;
        for _ in 0..4 {
            world.cluster.restart(stopped)?;
            // The range covers a time before the databases are open, and one after the state was replaced.
            tokio::time::sleep(Duration::from_millis(random.random_range(50..800))).await;
            world.cluster.kill(stopped).await?;
        }
        world.cluster.restart(stopped)?;
        world.check(stopped).await?;
        installed += world.cluster.logs(stopped)?.matches("a snapshot replaced the state").count();
        // The other nodes must be able to replicate from it too.
        world.push(stopped).await?;
    }
    eprintln!("{installed} installs, {} pushes", world.acked.len());
    assert!(installed >= 4, "no snapshots: nothing was tested");
    for node in 0..world.cluster.nodes().len() {
        world.check(node).await?;
    }
    world.cluster.stop().await?;
    Ok(())
}

/// Purges, checkpoints and snapshot installations between power failures: old data must not disappear before its
/// replacement is durable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_pushes_survive_power_failures_between_snapshots() -> Result<()> {
    let environment = vec![
        ("PORTOLAN_CLUSTER_SNAPSHOT_LOG_BYTES", "16384".to_owned()),
        ("PORTOLAN_CLUSTER_HOUSEKEEPING_INTERVAL_MS", "50".to_owned()),
    ];
    let options = Options { forgetting: Some(Forgetting::default()), environment, ..Options::default() };
    let kills = kills().div_ceil(2);
    let mut cluster = run_with_kills(options, seed(), kills).await?;
    let made = (0..cluster.nodes().len()).map(|node| Ok(cluster.logs(node)?.matches("made a snapshot").count()));
    let made = made.sum::<Result<usize>>()?;
    eprintln!("{made} snapshots made");
    assert!(made > kills as usize, "no snapshots: nothing was tested");
    cluster.stop().await?;
    Ok(())
}
