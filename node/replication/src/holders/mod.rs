//! Finds the nodes with a blob, in the order in which they should be tried, from the state and the measurements of this
//! node.
//!
//! - `balance`: orders the nodes by distance and load.
//! - `reads`: measures the load and the latency of the reads from each node.

mod balance;
pub(crate) mod reads;

use crate::config::ReplicationConfig;
use crate::locality::NodeLocality;
use crate::planning::plan::MissingCopies;
use crate::telemetry;
use balance::{Proximity, SourceScore};
use portolan_consensus::{Consensus, NodeProgress};
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::placement::{self, Topology};
use portolan_meta::query;
use portolan_meta::row::{BlobState, Location, NodeRole, NodeRow, NodeState};
use portolan_meta::storage::BucketRow;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_peer::{PeerHealth, Peers};
use reads::{ActiveRead, PeerReads};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

/// Interval between updates of the metrics per peer.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which the pings of a source are checked, and the interval of further checks.
const STALL_CHECK: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(100));

/// A node that may be asked for a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceCandidate {
    /// Id of the node.
    pub(crate) node: NodeId,
    /// Whether the node may fetch the blob for this one. Only the relay of the region is asked to do so.
    pub(crate) relay: bool,
    /// The object to read, if the source is a bucket of this region. Then `node` is this node.
    pub(crate) object: Option<(StoreId, FileId)>,
}

/// The record of a Live blob at one moment. A pull reads it once and passes it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobRecord {
    /// Length in bytes.
    pub size: u64,
    /// Generation of the blob. Locations of other generations do not count.
    pub generation: u64,
    /// Recorded copies, of any generation.
    pub locations: Vec<Location>,
}

impl BlobRecord {
    /// Reads the record; `None` if no Live blob has the digest.
    fn read(view: &dyn View, digest: &Digest) -> Result<Option<Self>, ViewError> {
        let Some(blob) = query::blob(view, digest)?.filter(|blob| blob.state == BlobState::Live) else {
            return Ok(None);
        };
        let locations = query::locations(view, digest)?;
        Ok(Some(Self { size: blob.size, generation: blob.generation, locations }))
    }

    fn copies_in(&self, store: StoreId) -> LocalCopies {
        let own = self.locations.iter().filter(|copy| copy.store == store && copy.generation == self.generation);
        LocalCopies { size: self.size, own: own.map(|copy| copy.file).collect() }
    }
}

/// The state of a blob at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlobAvailability {
    /// Length in bytes.
    pub(crate) size: u64,
    /// Generation of the blob, to commit the location of a new copy.
    pub(crate) generation: u64,
    /// Whether any copy is recorded.
    pub(crate) recorded: bool,
    /// Nodes to ask, in this order. All other nodes follow the recorded holders, because one of them may have a copy
    /// without a committed location.
    pub(crate) candidates: Vec<SourceCandidate>,
    /// Whether this node may store a copy, or cache one if it is an edge node: residency permits it, and the node
    /// neither drains nor leaves the cluster.
    pub(crate) can_store: bool,
    /// Whether this node is the relay of its region for the blob, or an edge node in a region without one.
    pub(crate) is_relay: bool,
}

impl BlobAvailability {
    /// Whether a bucket of this region has the blob, and this node may read it.
    pub(crate) fn has_object(&self) -> bool {
        self.candidates.iter().any(|candidate| candidate.object.is_some())
    }
}

/// The local copies of a blob at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LocalCopies {
    /// Length of the blob in bytes.
    pub(crate) size: u64,
    /// The recorded files of the blob on this node.
    pub(crate) own: Vec<FileId>,
}

/// Finds holders, and keeps statistics of the reads from them.
pub(crate) struct Holders {
    me: NodeLocality,
    consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    reads: Arc<PeerReads>,
}

impl Holders {
    pub(crate) fn new(
        config: &ReplicationConfig,
        me: NodeLocality,
        consensus: Arc<Consensus>,
        peers: Arc<Peers>,
    ) -> Self {
        let reads = PeerReads::new(config, Arc::clone(peers.health()));
        Self { me, consensus, peers, reads }
    }

