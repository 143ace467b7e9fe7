//! Estimates when the nodes have copied the blobs that they lack, for example after a failure. A report only has the
//! size of each queue, so this compares it with earlier ones.

use parking_lot::Mutex;
use portolan_registry::NodeReport;
use std::collections::{BTreeMap, VecDeque};

/// Number of sizes from which the speed of a node follows. An open page adds one every few seconds.
const SIZES: usize = 60;

/// The size of a queue.
#[derive(Clone, Copy, Debug)]
struct QueueSize {
    /// Uptime of the node in milliseconds.
    up_ms: u64,
    bytes: u64,
}

/// The latest sizes of the queues of all nodes, the newest last.
#[derive(Debug, Default)]
pub(crate) struct CopyQueues(Mutex<BTreeMap<String, VecDeque<QueueSize>>>);

impl CopyQueues {
    /// Adds the queues of a report. Returns the estimated time until they are empty by the names of the nodes, in
    /// milliseconds. Nodes whose queues do not become shorter are missing.
    pub(crate) fn time_left(&self, nodes: &[NodeReport]) -> BTreeMap<String, u64> {
        let mut queues = self.0.lock();
        queues.retain(|name, _| nodes.iter().any(|node| node.name == *name));
        let mut left = BTreeMap::new();
        for node in nodes {
            let Some(load) = &node.load else { continue };
            let sizes = queues.entry(node.name.clone()).or_default();
            add(sizes, QueueSize { up_ms: load.up_ms, bytes: load.queue_bytes });
            left.extend(time_left(sizes).map(|left_ms| (node.name.clone(), left_ms)));
        }
        left
    }
}

fn add(sizes: &mut VecDeque<QueueSize>, size: QueueSize) {
    match sizes.back() {
        // Another page has added this report.
        Some(last) if last.up_ms == size.up_ms => return,
        Some(last) if last.up_ms < size.up_ms && last.bytes >= size.bytes => {}
        // After a restart and with new blobs, the earlier sizes say nothing about the speed.
        _ => sizes.clear(),
    }
    sizes.push_back(size);
    if sizes.len() > SIZES {
        sizes.pop_front();
    }
}

fn time_left(sizes: &VecDeque<QueueSize>) -> Option<u64> {
    let (first, last) = (sizes.front()?, sizes.back()?);
    let product = u128::from(last.up_ms - first.up_ms) * u128::from(last.bytes);
    u64::try_from(product.checked_div(u128::from(first.bytes - last.bytes))?).ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CopyQueues, NodeReport, SIZES};
    use serde_json::{Value, json};

    /// The estimate after a report about the node `eu-1`.
    fn estimate(queues: &CopyQueues, up_ms: u64, queue_bytes: u64) -> Option<u64> {
        let load = json!({"up_ms": up_ms, "requests": 0, "faults": 0, "received_bytes": 0, "sent_bytes": 0, "queue": 2,
            "queue_bytes": queue_bytes, "fetches": 1, "uploads": 0});
        let node = |name: &str, load: Value| {
            json!({"id": 1, "name": name, "region": "eu", "role": "full", "voter": true, "state": "up",
                "version": "0.2.0", "load": load})
        };
        let nodes: [NodeReport; 2] =
            [node("eu-1", load), node("silent", Value::Null)].map(|node| serde_json::from_value(node).unwrap());
        let left = queues.time_left(&nodes);
        assert!(!left.contains_key("silent"));
        left.get("eu-1").copied()
    }

    #[test]
    fn the_end_of_a_queue_follows_from_its_earlier_sizes() {
        let queues = CopyQueues::default();
        for (up_ms, bytes, expected) in [
            (10_000, 900, None),
            (10_000, 900, None),
            (15_000, 900, None),
            (20_000, 600, Some(20_000)),
            (30_000, 300, Some(10_000)),
            // New blobs.
            (35_000, 800, None),
            (40_000, 400, Some(5_000)),
            // A restart.
            (1_000, 300, None),
            (2_000, 0, Some(0)),
        ] {
            assert_eq!(estimate(&queues, up_ms, bytes), expected, "{up_ms} {bytes}");
        }
    }

    #[test]
    fn the_number_of_sizes_is_limited() {
        let queues = CopyQueues::default();
        for at in 1..=2 * SIZES as u64 {
            estimate(&queues, at, 1_000 - at);
        }
        assert_eq!(queues.0.lock()["eu-1"].len(), SIZES);
    }
}
