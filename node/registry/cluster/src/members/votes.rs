//! Who votes and why, for the status of the cluster.

use super::facts::MemberFacts;
use portolan_consensus::ConsensusStatus;
use portolan_consensus::voters::{FaultTolerance, VoterPlan, VoterPlanReason};
use portolan_meta::id::NodeId;
use portolan_meta::row::{MemberIntent, MemberRow, NodeRole, NodeState, VotePreference};
use portolan_meta::view::{View, ViewError};
use std::collections::{BTreeMap, BTreeSet};

/// The members and their votes.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberOverview {
    /// All members, by id.
    pub(crate) members: Vec<(NodeId, MemberRow)>,
    /// Why each member votes or does not vote.
    pub(crate) vote_reasons: BTreeMap<NodeId, String>,
    /// The change of the voters that is in progress or has to wait, in words.
    pub(crate) vote_change: Option<String>,
    /// The failures that the voters survive.
    pub(crate) tolerance: FaultTolerance,
}

impl MemberOverview {
    /// Reads the members. `planned` is the plan of the leader for the voters, if this node leads.
    pub(crate) fn read(
        view: &dyn View,
        status: &ConsensusStatus,
        planned: Option<VoterPlan>,
    ) -> Result<Self, ViewError> {
        let facts = MemberFacts::read(view, status)?;
        let plan = planned.unwrap_or_else(|| facts.plan());
        let next = plan.next.as_ref().filter(|_| facts.is_upgraded);
        let reason = |(id, row): &(NodeId, MemberRow)| (*id, vote_reason(&facts, *id, row, next));
        Ok(Self {
            vote_reasons: facts.members.iter().map(reason).collect(),
            vote_change: vote_change(&facts, &plan),
            tolerance: facts.tolerance(),
            members: facts.members,
        })
    }
}

/// Describes the change of the voters that is in progress or has to wait. `None` if there is none.
fn vote_change(facts: &MemberFacts<'_>, plan: &VoterPlan) -> Option<String> {
    let reason = facts.reason(&plan.reason);
    match (&plan.next, &plan.reason) {
        _ if !facts.is_upgraded => None,
        (Some(next), _) => Some(format!("the next voters are {}: {reason}", facts.names(next).join(", "))),
        (None, VoterPlanReason::AwaitsMembers(_) | VoterPlanReason::Blocked(_) | VoterPlanReason::AwaitsOddNumber) => {
            Some(reason)
        }
        (
            None,
            VoterPlanReason::Settled
            | VoterPlanReason::Grows
            | VoterPlanReason::Replaces(_)
            | VoterPlanReason::Rebalances
            | VoterPlanReason::LacksSuccessor(_),
        ) => None,
    }
}

fn vote_reason(facts: &MemberFacts<'_>, id: NodeId, row: &MemberRow, next: Option<&BTreeSet<NodeId>>) -> String {
    match (facts.is_voter(id), next.map(|next| next.contains(&id))) {
        (true, Some(false)) => "it is about to lose its vote".to_owned(),
        (false, Some(true)) => "it is about to get a vote".to_owned(),
        (true, _) => reason_for_vote(facts, id, row),
        (false, _) => reason_against_vote(facts, id, row).to_owned(),
    }
}

fn reason_for_vote(facts: &MemberFacts<'_>, id: NodeId, row: &MemberRow) -> String {
    let in_region = |(other, member): &&(NodeId, MemberRow)| member.region == row.region && facts.is_voter(*other);
    match facts.members.iter().filter(in_region).count() {
        _ if row.intent != MemberIntent::Member && facts.keeps_vote(id) => {
            "it votes until its copies have moved".into()
        }
        _ if row.intent != MemberIntent::Member || row.vote == VotePreference::Never => {
            "no other node can take over its vote".into()
        }
        _ if row.role == NodeRole::Edge => "it votes until another node can take over".into(),
        _ if facts.state(id) == NodeState::Out => "it is out, but no other node can take over its vote".into(),
        _ if row.vote == VotePreference::Always => "an operator has promoted it".into(),
        _ if facts.settings.is_manual => "an operator selects the voters".into(),
        0 | 1 => format!("it has the vote of {}", row.region),
        votes => format!("it has one of {votes} votes in {}", row.region),
    }
}

