//! Checks a change of a member before anything is written, and computes its result.

use super::copies;
use super::facts::MemberFacts;
use super::losses::LastCopies;
use super::placement::TopologyChange;
use super::report::{MemberChange, VotersReport};
use portolan_consensus::voters::VoterPlanReason;
use portolan_consensus::{ConsensusStatus, StateView};
use portolan_meta::Overlay;
use portolan_meta::codec::encode;
use portolan_meta::command::MembershipCommand;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::placement::Topology;
use portolan_meta::row::{MemberIntent, MemberRow, NodeRole, NodeState, VotePreference};
use portolan_meta::view::View;
use portolan_registry_base::error::{MemberChangeError, MemberObjection, RegistryError};
use std::collections::BTreeMap;

/// A change of a member that an operator may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberAction {
    /// Move the copies and the vote of the node to other nodes.
    Drain,
    /// Cancel a drain or a removal.
    Undrain,
    /// Drain the node, then remove it from the cluster.
    Remove,
    /// Remove a node that will not return, and write off its copies.
    WriteOff,
    /// Give the node a vote.
    Promote,
    /// Take the vote from the node.
    Demote,
    /// Cancel a promotion or a demotion.
    ResetVote,
}

impl MemberAction {
    /// The change in a message, before the name of the node.
    pub(crate) const fn verb(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Undrain => "cancel the drain of",
            Self::Remove => "remove",
            Self::WriteOff => "write off",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::ResetVote => "cancel the promotion or demotion of",
        }
    }

    /// The row of the member after the change.
    fn apply(self, row: &MemberRow) -> MemberRow {
        let row = row.clone();
        match self {
            Self::Drain => MemberRow { intent: MemberIntent::Draining, ..row },
            Self::Undrain => MemberRow { intent: MemberIntent::Member, ..row },
            Self::Remove => MemberRow { intent: MemberIntent::Removing, ..row },
            Self::WriteOff => MemberRow { intent: MemberIntent::Lost, ..row },
            Self::Promote => MemberRow { vote: VotePreference::Always, ..row },
            Self::Demote => MemberRow { vote: VotePreference::Never, ..row },
            Self::ResetVote => MemberRow { vote: VotePreference::Auto, ..row },
        }
    }
}

/// A request for a change, and everything that its check depends on.
pub(crate) struct MemberCheck {
    /// Name of the member.
    pub(crate) node: String,
    /// Names of members that change in the same way next.
    pub(crate) together_with: Vec<String>,
    pub(crate) action: MemberAction,
    /// Identity of the client.
    pub(crate) by: String,
    pub(crate) state: StateView,
    pub(crate) status: ConsensusStatus,
    /// Free space for blobs on each node that reports it.
    pub(crate) free_bytes: BTreeMap<NodeId, u64>,
}

/// The result of a permitted change.
pub(crate) struct ChangePreview {
    /// The command that makes the change; `None` if the member is as requested already.
    pub(crate) command: Option<MembershipCommand>,
    pub(crate) change: MemberChange,
}

/// The members before and after a change.
struct MemberComparison<'a> {
    id: NodeId,
    /// The row after the change.
    row: MemberRow,
    command: Option<MembershipCommand>,
    before: MemberFacts<'a>,
    after: MemberFacts<'a>,
    topology: TopologyChange,
}

impl MemberCheck {
    /// Checks the change. Blocks, and takes seconds for a node with many copies.
    ///
    /// # Errors
    /// `Members` with all reasons against the change.
    pub(crate) fn preview(&self) -> Result<ChangePreview, RegistryError> {
        let compared = self.state.read(|view| self.compare(view))?;
        let (id, name) = (compared.id, compared.row.name.clone());
        let (mut warnings, mut losses) = (Vec::new(), LastCopies::NONE);
        if compared.command.is_some() {
            let mut objections = self.vote_objections(&compared);
            match self.action {
                MemberAction::Drain | MemberAction::Remove => {
                    objections.extend(self.copy_objections(&compared)?);
                    warnings.extend(compared.topology.warning());
                }
                MemberAction::WriteOff => {
                    if !matches!(compared.before.state(id), NodeState::Down | NodeState::Out) {
                        let is_silent = !compared.before.answers(id);
                        objections.push(if is_silent { MemberObjection::NotDownYet } else { MemberObjection::NotLost });
                    }
                    // The node is gone in any case.
                    warnings.extend(compared.topology.objections().iter().map(ToString::to_string));
                    losses = LastCopies::find(&self.state, id)?;
                }
                MemberAction::Undrain | MemberAction::Promote | MemberAction::Demote | MemberAction::ResetVote => {}
            }
            if !objections.is_empty() {
                let action = self.action.verb();
                return Err(MemberChangeError::Objections { action, node: name, objections }.into());
            }
        }
        let copies_left = match compared.row.intent {
            MemberIntent::Member => None,
            MemberIntent::Draining | MemberIntent::Removing | MemberIntent::Lost => {
                Some(copies::count(&self.state, id.into())?)
            }
        };
        let node = compared.after.report(id, &compared.row, copies_left);
        let voters = compared.after.voters(None);
        warnings.extend(compared.command.as_ref().and_then(|_| lower_tolerance(&voters)));
        let change = MemberChange {
            dry_run: true,
            node,
            voters,
            lost_blobs: losses.blobs,
            lost_images: losses.images,
            all_lost_named: losses.all_named,
            warnings,
        };
        Ok(ChangePreview { command: compared.command, change })
    }

