//! The failures that the voters survive.

use super::candidate::VoterCandidate;
use super::check::among;
use portolan_meta::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Failures after which a majority of the voters still answers. Voters that are silent now have already failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultTolerance {
    /// Number of further voters that may fail.
    pub nodes: usize,
    /// Regions whose failure would stop writes, in lexical order.
    pub regions: Vec<String>,
}

/// Returns the failures that the voters survive now.
#[must_use]
pub fn fault_tolerance(candidates: &[VoterCandidate], voters: &BTreeSet<NodeId>) -> FaultTolerance {
    let up: Vec<&VoterCandidate> = among(candidates, voters).filter(|candidate| candidate.is_up()).collect();
    let majority = voters.len() / 2 + 1;
    let regions: BTreeSet<&String> = up.iter().map(|candidate| &candidate.region).collect();
    let is_needed = |region: &&String| up.iter().filter(|candidate| candidate.region != **region).count() < majority;
    FaultTolerance {
        nodes: up.len().saturating_sub(majority),
        regions: regions.into_iter().filter(is_needed).cloned().collect(),
    }
}
