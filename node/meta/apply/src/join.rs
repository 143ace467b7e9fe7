//! Join tokens, the nodes that they admit, and the keys of the nodes.

use super::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::command::{Admission, JoinCommand};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{JOIN_TOKENS, level};
use portolan_meta::limits;
use portolan_meta::membership::{
    AdmissionCheck, check_admission, is_silent, key_owner, member, members, node_key, removed_node, replaced_name,
    token, tokens,
};
use portolan_meta::outcome::{JoinRefusal, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{MemberIntent, MemberRow, NodeKeyRow, NodeRow, ReplacementRow, TokenRow, VotePreference};
use portolan_meta::view::{View, ViewError};

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &JoinCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < JOIN_TOKENS {
        return refused(Refusal::LevelTooLow { required: JOIN_TOKENS, now });
    }
    match command {
        JoinCommand::CreateToken { id, row } => create_token(tx, id, row),
        JoinCommand::RemoveToken { id } => remove_token(tx, id),
        JoinCommand::AdmitNode(admission) => admit(tx, admission),
        JoinCommand::RecordKey { key } => record_key(tx, *key),
    }
}

fn create_token(tx: &mut ApplyTransaction<'_>, id: &str, row: &TokenRow) -> Result<Outcome, ViewError> {
    if let Some(known) = token(tx.view(), id)? {
        let is_same = known.secret_hash == row.secret_hash;
        return if is_same {
            Ok(Outcome::Done)
        } else {
            refused(Refusal::Join(JoinRefusal::TokenExists(id.to_owned())))
        };
    }
    let mut valid = 0;
    for (other, known) in tokens(tx.view())? {
        if known.ends_ms <= tx.now_ms {
            tx.delete(Family::Sys, key::token(&other));
        } else {
            valid += 1;
        }
    }
    if valid >= limits::TOKENS {
        return refused(too_many("join tokens", limits::TOKENS));
    }
    tx.put(Family::Sys, key::token(id), &TokenRow { created_ms: tx.now_ms, ..row.clone() });
    Ok(Outcome::Done)
}

fn remove_token(tx: &mut ApplyTransaction<'_>, id: &str) -> Result<Outcome, ViewError> {
    if token(tx.view(), id)?.is_none() {
        return refused(Refusal::Join(JoinRefusal::UnknownToken(id.to_owned())));
    }
    tx.delete(Family::Sys, key::token(id));
    Ok(Outcome::Done)
}

fn admit(tx: &mut ApplyTransaction<'_>, admission: &Admission) -> Result<Outcome, ViewError> {
    let token = match check_admission(tx.view(), admission, tx.now_ms)? {
        Ok(AdmissionCheck::New(token)) => token,
        Ok(AdmissionCheck::Known(node)) => return admit_again(tx, node, admission),
        Err(refusal) => return refused(Refusal::Join(refusal)),
    };
    let node = unused_id(tx.view())?;
    if let Some(replaced) = token.replaces {
        let replacement = ReplacementRow { node, by: token.created_by.clone() };
        replace(tx, replaced, &admission.name, replacement, token.live)?;
    }
    let row = MemberRow {
        name: admission.name.clone(),
        region: admission.region.clone(),
        zone: admission.zone.clone(),
        role: admission.role,
        peer: admission.peer.clone(),
        intent: MemberIntent::Member,
        vote: VotePreference::Auto,
        changed_ms: tx.now_ms,
        changed_by: token.created_by.clone(),
    };
    tx.put(Family::Sys, key::member(node), &row);
    tx.put(Family::Sys, key::NEXT_NODE.to_vec(), &NodeId(node.0 + 1));
    put_key(tx, node, &NodeKeyRow { fingerprint: admission.key, token: admission.token.clone() });
    let uses_left = token.uses_left.saturating_sub(1);
    tx.put(Family::Sys, key::token(&admission.token), &TokenRow { uses_left, ..token });
    Ok(Outcome::Admitted { node })
}

/// The node may have another address or region now, and gets more time to start.
fn admit_again(tx: &mut ApplyTransaction<'_>, node: NodeId, admission: &Admission) -> Result<Outcome, ViewError> {
    if let Some(row) = member(tx.view(), node)? {
        let (region, peer) = (admission.region.clone(), admission.peer.clone());
        let row = MemberRow { region, peer, changed_ms: tx.now_ms, ..row };
        tx.put(Family::Sys, key::member(node), &row);
        tx.topology_changed();
    }
    Ok(Outcome::Admitted { node })
}

/// Returns an id that no node has ever had, above those of static member lists. A node can also have started under an
/// id of its own choice.
fn unused_id(view: &dyn View) -> Result<NodeId, ViewError> {
    let next: Option<NodeId> = read(view, Family::Sys, key::NEXT_NODE)?;
    let after_members = members(view)?.last().map(|(id, _)| NodeId(id.0 + 1));
    let after_lists = NodeId(limits::NODES as u64 + 1);
    let mut id = after_lists.max(next.unwrap_or_default()).max(after_members.unwrap_or_default());
    while removed_node(view, id)?.is_some() {
        id.0 += 1;
    }
    Ok(id)
}

/// Gives the name of a member to its replacement. A silent member is written off, unless its token is for a `live` one,
/// which may only be restarting. That one leaves as soon as its replacement is up; see
/// [`portolan_meta::membership::follow_up_of_admissions`].
fn replace(
    tx: &mut ApplyTransaction<'_>,
    id: NodeId,
    new_name: &str,
    replacement: ReplacementRow,
    live: bool,
) -> Result<(), ViewError> {
    // The member may have left the cluster since the token was created.
    let Some(mut row) = member(tx.view(), id)? else { return Ok(()) };
    if row.name == new_name {
        row.name = replaced_name(new_name, id);
        if let Some(node) = query::node(tx.view(), id)? {
            tx.put(Family::Nodes, key::node(id), &NodeRow { name: row.name.clone(), ..node });
        }
    }
    if !live && is_silent(tx.view(), id)? {
        tx.delete(Family::Sys, key::replacement(id));
        if row.intent != MemberIntent::Lost {
            let (intent, changed_ms, changed_by) = (MemberIntent::Lost, tx.now_ms, replacement.by);
            row = MemberRow { intent, changed_ms, changed_by, ..row };
        }
    } else if !row.intent.is_removal() {
        tx.put(Family::Sys, key::replacement(id), &replacement);
    }
    tx.put(Family::Sys, key::member(id), &row);
    Ok(())
}

fn record_key(tx: &mut ApplyTransaction<'_>, fingerprint: [u8; 32]) -> Result<Outcome, ViewError> {
    let node = tx.proposer;
    if query::node(tx.view(), node)?.is_none() {
        return refused(Refusal::UnknownNode);
    }
    if let Some(known) = node_key(tx.view(), node)? {
        let is_same = known.fingerprint == fingerprint;
        return if is_same { Ok(Outcome::Done) } else { refused(Refusal::Join(JoinRefusal::OtherKey(node))) };
    }
    if let Some(owner) = key_owner(tx.view(), &fingerprint)? {
        return refused(Refusal::Join(JoinRefusal::KeyInUse(owner)));
    }
    put_key(tx, node, &NodeKeyRow { fingerprint, token: String::new() });
    Ok(Outcome::Done)
}

fn put_key(tx: &mut ApplyTransaction<'_>, node: NodeId, row: &NodeKeyRow) {
    tx.put(Family::Sys, key::key_owner(&row.fingerprint), &node);
    tx.put(Family::Sys, key::node_key(node), row);
    tx.topology_changed();
}
