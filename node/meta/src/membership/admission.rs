//! The admission of nodes with join tokens, and the changes of the members that follow from it.

use super::query::{member, members, removed_node};
use super::tokens::{key_owner, node_key, replacements, token};
use crate::command::{Admission, MembershipCommand};
use crate::glob::matches_glob;
use crate::id::NodeId;
use crate::limits;
use crate::outcome::JoinRefusal;
use crate::query::{clock_ms, node, nodes};
use crate::row::{MemberIntent, MemberRow, NodeState, TokenRow};
use crate::view::{View, ViewError};
use portolan_sabotage::Sabotage;
use std::collections::BTreeSet;

/// How a node may join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionCheck {
    /// The node was admitted before, and keeps this id. It has not started yet.
    Known(NodeId),
    /// This token admits the node.
    New(TokenRow),
}

/// Checks whether a node may join at the time `now_ms`. The apply of [`crate::command::JoinCommand::AdmitNode`] checks
/// the same. A proposer calls this first, so that refusals need no log entry. A node that asks again needs a valid
/// token only to correct its region.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn check_admission(
    view: &dyn View,
    admission: &Admission,
    now_ms: u64,
) -> Result<Result<AdmissionCheck, JoinRefusal>, ViewError> {
    let known = key_owner(view, &admission.key)?;
    if let Some(owner) = known {
        if let Some(row) = removed_node(view, owner)? {
            return Ok(Err(JoinRefusal::RemovedKey { node: owner, by: row.by }));
        }
        // The new node would have its id, but not its log and its votes, and no other node would accept it.
        if node(view, owner)?.is_some() {
            return Ok(Err(JoinRefusal::KeyInUse(owner)));
        }
        if member(view, owner)?.is_some_and(|row| row.region == admission.region) {
            return Ok(Ok(AdmissionCheck::Known(owner)));
        }
    }
    let Some(token) = token(view, &admission.token)? else {
        return Ok(Err(JoinRefusal::UnknownToken(admission.token.clone())));
    };
    if let Some(refusal) = check_token(&token, admission, now_ms) {
        return Ok(Err(refusal));
    }
    Ok(match known {
        Some(owner) => Ok(AdmissionCheck::Known(owner)),
        None => match check_members(view, &token, admission)? {
            Some(refusal) => Err(refusal),
            None => Ok(AdmissionCheck::New(token)),
        },
    })
}

/// Returns the reason why the token does not admit the node. Only a node with the secret learns more about the token.
fn check_token(token: &TokenRow, admission: &Admission, now_ms: u64) -> Option<JoinRefusal> {
    let Admission { token: id, name, region, role, .. } = admission;
    if token.secret_hash != admission.secret_hash {
        return Some(JoinRefusal::WrongSecret(id.clone()));
    }
    if token.ends_ms <= now_ms {
        return Some(JoinRefusal::TokenEnded(id.clone()));
    }
    if let Some(required) = token.region.as_ref().filter(|required| *required != region) {
        return Some(JoinRefusal::RegionMismatch { region: region.clone(), required: required.clone() });
    }
    if let Some(pattern) = token.names.as_ref().filter(|pattern| !matches_glob(name, pattern)) {
        return Some(JoinRefusal::NameMismatch { name: name.clone(), pattern: pattern.clone() });
    }
    (token.role != *role).then_some(JoinRefusal::RoleMismatch { role: *role, required: token.role })
}

/// Returns the reason why the cluster cannot have the node as a further member.
fn check_members(view: &dyn View, token: &TokenRow, admission: &Admission) -> Result<Option<JoinRefusal>, ViewError> {
    // Sabotaged: admits further nodes.
    if token.uses_left == 0 && !portolan_sabotage::is(Sabotage::ReuseTokens) {
        return Ok(Some(JoinRefusal::TokenUsedUp(admission.token.clone())));
    }
    let members = members(view)?;
    if members.len() >= limits::NODES {
        return Ok(Some(JoinRefusal::TooManyMembers));
    }
    let replaced = members.iter().find(|(id, _)| Some(*id) == token.replaces);
    if let Some((id, row)) = replaced
        && !token.live
        && !is_silent(view, *id)?
    {
        return Ok(Some(JoinRefusal::ReplacedNodeAnswers(row.name.clone())));
    }
    let renamed = replaced.filter(|(_, row)| row.name == admission.name).map(|(id, row)| replaced_name(&row.name, *id));
    let is_taken = |name: &String| members.iter().any(|(id, row)| Some(*id) != token.replaces && row.name == *name);
    let taken = [Some(admission.name.clone()), renamed].into_iter().flatten().find(is_taken);
    Ok(taken.map(JoinRefusal::NameInUse))
}

/// Name of a member whose replacement has taken over its name.
pub fn replaced_name(name: &str, id: NodeId) -> String {
    format!("{name}-replaced-{id}")
}

/// Whether a member does not answer, or has never started.
pub fn is_silent(view: &dyn View, id: NodeId) -> Result<bool, ViewError> {
    Ok(node(view, id)?.is_none_or(|node| matches!(node.state, NodeState::Down | NodeState::Out)))
}

/// Whether a member was admitted with a join token, but has not started within [`limits::ADMISSION_MS`].
pub fn is_overdue(view: &dyn View, id: NodeId, row: &MemberRow) -> Result<bool, ViewError> {
    let is_late = clock_ms(view)? >= row.changed_ms.saturating_add(limits::ADMISSION_MS);
    Ok(is_late && node_key(view, id)?.is_some() && node(view, id)?.is_none())
}

/// Returns the next change of the members that follows from an admission: the removal of a member that has not started
/// in time, or that of a replaced member once its replacement is up. `is_steady`: whether a node has answered for
/// long enough to take over.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn follow_up_of_admissions(
    view: &dyn View,
    members: &[(NodeId, MemberRow)],
    is_steady: impl Fn(NodeId) -> bool,
) -> Result<Option<MembershipCommand>, ViewError> {
    let started: BTreeSet<NodeId> = nodes(view)?.into_iter().map(|node| node.id).collect();
    for (node, row) in members.iter().filter(|(id, _)| !started.contains(id)) {
        if is_overdue(view, *node, row)? {
            return Ok(Some(MembershipCommand::RemoveMember { node: *node }));
        }
    }
    let replaced = replacements(view)?.into_iter().find(|(_, row)| is_steady(row.node));
    Ok(replaced.map(|(node, row)| MembershipCommand::SetIntent { node, intent: MemberIntent::Removing, by: row.by }))
}
