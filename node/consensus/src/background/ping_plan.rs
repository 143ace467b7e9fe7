//! Selects the peers that a node pings, so that pings and connections grow with the cluster and not with its square.
//!
//! All voters ping every node, not only the leader. So a new leader knows how long each node has been silent, and a
//! non-voter gets its reports from the nearest voter.

use portolan_meta::id::NodeId;
use portolan_meta::placement::rendezvous_rank;
use portolan_peer::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The shortest round trip that was ever measured to each region. It only falls, so the selection does not flap.
pub(crate) type RegionDistances = BTreeMap<String, Duration>;

/// Returns nodes of other regions: one of each region, the nearest first, then a second one of each, and so on.
pub(crate) fn remote_peers(
    own: &Member,
    members: &[Member],
    distances: &RegionDistances,
    count: usize,
) -> BTreeSet<NodeId> {
    let mut remote: Vec<&Member> = members.iter().filter(|member| member.region != own.region).collect();
    remote.sort_by_cached_key(|member| rendezvous_rank(&own.name, member.node));
    let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for member in remote {
        let turn = *taken.entry(&member.region).and_modify(|turn| *turn += 1).or_default();
        // Differences below 10 ms are noise.
        let distance = distances.get(&member.region).map_or(u128::MAX, |rtt| rtt.as_millis() / 10);
        ranked.push(((turn, distance), member.node));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(count).map(|(_, node)| node).collect()
}

/// Shortens the round trips of a ping reply, and keeps one for each region first.
pub(crate) fn listed_round_trips(all: BTreeMap<NodeId, Duration>, members: &[Member]) -> BTreeMap<NodeId, Duration> {
    const MAX_LISTED: usize = 64;
    if all.len() <= MAX_LISTED {
        return all;
    }
    let mut regions = BTreeSet::new();
    let (first, rest): (Vec<&Member>, _) = members
        .iter()
        .filter(|member| all.contains_key(&member.node))
        .partition(|member| regions.insert(&member.region));
    first.into_iter().chain(rest).take(MAX_LISTED).map(|member| (member.node, all[&member.node])).collect()
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, BTreeSet, Duration, Member, NodeId, listed_round_trips, remote_peers};

    /// 50 regions on a ring, with 20 nodes each.
    fn members() -> Vec<Member> {
        let member = |id: u64| Member {
            node: NodeId(id),
            name: format!("n{id}"),
            region: (id / 20).to_string(),
            zone: String::new(),
            address: String::new(),
        };
        (0..1_000).map(member).collect()
    }

    #[test]
    fn the_nodes_of_a_region_spread_over_the_nodes_of_the_nearest_regions() {
        let (members, mut pings) = (members(), BTreeMap::<NodeId, u32>::new());
        let distances = (0..50)
            .map(|region: u64| (region.to_string(), Duration::from_millis(10 * region.min(50 - region))))
            .collect();
        for own in &members[..20] {
            let peers = remote_peers(own, &members, &distances, 8);
            assert_eq!(peers.iter().map(|node| node.0 / 20).collect::<Vec<_>>(), [1, 2, 3, 4, 46, 47, 48, 49]);
            peers.into_iter().for_each(|node| *pings.entry(node).or_default() += 1);
        }
        assert!(pings.values().all(|count| *count <= 6), "{pings:?}");
        assert_eq!(remote_peers(&members[19], &members[19..28], &distances, 8).len(), 8, "of nine nodes, all others");
    }

    #[test]
    fn a_reply_has_a_round_trip_to_each_region() {
        let listed = listed_round_trips((0..1_000).map(|id| (NodeId(id), Duration::ZERO)).collect(), &members());
        assert_eq!((listed.len(), listed.keys().map(|node| node.0 / 20).collect::<BTreeSet<_>>().len()), (64, 50));
    }
}
