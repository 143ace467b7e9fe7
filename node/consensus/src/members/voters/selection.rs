//! Selects voters among the candidates.
//!
//! Rules, in order of priority:
//! - Their number is odd, because one more tolerates no further failure. Only a removal can leave two voters: with a
//!   single one, one disk alone would hold acknowledged writes.
//! - No region has a majority if nodes of three regions can vote.
//! - Voters keep their votes, also during a restart. Those that are out or may not vote keep them until another member
//!   takes them over; those that leave the cluster, and edge nodes, do not.
//! - A free vote goes to the region that lost it, then to the region with the fewest votes.

use super::candidate::{CandidateHealth, VoterCandidate};
use super::check::{among, must_spread};
use portolan_meta::id::NodeId;
use portolan_meta::placement::voters;
use portolan_meta::row::{VotePreference, VoterSettingsRow};
use std::collections::{BTreeMap, BTreeSet};

/// Input of the selection.
pub(super) struct VoterSelection<'a> {
    pub(super) candidates: &'a [VoterCandidate],
    pub(super) current: &'a BTreeSet<NodeId>,
    pub(super) settings: &'a VoterSettingsRow,
}

impl VoterSelection<'_> {
    /// Returns the voters that the cluster should have, as far as members can vote now.
    pub(super) fn select(&self) -> BTreeSet<NodeId> {
        if self.settings.is_manual {
            let chosen = self.chosen_by_operator();
            // A single promotion or demotion waits for a second one, but a removal does not.
            return if chosen.len().is_multiple_of(2) { self.staying() } else { chosen };
        }
        let (staying, wanted) = (self.staying(), self.wanted());
        let is_usable = |candidate: &&VoterCandidate| staying.contains(&candidate.id) || candidate.is_successor();
        let usable: Vec<&VoterCandidate> = self.candidates.iter().filter(is_usable).collect();
        let is_spread = must_spread(self.candidates, self.current);
        let lasting: Vec<&VoterCandidate> = usable.iter().copied().filter(|candidate| candidate.keeps_vote()).collect();
        let mut size = largest_size(&lasting, wanted, is_spread);
        if size < staying.len() {
            // The others vote only so that the number of voters does not shrink.
            size = largest_size(&usable, wanted.min(staying.len()), is_spread);
        }
        if size == 1 && staying.len() == 2 && wanted > 1 {
            return staying;
        }
        self.pick(usable, size, max_per_region(size, is_spread))
    }

    /// Number of voters that the cluster should have. It does not shrink automatically.
    pub(super) fn wanted(&self) -> usize {
        match self.settings.count {
            _ if self.settings.is_manual => self.current.len(),
            Some(count) => usize::try_from(count).unwrap_or(usize::MAX),
            None => {
                // The number that a new cluster with these members would have.
                let eligible = self.candidates.iter().filter(|candidate| candidate.may_vote());
                let regions: Vec<(&str, &str)> = eligible.map(|candidate| ("", candidate.region.as_str())).collect();
                let founding = voters(&regions).into_iter().filter(|votes| *votes).count();
                founding.max(self.staying().len())
            }
        }
    }

    /// Returns members that should vote, but are not ready.
    pub(super) fn awaited(&self) -> Vec<&VoterCandidate> {
        let is_wanted = |candidate: &&VoterCandidate| {
            candidate.may_vote() && (!self.settings.is_manual || candidate.vote == VotePreference::Always)
        };
        let waiting = |candidate: &&VoterCandidate| !self.current.contains(&candidate.id) && !candidate.is_successor();
        self.candidates.iter().filter(is_wanted).filter(waiting).collect()
    }

    /// Returns the voters after all promotions and demotions by an operator.
    pub(super) fn chosen_by_operator(&self) -> BTreeSet<NodeId> {
        let is_chosen = |candidate: &&VoterCandidate| match candidate.vote {
            VotePreference::Never => false,
            _ if self.current.contains(&candidate.id) => candidate.is_staying(),
            VotePreference::Always => candidate.is_successor(),
            VotePreference::Auto => false,
        };
        ids(self.candidates.iter().filter(is_chosen))
    }

    /// Returns the voters without edge nodes and those that leave the cluster.
    fn staying(&self) -> BTreeSet<NodeId> {
        ids(among(self.candidates, self.current).filter(|candidate| candidate.is_staying()))
    }

    /// Selects `size` voters, best first.
    fn pick(&self, mut usable: Vec<&VoterCandidate>, size: usize, max_per_region: usize) -> BTreeSet<NodeId> {
        let before = votes_by_region(among(self.candidates, self.current));
        let ranks = self.region_ranks();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        let mut chosen = BTreeSet::new();
        while chosen.len() < size {
            let votes_in = |candidate: &VoterCandidate| votes.get(candidate.region.as_str()).copied().unwrap_or(0);
            let cost = |candidate: &VoterCandidate| {
                let (region, has_vote) = (candidate.region.as_str(), self.current.contains(&candidate.id));
                let lost_a_vote = votes_in(candidate) < before.get(region).copied().unwrap_or(0);
                (class(candidate, has_vote), !has_vote, !lost_a_vote, votes_in(candidate), ranks[region], candidate.id)
            };
            usable.retain(|candidate| !chosen.contains(&candidate.id) && votes_in(candidate) < max_per_region);
            let Some(best) = usable.iter().copied().min_by_key(|candidate| cost(candidate)) else { break };
            chosen.insert(best.id);
            *votes.entry(&best.region).or_default() += 1;
        }
        chosen
    }

    /// Returns the position of each region in the order of preference.
    fn region_ranks(&self) -> BTreeMap<&str, usize> {
        let mut members: Vec<&VoterCandidate> = self.candidates.iter().collect();
        members.sort_by_key(|candidate| candidate.id);
        let preferred = self.settings.preferred_regions.iter().map(String::as_str);
        let mut ranks = BTreeMap::new();
        for (rank, region) in preferred.chain(members.iter().map(|candidate| candidate.region.as_str())).enumerate() {
            ranks.entry(region).or_insert(rank);
        }
        ranks
    }
}

