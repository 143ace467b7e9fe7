//! The metrics per region. A gauge cannot be removed, so those of a region whose nodes have left return to zero:
//! otherwise an alert about the region would never end.

use crate::planning::inventory::CopyInventory;
use crate::status::{Exposure, RegionExposure, RegionLag, RegionMissing};
use crate::telemetry;
use portolan_meta::placement::Topology;
use std::collections::BTreeSet;

/// All regions that have had metrics.
#[derive(Debug, Default)]
pub(crate) struct RegionGauges {
    known: BTreeSet<String>,
}

/// The values of one update.
#[derive(Debug)]
struct RegionValues {
    missing: Vec<RegionMissing>,
    lags: Vec<RegionLag>,
    exposure: Exposure,
}

impl RegionGauges {
    /// Updates the metrics. This needs a pass over all missing copies.
    pub(crate) fn publish(&mut self, inventory: &CopyInventory, topology: &Topology, now_ms: u64) {
        let (missing, lags) = (inventory.regions(topology), inventory.lags(topology, now_ms));
        let mut values = RegionValues { missing, lags, exposure: inventory.exposure(topology) };
        self.complete(&mut values);
        let region = &inventory.me.region;
        let is_down = topology.buckets().any(|(_, row)| row.region == *region && row.is_down);
        let moving = values.missing.iter().find(|row| row.region == *region && topology.has_bucket(region));
        telemetry::bucket(region, !is_down, moving.map_or(0, |row| row.bytes));
        telemetry::regions(&values.missing);
        telemetry::lags(&values.lags, inventory.incomplete());
        telemetry::exposure(&values.exposure, now_ms);
    }

    /// Adds a zero for each known region without a value.
    fn complete(&mut self, values: &mut RegionValues) {
        self.known.extend(values.exposure.regions.iter().map(|row| row.region.clone()));
        let storing: BTreeSet<String> = values.missing.iter().map(|row| row.region.clone()).collect();
        for region in self.known.difference(&storing) {
            values.missing.push(RegionMissing { region: region.clone(), copies: 0, bytes: 0 });
            for other in self.known.iter().filter(|other| *other != region) {
                for (from, to) in [(region, other), (other, region)] {
                    values.lags.push(RegionLag { from: from.clone(), to: to.clone(), ..RegionLag::default() });
                }
            }
        }
        for rows in [&mut values.exposure.regions, &mut values.exposure.unreachable] {
            let exposed: BTreeSet<String> = rows.iter().map(|row| row.region.clone()).collect();
            let none =
                |region: &String| RegionExposure { region: region.clone(), blobs: 0, bytes: 0, oldest_at_ms: None };
            rows.extend(self.known.difference(&exposed).map(none));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Exposure, RegionExposure, RegionGauges, RegionLag, RegionMissing, RegionValues};

    /// The values of these regions, none of which is zero.
    fn values(regions: &[&str]) -> RegionValues {
        let exposed =
            |region: &&str| RegionExposure { region: (*region).to_owned(), blobs: 1, bytes: 1, oldest_at_ms: Some(1) };
        let missing = |region: &&str| RegionMissing { region: (*region).to_owned(), copies: 1, bytes: 1 };
        let pairs =
            regions.iter().flat_map(|from| regions.iter().filter(move |to| *to != from).map(move |to| (from, to)));
        let lag = |(from, to): (&&str, &&str)| RegionLag {
            from: (*from).to_owned(),
            to: (*to).to_owned(),
            blobs: 1,
            bytes: 1,
            age_ms: 1,
        };
        let exposure = Exposure {
            regions: regions.iter().map(exposed).collect(),
            unreachable: regions.iter().map(exposed).collect(),
            unreachable_blobs: 1,
            unreachable_bytes: 1,
            all_unreachable: true,
            damaged: 0,
            incomplete: false,
        };
        RegionValues { missing: regions.iter().map(missing).collect(), lags: pairs.map(lag).collect(), exposure }
    }

    #[test]
    fn the_metrics_of_a_region_that_has_left_return_to_zero() {
        let mut gauges = RegionGauges::default();
        gauges.complete(&mut values(&["ap", "eu", "us"]));
        let mut now = values(&["eu", "us"]);
        gauges.complete(&mut now);
        let missing: Vec<_> = now.missing.iter().map(|row| (row.region.as_str(), row.copies)).collect();
        assert_eq!(missing, [("eu", 1), ("us", 1), ("ap", 0)]);
        for rows in [&now.exposure.regions, &now.exposure.unreachable] {
            let exposed: Vec<_> = rows.iter().map(|row| (row.region.as_str(), row.blobs)).collect();
            assert_eq!(exposed, [("eu", 1), ("us", 1), ("ap", 0)]);
        }
        let lags: Vec<_> = now.lags.iter().map(|lag| (lag.from.as_str(), lag.to.as_str(), lag.blobs)).collect();
        let expected =
            [("eu", "us", 1), ("us", "eu", 1), ("ap", "eu", 0), ("eu", "ap", 0), ("ap", "us", 0), ("us", "ap", 0)];
        assert_eq!(lags, expected);
    }
}
