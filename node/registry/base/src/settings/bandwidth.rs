//! Bandwidth limits in requests and responses, and their validation.

use crate::error::{MAX_BYTES_PER_SECOND, PolicyError};
use crate::open_enum::OpenEnum;
use portolan_meta::limits::BANDWIDTH_LIMITS;
use portolan_meta::placement::Topology;
use portolan_meta::row::{BandwidthLimit, BandwidthRow, TrafficClass};
use portolan_oci::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// All bandwidth limits, in the order of evaluation. The first match applies. Without a match, the bandwidth is
/// unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(
    rename = "Bandwidth",
    extend("example" = { "limits": [{ "class": "repair", "bytes_per_second": 20000000 }] })
)]
pub struct BandwidthSettings {
    /// The limits.
    #[schemars(length(max = BANDWIDTH_LIMITS))]
    pub limits: Vec<BandwidthSetting>,
}

/// Bandwidth limit for one class of traffic from one region to another. Traffic within a region is limited only if both
/// `from` and `to` name that region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RateLimit")]
pub struct BandwidthSetting {
    /// Sending region. Absent or `null`: any other region.
    #[serde(default)]
    pub from: Option<String>,
    /// Receiving region. Absent or `null`: any other region.
    #[serde(default)]
    pub to: Option<String>,
    /// Class of traffic. `pull`: pulls of clients. `ack`: copies that a push or another request waits for. `repair`:
    /// all other copies. Absent or `null`: a separate limit for each class.
    #[serde(default)]
    #[schemars(with = "Option<OpenEnum<TrafficClass>>")]
    pub class: Option<TrafficClass>,
    /// Total for all nodes of the receiving region.
    #[schemars(range(min = 1, max = MAX_BYTES_PER_SECOND))]
    pub bytes_per_second: u64,
}

impl BandwidthSettings {
    /// Identifies these limits in the condition of a change.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::sha256_of(&portolan_meta::codec::encode(self))
    }

    /// Validates the limits against the regions of the cluster.
    pub(crate) fn validate(&self, topology: &Topology) -> Result<(), PolicyError> {
        let (count, limit) = (self.limits.len(), BANDWIDTH_LIMITS);
        if count > limit {
            return Err(PolicyError::Limits { count, limit });
        }
        // Also regions without full nodes, because edge nodes fetch blobs too.
        let known: BTreeSet<&str> = topology.nodes().map(|node| node.region.as_str()).collect();
        for limit in &self.limits {
            let bytes_per_second = limit.bytes_per_second;
            if !(1..=MAX_BYTES_PER_SECOND).contains(&bytes_per_second) {
                return Err(PolicyError::Rate { bytes_per_second });
            }
            for (setting, region) in [("from", &limit.from), ("to", &limit.to)] {
                if let Some(region) = region.as_ref().filter(|region| !known.contains(region.as_str())) {
                    let known = known.into_iter().map(str::to_owned).collect();
                    return Err(PolicyError::UnknownRegion { setting, region: region.clone(), known });
                }
            }
        }
        Ok(())
    }
}

impl From<BandwidthRow> for BandwidthSettings {
    fn from(row: BandwidthRow) -> Self {
        let limit = |BandwidthLimit { from, to, class, bytes_per_second }| BandwidthSetting {
            from,
            to,
            class,
            bytes_per_second,
        };
        Self { limits: row.limits.into_iter().map(limit).collect() }
    }
}

impl From<BandwidthSettings> for BandwidthRow {
    fn from(bandwidth: BandwidthSettings) -> Self {
        let limit = |BandwidthSetting { from, to, class, bytes_per_second }| BandwidthLimit {
            from,
            to,
            class,
            bytes_per_second,
        };
        Self { limits: bandwidth.limits.into_iter().map(limit).collect() }
    }
}
