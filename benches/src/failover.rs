//! The time from the loss of the leader until writes resume, in each timing profile.

use crate::report::Report;
use crate::scenario::progress;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::{Result, wait};
use std::time::{Duration, Instant};

const REPO: &str = "bench/failover";

/// Time between the starts of two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Time for which the cluster is complete before each loss, so that all connections are established again.
const CALM: Duration = Duration::from_secs(2);

/// Time limit for each step.
const WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
enum Loss {
    /// SIGKILL: the connections of the leader close.
    Killed,
    /// SIGSTOP: they stay open and silent.
    Paused,
}

/// Measures both kinds of loss in each profile, on three nodes without a distance.
pub async fn run(report: &mut Report, profiles: &[String], repetitions: usize) -> Result<()> {
    let bar = progress("failover", profiles.len() * 2 * repetitions);
    for profile in profiles {
        let environment = vec![("PORTOLAN_CLUSTER_PROFILE", profile.clone())];
        let mut cluster = Cluster::start(Options { environment, ..Options::default() }).await?;
        for (loss, name) in [(Loss::Killed, "killed"), (Loss::Paused, "paused")] {
            let mut seconds = Vec::new();
            for _ in 0..repetitions {
                seconds.push(measure(&mut cluster, loss).await?.as_secs_f64());
                bar.inc(1);
            }
            report.add(format!("{profile}: leader {name} until the first acknowledged write"), "s", seconds);
        }
        cluster.stop().await?;
    }
    bar.finish();
    Ok(())
}

async fn measure(cluster: &mut Cluster, loss: Loss) -> Result<Duration> {
    let image = Image::seeded(1, &[1_000]);
    push_everywhere(cluster, &image).await?;
    tokio::time::sleep(CALM).await;
    // The election timers begin with this write, as in a cluster under load.
    push_everywhere(cluster, &image).await?;
    let leader = cluster.leader().await?;
    let other = cluster.registry((leader + 1) % cluster.nodes().len());
    let started = Instant::now();
    match loss {
        Loss::Killed => cluster.kill(leader).await?,
        Loss::Paused => cluster.pause(leader)?,
    }
    let resumed = tokio::time::timeout(WITHIN, write_until_acknowledged(&other, &image)).await;
    resumed.map_err(|_| format!("no write was acknowledged within {WITHIN:?}"))?;
    let took = started.elapsed();
    match loss {
        Loss::Killed => cluster.restart(leader)?,
        Loss::Paused => cluster.resume(leader)?,
    }
    Ok(took)
}

/// Waits until each node has accepted a push of the image under a new tag.
async fn push_everywhere(cluster: &Cluster, image: &Image) -> Result<()> {
    for node in 0..cluster.nodes().len() {
        let registry = cluster.registry(node);
        let push = async || registry.push(REPO, &new_tag(), image).await.map_err(|error| error.to_string());
        wait::until("a push", WITHIN, push).await?;
    }
    Ok(())
}

/// Begins writes at a constant rate, so that the result does not depend on the time limit of a single one.
async fn write_until_acknowledged(registry: &Registry, image: &Image) {
    let write = async || registry.push_manifest(REPO, &new_tag(), image::MANIFEST, &image.manifest).await;
    let mut writes = FuturesUnordered::new();
    let mut ticks = tokio::time::interval(WRITE_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => writes.push(write()),
            Some(written) = writes.next() => if written.is_ok() {
                return;
            },
        }
    }
}

fn new_tag() -> String {
    format!("v{}", rand::random::<u64>())
}
