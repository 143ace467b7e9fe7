//! The members of the cluster, and the changes that an operator has requested.

use super::removal;
use super::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::command::{ListedMember, MembershipCommand, NodeBoot};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{MEMBERS, level};
use portolan_meta::limits;
use portolan_meta::membership::{
    admissible_members, is_list_position, is_silent, member, members, replaced_name, voter_settings,
};
use portolan_meta::outcome::{MembershipRefusal, NodeConflict, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{MemberIntent, MemberRow, NodeRole, NodeRow, VotePreference, VoterSettingsRow};
use portolan_meta::view::{View, ViewError};

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &MembershipCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < MEMBERS {
        return refused(Refusal::LevelTooLow { required: MEMBERS, now });
    }
    match command {
        MembershipCommand::AdmitMembers { members } => admit(tx, members),
        MembershipCommand::SetIntent { node, intent, by } => set_intent(tx, *node, *intent, by),
        MembershipCommand::SetVotePreference { node, vote, by } => set_vote_preference(tx, *node, *vote, by),
        MembershipCommand::SetVoterSettings { settings, expected } => {
            set_voter_settings(tx, settings, expected.as_ref())
        }
        MembershipCommand::ForgetCopies { store, digests } => removal::forget_copies(tx, *store, digests),
        MembershipCommand::RemoveMember { node } => removal::remove(tx, *node),
    }
}

fn admit(tx: &mut ApplyTransaction<'_>, listed: &[ListedMember]) -> Result<Outcome, ViewError> {
    if listed.len() > limits::MEMBERS_PER_ADMISSION {
        return refused(too_many("members in one command", limits::MEMBERS_PER_ADMISSION));
    }
    let admissible = admissible_members(tx.view(), listed)?;
    if !admissible.is_empty() {
        tx.topology_changed();
    }
    for ListedMember { id, name, region, peer } in admissible {
        // The node commits its zone and role when it starts.
        let known = member(tx.view(), id)?.unwrap_or_else(|| new_member(NodeRole::Full));
        tx.put(Family::Sys, key::member(id), &MemberRow { name, region, peer, ..known });
    }
    Ok(Outcome::Done)
}

fn new_member(role: NodeRole) -> MemberRow {
    MemberRow {
        name: String::new(),
        region: String::new(),
        zone: String::new(),
        role,
        peer: String::new(),
        intent: MemberIntent::Member,
        vote: VotePreference::Auto,
        changed_ms: 0,
        changed_by: String::new(),
    }
}

/// Records all nodes that started below level 2 as members.
pub(super) fn record_all(tx: &mut ApplyTransaction<'_>) -> Result<(), ViewError> {
    for node in query::nodes(tx.view())? {
        record(tx, &node, None);
    }
    Ok(())
}

/// Whether the cluster has no place for this node.
pub(super) fn is_full(view: &dyn View, id: NodeId) -> Result<bool, ViewError> {
    // Below level 2 there are no members, later every node is one.
    let members = members(view)?;
    let is_member = members.iter().any(|(member, _)| *member == id);
    Ok(!is_member && members.len().max(query::nodes(view)?.len()) >= limits::NODES)
}

/// Returns the name to record for a starting node, or its conflict with the members. A replaced node has given its name
/// away. If it starts again, it keeps the name that it got instead, as long as its own is taken.
pub(super) fn name_at_start(view: &dyn View, boot: &NodeBoot) -> Result<Result<String, NodeConflict>, ViewError> {
    let own = member(view, boot.id)?;
    if own.is_none() && !is_list_position(boot.id) && level(view)? >= MEMBERS {
        return Ok(Err(NodeConflict::NotAdmitted));
    }
    // A listed member that has never started keeps no name: its list may have changed since.
    let is_admitted =
        |(id, row): &(NodeId, MemberRow)| *id != boot.id && row.name == boot.name && !is_list_position(*id);
    let is_taken = query::nodes(view)?.iter().any(|node| node.id != boot.id && node.name == boot.name)
        || members(view)?.iter().any(is_admitted);
    Ok(match own {
        _ if !is_taken => Ok(boot.name.clone()),
        Some(row) if row.name == replaced_name(&boot.name, boot.id) => Ok(row.name),
        _ => Err(NodeConflict::NameTaken),
    })
}

