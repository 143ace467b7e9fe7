//! Verifies the recorded copies of a blob that a client uploads again. The cluster drops the upload in their favour.

use crate::buckets::upkeep::BucketUpkeep;
use crate::serving::serve::BlobReadHandler;
use futures::future::join_all;
use portolan_bucket::ObjectKey;
use portolan_meta::id::StoreId;
use portolan_meta::placement::{Topology, desired_placement};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_peer::Peers;
use portolan_sabotage::Sabotage;
use portolan_store::StoredFile;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tracing::{debug, warn};

/// Time for which an upload waits for a bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which it waits until other nodes have begun to verify their copies.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct DuplicateCheck {
    pub(crate) serve: Arc<BlobReadHandler>,
    pub(crate) upkeep: Arc<BucketUpkeep>,
    pub(crate) peers: Arc<Peers>,
}

impl DuplicateCheck {
    /// See [`crate::Replication::verify_recorded`].
    pub(crate) async fn run(&self, upload: &StoredFile) -> Result<(), ViewError> {
        // Sabotaged: otherwise this check would replace the files that were deleted too early.
        if portolan_sabotage::is(Sabotage::UnlinkUnapplied) {
            return Ok(());
        }
        let (BlobReadHandler { holders, local, buckets, .. }, digest) = (&*self.serve, upload.digest);
        let Some(record) = holders.record(&digest)?.filter(|record| record.size == upload.size) else { return Ok(()) };
        let own = StoreId::from(buckets.me.node);
        if let Some(copy) = record.locations.iter().find(|copy| copy.store == own && copy.file != upload.file) {
            local.drop_if_unusable(digest, copy.file).await;
        }
        for (store, id) in buckets.objects(&record) {
            let key = ObjectKey::blob(digest, id);
            let reason = match timeout(BUCKET_TIMEOUT, self.upkeep.drop_if_unusable(store, key)).await {
                Ok(Ok(true)) => continue,
                Ok(Ok(false)) => "the bucket is unavailable".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("the bucket has not answered within {BUCKET_TIMEOUT:?}"),
            };
            warn!(%digest, reason, "cannot verify the object of a blob that was uploaded again; keeping the upload");
            buckets.suspects.verify_later(store, key);
        }
        let others: Vec<_> = record.locations.iter().map(|copy| copy.store).filter(|store| *store != own).collect();
        if others.is_empty() { Ok(()) } else { self.ask_holders(digest, &others).await }
    }

    /// Has other nodes verify their copies, if neither this node nor its bucket will keep one.
    async fn ask_holders(&self, digest: Digest, stores: &[StoreId]) -> Result<(), ViewError> {
        let buckets = &self.serve.buckets;
        let (state, own) = (buckets.consensus.local(), StoreId::from(buckets.me.node));
        let topology = state.read(Topology::read)?;
        let targets = state.read(|view| desired_placement(view, &topology, &digest))?.targets;
        if targets.iter().any(|store| *store == own || buckets.row(*store).is_some()) {
            return Ok(());
        }
        let serving = stores.iter().filter(|store| topology.serves(**store) && buckets.row(**store).is_none());
        let nodes = serving.filter_map(|store| topology.owner(*store).or_else(|| topology.gateways(*store).next()));
        let calls: Vec<_> = nodes.map(|node| self.peers.accuse(node.id, &digest, PEER_TIMEOUT)).collect();
        for error in join_all(calls).await.into_iter().filter_map(Result::err) {
            debug!(%digest, %error, "cannot ask a node to verify its copy");
        }
        Ok(())
    }
}