    /// Returns the recorded copies of a blob on this node; `None` if no Live blob has the digest. This is sufficient
    /// for most pulls. It costs two reads of the state, and considers no other nodes.
    pub(crate) fn local_copies(&self, digest: &Digest) -> Result<Option<LocalCopies>, ViewError> {
        self.consensus.local().read(|view| local_copies(view, digest, StoreId::from(self.me.node)))
    }

    /// Returns the record of a blob; `None` if no Live blob has the digest.
    pub(crate) fn record(&self, digest: &Digest) -> Result<Option<BlobRecord>, ViewError> {
        self.consensus.local().read(|view| BlobRecord::read(view, digest))
    }

    /// Like [`Self::local_copies`] for a record that was read before.
    pub(crate) fn local_copies_of(&self, record: &BlobRecord) -> LocalCopies {
        record.copies_in(StoreId::from(self.me.node))
    }

    /// Like [`Self::of`] for a record that was read before.
    pub(crate) fn of_record(&self, digest: &Digest, record: BlobRecord) -> Result<BlobAvailability, ViewError> {
        self.consensus.local().read(|view| {
            let score = |node: &NodeRow| self.score(node);
            available(view, &Topology::read(view)?, (digest, record), &self.me, &[], &score)
        })
    }

    /// Returns the state of a blob; `None` if no Live blob has the digest.
    pub(crate) fn of(&self, digest: &Digest) -> Result<Option<BlobAvailability>, ViewError> {
        self.of_without(digest, &[])
    }

    /// Like [`Self::of`], for a reader that some relays have failed: another node becomes its relay.
    pub(crate) fn of_without(&self, digest: &Digest, failed: &[NodeId]) -> Result<Option<BlobAvailability>, ViewError> {
        self.consensus.local().read(|view| {
            let score = |node: &NodeRow| self.score(node);
            known(view, &Topology::read(view)?, digest, &self.me, failed, &score)
        })
    }

