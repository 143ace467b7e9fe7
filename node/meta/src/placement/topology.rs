//! The input of placement: nodes, stores and policies.

use super::rendezvous;
use crate::id::{NodeId, RepoId, StoreId};
use crate::level::{LARGE_BLOBS, RELEASED, UNWRITABLE, level};
use crate::membership::{members, unwritable_nodes};
use crate::policies::Policies;
use crate::policy::{Policy, Regions};
use crate::query;
use crate::row::{MemberIntent, NodeRole, NodeRow, NodeState, StoreRow};
use crate::storage::{BucketRow, BucketStage};
use crate::view::{View, ViewError};
use parking_lot::Mutex;
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

/// Weight of a node's disk. All disks have the same weight, because nodes do not report their capacity yet.
pub const DISK_WEIGHT: u32 = 100;

/// Nodes, stores and policies at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    policies: Policies,
    nodes: BTreeMap<NodeId, NodeRow>,
    stores: BTreeMap<StoreId, StoreRow>,
    /// Nodes that an operator drains or removes.
    leaving: BTreeSet<NodeId>,
    /// Full nodes that have reported that they cannot store.
    unwritable: Vec<NodeId>,
    /// States that no leader can commit now; see [`Topology::with_observed`].
    observed: BTreeMap<NodeId, NodeState>,
    /// The committed level, which decides about the rules of placement.
    level: u32,
    /// Stores that may be targets, with their weights, by region.
    candidates: BTreeMap<String, Vec<(StoreId, u32)>>,
    /// Regions with a full node, in lexical order.
    all_regions: Vec<String>,
    cache: TopologyCache,
}

/// Derived values, computed on first use.
#[derive(Debug, Default)]
struct TopologyCache {
    has_outage: OnceLock<bool>,
    /// Effective policies by repository.
    policies: Mutex<HashMap<RepoId, Arc<Policy>>>,
}

/// Maximum number of cached policies.
const CACHED_REPOS: usize = 10_000;

impl Clone for TopologyCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for TopologyCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for TopologyCache {}

