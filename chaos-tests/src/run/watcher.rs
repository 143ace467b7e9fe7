//! Observes the leader, the status and the resource usage of the nodes during a run.

use super::copies;
use crate::history::Micros;
use crate::invariants::{Sample, StatusSample};
use crate::workload::Clock;
use futures::future::join_all;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Node};
use portolan_test_kit::metrics::Metrics;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};

/// Interval between two queries for the leader.
const LEADER_INTERVAL: Duration = Duration::from_millis(250);

/// Number of these intervals between two samples of the processes.
const ROUNDS_PER_SAMPLE: u32 = 40;

/// Shortest time between two statuses of a node in the evidence, in microseconds.
const STATUS_INTERVAL: u64 = 2_000_000;

/// Time limit for the response of a node.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Observations {
    pub(super) leaders: Vec<(Micros, Option<usize>)>,
    /// Number of voters from each time on, as the leader reports it.
    pub(super) voters: Vec<(Micros, usize)>,
    pub(super) samples: Vec<Sample>,
    pub(super) statuses: Vec<StatusSample>,
}

impl Observations {
    fn record_statuses(&mut self, at: Micros, statuses: &[Option<Value>]) {
        if self.statuses.last().is_none_or(|last| last.at.0 + STATUS_INTERVAL <= at.0) {
            let by_node = statuses.iter().enumerate();
            self.statuses.extend(by_node.filter_map(|(node, status)| StatusSample::parse(at, node, status.as_ref()?)));
        }
    }
}

/// The task that observes the nodes until it is stopped.
pub(super) struct Watcher {
    stop: watch::Sender<bool>,
    task: JoinHandle<Observations>,
}

impl Watcher {
    pub(super) fn start(cluster: &Cluster, clock: Clock) -> Self {
        let (stop, stopped) = watch::channel(false);
        let nodes = cluster.nodes().to_vec();
        let clients = (0..nodes.len()).map(|node| cluster.admin_registry(node, TIMEOUT)).collect();
        Self { stop, task: tokio::spawn(observe(nodes, clients, clock, stopped)) }
    }

    pub(super) async fn stop(self) -> crate::Result<Observations> {
        self.stop.send_replace(true);
        Ok(self.task.await?)
    }
}

async fn observe(
    nodes: Vec<Node>,
    clients: Vec<Registry>,
    clock: Clock,
    mut stopped: watch::Receiver<bool>,
) -> Observations {
    let mut observations = Observations::default();
    for round in 0_u32.. {
        let asked = clock.now();
        let statuses = join_all(clients.iter().map(status)).await;
        observations.record_statuses(asked, &statuses);
        let Leadership { leader, voters } = leadership(&nodes, statuses);
        if observations.leaders.last().is_none_or(|(_, last)| *last != leader) {
            observations.leaders.push((clock.now(), leader));
        }
        if let Some(voters) = voters.filter(|voters| observations.voters.last().is_none_or(|last| last.1 != *voters)) {
            observations.voters.push((clock.now(), voters));
        }
        if round % ROUNDS_PER_SAMPLE == 0 {
            let samples = join_all(nodes.iter().enumerate().map(|(at, node)| sample(at, node, clock))).await;
            observations.samples.extend(samples.into_iter().flatten());
        }
        if tokio::time::timeout(LEADER_INTERVAL, stopped.wait_for(|stop| *stop)).await.is_ok() {
            break;
        }
    }
    observations
}

/// `None`: the node does not respond.
async fn status(client: &Registry) -> Option<Value> {
    client.get("/api/v1/cluster").await.ok()?.json().await.ok()
}

/// The leader, as the nodes report it.
#[derive(Default)]
struct Leadership {
    leader: Option<usize>,
    /// Number of voters, from the response of the leader itself.
    voters: Option<usize>,
}

/// The leader in the response with the latest term.
fn leadership(nodes: &[Node], statuses: Vec<Option<Value>>) -> Leadership {
    let with_leader = |status: Value| Some((status["term"].as_u64()?, status["leader"].as_u64()?, status));
    let responses: Vec<(u64, u64, Value)> = statuses.into_iter().flatten().filter_map(with_leader).collect();
    let Some((term, id, status)) = responses.iter().max_by_key(|(term, leader, _)| (*term, *leader)) else {
        return Leadership::default();
    };
    // A new node on the same machine has another id, but the same name.
    let row = status["nodes"].as_array().and_then(|rows| rows.iter().find(|row| row["id"] == *id));
    let own = responses.iter().find(|(other, leader, status)| (other, leader) == (term, id) && status["asked"] == *id);
    Leadership {
        leader: row.and_then(|row| nodes.iter().position(|node| row["name"] == node.name)),
        voters: own.and_then(|(_, _, status)| usize::try_from(status["voters"].as_u64()?).ok()),
    }
}

/// Resource usage of a node now. `None`: the node does not respond.
async fn sample(at: usize, node: &Node, clock: Clock) -> Option<Sample> {
    let metrics = Metrics::of(&node.ops, TIMEOUT).await.ok()?;
    let data = node.data.clone();
    let disk_bytes = spawn_blocking(move || bytes_below(&data, &mut BTreeSet::new())).await.ok()?;
    let data = node.data.clone();
    let files = spawn_blocking(move || copies::files(&data)).await.ok()?;
    Some(Sample {
        at: clock.now(),
        node: at,
        resident_bytes: metrics.sum("process_resident_memory_bytes") as u64,
        disk_bytes,
        open_files: metrics.sum("process_open_fds") as u64,
        cpu_ms: (metrics.sum("process_cpu_seconds_total") * 1_000.0) as u64,
        // A fault may have removed the folder.
        blobs: files.map_or(0, |files| files.len()),
    })
}

/// Total size of the files below a folder. A file with several names counts once; files that disappear meanwhile do not
/// count.
fn bytes_below(folder: &Path, seen: &mut BTreeSet<u64>) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            bytes += bytes_below(&entry.path(), seen);
        } else if metadata.is_file() && (metadata.nlink() == 1 || seen.insert(metadata.ino())) {
            // The file of a full-disk fault does not belong to the node.
            bytes += if entry.file_name() == "ballast" { 0 } else { metadata.len() };
        }
    }
    bytes
}