/// Order in which candidates get votes.
fn class(candidate: &VoterCandidate, has_vote: bool) -> u8 {
    match candidate.health {
        CandidateHealth::Out => 5,
        _ if !candidate.may_vote() => 4,
        _ if candidate.vote == VotePreference::Always => 0,
        CandidateHealth::Up { .. } if has_vote => 1,
        CandidateHealth::Down if has_vote => 2,
        CandidateHealth::Up { .. } | CandidateHealth::Down => 3,
    }
}

/// Returns the largest odd number of voters, up to `wanted`, that the usable candidates permit.
fn largest_size(usable: &[&VoterCandidate], wanted: usize, is_spread: bool) -> usize {
    let nodes = votes_by_region(usable.iter().copied());
    let fits = |size: &usize| {
        let max = max_per_region(*size, is_spread);
        nodes.values().map(|nodes| (*nodes).min(max)).sum::<usize>() >= *size
    };
    let sizes = (1..=wanted.min(usable.len())).rev().filter(|size| !size.is_multiple_of(2));
    sizes.into_iter().find(fits).unwrap_or(0)
}

/// Maximum number of votes in one region.
const fn max_per_region(size: usize, is_spread: bool) -> usize {
    if is_spread && size > 1 { (size - 1) / 2 } else { size }
}

fn votes_by_region<'a>(voters: impl Iterator<Item = &'a VoterCandidate>) -> BTreeMap<&'a str, usize> {
    let mut votes = BTreeMap::new();
    for voter in voters {
        *votes.entry(voter.region.as_str()).or_default() += 1;
    }
    votes
}

fn ids<'a>(candidates: impl Iterator<Item = &'a VoterCandidate>) -> BTreeSet<NodeId> {
    candidates.map(|candidate| candidate.id).collect()
}
