//! Files of collected blobs that nodes have not deleted yet.

use super::scan::PAGE;
use crate::gc::PendingFiles;
use portolan_consensus::{Consensus, ConsensusStatus, StateView};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::storage::BucketStage;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_registry_base::error::{RegistryError, bucket_name};
use portolan_registry_base::tasks::outcome;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

/// Minimum pause between two checks for remaining files.
const POLL: Duration = Duration::from_millis(250);
/// Minimum ratio of this pause to the duration of a check, which reads the rows of all remaining files.
const PAUSE_PER_CHECK: u32 = 10;

/// The nodes that answer this one, including itself.
pub(super) fn answering_nodes(status: &ConsensusStatus) -> BTreeSet<NodeId> {
    let others = status.nodes.iter().filter(|(_, progress)| progress.answers).map(|(node, _)| *node);
    others.chain([status.node]).collect()
}

/// Waits until the nodes that answer have deleted the files of all collected blobs, or until the deadline. Returns the
/// nodes that still have some.
pub(super) async fn wait_for_deletion(
    consensus: &Consensus,
    deadline: Instant,
) -> Result<Vec<PendingFiles>, RegistryError> {
    loop {
        let (state, answering) = (consensus.local(), answering_nodes(&consensus.status()));
        let began = Instant::now();
        let pending = outcome(spawn_blocking(move || pending_files(&state, &answering, |_| true))).await??;
        let now = Instant::now();
        if now >= deadline || !pending.iter().any(|node| node.answers) {
            return Ok(pending);
        }
        let pause = POLL.max(now.duration_since(began).saturating_mul(PAUSE_PER_CHECK));
        sleep_until(deadline.min(now + pause)).await;
    }
}

/// The buckets that may have objects, each with its name and whether a node reaches it.
pub(super) fn buckets(topology: &Topology, answering: &BTreeSet<NodeId>) -> Vec<(StoreId, String, bool)> {
    let answers = |store| topology.gateways(store).any(|node| answering.contains(&node.id));
    let used = topology.buckets().filter(|(_, row)| row.stage != BucketStage::Abandoned);
    used.map(|(store, row)| (store, bucket_name(&row.region), answers(store))).collect()
}

/// Counts the files of the blobs that `counts` accepts, for each store that has some. Blocks on disk reads.
pub(super) fn pending_files(
    state: &StateView,
    answering: &BTreeSet<NodeId>,
    counts: impl Fn(&Digest) -> bool,
) -> Result<Vec<PendingFiles>, ViewError> {
    let mut found = Vec::new();
    let topology = state.read(Topology::read)?;
    let disks = topology.nodes().map(|node| (node.id.into(), node.name.clone(), answering.contains(&node.id)));
    for (store, node, answers) in disks.chain(buckets(&topology, answering)) {
        let (mut pending, mut after) = (PendingFiles { node, files: 0, bytes: 0, answers, error: None }, None);
        loop {
            let page = state.read(|view| query::reclaims(view, store, after, PAGE))?;
            // The node logs its damaged rows.
            for row in page.iter().filter_map(|(_, row)| row.as_ref().ok()) {
                // Files without a size are surplus copies of blobs that still exist.
                if row.size > 0 && counts(&row.digest) {
                    pending.files += 1;
                    pending.bytes += row.size;
                }
            }
            if page.len() < PAGE {
                break;
            }
            after = page.last().map(|(file, _)| *file);
        }
        if pending.files > 0 {
            found.push(pending);
        }
    }
    Ok(found)
}
