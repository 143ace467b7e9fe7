//! What this node knows about the members at one moment, and the reports that follow from it. Pure.

use super::report::{MemberReport, VoterMode, VotersReport};
use portolan_consensus::ConsensusStatus;
use portolan_consensus::voters::{
    CandidateHealth, FaultTolerance, VoterCandidate, VoterObjection, VoterPlan, VoterPlanReason, fault_tolerance,
    plan_voters,
};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::level::{MEMBERS, level};
use portolan_meta::membership::{copies_left, members, removed_nodes, voter_settings};
use portolan_meta::query;
use portolan_meta::row::{
    MemberIntent, MemberRow, NodeRow, NodeState, RemovedNodeRow, VotePreference, VoterSettingsRow,
};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{MemberChangeError, RegistryError};
use portolan_units::time::rfc3339;
use std::collections::{BTreeMap, BTreeSet};

/// The members, and their condition as this node sees it.
pub(crate) struct MemberFacts<'a> {
    /// Whether the cluster records members. Before the end of the upgrade, the rows of the nodes replace them.
    pub(crate) is_upgraded: bool,
    pub(crate) members: Vec<(NodeId, MemberRow)>,
    pub(crate) settings: VoterSettingsRow,
    nodes: BTreeMap<NodeId, NodeRow>,
    /// Members that drain or leave and still have copies. They vote until these have moved, unless another member takes
    /// over the vote before.
    moving: BTreeSet<NodeId>,
    status: &'a ConsensusStatus,
}

impl<'a> MemberFacts<'a> {
    pub(crate) fn read(view: &dyn View, status: &'a ConsensusStatus) -> Result<Self, ViewError> {
        let nodes: BTreeMap<NodeId, NodeRow> = query::nodes(view)?.into_iter().map(|node| (node.id, node)).collect();
        let is_upgraded = level(view)? >= MEMBERS;
        let members =
            if is_upgraded { members(view)? } else { nodes.values().map(|node| (node.id, as_member(node))).collect() };
        let mut moving = BTreeSet::new();
        for (id, row) in &members {
            if matches!(row.intent, MemberIntent::Draining | MemberIntent::Removing)
                && copies_left(view, StoreId::from(*id), 1)? > 0
            {
                moving.insert(*id);
            }
        }
        Ok(Self { is_upgraded, members, settings: voter_settings(view)?, nodes, moving, status })
    }

    /// The same members after all copies have moved.
    pub(crate) fn without_copies(self) -> Self {
        Self { moving: BTreeSet::new(), ..self }
    }

    /// Finds a member by its name, because an id is too easily mistyped. `view` says whether a node was removed.
    pub(crate) fn find(&self, view: &dyn View, wanted: &str) -> Result<(NodeId, &MemberRow), RegistryError> {
        if let Some((id, row)) = self.members.iter().find(|(_, row)| row.name == wanted) {
            return Ok((*id, row));
        }
        let node = wanted.to_owned();
        Err(match latest_removal(view, wanted)? {
            Some(RemovedNodeRow { by, at_ms, .. }) => MemberChangeError::Removed { node, by, at_ms },
            None => MemberChangeError::Unknown {
                node,
                known: self.members.iter().map(|(_, row)| row.name.clone()).collect(),
            },
        }
        .into())
    }

    pub(crate) fn names<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> Vec<String> {
        ids.into_iter().map(|id| self.name(*id)).collect()
    }

    fn name(&self, id: NodeId) -> String {
        member_name(&self.members, id)
    }

    pub(crate) fn answers(&self, id: NodeId) -> bool {
        self.status.answers(id)
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.status.voters.contains(&id)
    }

    /// Whether the node answers, as the leader has committed it. A node that never started is down.
    pub(crate) fn state(&self, id: NodeId) -> NodeState {
        self.nodes.get(&id).map_or(NodeState::Down, |row| self.status.state_of(row))
    }

