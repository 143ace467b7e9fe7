//! Plans the next change of the voters.

use super::candidate::VoterCandidate;
use super::check::{VoterObjection, check_change};
use super::selection::VoterSelection;
use portolan_meta::id::NodeId;
use portolan_meta::row::VoterSettingsRow;
use portolan_sabotage::Sabotage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The next change of the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterPlan {
    /// The new voters; `None` if the current ones stay.
    pub next: Option<BTreeSet<NodeId>>,
    /// Why the voters change or stay.
    pub reason: VoterPlanReason,
}

/// Why the voters change or stay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterPlanReason {
    /// The voters are the wanted ones.
    Settled,
    /// More members vote, so that writes survive more failures.
    Grows,
    /// These voters lose their votes, because they leave the cluster, may not vote or are out. Other members take the
    /// votes over if they can.
    Replaces(Vec<NodeId>),
    /// Votes move because of the settings of an operator, or because one region has a majority.
    Rebalances,
    /// These members should vote, but do not answer or lack log entries.
    AwaitsMembers(Vec<NodeId>),
    /// No member can take over the votes of these voters.
    LacksSuccessor(Vec<NodeId>),
    /// The promotions and demotions by an operator result in an even number of voters. They wait for another one.
    AwaitsOddNumber,
    /// The change is unsafe at present.
    Blocked(VoterObjection),
}

/// Returns the voters that the cluster should have next, and why. The cluster reaches them in a single change, which
/// satisfies [`check_change`]. Repeated changes end when the candidates stay the same. A voter that is no candidate has
/// left the cluster.
#[must_use]
pub fn plan_voters(
    candidates: &[VoterCandidate],
    current: &BTreeSet<NodeId>,
    settings: &VoterSettingsRow,
) -> VoterPlan {
    let stay = |reason| VoterPlan { next: None, reason };
    let selection = VoterSelection { candidates, current, settings };
    let next = selection.select();
    let awaited = selection.awaited();
    if next.is_empty() || next == *current {
        return stay(why_unchanged(&selection, &awaited));
    }
    // A vote is handed over in one change, not dropped first.
    let loses_votes = next.len() < current.len().min(selection.wanted());
    if loses_votes && awaited.iter().any(|candidate| candidate.is_up()) {
        return stay(VoterPlanReason::AwaitsMembers(ids(&awaited)));
    }
    if let Err(objection) = check_change(candidates, current, &next) {
        return stay(VoterPlanReason::Blocked(objection));
    }
    let mut replaced = replaceable(candidates, current);
    replaced.retain(|id| !next.contains(id));
    let reason = match () {
        () if !replaced.is_empty() => VoterPlanReason::Replaces(replaced),
        () if next.len() > current.len() => VoterPlanReason::Grows,
        () => VoterPlanReason::Rebalances,
    };
    // Sabotaged: takes the votes now, and gives them to other members with the next change.
    let kept: BTreeSet<NodeId> = next.intersection(current).copied().collect();
    let drops_first = portolan_sabotage::is(Sabotage::DropVotesFirst) && kept.len() < current.len() && !kept.is_empty();
    VoterPlan { next: Some(if drops_first { kept } else { next }), reason }
}

fn why_unchanged(selection: &VoterSelection<'_>, awaited: &[&VoterCandidate]) -> VoterPlanReason {
    let VoterSelection { candidates, current, settings } = selection;
    let replaceable = replaceable(candidates, current);
    if settings.is_manual {
        let chosen = selection.chosen_by_operator();
        return match () {
            () if chosen == **current => VoterPlanReason::Settled,
            () if chosen.is_empty() => VoterPlanReason::LacksSuccessor(replaceable),
            () => VoterPlanReason::AwaitsOddNumber,
        };
    }
    let lacks_votes = !replaceable.is_empty() || current.len() < selection.wanted();
    match () {
        () if lacks_votes && !awaited.is_empty() => VoterPlanReason::AwaitsMembers(ids(awaited)),
        () if !replaceable.is_empty() => VoterPlanReason::LacksSuccessor(replaceable),
        () => VoterPlanReason::Settled,
    }
}

/// Returns the voters that leave, may not vote or are out.
fn replaceable(candidates: &[VoterCandidate], current: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let keeps_vote = |id: &NodeId| candidates.iter().any(|candidate| candidate.id == *id && candidate.keeps_vote());
    current.iter().copied().filter(|id| !keeps_vote(id)).collect()
}

fn ids(candidates: &[&VoterCandidate]) -> Vec<NodeId> {
    candidates.iter().map(|candidate| candidate.id).collect()
}
