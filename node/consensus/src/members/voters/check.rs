//! The conditions for a change of the voters.

use super::candidate::VoterCandidate;
use portolan_meta::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Number of regions from which on no region needs a majority of the votes.
const REGIONS_FOR_SPREAD: usize = 3;

/// Why a change of the voters is unsafe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum VoterObjection {
    /// No voter would be left.
    #[error("no voter would be left")]
    NoVoter,
    /// A majority of the current or of the new voters does not answer, so writes would stop.
    #[error("only {up} of {voters} voters answer, which is no majority")]
    NoMajority {
        /// Number of voters that answer.
        up: usize,
        /// Number of voters.
        voters: usize,
    },
    /// The new voter is unknown, an edge node, leaves the cluster, or may not vote.
    #[error("node {0} may not vote")]
    MayNotVote(NodeId),
    /// The new voter does not answer, is not in the Raft group, or lacks too many log entries.
    #[error("node {0} does not answer or lacks log entries")]
    NotReady(NodeId),
    /// The failure of this region would stop writes, although nodes of at least three regions can vote.
    #[error("region {0} would have a majority of the votes, although other regions can vote")]
    RegionMajority(String),
}

/// Checks a change of the voters: a majority of the old and of the new ones must answer, new ones must be ready, and no
/// region may get a majority if nodes of three regions can vote.
///
/// # Errors
/// The first condition that does not hold.
pub fn check_change(
    candidates: &[VoterCandidate],
    old: &BTreeSet<NodeId>,
    new: &BTreeSet<NodeId>,
) -> Result<(), VoterObjection> {
    if new.is_empty() {
        return Err(VoterObjection::NoVoter);
    }
    for voters in [old, new] {
        let up = among(candidates, voters).filter(|candidate| candidate.is_up()).count();
        if up <= voters.len() / 2 {
            return Err(VoterObjection::NoMajority { up, voters: voters.len() });
        }
    }
    for &id in new.difference(old) {
        let candidate = candidates.iter().find(|candidate| candidate.id == id && candidate.may_vote());
        if !candidate.ok_or(VoterObjection::MayNotVote(id))?.is_ready() {
            return Err(VoterObjection::NotReady(id));
        }
    }
    match majority_region(candidates, new).filter(|_| must_spread(candidates, old)) {
        // An operator may have wanted this, and must still be able to replace a voter.
        Some(region) if majority_region(candidates, old) != Some(region) => {
            Err(VoterObjection::RegionMajority(region.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Whether nodes of enough regions can vote, so that the votes must survive the failure of any region.
pub(super) fn must_spread(candidates: &[VoterCandidate], current: &BTreeSet<NodeId>) -> bool {
    let can_vote = candidates
        .iter()
        .filter(|candidate| candidate.is_successor() || candidate.keeps_vote() && current.contains(&candidate.id));
    can_vote.map(|candidate| &candidate.region).collect::<BTreeSet<_>>().len() >= REGIONS_FOR_SPREAD
}

/// Returns the region with a majority of several votes.
fn majority_region<'a>(candidates: &'a [VoterCandidate], voters: &BTreeSet<NodeId>) -> Option<&'a str> {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for candidate in among(candidates, voters) {
        *votes.entry(&candidate.region).or_default() += 1;
    }
    let majority = votes.into_iter().find(|(_, votes)| *votes > voters.len() / 2);
    majority.filter(|_| voters.len() > 1).map(|(region, _)| region)
}

/// Returns the candidates with these ids.
pub(super) fn among<'a>(
    candidates: &'a [VoterCandidate],
    ids: &BTreeSet<NodeId>,
) -> impl Iterator<Item = &'a VoterCandidate> {
    candidates.iter().filter(|candidate| ids.contains(&candidate.id))
}