    fn candidates(&self) -> Vec<VoterCandidate> {
        let candidate = |(id, row): &(NodeId, MemberRow)| {
            let health = match self.state(*id) {
                NodeState::Up | NodeState::Draining if self.answers(*id) => CandidateHealth::Up { is_steady: true },
                NodeState::Out => CandidateHealth::Out,
                NodeState::Up | NodeState::Draining | NodeState::Down => CandidateHealth::Down,
            };
            // The leader plans in the same way: the node keeps its vote also through a restart.
            let keeps_vote = self.keeps_vote(*id) && health != CandidateHealth::Out;
            let (intent, vote) =
                if keeps_vote { (MemberIntent::Member, VotePreference::Never) } else { (row.intent, row.vote) };
            VoterCandidate {
                id: *id,
                region: row.region.clone(),
                role: row.role,
                intent,
                vote,
                health,
                missing_entries: self.status.nodes.get(id).and_then(|progress| progress.lag),
                is_in_raft: self.is_voter(*id) || self.status.learners.contains(id),
            }
        };
        self.members.iter().map(candidate).collect()
    }

    /// Whether a node that drains or leaves votes until its copies have moved.
    pub(super) fn keeps_vote(&self, id: NodeId) -> bool {
        self.moving.contains(&id) && self.is_voter(id)
    }

    fn current_voters(&self) -> BTreeSet<NodeId> {
        self.status.voters.iter().copied().collect()
    }

    /// The next change of the voters, as this node sees it. The leader decides.
    pub(crate) fn plan(&self) -> VoterPlan {
        plan_voters(&self.candidates(), &self.current_voters(), &self.settings)
    }

    /// The report of the voters. `planned` is the plan of the leader, if this node leads.
    pub(crate) fn voters(&self, planned: Option<VoterPlan>) -> VotersReport {
        let plan = planned.unwrap_or_else(|| self.plan());
        let next = plan.next.as_ref().filter(|_| self.is_upgraded);
        let (candidates, current) = (self.candidates(), self.current_voters());
        let tolerance = fault_tolerance(&candidates, &current);
        let VoterSettingsRow { is_manual, count, preferred_regions } = self.settings.clone();
        VotersReport {
            mode: if is_manual { VoterMode::Manual } else { VoterMode::Auto }.into(),
            count,
            preferred_regions,
            promoted: self.names_with(VotePreference::Always),
            demoted: self.names_with(VotePreference::Never),
            voters: self.names(&current),
            next: next.map(|next| self.names(next)),
            plan: if self.is_upgraded {
                self.reason(&plan.reason)
            } else {
                "the voters stay until the upgrade is finished; run `portolan cluster upgrade finish`".to_owned()
            },
            failures_tolerated: tolerance.nodes,
            next_failures_tolerated: next.map(|next| fault_tolerance(&candidates, next).nodes),
            critical_regions: tolerance.regions,
        }
    }

    fn names_with(&self, vote: VotePreference) -> Vec<String> {
        self.members.iter().filter(|(_, row)| row.vote == vote).map(|(_, row)| row.name.clone()).collect()
    }

    /// The failures that the current voters survive.
    pub(super) fn tolerance(&self) -> FaultTolerance {
        fault_tolerance(&self.candidates(), &self.current_voters())
    }

    pub(super) fn reason(&self, reason: &VoterPlanReason) -> String {
        let list = |ids: &[NodeId]| self.names(ids).join(", ");
        match reason {
            VoterPlanReason::Settled => "no change is necessary".to_owned(),
            VoterPlanReason::Grows => "more members get a vote, so that the cluster survives more failures".to_owned(),
            VoterPlanReason::Replaces(ids) => format!("the cluster takes the vote from {}", list(ids)),
            VoterPlanReason::Rebalances => {
                "votes move because of the settings, or because one region has a majority".to_owned()
            }
            VoterPlanReason::AwaitsMembers(ids) => {
                format!("the change waits until {} can vote: they have to answer and to catch up", list(ids))
            }
            VoterPlanReason::LacksSuccessor(ids) if ids.iter().all(|id| self.keeps_vote(*id)) => {
                format!(
                    "no other member can take over the vote of {}, so it stays until the copies have moved",
                    list(ids)
                )
            }
            VoterPlanReason::LacksSuccessor(ids) => format!("no other member can take over the vote of {}", list(ids)),
            VoterPlanReason::AwaitsOddNumber => {
                "the change waits for another promotion or demotion: the number of voters has to be odd".to_owned()
            }
            VoterPlanReason::Blocked(objection) => format!("the change has to wait: {}", self.objection(objection)),
        }
    }

