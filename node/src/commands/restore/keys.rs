//! The keyring of a restored cluster.

use super::decisions::OfflineState;
use crate::commands::backup::error::BackupError;
use crate::commands::backup::keys::CommandKeys;
use portolan_backup::BackupTarget;
use portolan_cli::cli::RestoreArgs;
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::command::Command;
use portolan_meta::keyring::{EncryptionRow, EncryptionScope, KeyringCommand, keyring};
use std::path::Path;

/// A readable target, and the master keys of the new cluster.
pub(super) struct RestoreSource {
    pub(super) target: BackupTarget,
    pub(super) keys: CommandKeys,
}

/// What a bucket has beside its objects: the defaults, unless it was encrypted.
#[derive(Default)]
pub(super) struct BucketEncryption {
    pub(super) settings: EncryptionRow,
    /// Oldest first.
    pub(super) keys: Vec<DataKey>,
}

impl RestoreSource {
    /// Opens the target, and checks the master key. Writes nothing.
    pub(super) async fn open(args: &RestoreArgs, keys: CommandKeys) -> Result<Self, BackupError> {
        let mut target = BackupTarget::open(&args.target.target, args.target.access())?;
        if target.detect_encryption().await? == Some(true) {
            target = target.unlocked(keys.masters.clone());
            target.add_keys(&keys.of_bucket);
        }
        if !target.is_encrypted() && keys.masters.first().is_some() {
            eprintln!("portolan: {} is not encrypted, so the master key does not prove who wrote it", target.place());
        }
        keys.stored(&target).await?;
        Ok(Self { target, keys })
    }

    /// Creates the keyring. A state with a master key gets the first one of the source instead, because it may be from
    /// before a replacement. It also gets a new data key for its blobs, because the backup may lack the active one.
    pub(super) async fn install_keys(
        &self,
        offline: &mut OfflineState<'_>,
        folder: &Path,
        bucket: Option<BucketEncryption>,
        is_trial: bool,
    ) -> Result<Keyring, BackupError> {
        // A trial must not sign in anywhere.
        let mut stored = if is_trial { Vec::new() } else { self.keys.stored(&self.target).await? };
        let (row, masters) = (offline.state.read(keyring)?, &self.keys.masters);
        let keys = Keyring::load(folder, masters.clone());
        // The temporary folder gets no plain blobs of an encrypted backup.
        let adds_disks = is_trial && self.target.is_encrypted();
        if row.encryption.is_some() || adds_disks || bucket.as_ref().is_some_and(|found| found.settings.revision > 0) {
            let master = masters.first().ok_or_else(|| self.keys.lacks(row.master_key().unwrap_or_default()))?;
            let master_key = master.fingerprint();
            keys.protect(&master_key).map_err(BackupError::Replay)?;
            offline.apply(&Command::Keyring(KeyringCommand::ReplaceMaster(master_key.clone())))?;
            if adds_disks {
                let (scopes, expected) =
                    ([EncryptionScope::Disks].into(), row.encryption.as_ref().map_or(0, |row| row.revision));
                offline.apply(&Command::Keyring(KeyringCommand::SetEncryption {
                    master_key: master_key.clone(),
                    scopes,
                    expected,
                }))?;
            }
            if let Some(BucketEncryption { settings, keys: found }) = bucket {
                if row.has_lost(&settings) {
                    let own = row.encryption.clone().unwrap_or_default();
                    let (scopes, expected) = (&own.scopes | &settings.scopes, own.revision);
                    offline.apply(&Command::Keyring(KeyringCommand::SetEncryption { master_key, scopes, expected }))?;
                }
                // Version 0.3 has stored no keys in the bucket, but the target has those of its later backups.
                adopt_keys(offline, &keys, found.into_iter().chain(stored.iter().cloned()))?;
            }
            activate_new_key(offline, &keys)?;
        } else {
            // This keyring is plain, and would expose the target's own key and the keys of later states.
            stored.retain(|key| row.listed().any(|id| *id == key.id()));
        }
        keys.add(stored).map_err(BackupError::Replay)?;
        Ok(keys)
    }
}

/// Lists the keys that the state does not know, because the nodes fetch and accept no others. Blocks.
fn adopt_keys(
    offline: &mut OfflineState<'_>,
    keys: &Keyring,
    found: impl Iterator<Item = DataKey>,
) -> Result<(), BackupError> {
    for key in found {
        match offline.state.read(keyring)?.number_of(&key.id()) {
            Some(_) => keys.add(vec![key]).map_err(BackupError::Replay)?,
            None => activate(offline, keys, &key)?,
        }
    }
    Ok(())
}

/// Creates a data key, and makes it the active one. Blocks.
pub(super) fn activate_new_key(offline: &mut OfflineState<'_>, keys: &Keyring) -> Result<DataKey, BackupError> {
    let key = DataKey::generate();
    activate(offline, keys, &key).map(|()| key)
}

fn activate(offline: &mut OfflineState<'_>, keys: &Keyring, key: &DataKey) -> Result<(), BackupError> {
    let replaces = offline.state.read(keyring)?.next;
    keys.add(vec![key.clone()]).map_err(BackupError::Replay)?;
    let add = KeyringCommand::AddKey { id: key.id(), replaces, is_protected: keys.protected_by().is_some() };
    let commands = [KeyringCommand::Rotate { after_removal: None }, add, KeyringCommand::ActivateKey(key.id())];
    commands.into_iter().try_for_each(|command| offline.apply(&Command::Keyring(command)))
}