/// Returns the conflict of a node that has joined with a token, if its region or role has changed since. Otherwise, the
/// conditions of the token would limit nothing. Other nodes decide about both in their configuration.
pub(super) fn admission_conflict(view: &dyn View, boot: &NodeBoot) -> Result<Option<NodeConflict>, ViewError> {
    let admitted = member(view, boot.id)?.filter(|_| !is_list_position(boot.id));
    let conflicting = admitted.filter(|row| row.region != boot.region || row.role != boot.role);
    Ok(conflicting.map(|row| NodeConflict::NotAsAdmitted {
        region: boot.region.clone(),
        role: boot.role,
        admitted_region: row.region,
        admitted_role: row.role,
    }))
}

/// Records the start of a node. Its intent stays, because a restart does not cancel a drain or a removal.
pub(super) fn record_start(tx: &mut ApplyTransaction<'_>, node: &NodeRow) -> Result<(), ViewError> {
    for (id, other) in members(tx.view())? {
        // The other one has never started: it comes from a static list that has changed since.
        if id != node.id && other.name == node.name {
            tx.delete(Family::Sys, key::member(id));
            tx.delete(Family::Sys, key::replacement(id));
        }
    }
    let known = member(tx.view(), node.id)?;
    record(tx, node, known);
    Ok(())
}

fn record(tx: &mut ApplyTransaction<'_>, node: &NodeRow, known: Option<MemberRow>) {
    let row = MemberRow {
        name: node.name.clone(),
        region: node.region.clone(),
        zone: node.zone.clone(),
        role: node.role,
        peer: node.peer.clone(),
        ..known.unwrap_or_else(|| new_member(node.role))
    };
    tx.put(Family::Sys, key::member(node.id), &row);
}

fn set_intent(tx: &mut ApplyTransaction<'_>, id: NodeId, intent: MemberIntent, by: &str) -> Result<Outcome, ViewError> {
    let Some(row) = member(tx.view(), id)? else { return refused(Refusal::UnknownNode) };
    if row.intent == intent {
        return Ok(Outcome::Done);
    }
    if intent == MemberIntent::Lost && !is_silent(tx.view(), id)? {
        return refused(Refusal::Membership(MembershipRefusal::NodeAnswers));
    }
    let row = MemberRow { intent, changed_ms: tx.now_ms, changed_by: by.to_owned(), ..row };
    tx.put(Family::Sys, key::member(id), &row);
    if intent.is_removal() {
        // The removal no longer waits for a replacement.
        tx.delete(Family::Sys, key::replacement(id));
    }
    tx.topology_changed();
    Ok(Outcome::Done)
}

fn set_vote_preference(
    tx: &mut ApplyTransaction<'_>,
    id: NodeId,
    vote: VotePreference,
    by: &str,
) -> Result<Outcome, ViewError> {
    let Some(row) = member(tx.view(), id)? else { return refused(Refusal::UnknownNode) };
    if row.vote == vote {
        return Ok(Outcome::Done);
    }
    if row.intent != MemberIntent::Member {
        return refused(Refusal::Membership(MembershipRefusal::Leaving));
    }
    let row = MemberRow { vote, changed_ms: tx.now_ms, changed_by: by.to_owned(), ..row };
    tx.put(Family::Sys, key::member(id), &row);
    Ok(Outcome::Done)
}

fn set_voter_settings(
    tx: &mut ApplyTransaction<'_>,
    row: &VoterSettingsRow,
    expected: Option<&VoterSettingsRow>,
) -> Result<Outcome, ViewError> {
    if let Some(count) = row.count.filter(|count| count.is_multiple_of(2)) {
        return refused(Refusal::Membership(MembershipRefusal::EvenVoters(count)));
    }
    if row.preferred_regions.len() > limits::POLICY_REGIONS {
        return refused(too_many("preferred regions", limits::POLICY_REGIONS));
    }
    if let Some(expected) = expected
        && voter_settings(tx.view())? != *expected
    {
        return refused(Refusal::Membership(MembershipRefusal::SettingsChanged));
    }
    tx.put(Family::Sys, key::VOTERS.to_vec(), row);
    Ok(Outcome::Done)
}