    /// Like [`Self::of`] for many blobs, with a single read of the topology.
    pub(crate) fn of_many(&self, digests: &[Digest]) -> Result<Vec<Option<BlobAvailability>>, ViewError> {
        self.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let score = |node: &NodeRow| self.score(node);
            digests.iter().map(|digest| known(view, &topology, digest, &self.me, &[], &score)).collect()
        })
    }

    /// Whether placement requires a copy on this node, or an object from it, that does not exist.
    pub(crate) fn lacks(&self, digest: &Digest) -> Result<bool, ViewError> {
        Ok(self.missing(digest)?.is_some())
    }

    pub(crate) fn is_me(&self, node: NodeId) -> bool {
        node == self.me.node
    }

    /// Returns the missing copies of a blob if this node has to make one of them.
    pub(crate) fn missing(&self, digest: &Digest) -> Result<Option<MissingCopies>, ViewError> {
        let own = StoreId::from(self.me.node);
        self.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let status = placement::placement_status(view, &topology, digest)?;
            let missing = status.and_then(|status| MissingCopies::of(&status, self.me.node));
            Ok(missing.filter(|missing| missing.write.is_some() || missing.stores.contains(&own)))
        })
    }

    /// Registers a read from a candidate. The caller reports its progress to the returned value, and drops that at the
    /// end.
    pub(crate) fn begin(&self, candidate: SourceCandidate) -> ActiveRead {
        self.reads.begin(candidate.node, !candidate.relay)
    }

    /// Waits for a while, and then until the node does not answer pings either. For a source without progress.
    pub(crate) async fn wait_silent(&self, node: NodeId) {
        let (first, then) = STALL_CHECK;
        sleep(first).await;
        while !self.peers.health().is_silent(node) {
            sleep(then).await;
        }
    }

    /// Returns all nodes that store blobs, in the order in which a reader in a region would try them. The distances are
    /// those reported by the nodes of that region, and the health is that seen by this node.
    pub(crate) fn order(&self, region: &str) -> Result<Vec<NodeId>, ViewError> {
        let rows = self.consensus.local().read(query::nodes)?;
        let progress = self.consensus.status().nodes;
        let mut scores: Vec<SourceScore> = rows
            .iter()
            .filter(|row| row.role == NodeRole::Full)
            .map(|row| SourceScore {
                node: row.id,
                last: !is_up(row),
                unhealthy: self.peers.health().of(row.id) != PeerHealth::Healthy,
                tier: if row.region == region { Proximity::Region } else { Proximity::Elsewhere },
                latency: balance::latency(0.0, nearest(region, row.id, &rows, &progress)),
                in_flight: 0,
            })
            .collect();
        balance::order(&mut scores, |_| 0);
        Ok(scores.iter().map(|score| score.node).collect())
    }

    /// Updates the metrics of the other nodes until the node stops.
    pub(crate) async fn publish_metrics(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = interval(METRICS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            for member in self.peers.members() {
                let (_, latency) = self.reads.load(member.node);
                let latency = latency.max(self.rtt(member.node).unwrap_or_default().as_secs_f64());
                let health = self.peers.health();
                let is_ejected = matches!(health.of(member.node), PeerHealth::Ejected { .. });
                telemetry::peer(member.node, health.phi(member.node), is_ejected, latency);
            }
        }
    }

    fn rtt(&self, node: NodeId) -> Option<Duration> {
        self.peers.health().contact(node).and_then(|contact| contact.rtt)
    }

    /// Collects the measurements that decide about the position of a node.
    fn score(&self, node: &NodeRow) -> SourceScore {
        let tier = match () {
            () if node.region == self.me.region && node.zone == self.me.zone => Proximity::Zone,
            () if node.region == self.me.region => Proximity::Region,
            () => Proximity::Elsewhere,
        };
        let (in_flight, reads) = self.reads.load(node.id);
        let unhealthy = node.id != self.me.node && self.peers.health().of(node.id) != PeerHealth::Healthy;
        let latency = balance::latency(reads, self.rtt(node.id));
        SourceScore { node: node.id, last: false, unhealthy, tier, latency, in_flight }
    }

    /// Whether another node is in the region of this one.
    pub(crate) fn is_neighbour(&self, node: NodeId) -> bool {
        self.consensus.neighbours().contains(&node)
    }
}

/// Returns the shortest round trip to a node that any node of a region reported; zero if the node is in the region
/// itself.
fn nearest(
    region: &str,
    node: NodeId,
    rows: &[NodeRow],
    progress: &BTreeMap<NodeId, NodeProgress>,
) -> Option<Duration> {
    let members = rows.iter().filter(|row| row.region == region);
    let trips = members.filter_map(|row| match progress.get(&row.id) {
        _ if row.id == node => Some(Duration::ZERO),
        reported => reported?.round_trips.get(&node).copied(),
    });
    trips.min()
}

/// Whether the cluster has committed the node as up. This node may see it differently
/// ([`portolan_peer::FailureDetector`]).
fn is_up(node: &NodeRow) -> bool {
    matches!(node.state, NodeState::Up | NodeState::Draining)
}

/// See [`Holders::local_copies`]. Pure.
fn local_copies(view: &dyn View, digest: &Digest, own: StoreId) -> Result<Option<LocalCopies>, ViewError> {
    Ok(BlobRecord::read(view, digest)?.map(|record| record.copies_in(own)))
}

/// See [`Holders::of`]. Pure except for `score`, which provides measurements, and random choices between comparable
/// nodes.
fn known(
    view: &dyn View,
    topology: &Topology,
    digest: &Digest,
    me: &NodeLocality,
    failed: &[NodeId],
    score: &dyn Fn(&NodeRow) -> SourceScore,
) -> Result<Option<BlobAvailability>, ViewError> {
    let record = BlobRecord::read(view, digest)?;
    record.map(|record| available(view, topology, (digest, record), me, failed, score)).transpose()
}