    fn compare(&self, view: &dyn View) -> Result<MemberComparison<'_>, RegistryError> {
        let before = MemberFacts::read(view, &self.status)?;
        if !before.is_upgraded {
            return Err(MemberChangeError::UpgradeFirst.into());
        }
        let (id, old) = before.find(view, &self.node)?;
        let row = self.action.apply(old);
        let (node, by) = (id, self.by.clone());
        let command = match () {
            () if row.intent != old.intent => Some(MembershipCommand::SetIntent { node, intent: row.intent, by }),
            () if row.vote != old.vote => Some(MembershipCommand::SetVotePreference { node, vote: row.vote, by }),
            () => None,
        };
        let mut overlay = Overlay::new(view);
        overlay.put(Family::Sys, key::member(id), encode(&row));
        for name in self.together_with.iter().filter(|name| **name != self.node) {
            let (other, row) = before.find(view, name)?;
            overlay.put(Family::Sys, key::member(other), encode(&self.action.apply(row)));
        }
        let after = MemberFacts::read(&overlay, &self.status)?.without_copies();
        let region = row.region.clone();
        let topology = TopologyChange { before: Topology::read(view)?, after: Topology::read(&overlay)?, region };
        Ok(MemberComparison { id, row, command, before, after, topology })
    }

    fn copy_objections(&self, compared: &MemberComparison<'_>) -> Result<Vec<MemberObjection>, RegistryError> {
        let MemberComparison { id, topology, before, row, .. } = compared;
        let mut objections = topology.objections();
        if objections.is_empty() {
            objections = topology.full_disks(&self.state, (*id).into(), &self.free_bytes)?;
        }
        // A node that answers is a source of its copies.
        if !before.answers(*id) {
            let LastCopies { blobs, images, all_named } = LastCopies::find(&self.state, *id)?;
            if blobs > 0 {
                objections.push(MemberObjection::LastCopies { node: row.name.clone(), blobs, images, all_named });
            }
        }
        Ok(objections)
    }

    /// The reasons why the votes cannot follow the change.
    fn vote_objections(&self, compared: &MemberComparison<'_>) -> Vec<MemberObjection> {
        let MemberComparison { id, row, before, after, .. } = compared;
        let mut objections = Vec::new();
        match self.action {
            MemberAction::Promote | MemberAction::Demote | MemberAction::ResetVote
                if row.intent != MemberIntent::Member =>
            {
                return vec![MemberObjection::Leaving(row.name.clone())];
            }
            MemberAction::Undrain | MemberAction::ResetVote => return objections,
            MemberAction::Promote => {
                objections.extend((row.role == NodeRole::Edge).then_some(MemberObjection::Edge));
                objections.extend((!before.answers(*id)).then_some(MemberObjection::Silent));
            }
            _ if !before.is_voter(*id) => return objections,
            _ => {}
        }
        let reason = after.plan().reason;
        objections.extend(match &reason {
            VoterPlanReason::LacksSuccessor(voters) if voters.contains(id) => Some(MemberObjection::NoSuccessor),
            VoterPlanReason::AwaitsMembers(awaited)
                if self.action != MemberAction::Promote && !awaited.iter().any(|member| after.answers(*member)) =>
            {
                Some(MemberObjection::SilentSuccessors(after.names(awaited)))
            }
            VoterPlanReason::Blocked(objection) if before.plan().reason != reason => {
                Some(MemberObjection::VoteBlocked(after.objection(objection)))
            }
            _ => None,
        });
        objections
    }
}

/// The warning that the voters will survive fewer failures.
fn lower_tolerance(voters: &VotersReport) -> Option<String> {
    let now = voters.failures_tolerated;
    let next = voters.next_failures_tolerated.filter(|next| *next < now)?;
    Some(format!(
        "afterwards, {next} instead of {now} voters may fail before pushes stop; add a node first to prevent that"
    ))
}
