//! Reports of the nodes: uses of secrets, the keys with which they sign tokens, and the heads of their audit logs.

use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{activity, principal, token_keys};
use portolan_meta::codec::read;
use portolan_meta::command::SecretUse;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key::access as key;
use portolan_meta::key::split_number;
use portolan_meta::limits;
use portolan_meta::outcome::Outcome;
use portolan_meta::query::list;
use portolan_meta::row::{AuditHeadRow, TokenKeyRow, TokenKeysRow};
use portolan_meta::view::ViewError;

/// Records the days of the last uses. Secrets that were removed meanwhile are skipped.
pub(super) fn record_uses(tx: &mut ApplyTransaction<'_>, uses: &[SecretUse]) -> Result<Outcome, ViewError> {
    if uses.len() > limits::USES_PER_RECORD {
        return refused(too_many("secrets in one record of uses", limits::USES_PER_RECORD));
    }
    for SecretUse { principal: id, secret, day_ms } in uses {
        let Some(row) = principal(tx.view(), *id)? else { continue };
        let exists = |number: u32| row.secrets.iter().any(|known| known.number == number);
        let mut activity = activity(tx.view(), *id)?;
        if exists(*secret) && activity.used_ms.get(secret).is_none_or(|known_ms| known_ms < day_ms) {
            activity.used_ms.retain(|number, _| exists(*number));
            activity.used_ms.insert(*secret, *day_ms);
            tx.put(Family::Sys, key::activity(*id), &activity);
        }
    }
    Ok(Outcome::Done)
}

/// Adds a key of the proposing node, which retires its others. A node that makes too many loses the oldest.
pub(super) fn announce_token_key(tx: &mut ApplyTransaction<'_>, public: &[u8; 32]) -> Result<Outcome, ViewError> {
    let (node, now_ms) = (tx.proposer, tx.now_ms);
    let TokenKeysRow { mut keys } = token_keys(tx.view(), node)?;
    if keys.iter().any(|known| known.public == *public) {
        return Ok(Outcome::Done);
    }
    retire(&mut keys, now_ms);
    keys.retain(|known| known.retired_ms.is_none_or(|at_ms| now_ms < at_ms.saturating_add(limits::TOKEN_KEY_KEPT_MS)));
    let surplus = (keys.len() + 1).saturating_sub(limits::TOKEN_KEYS);
    keys.drain(..surplus);
    keys.push(TokenKeyRow { public: *public, retired_ms: None });
    tx.put(Family::Sys, key::token_keys(node), &TokenKeysRow { keys });
    Ok(Outcome::Done)
}

fn retire(keys: &mut [TokenKeyRow], now_ms: u64) {
    for key in keys {
        key.retired_ms = key.retired_ms.or(Some(now_ms));
    }
}

/// Retires or deletes the keys of all nodes, which then announce new ones.
pub(super) fn rotate_token_keys(tx: &mut ApplyTransaction<'_>, is_immediate: bool) -> Result<Outcome, ViewError> {
    let rows: Vec<(NodeId, TokenKeysRow)> =
        list(tx.view(), Family::Sys, key::TOKEN_KEYS, None, limits::NODES, |rest, row| {
            Some((NodeId(split_number(rest)?.0), row))
        })?;
    for (node, mut row) in rows {
        if is_immediate {
            tx.delete(Family::Sys, key::token_keys(node));
        } else {
            retire(&mut row.keys, tx.now_ms);
            tx.put(Family::Sys, key::token_keys(node), &row);
        }
    }
    Ok(Outcome::Done)
}

/// Stores the head of the proposing node's audit log. A committed head never changes, so it proves the lines before it.
pub(super) fn commit_audit_head(
    tx: &mut ApplyTransaction<'_>,
    sequence: u64,
    hash: [u8; 32],
) -> Result<Outcome, ViewError> {
    let key = key::audit_head(tx.proposer);
    let known: Option<AuditHeadRow> = read(tx.view(), Family::Sys, &key)?;
    if known.is_none_or(|known| known.sequence < sequence) {
        tx.put(Family::Sys, key, &AuditHeadRow { sequence, hash, at_ms: tx.now_ms });
    }
    Ok(Outcome::Done)
}
