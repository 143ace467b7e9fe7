//! Waits until the blobs of a push have the copies that the ack policy requires.

use portolan_meta::id::NodeId;
use portolan_meta::limits::REFUSAL_DIGESTS;
use portolan_meta::manifest_tree::ManifestWalk;
use portolan_meta::placement::{AckCapacity, QUICK_OBJECT_BYTES, Topology, ack_policy, counted_copies, durable};
use portolan_meta::query;
use portolan_meta::row::Child;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::{PendingBlob, RegistryError, bucket_name};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateReader;
use portolan_registry_base::tasks::outcome;
use portolan_replication::{DurabilityError, Replication};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Number of manifests and blobs per step of a durability check.
const STEP: usize = 1 << 14;

pub(crate) struct DurabilityCheck {
    node: NodeId,
    reader: Arc<StateReader>,
    replication: Arc<Replication>,
}

impl DurabilityCheck {
    pub(crate) fn new(layers: &LowerLayers, reader: &Arc<StateReader>) -> Self {
        let (node, replication) = (layers.consensus.node(), Arc::clone(&layers.replication));
        Self { node, reader: Arc::clone(reader), replication }
    }

    /// Waits until blobs are as durable as the ack policy of the repository requires.
    pub(crate) async fn wait_durable(
        &self,
        repo: &RepoName,
        pending: &[Digest],
        deadline: Instant,
    ) -> Result<(), RegistryError> {
        match self.replication.wait_durable(repo, pending, deadline).await {
            Ok(()) if Instant::now() < deadline => Ok(()),
            Ok(()) => Err(RegistryError::AckPending(self.pending_blobs(repo, pending)?)),
            Err(DurabilityError::Pending(pending)) => {
                Err(RegistryError::AckPending(self.pending_blobs(repo, &pending)?))
            }
            Err(DurabilityError::Stopped) => Err(RegistryError::Stopping),
            Err(DurabilityError::View(error)) => Err(RegistryError::View(error)),
        }
    }

    /// Waits until all blobs below these children are that durable. Works in steps, because their number has no limit.
    pub(crate) async fn wait_durable_below(
        &self,
        repo: &RepoName,
        children: Vec<Child>,
        deadline: Instant,
    ) -> Result<(), RegistryError> {
        let mut walk = ManifestWalk::new(children);
        loop {
            let (view, name) = (self.reader.local(), repo.clone());
            let step = move || view.read(|view| walk.step(view, &name, STEP).map(|blobs| (walk, blobs)));
            let blobs;
            (walk, blobs) = outcome(tokio::task::spawn_blocking(step)).await??;
            for blobs in blobs.chunks(REFUSAL_DIGESTS) {
                self.wait_durable(repo, blobs, deadline).await?;
            }
            if walk.is_done() {
                return Ok(());
            }
        }
    }

    /// Whether all blobs below these children are that durable if disks count in place of the objects that a slow
    /// bucket still lacks. They count during an outage too, and an object cannot begin before its digest is known.
    pub(crate) async fn lacks_only_objects(
        &self,
        repo: &RepoName,
        children: Vec<Child>,
    ) -> Result<bool, RegistryError> {
        let (state, repo, node) = (self.reader.local(), repo.clone(), self.node);
        let check = move || {
            let topology = state.read(Topology::read)?;
            let (policy, lenient) = (topology.policies().of(&repo), topology.clone().with_late_objects());
            let ack = ack_policy(&topology, &policy, node);
            let is_durable = |view: &dyn View, digest: &Digest| {
                let may_be_late = query::blob(view, digest)?.is_some_and(|row| row.size > QUICK_OBJECT_BYTES);
                durable(view, if may_be_late { &lenient } else { &topology }, digest, &policy.regions, ack)
            };
            let mut walk = ManifestWalk::new(children);
            while !walk.is_done() {
                for digest in state.read(|view| walk.step(view, &repo, STEP))? {
                    if !state.read(|view| is_durable(view, &digest))? {
                        return Ok(false);
                    }
                }
            }
            Ok::<_, ViewError>(true)
        };
        Ok(outcome(tokio::task::spawn_blocking(check)).await??)
    }

    /// The nodes on which the pending blobs of a push are durable, and the copies that the push requires. Omits copies
    /// that the apply does not count: otherwise the message could list enough copies and still refuse the push.
    fn pending_blobs(&self, repo: &RepoName, pending: &[Digest]) -> Result<Vec<PendingBlob>, RegistryError> {
        self.reader.local().read(|view| {
            let topology = Topology::read(view)?;
            let policy = topology.policies().of(repo);
            let needed = ack_policy(&topology, &policy, self.node);
            let shortfall = AckCapacity::of(&topology, &policy).shortfall();
            let describe = |region: &str| {
                let answer = topology.active_bucket(region).and_then(|(_, row)| row.failures.values().next());
                bucket_name(region) + &answer.map(|answer| format!(" ({answer})")).unwrap_or_default()
            };
            pending
                .iter()
                .map(|digest| {
                    let mut durable_in = durable_nodes(view, &topology, digest)?;
                    durable_in.retain(|region, _| policy.regions.places_copies_in(region));
                    let is_awaited = |region: &&str| {
                        policy.regions.places_copies_in(region)
                            && topology.active_bucket(region).is_some()
                            && !durable_in.contains_key(*region)
                    };
                    let awaited_buckets = topology.all_regions().filter(is_awaited).map(describe).collect();
                    Ok(PendingBlob {
                        digest: *digest,
                        durable_in,
                        needed,
                        awaited_buckets,
                        shortfall: shortfall.clone(),
                    })
                })
                .collect()
        })
    }
}

/// Names of the nodes and buckets on which a blob is durable, by region.
fn durable_nodes(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
) -> Result<BTreeMap<String, Vec<String>>, RegistryError> {
    let mut regions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for store in counted_copies(view, topology, digest)? {
        let region = topology.region_of(store).unwrap_or_default();
        let name = topology.owner(store).map_or_else(|| bucket_name(region), |node| node.name.clone());
        regions.entry(region.to_owned()).or_default().push(name);
    }
    for names in regions.values_mut() {
        names.sort();
        names.dedup();
    }
    Ok(regions)
}
