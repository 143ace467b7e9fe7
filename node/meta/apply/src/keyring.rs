//! Changes of the keyring, and of encrypted credentials. No apply decrypts.

use super::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::provider;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::keyring::{
    EncryptionRow, KEYRING, KeyringCommand, KeyringRow, MAX_KEYS, Sealed, keyring, sealed, sealed_key,
};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::view::ViewError;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &KeyringCommand) -> Result<Outcome, ViewError> {
    let (now_ms, index) = (tx.now_ms, tx.index);
    match command {
        KeyringCommand::Rotate { after_removal: Some(node) } => update(tx, |row| row.compromised.extend([node]))?,
        // Only here, so that a theft or a restore always gets its rotation.
        KeyringCommand::Rotate { .. } | KeyringCommand::Rewrite if keyring(tx.view())?.keys.len() >= MAX_KEYS => {
            return refused(too_many("data keys", MAX_KEYS));
        }
        KeyringCommand::Rotate { .. } => update(tx, |row| row.is_rotation_requested = true)?,
        KeyringCommand::AddKey { id, replaces, is_protected } => update(tx, |row| {
            let is_exposed = row.encryption.is_some() && !is_protected;
            if !is_exposed && row.next == *replaces && (row.needs_key() || replaces.is_some()) {
                (row.next, row.is_rotation_requested) = (Some(id.clone()), false);
            }
        })?,
        KeyringCommand::ActivateKey(id) => {
            update(tx, |row| row.keys.extend(row.next.take_if(|next| next == id).map(|id| (id, now_ms))))?;
        }
        KeyringCommand::SetEncryption { expected, .. }
            if keyring(tx.view())?.encryption.map_or(0, |row| row.revision) != *expected =>
        {
            return refused(Refusal::EncryptionChanged);
        }
        KeyringCommand::SetEncryption { master_key, scopes, .. } => update(tx, |row| match &mut row.encryption {
            Some(known) if known.scopes == *scopes => {}
            Some(known) => (known.scopes, known.revision) = (scopes.clone(), index),
            None => {
                let (master_key, scopes, exposed_keys) = (master_key.clone(), scopes.clone(), row.keys.len());
                row.encryption = Some(EncryptionRow { master_key, scopes, exposed_keys, ..EncryptionRow::default() });
                retire_keys(row, index);
            }
        })?,
        KeyringCommand::ReplaceMaster(master_key) => update(tx, |row| {
            if let Some(known) = &mut row.encryption {
                known.master_key.clone_from(master_key);
            }
        })?,
        KeyringCommand::Rewrite => update(tx, |row| retire_keys(row, index))?,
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

/// Ends the use of all keys that exist now, including one that is not active yet.
fn retire_keys(row: &mut KeyringRow, index: u64) {
    (row.next, row.is_rotation_requested) = (None, true);
    if let Some(known) = &mut row.encryption {
        (known.retired_keys, known.revision) = (row.keys.len(), index);
    }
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
