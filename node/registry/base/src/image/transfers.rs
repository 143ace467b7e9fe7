//! Running transfers of an image. The nodes of each region that lacks copies report the blobs that they fetch.

use super::durability::ImageState;
use crate::layers::LowerLayers;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeRow, NodeState};
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time limit for a node to report its transfers. The report omits slower nodes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of blobs per region in the question: one call between nodes carries no more.
const MAX_BLOBS: usize = 1_024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RegionTransfers {
    /// Received bytes of incomplete copies.
    pub(crate) received_bytes: u64,
    pub(crate) bytes_per_second: u64,
    pub(crate) sources: BTreeSet<String>,
}

struct RunningTransfer {
    region: String,
    received: u64,
    bytes_per_second: u64,
    from: Option<NodeId>,
}

/// Asks the nodes for their running transfers.
pub(crate) struct TransferQuery(LowerLayers);

impl TransferQuery {
    pub(crate) const fn new(layers: LowerLayers) -> Self {
        Self(layers)
    }

    /// The running transfers of an image into each region that lacks copies. Asks all nodes concurrently, and omits
    /// those that do not answer.
    pub(crate) async fn by_region(&self, state: &ImageState) -> BTreeMap<String, RegionTransfers> {
        let lacking: BTreeMap<&str, Vec<Digest>> = state
            .regions
            .iter()
            .filter(|region| region.missing_bytes > 0)
            .map(|region| (region.name.as_str(), state.lacked_in(region, MAX_BLOBS)))
            .collect();
        if lacking.is_empty() {
            return BTreeMap::new();
        }
        let nodes = self.0.consensus.local().read(query::nodes).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the list of nodes");
            Vec::new()
        });
        let may_fetch = |node: &&NodeRow| node.role == NodeRole::Full && node.state != NodeState::Out;
        let mut reports: FuturesUnordered<_> = nodes
            .iter()
            .filter(may_fetch)
            .filter_map(|node| Some((node, lacking.get(node.region.as_str())?)))
            .map(|(node, digests)| self.running_transfers(node, digests))
            .collect();
        let mut arriving: BTreeMap<String, RegionTransfers> = BTreeMap::new();
        while let Some(transfers) = reports.next().await {
            for transfer in transfers {
                let region = arriving.entry(transfer.region).or_default();
                region.received_bytes += transfer.received;
                region.bytes_per_second += transfer.bytes_per_second;
                let name = |id: NodeId| nodes.iter().find(|node| node.id == id).map(|node| node.name.clone());
                region.sources.extend(transfer.from.and_then(name));
            }
        }
        arriving
    }

    async fn running_transfers(&self, node: &NodeRow, digests: &[Digest]) -> Vec<RunningTransfer> {
        let region = || node.region.clone();
        if node.id == self.0.consensus.node() {
            let transfers = self.0.replication.transfers(digests).into_iter();
            return transfers
                .map(|transfer| RunningTransfer {
                    region: region(),
                    received: transfer.received,
                    bytes_per_second: transfer.bytes_per_second,
                    from: transfer.from,
                })
                .collect();
        }
        match self.0.peers.transfers(node.id, digests.to_vec(), REPORT_TIMEOUT).await {
            Ok(transfers) => transfers
                .into_iter()
                .map(|transfer| RunningTransfer {
                    region: region(),
                    received: transfer.received,
                    bytes_per_second: transfer.bytes_per_second,
                    from: transfer.from,
                })
                .collect(),
            Err(error) => {
                tracing::debug!(node = %node.id, %error, "a node did not report its transfers");
                Vec::new()
            }
        }
    }
}