impl Topology {
    /// Reads the topology. The state of a node combines what the leader has observed with what an operator has
    /// requested: a node that drains or leaves is [`NodeState::Draining`] while it answers, and [`NodeState::Out`] as
    /// soon as it does not.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub fn read(view: &dyn View) -> Result<Self, ViewError> {
        let members = members(view)?.into_iter();
        let leaving: BTreeSet<NodeId> =
            members.filter(|(_, row)| row.intent != MemberIntent::Member).map(|(id, _)| id).collect();
        let mut nodes = query::nodes(view)?;
        for node in nodes.iter_mut().filter(|node| leaving.contains(&node.id)) {
            node.state = match node.state {
                NodeState::Up | NodeState::Draining => NodeState::Draining,
                NodeState::Down | NodeState::Out => NodeState::Out,
            };
        }
        let (policies, level) = (Policies::read(view)?, level(view)?);
        let unwritable = unwritable_nodes(view)?;
        Ok(Self { policies, leaving, unwritable, level, ..Self::new(nodes, query::stores(view)?) })
    }

    /// Creates a topology without policies.
    #[must_use]
    pub fn new(nodes: Vec<NodeRow>, stores: Vec<(StoreId, StoreRow)>) -> Self {
        let nodes: BTreeMap<NodeId, NodeRow> = nodes.into_iter().map(|node| (node.id, node)).collect();
        let stores: BTreeMap<StoreId, StoreRow> = stores.into_iter().collect();
        let mut candidates: BTreeMap<String, Vec<(StoreId, u32)>> = BTreeMap::new();
        for (&id, store) in &stores {
            let StoreRow::Disk { node, weight } = store else { continue };
            if let Some(node) = nodes.get(node).filter(|node| may_be_target(node)) {
                candidates.entry(node.region.clone()).or_default().push((id, *weight));
            }
        }
        let regions = nodes.values().filter(|node| node.role == NodeRole::Full).map(|node| node.region.clone());
        let all_regions = regions.collect::<BTreeSet<_>>().into_iter().collect();
        Self { nodes, stores, level: RELEASED, candidates, all_regions, ..Self::default() }
    }

    /// Replaces the states of some nodes by those that this node observes while no leader can commit them. They decide
    /// which copies count now, never where copies belong.
    #[must_use]
    pub fn with_observed(self, observed: BTreeMap<NodeId, NodeState>) -> Self {
        Self { observed, ..self }
    }

    /// Assumes that some nodes can store, whatever they have reported.
    #[must_use]
    pub fn with_writable(mut self, is_writable: impl Fn(&NodeRow) -> bool) -> Self {
        self.unwritable.retain(|id| !self.nodes.get(id).is_some_and(&is_writable));
        Self { cache: TopologyCache::default(), ..self }
    }

    /// Lets the disks beside each bucket count for acks, as after an outage, unless a node reports its failure.
    #[must_use]
    pub fn with_late_objects(mut self) -> Self {
        for store in self.stores.values_mut().filter(|_| self.level >= LARGE_BLOBS) {
            if let StoreRow::Bucket(bucket) = store
                && bucket.failures.is_empty()
            {
                bucket.up_since = u64::MAX;
            }
        }
        self
    }

    /// Returns the observed state of a node, or else the committed one.
    pub(super) fn observed_state(&self, node: &NodeRow) -> NodeState {
        self.observed.get(&node.id).copied().unwrap_or(node.state)
    }

    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeRow> {
        self.nodes.get(&id)
    }

    /// Returns all nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values()
    }

    /// Returns the node of a disk.
    #[must_use]
    pub fn owner(&self, store: StoreId) -> Option<&NodeRow> {
        let StoreRow::Disk { node, .. } = self.stores.get(&store)? else { return None };
        self.nodes.get(node)
    }

    #[must_use]
    pub fn bucket(&self, store: StoreId) -> Option<&BucketRow> {
        self.stores.get(&store)?.bucket()
    }

    /// Returns the buckets of all regions, in any stage.
    pub fn buckets(&self) -> impl Iterator<Item = (StoreId, &BucketRow)> {
        self.stores.range(StoreId::of_bucket(0)..).filter_map(|(store, row)| Some((*store, row.bucket()?)))
    }

    /// Returns the bucket that is the target of a region, also while it is down.
    #[must_use]
    pub fn active_bucket(&self, region: &str) -> Option<(StoreId, &BucketRow)> {
        self.buckets().find(|(_, row)| row.region == region && row.stage == BucketStage::Active)
    }

    /// Whether a region has an active or a leaving bucket.
    #[must_use]
    pub fn has_bucket(&self, region: &str) -> bool {
        self.buckets().any(|(_, row)| row.region == region && row.has_objects())
    }

    /// Returns the region of a disk or a bucket.
    #[must_use]
    pub fn region_of(&self, store: StoreId) -> Option<&str> {
        self.bucket(store).map(|row| row.region.as_str()).or_else(|| Some(&self.owner(store)?.region))
    }

    /// Whether the copies in a store can be read now.
    #[must_use]
    pub fn serves(&self, store: StoreId) -> bool {
        match self.bucket(store) {
            Some(row) => row.has_objects() && !row.is_down && self.answering_in(&row.region).next().is_some(),
            None => self.owner(store).is_some_and(|node| can_serve(self.observed_state(node))),
        }
    }

    /// Returns the nodes through which a bucket is used: the full nodes of its region that answer and reach it.
    pub fn gateways(&self, store: StoreId) -> impl Iterator<Item = &NodeRow> {
        let bucket = self.bucket(store).into_iter();
        bucket.flat_map(|row| self.answering_in(&row.region).filter(|node| !row.failures.contains_key(&node.id)))
    }

    /// Selects the gateway that writes or drops the object of a blob, if possible one of the `holders`.
    #[must_use]
    pub fn elect_gateway(&self, digest: &Digest, store: StoreId, holders: &[StoreId]) -> Option<NodeId> {
        let disks: Vec<_> = self.gateways(store).map(|node| (node.id.into(), DISK_WEIGHT)).collect();
        let ranked = rendezvous::best(digest, &disks, disks.len()).into_iter().filter_map(|disk| self.owner(disk));
        ranked.map(|node| node.id).min_by_key(|node| (!holders.contains(&(*node).into()), self.is_leaving(*node)))
    }

    fn answering_in<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a NodeRow> {
        let full = self.nodes().filter(move |node| node.role == NodeRole::Full && node.region == region);
        full.filter(|node| can_serve(self.observed_state(node)))
    }

    /// Whether an operator drains or removes a node.
    #[must_use]
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.leaving.contains(&node)
    }

    /// Returns the full nodes that have reported that they cannot store.
    #[must_use]
    pub fn unwritable(&self) -> &[NodeId] {
        &self.unwritable
    }

    /// Whether a node can take a new copy now.
    #[must_use]
    pub fn can_store(&self, node: &NodeRow) -> bool {
        node.role == NodeRole::Full && node.state == NodeState::Up && !self.unwritable.contains(&node.id)
    }

    /// Whether other disks of its region take the copies that this one lacks.
    pub(super) fn is_skipped(&self, disk: StoreId) -> bool {
        self.level >= UNWRITABLE && self.owner(disk).is_some_and(|node| !self.can_store(node))
    }

    /// Whether the targets of a blob depend on its recorded copies, because a store takes no new ones.
    pub(super) fn has_outage(&self) -> bool {
        *self.cache.has_outage.get_or_init(|| {
            self.buckets().any(|(_, row)| row.is_down)
                || self.candidates.values().flatten().any(|(disk, _)| self.is_skipped(*disk))
        })
    }

    /// Returns the committed level.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    /// Returns the policies by repository prefix.
    #[must_use]
    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Returns the regions with a full node in any state, in lexical order.
    pub fn all_regions(&self) -> impl Iterator<Item = &str> {
        self.all_regions.iter().map(String::as_str)
    }

    /// Same as [`Topology::all_regions`], as a slice.
    pub(super) fn region_names(&self) -> &[String] {
        &self.all_regions
    }

    /// Returns the effective policy of a repository.
    ///
    /// # Errors
    /// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
    pub(super) fn policy_of(&self, view: &dyn View, repo: RepoId) -> Result<Arc<Policy>, ViewError> {
        let cache = || self.cache.policies.lock();
        if let Some(known) = cache().get(&repo) {
            return Ok(Arc::clone(known));
        }
        // Without policies, the name is not needed.
        let name = if self.policies.is_empty() { None } else { query::repo_name(view, repo)? };
        let policy = Arc::new(name.map_or_else(Policy::default, |name| self.policies.of(&name)));
        let mut policies = cache();
        if policies.len() < CACHED_REPOS {
            policies.insert(repo, Arc::clone(&policy));
        }
        Ok(policy)
    }

    /// Whether a policy forbids copies in some regions.
    pub(super) fn has_residency(&self) -> bool {
        self.policies.placements().iter().any(|policy| matches!(policy.regions, Regions::NeverOutside(_)))
    }

    /// Returns the stores of a region that may be targets, with their weights.
    pub(super) fn stores_in(&self, region: &str) -> &[(StoreId, u32)] {
        self.candidates.get(region).map_or(&[], Vec::as_slice)
    }

    /// Selects the node that performs a task for a region, such as the relay of a blob: the highest ranked one that
    /// `healthy` accepts. Independent of policies.
    #[must_use]
    pub fn elect(&self, digest: &Digest, region: &str, healthy: impl Fn(&NodeRow) -> bool) -> Option<NodeId> {
        let stores = self.stores_in(region);
        let preferred = rendezvous::best(digest, stores, stores.len()).into_iter();
        preferred.filter_map(|store| self.owner(store)).find(|node| healthy(node)).map(|node| node.id)
    }

    /// Returns the regions with a possible target, in lexical order.
    pub fn regions(&self) -> impl Iterator<Item = &str> {
        self.candidates.keys().map(String::as_str)
    }

    /// Number of full nodes of a region that are up or down. Nodes that are out or draining do not count.
    #[must_use]
    pub fn full_nodes(&self, region: &str) -> usize {
        self.candidates.get(region).map_or(0, Vec::len)
    }

    /// Number of full nodes of a region that are up and can store, so that a push may wait for them.
    #[must_use]
    pub fn full_nodes_up(&self, region: &str) -> usize {
        let stores = self.candidates.get(region).map_or(&[][..], Vec::as_slice);
        let up = |store: &StoreId| self.owner(*store).is_some_and(|node| self.can_store(node));
        stores.iter().filter(|(store, _)| up(store)).count()
    }

    /// Number of nodes of a region that are up and fetch blobs, which share the bandwidth limits: all except witnesses.
    #[must_use]
    pub fn fetching_nodes_up(&self, region: &str) -> usize {
        let fetches =
            |node: &&NodeRow| node.region == region && node.role != NodeRole::Witness && node.state == NodeState::Up;
        self.nodes().filter(fetches).count()
    }
}

/// Whether a node in this state can serve its copies.
pub(super) fn can_serve(state: NodeState) -> bool {
    matches!(state, NodeState::Up | NodeState::Draining)
}

/// Only full nodes that are up or down. A node that is down keeps its targets, so that a short failure moves no copies.
fn may_be_target(node: &NodeRow) -> bool {
    node.role == NodeRole::Full && matches!(node.state, NodeState::Up | NodeState::Down)
}