fn reason_against_vote(facts: &MemberFacts<'_>, id: NodeId, row: &MemberRow) -> &'static str {
    let state = facts.state(id);
    match row.intent {
        _ if row.role == NodeRole::Edge => "edge nodes do not vote",
        MemberIntent::Draining => "it drains",
        MemberIntent::Removing | MemberIntent::Lost => "it leaves the cluster",
        MemberIntent::Member if row.vote == VotePreference::Never => "an operator has demoted it",
        MemberIntent::Member if !facts.is_upgraded => "the voters stay until the upgrade is finished",
        MemberIntent::Member if !facts.answers(id) || matches!(state, NodeState::Down | NodeState::Out) => {
            "it does not answer"
        }
        MemberIntent::Member if facts.settings.is_manual => "an operator selects the voters",
        MemberIntent::Member => "the cluster has enough voters",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::{MemberIntent, MemberOverview, NodeId, VotePreference};
    use portolan_meta::command::{Command, ListedMember, MembershipCommand, NodeBoot, Proposal, ProposalKey};
    use portolan_meta::level::NEWEST;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::outcome::Outcome;
    use portolan_meta::row::NodeRole;
    use portolan_meta_apply::apply;
    use portolan_registry_base::fixtures::cluster_status;

    const REGIONS: [&str; 5] = ["eu", "us", "ap", "eu", "us"];

    /// A state with a node in each of [`REGIONS`], after these changes.
    fn state(changes: &[MembershipCommand]) -> MemoryState {
        let mut state = MemoryState::new();
        let ids = (1..).zip(REGIONS);
        let listed = |(id, region): (u64, &str)| ListedMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: region.to_owned(),
            peer: format!("n{id}:7000"),
        };
        let boot = |(id, region): (u64, &str)| NodeBoot {
            id: NodeId(id),
            name: format!("n{id}"),
            region: region.to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: format!("n{id}:7000"),
            storage_uuid: format!("s{id}"),
            incarnation: 1,
            version: "1".to_owned(),
            start: format!("start {id}"),
            starts_before: Vec::new(),
        };
        let members = MembershipCommand::AdmitMembers { members: ids.clone().map(listed).collect() };
        let init = Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level: NEWEST };
        let commands = [init, Command::Membership(members)].into_iter();
        let commands = commands.chain(ids.map(boot).map(Command::NodeBoot));
        let commands = commands.chain(changes.iter().cloned().map(Command::Membership));
        for (index, command) in (1..).zip(commands) {
            let node = if let Command::NodeBoot(boot) = &command { boot.id } else { NodeId(1) };
            let key = ProposalKey { node, incarnation: 1, sequence: index, settled_below: 1 };
            let (writes, outcome) = apply(&state, index, &Proposal { key, at_ms: index, command }).unwrap();
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
            state.write(&writes);
        }
        state
    }

    #[test]
    fn every_member_has_a_reason_for_its_vote() {
        let by = || "admin".to_owned();
        let demote =
            |id| MembershipCommand::SetVotePreference { node: NodeId(id), vote: VotePreference::Never, by: by() };
        let drain = |id| MembershipCommand::SetIntent { node: NodeId(id), intent: MemberIntent::Draining, by: by() };
        let promote =
            |id| MembershipCommand::SetVotePreference { node: NodeId(id), vote: VotePreference::Always, by: by() };
        for (changes, node, expected) in [
            (vec![], 1, "it has the vote of eu"),
            (vec![], 4, "the cluster has enough voters"),
            (vec![demote(5)], 5, "an operator has demoted it"),
            (vec![drain(5)], 5, "it drains"),
            (vec![promote(2)], 2, "an operator has promoted it"),
            (vec![demote(1)], 1, "it is about to lose its vote"),
            (vec![demote(1)], 4, "it is about to get a vote"),
            (vec![demote(3), demote(4), demote(5)], 3, "no other node can take over its vote"),
        ] {
            let overview = MemberOverview::read(&state(&changes), &cluster_status(5, 3), None).unwrap();
            assert_eq!(overview.vote_reasons[&NodeId(node)], expected, "{changes:?}");
        }
    }

    #[test]
    fn a_change_of_the_voters_is_described_while_it_is_due() {
        let demote =
            MembershipCommand::SetVotePreference { node: NodeId(1), vote: VotePreference::Never, by: String::new() };
        let settled = MemberOverview::read(&state(&[]), &cluster_status(5, 3), None).unwrap();
        assert_eq!((settled.vote_change, settled.tolerance.nodes), (None, 1));
        let changing = MemberOverview::read(&state(&[demote]), &cluster_status(5, 3), None).unwrap();
        let expected = "the next voters are n2, n3, n4: the cluster takes the vote from n1";
        assert_eq!(changing.vote_change.as_deref(), Some(expected));
    }
}
