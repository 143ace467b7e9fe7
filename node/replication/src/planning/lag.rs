//! The replication lag between regions, computed from the known missing copies. Pure.

use crate::planning::plan::MissingCopies;
use crate::status::RegionLag;
use portolan_meta::placement::Topology;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the lag for every ordered pair of regions: blobs with a copy in the first and none in the second, although
/// placement requires one there. Pairs without lag are included, so that their metrics return to zero. A region that
/// lacks only a second copy has no lag.
pub(crate) fn lags<'a>(
    missing: impl Iterator<Item = &'a MissingCopies>,
    topology: &Topology,
    now_ms: u64,
) -> Vec<RegionLag> {
    let regions: Vec<&str> = topology.regions().collect();
    let mut pairs: BTreeMap<(&str, &str), RegionLag> = BTreeMap::new();
    for from in &regions {
        for to in regions.iter().filter(|to| *to != from) {
            let none = RegionLag { from: (*from).to_owned(), to: (*to).to_owned(), ..RegionLag::default() };
            pairs.insert((from, to), none);
        }
    }
    for blob in missing {
        let region = |store| topology.region_of(store);
        let holding: BTreeSet<&str> = blob.holders.iter().filter_map(|store| region(*store)).collect();
        let lacking: BTreeSet<&str> = blob.stores.iter().filter_map(|store| region(*store)).collect();
        for to in lacking.difference(&holding) {
            for from in &holding {
                if let Some(lag) = pairs.get_mut(&(*from, *to)) {
                    lag.blobs += 1;
                    lag.bytes += blob.size;
                    lag.age_ms = lag.age_ms.max(now_ms.saturating_sub(blob.at_ms));
                }
            }
        }
    }
    pairs.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::{MissingCopies, RegionLag, Topology, lags};
    use portolan_meta::id::{NodeId, StoreId};
    use portolan_meta::row::{NodeRole, NodeRow, NodeState, StoreRow};

    /// Creates the stores 1.. in these regions.
    fn topology(regions: &[&str]) -> Topology {
        let node = |(id, region): (u64, &&str)| NodeRow {
            id: NodeId(id),
            name: format!("n{id}"),
            region: (*region).to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: String::new(),
            storage_uuid: String::new(),
            incarnation: 1,
            state: NodeState::Up,
            version: String::new(),
        };
        let store = |(id, _)| (StoreId(id), StoreRow::Disk { node: NodeId(id), weight: 1 });
        Topology::new((1..).zip(regions).map(node).collect(), (1..).zip(regions).map(store).collect())
    }

    fn missing(size: u64, at_ms: u64, holders: &[u64], stores: &[u64]) -> MissingCopies {
        let stores_of = |ids: &[u64]| ids.iter().copied().map(StoreId).collect();
        MissingCopies {
            write: None,
            size,
            at_ms,
            holders: stores_of(holders),
            live_copies: holders.len(),
            stores: stores_of(stores),
        }
    }

    fn non_empty(lags: &[RegionLag]) -> Vec<(&str, &str, u64, u64, u64)> {
        let rows = lags.iter().filter(|lag| lag.blobs > 0);
        rows.map(|lag| (lag.from.as_str(), lag.to.as_str(), lag.blobs, lag.bytes, lag.age_ms)).collect()
    }

    #[test]
    fn lag_counts_missing_blobs_and_their_oldest_age_per_region_pair() {
        let topology = topology(&["eu", "us", "ap"]);
        let all = [missing(10, 700, &[1], &[2, 3]), missing(5, 400, &[1, 2], &[3])];
        let lags = lags(all.iter(), &topology, 1_000);
        assert_eq!(lags.len(), 6, "each ordered pair of regions must have a lag");
        assert_eq!(non_empty(&lags), [("eu", "ap", 2, 15, 600), ("eu", "us", 1, 10, 300), ("us", "ap", 1, 5, 600)]);
    }

    #[test]
    fn missing_second_copies_and_blobs_without_holder_are_no_lag() {
        let topology = topology(&["eu", "eu", "us"]);
        let all = [missing(10, 700, &[1, 3], &[2]), missing(10, 700, &[], &[1, 2, 3])];
        assert_eq!(non_empty(&lags(all.iter(), &topology, 1_000)), []);
    }

    #[test]
    fn a_clock_behind_the_commit_gives_an_age_of_zero() {
        let topology = topology(&["eu", "us"]);
        let all = [missing(1, 2_000, &[1], &[2])];
        assert_eq!(non_empty(&lags(all.iter(), &topology, 1_000)), [("eu", "us", 1, 1, 0)]);
    }
}