    pub(crate) fn objection(&self, objection: &VoterObjection) -> String {
        match objection {
            VoterObjection::MayNotVote(id) => format!("{} may not vote", self.name(*id)),
            VoterObjection::NotReady(id) => format!("{} does not answer or lacks log entries", self.name(*id)),
            VoterObjection::NoVoter | VoterObjection::NoMajority { .. } | VoterObjection::RegionMajority(_) => {
                objection.to_string()
            }
        }
    }

    pub(crate) fn report(&self, id: NodeId, row: &MemberRow, copies_left: Option<u64>) -> MemberReport {
        let row = row.clone();
        MemberReport {
            id: id.0,
            name: row.name,
            region: row.region,
            zone: row.zone,
            role: row.role.into(),
            address: row.peer,
            state: self.state(id).into(),
            intent: row.intent.into(),
            voter: self.is_voter(id),
            vote: row.vote.into(),
            copies_left,
            changed_at: (row.changed_ms > 0).then(|| rfc3339(row.changed_ms)),
            changed_by: (!row.changed_by.is_empty()).then_some(row.changed_by),
        }
    }
}

/// The name of a member, or the id of a node that has left the cluster.
pub(crate) fn member_name(members: &[(NodeId, MemberRow)], id: NodeId) -> String {
    let member = members.iter().find(|(member, _)| *member == id);
    member.map_or_else(|| format!("node {id}"), |(_, row)| row.name.clone())
}

/// The latest removal of a node with this name, which is free again afterwards.
fn latest_removal(view: &dyn View, name: &str) -> Result<Option<RemovedNodeRow>, ViewError> {
    let removals = removed_nodes(view)?.into_iter().map(|(_, row)| row);
    Ok(removals.filter(|row| row.name == name).max_by_key(|row| row.at_ms))
}

fn as_member(node: &NodeRow) -> MemberRow {
    MemberRow {
        name: node.name.clone(),
        region: node.region.clone(),
        zone: node.zone.clone(),
        role: node.role,
        peer: node.peer.clone(),
        intent: MemberIntent::Member,
        vote: VotePreference::Auto,
        changed_ms: 0,
        changed_by: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BTreeMap, BTreeSet, MemberFacts, MemberIntent, MemberRow, NodeId, NodeRow, VoterSettingsRow, as_member,
    };
    use portolan_registry_base::fixtures::{cluster_status, node_row};

    #[test]
    fn a_draining_node_without_a_successor_votes_until_its_copies_have_moved() {
        for (answers, tolerated) in [(true, 1), (false, 0)] {
            let mut status = cluster_status(3, 3);
            status.nodes.entry(NodeId(3)).or_default().answers = answers;
            let nodes: BTreeMap<NodeId, NodeRow> =
                (1..=3).map(|id| (NodeId(id), node_row(id, &format!("r{id}")))).collect();
            let mut members: Vec<(NodeId, MemberRow)> = nodes.values().map(|node| (node.id, as_member(node))).collect();
            members[2].1.intent = MemberIntent::Draining;
            let (settings, moving) = (VoterSettingsRow::default(), BTreeSet::from([NodeId(3)]));
            let facts = MemberFacts { is_upgraded: true, members, settings, nodes, moving, status: &status };
            let report = facts.voters(None);
            assert_eq!((report.next, report.failures_tolerated), (None, tolerated), "answers: {answers}");
            assert_eq!(
                report.plan,
                "no other member can take over the vote of n3, so it stays until the copies have moved"
            );
            let report = facts.without_copies().voters(None);
            assert_eq!(report.next, Some(vec!["n1".to_owned(), "n2".to_owned()]));
            assert_eq!((report.failures_tolerated, report.next_failures_tolerated), (tolerated, Some(0)));
        }
    }
}
