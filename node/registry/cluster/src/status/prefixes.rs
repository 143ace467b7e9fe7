//! The prefixes that accept no pushes now, or would not after the loss of a region, and the copies that their pushes
//! wait for. Pure.

use super::warnings::Warning;
use portolan_meta::placement::{AckCapacity, Topology, ack_policy};
use portolan_meta::policy::{Policy, PolicyRow, RepoPrefix};
use portolan_meta::row::{NodeRole, NodeRow, NodeState};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

/// Number of names in a sentence.
const NAMED: usize = 3;

/// The failures that cannot lose the next push to a prefix, through any node.
pub(super) struct PushRedundancy {
    pub(super) prefix: String,
    pub(super) survives_region: bool,
    /// Number of nodes that may be lost.
    pub(super) spare_nodes: usize,
}

/// The empty prefix, and those that decide where pushes are acknowledged, each with its policy.
fn policies(topology: &Topology) -> impl Iterator<Item = (String, Policy)> {
    policies_where(topology, |row| row.regions.is_some() || row.ack.is_some())
}

/// The empty prefix first, then those whose own settings match.
fn policies_where(topology: &Topology, matches: fn(&PolicyRow) -> bool) -> impl Iterator<Item = (String, Policy)> {
    let deciding = topology.policies().iter().filter(|(_, row)| matches(row));
    let prefixes: BTreeSet<RepoPrefix> =
        deciding.map(|(prefix, _)| prefix.clone()).chain([RepoPrefix::default()]).collect();
    prefixes.into_iter().map(|prefix| (prefix.as_str().to_owned(), topology.policies().below(&prefix)))
}

/// `of_nodes` has the warnings about the disks.
pub(super) fn warnings(topology: &Topology, of_nodes: &[Warning]) -> Vec<Warning> {
    let for_small_blobs = LazyCell::new(|| topology.clone().with_writable(|node| is_nearly_full(node, of_nodes)));
    // Without settings, the warnings about the disks say everything, and small pushes may still fit. A cluster without
    // full nodes is being created.
    let needs_no_default = topology.all_regions().next().is_none()
        || topology.nodes().any(|node| node.role == NodeRole::Full && node.state == NodeState::Up);
    let blocked = |(prefix, policy): (String, Policy)| {
        let shortfall = AckCapacity::of(topology, &policy).shortfall()?;
        let is_default = policy.ack.is_none() && policy.regions == Policy::default().regions;
        let small_fit = AckCapacity::of(&for_small_blobs, &policy).is_sufficient();
        (!(is_default && needs_no_default)).then_some(Warning::PushesBlocked { prefix, shortfall, small_fit })
    };
    policies(topology).filter_map(blocked).collect()
}

fn is_nearly_full(row: &NodeRow, warnings: &[Warning]) -> bool {
    warnings.iter().any(|warning| match warning {
        Warning::DiskFull { node, free_bytes: Some(free), reserve_bytes: Some(reserve), .. } => {
            node.name == row.name && free > reserve
        }
        _ => false,
    })
}

/// Returns the prefixes whose pushes work now, by each region without which they would stop.
pub(super) fn by_critical_region(topology: &Topology) -> BTreeMap<String, Vec<String>> {
    let mut regions: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (prefix, policy) in policies(topology) {
        for region in AckCapacity::of(topology, &policy).critical_regions() {
            regions.entry((*region).to_owned()).or_default().push(prefix.clone());
        }
    }
    regions
}

/// Returns the redundancy of the empty prefix, followed by that of each prefix whose settings can change it.
pub(super) fn redundancies(topology: &Topology) -> Vec<PushRedundancy> {
    // The default depends on the region of the node that takes the push, so one node stands for each region.
    let up = topology.nodes().filter(|node| node.state == NodeState::Up);
    let proposers: BTreeMap<&str, _> = up.map(|node| (node.region.as_str(), node.id)).collect();
    let has_bucket = |region: &str| topology.active_bucket(region).is_some_and(|(id, _)| topology.serves(id));

    let redundancy = |(prefix, policy): (String, Policy)| {
        let acks = proposers.values().map(|node| ack_policy(topology, &policy, *node));
        let weakest = acks.min_by_key(|ack| ack.copies);
        let copies = weakest.map_or(0, |ack| (ack.regions as usize).saturating_mul(ack.copies as usize));
        let is_in_buckets = topology.regions().filter(|region| policy.regions.places_copies_in(region)).all(has_bucket);
        PushRedundancy {
            prefix,
            survives_region: weakest.is_some_and(|ack| ack.regions > 1),
            spare_nodes: if is_in_buckets { usize::MAX } else { copies.saturating_sub(1) },
        }
    };
    policies_where(topology, |row| row.regions.is_some() || row.ack.is_some() || row.copies.is_some())
        .map(redundancy)
        .collect()
}

/// Names some prefixes in a sentence.
#[must_use]
pub fn name_prefixes(prefixes: &[impl AsRef<str>]) -> String {
    let names = prefixes.iter().map(AsRef::as_ref).map(|name| if name.is_empty() { "all repositories" } else { name });
    name_some(&names.collect::<Vec<_>>())
}

/// For example `a, b, c and 2 more`.
pub(super) fn name_some(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [first @ .., last] if names.len() <= NAMED => format!("{} and {last}", first.join(", ")),
        _ => format!("{} and {} more", names[..NAMED].join(", "), names.len() - NAMED),
    }
}
