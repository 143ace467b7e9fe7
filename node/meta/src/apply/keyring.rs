//! Changes of the keyring, and of encrypted credentials. No apply decrypts.

use super::tx::{ApplyTransaction, refused, too_many};
use crate::access::provider;
use crate::family::Family;
use crate::id::NodeId;
use crate::key;
use crate::keyring::{KEYRING, KeyringCommand, KeyringRow, MAX_KEYS, Sealed, keyring, sealed, sealed_key};
use crate::outcome::Outcome;
use crate::view::ViewError;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &KeyringCommand) -> Result<Outcome, ViewError> {
    let now_ms = tx.now_ms;
    match command {
        KeyringCommand::Rotate { after_removal: Some(node) } => update(tx, |row| row.compromised.extend([node]))?,
        // Only here, so that a theft or a restore always gets its rotation.
        KeyringCommand::Rotate { .. } if keyring(tx.view())?.keys.len() >= MAX_KEYS => {
            return refused(too_many("data keys", MAX_KEYS));
        }
        KeyringCommand::Rotate { .. } => update(tx, |row| row.is_rotation_requested = true)?,
        KeyringCommand::AddKey { id, replaces } => update(tx, |row| {
            if row.next == *replaces && (row.needs_key() || replaces.is_some()) {
                (row.next, row.is_rotation_requested) = (Some(id.clone()), false);
            }
        })?,
        KeyringCommand::ActivateKey(id) => {
            update(tx, |row| row.keys.extend(row.next.take_if(|next| next == id).map(|id| (id, now_ms))))?;
        }
        KeyringCommand::ReplaceSealed { name, nonce, value } => {
            if sealed(tx.view(), name)?.is_some_and(|known| known.nonce == *nonce) {
                set_sealed(tx, name, Some(value));
            }
        }
        KeyringCommand::SealProvider { provider: name, value } => {
            if let Some(mut row) = provider(tx.view(), name)?
                && row.secret_mut().take().is_some()
            {
                set_sealed(tx, &row.secret_name(name), Some(value));
                tx.put(Family::Sys, key::access::provider(name), &row);
                erase_plain(tx)?;
            }
        }
    }
    Ok(Outcome::Done)
}

/// Writes or deletes a credential, for the command of its owner.
pub(super) fn set_sealed(tx: &mut ApplyTransaction<'_>, name: &str, value: Option<&Sealed>) {
    match value {
        Some(value) => tx.put(Family::Sys, sealed_key(name), value),
        None => tx.delete(Family::Sys, sealed_key(name)),
    }
}

/// Lets each node erase the log up to this entry, and the replaced rows of providers.
pub(super) fn erase_plain(tx: &mut ApplyTransaction<'_>) -> Result<(), ViewError> {
    let index = tx.index;
    update(tx, |row| row.plain_until = Some(index))
}

/// Requests a rotation if a removed member was compromised.
pub(super) fn note_removal(tx: &mut ApplyTransaction<'_>, node: NodeId) -> Result<(), ViewError> {
    update(tx, |row| row.is_rotation_requested |= row.compromised.remove(&node))
}

fn update(tx: &mut ApplyTransaction<'_>, change: impl FnOnce(&mut KeyringRow)) -> Result<(), ViewError> {
    let before = keyring(tx.view())?;
    let mut row = before.clone();
    change(&mut row);
    if row != before {
        tx.put(Family::Sys, KEYRING.to_vec(), &row);
    }
    Ok(())
}