/// Like [`known`] for a record that was read before.
fn available(
    view: &dyn View,
    topology: &Topology,
    (digest, blob): (&Digest, BlobRecord),
    me: &NodeLocality,
    failed: &[NodeId],
    score: &dyn Fn(&NodeRow) -> SourceScore,
) -> Result<BlobAvailability, ViewError> {
    let mut locations = blob.locations;
    locations.retain(|location| location.generation == blob.generation);
    let (me, my_region) = (me.node, me.region.as_str());
    let holds = |node: &NodeRow| locations.iter().any(|location| location.store == StoreId::from(node.id));
    // A node that was full before has its copies until all targets have theirs.
    let others = || topology.nodes().filter(|node| node.id != me && (node.role == NodeRole::Full || holds(node)));
    let is_healthy = |node: &NodeRow| is_up(node) && (node.id == me || !score(node).unhealthy);
    let objects: Vec<_> = locations.iter().filter_map(|copy| Some((copy, topology.bucket(copy.store)?))).collect();
    let (near, far): (Vec<_>, Vec<_>) = objects.into_iter().partition(|(_, row)| row.region == my_region);
    // For the bucket of another region, its relay answers, which most likely has the blob in its cache.
    let gateway = |row: &BucketRow| {
        topology.elect(digest, &row.region, |node| is_healthy(node) && !row.failures.contains_key(&node.id))
    };
    let gateways: Vec<NodeId> = far.iter().filter_map(|(_, row)| gateway(row)).collect();
    let serves =
        |node: &NodeRow| holds(node) || gateways.contains(&node.id) || (!near.is_empty() && node.region == my_region);
    let mut scores: Vec<SourceScore> =
        others().map(|node| SourceScore { last: !(serves(node) && is_up(node)), ..score(node) }).collect();
    balance::order(&mut scores, |below| rand::random_range(0..below));
    let mut candidates: Vec<SourceCandidate> =
        scores.iter().map(|score| SourceCandidate { node: score.node, relay: false, object: None }).collect();
    let role = topology.node(me).map(|node| node.role);
    let is_near_disk = |node: &NodeRow| node.id != me && node.region == my_region && holds(node) && is_healthy(node);
    if role == Some(NodeRole::Full) && !near.is_empty() {
        let object =
            |copy: &Location| SourceCandidate { node: me, relay: false, object: Some((copy.store, copy.file)) };
        candidates.extend(near.iter().map(|(copy, _)| object(copy)));
        // The disks of the region, then its bucket, then the caches of the region and other regions.
        candidates.sort_by_key(|found| (!topology.node(found.node).is_some_and(is_near_disk), found.object.is_none()));
    }

    let held_in_region = others().any(is_near_disk);
    let may_store = placement::may_store(view, topology, digest, my_region)?;
    let mut is_relay = false;
    if !held_in_region && !locations.is_empty() && may_store {
        // One node of the region crosses the WAN as the relay, and the others read through it. If it becomes unhealthy,
        // the next best one takes over.
        let is_fit = |node: &NodeRow| is_healthy(node) && !failed.contains(&node.id) && topology.can_store(node);
        let reaches = |node: &NodeRow| near.iter().all(|(_, row)| !row.failures.contains_key(&node.id));
        let elected = topology.elect(digest, my_region, |node| is_fit(node) && reaches(node));
        let elected = elected.or_else(|| topology.elect(digest, my_region, is_fit));
        is_relay = elected == Some(me) || (elected.is_none() && role == Some(NodeRole::Edge));
        if let Some(node) = elected.filter(|node| *node != me) {
            candidates.insert(0, SourceCandidate { node, relay: true, object: None });
        }
    }
    Ok(BlobAvailability {
        size: blob.size,
        generation: blob.generation,
        recorded: !locations.is_empty(),
        candidates,
        // A new copy would delay the end of a drain.
        can_store: !topology.is_leaving(me)
            && match role {
                Some(NodeRole::Full) => may_store,
                Some(NodeRole::Edge) => placement::may_cache(view, topology, digest, my_region)?,
                Some(NodeRole::Witness) | None => false,
            },
        is_relay,
    })
}

#[cfg(test)]
mod tests;
