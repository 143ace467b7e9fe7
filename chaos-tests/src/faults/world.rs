//! The state that faults act on, and the active faults. [`sides`] determines which nodes reach a majority, `links`
//! combines the active faults of the links, and `controller` applies them.

mod controller;
pub mod links;
pub mod sides;

pub use links::Pair;

use super::arguments::Arguments;
use super::effect::Effect;
use crate::run_bucket::RunBucket;
use controller::LinkController;
use links::Links;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::wan::{LinkChange, Wan, link::Link};
use rand::SeedableRng;
use rand::rngs::StdRng;
use sides::{Place, Sides};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time limit for a report of the leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster under faults. It lives for a whole run, because it has the list of active faults.
pub struct World<'a> {
    pub cluster: &'a mut Cluster,
    /// The emulated network. Without it, link faults are not possible.
    pub wan: Option<&'a Wan>,
    pub bucket: Option<&'a RunBucket>,
    /// Random source for the positions of damaged bits and bytes.
    pub rng: StdRng,
    places: Vec<Place>,
    links: LinkController,
    stopped: BTreeMap<u64, Vec<usize>>,
    damaged: BTreeMap<u64, Vec<usize>>,
    /// Number of the latest fault.
    latest: u64,
    /// Number of voters at the beginning.
    initial_votes: usize,
    /// Whether a fault has changed the members or the voters.
    votes_moved: bool,
}

impl<'a> World<'a> {
    /// Reads the voters from the cluster, and takes the current links as the links without faults.
    ///
    /// # Errors
    /// When no node responds.
    pub async fn new(cluster: &'a mut Cluster, wan: Option<&'a Wan>, seed: u64) -> crate::Result<Self> {
        let places = places(cluster).await?;
        let base = wan.map(base).unwrap_or_default();
        let links = LinkController::new(Links::new(base), wan.map(Wan::link_control));
        let rng = StdRng::seed_from_u64(seed);
        let (stopped, damaged) = (BTreeMap::new(), BTreeMap::new());
        let initial_votes = places.iter().filter(|place| place.voter).count();
        Ok(Self {
            cluster,
            wan,
            bucket: None,
            rng,
            places,
            links,
            stopped,
            damaged,
            latest: 0,
            initial_votes,
            votes_moved: false,
        })
    }

