//! The lower layers that the use cases call.

use portolan_consensus::Consensus;
use portolan_peer::Peers;
use portolan_replication::Replication;
use portolan_store::Blobs;
use std::sync::Arc;

/// The lower layers of one node. Each use case takes those that it needs.
#[derive(Clone)]
pub struct LowerLayers {
    /// The metadata.
    pub consensus: Arc<Consensus>,
    /// The blobs on all nodes.
    pub replication: Arc<Replication>,
    /// The disk of this node, for uploads.
    pub blobs: Arc<Blobs>,
    /// The other nodes: forwarded uploads, confirmations of deletes, running transfers.
    pub peers: Arc<Peers>,
}