    pub(super) fn bucket(&self) -> crate::Result<&'a RunBucket> {
        Ok(self.bucket.ok_or("no region has a bucket")?)
    }

    /// The nodes, in the order of the cluster.
    #[must_use]
    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// Index of a node by its name.
    ///
    /// # Errors
    /// When the name is unknown.
    pub fn node(&self, name: &str) -> crate::Result<usize> {
        let at = self.places.iter().position(|place| place.name == name);
        Ok(at.ok_or_else(|| format!("unknown node {name:?}"))?)
    }

    /// Index of the node in the arguments of a fault.
    pub(super) fn node_in(&self, arguments: &Arguments) -> crate::Result<usize> {
        self.node(arguments.node().ok_or("missing argument: node")?)
    }

    /// The other nodes that run. Those that an active fault may stop, or separates from the majority, come last.
    #[must_use]
    pub(super) fn others(&self, node: usize) -> Vec<usize> {
        let minority = self.sides().minority;
        let is_affected =
            |other: &usize| minority.contains(other) || self.stopped.values().flatten().any(|stopped| stopped == other);
        let mut others: Vec<usize> = self.cluster.running().into_iter().filter(|other| *other != node).collect();
        others.sort_by_key(is_affected);
        others
    }

    /// Number of voters at the beginning.
    #[must_use]
    pub(super) fn initial_votes(&self) -> usize {
        self.initial_votes
    }

    /// Records the voters after a change, by name.
    pub(super) fn set_voters(&mut self, voters: &[String]) {
        self.votes_moved = true;
        for place in &mut self.places {
            place.voter = voters.contains(&place.name);
        }
    }

    /// Whether writes would stop without this node, because votes have moved since the schedule was planned.
    pub(crate) fn has_decisive_vote(&self, node: usize) -> bool {
        self.votes_moved && self.sides_without(&[node]).stops_writes
    }

    /// The links for which `wanted` returns `true`.
    ///
    /// # Errors
    /// When there is none.
    pub(super) fn pairs(&self, wanted: impl Fn(&str, &str) -> bool, name: &str) -> crate::Result<Vec<Pair>> {
        let pairs: Vec<_> = self.links.now().pairs().filter(|(from, to)| wanted(from, to)).cloned().collect();
        if pairs.is_empty() { Err(format!("there is no link for {name}").into()) } else { Ok(pairs) }
    }

    /// Whether a link starts in the region.
    #[must_use]
    pub(super) fn is_linked(&self, region: &str) -> bool {
        self.links.now().pairs().any(|(from, _)| from == region)
    }

    /// Begins a fault and returns its number.
    pub(crate) fn begin(&mut self) -> u64 {
        self.latest += 1;
        self.latest
    }

    /// Records the stopped and damaged nodes of a fault until [`World::remove_fault`].
    pub(crate) fn record_effect(&mut self, id: u64, effect: &Effect) {
        self.stopped.insert(id, effect.nodes.iter().chain(&effect.isolated).copied().collect());
        self.damaged.insert(id, effect.damaged.clone());
    }

    /// Whether a node runs, and no active fault stops it or damages its files.
    #[must_use]
    pub(super) fn is_intact(&self, node: usize) -> bool {
        let mut affected = self.stopped.values().chain(self.damaged.values()).flatten();
        self.cluster.is_running(node) && !affected.any(|at| *at == node)
    }

    /// Changes links until the end of the latest fault.
    pub(super) fn change_links(&mut self, pairs: Vec<Pair>, change: LinkChange) -> crate::Result<()> {
        self.links.change(|links| links.add(self.latest, pairs, change))
    }

    /// Cuts links during the first half of each period until the end of the latest fault.
    pub(super) fn flap_links(&mut self, pairs: Vec<Pair>, period: Duration) -> crate::Result<()> {
        let change = LinkChange { cut: Some(true), ..LinkChange::default() };
        self.links.change(|links| links.flap(self.latest, pairs, change, period))
    }

    /// Removes everything that a fault has recorded or changed.
    pub(crate) async fn remove_fault(&mut self, id: u64) -> crate::Result<()> {
        self.stopped.remove(&id);
        self.damaged.remove(&id);
        self.links.remove_fault(id).await
    }

    /// The effect of all active faults on the cluster.
    #[must_use]
    pub fn sides(&self) -> Sides {
        self.sides_without(&[])
    }

    /// The same, with further stopped nodes.
    #[must_use]
    pub fn sides_without(&self, nodes: &[usize]) -> Sides {
        let stopped: BTreeSet<usize> = self.stopped.values().flatten().chain(nodes).copied().collect();
        sides::sides(&self.places, &stopped, &self.links.now().cut())
    }
}

/// The currently configured links.
fn base(wan: &Wan) -> BTreeMap<Pair, Link> {
    let of_ms = |ms: f64| Duration::from_secs_f64(ms / 1e3);
    let links = wan.status().links.into_iter().map(|link| {
        let status = Link {
            delay: of_ms(link.delay_ms),
            jitter: of_ms(link.jitter_ms),
            loss: link.loss,
            reorder: link.reorder,
            rate: link.rate,
            queue: link.queue_bytes,
            cut: link.cut,
        };
        ((link.from, link.to), status)
    });
    links.collect()
}

async fn places(cluster: &Cluster) -> crate::Result<Vec<Place>> {
    // The leader responds and knows the voters.
    let leader = cluster.leader().await?;
    let registry = cluster.admin_registry(leader, REPORT_TIMEOUT);
    let status: serde_json::Value = registry.get("/api/v1/cluster").await?.json().await?;
    let rows = status["nodes"].as_array().ok_or("the response has no nodes")?;
    let is_voter = |id: u64| rows.iter().any(|row| row["id"] == id && row["voter"] == true);
    let place = |node: &portolan_test_kit::cluster::Node| Place {
        name: node.name.clone(),
        region: node.region.clone(),
        voter: is_voter(node.id),
    };
    Ok(cluster.nodes().iter().map(place).collect())
}
