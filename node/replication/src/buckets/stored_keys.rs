//! Keeps the data keys and the settings of encryption at rest beside the objects. A backup of the metadata may be older
//! than both.

use super::clients::{BucketClients, StoredKeys, unreadable_state};
use portolan_bucket::BucketError;
use portolan_meta::id::StoreId;
use portolan_meta::keyring::{EncryptionRow, EncryptionScope, KeyringRow, keyring};
use portolan_meta::storage::BucketStage;
use std::sync::Arc;

impl BucketClients {
    /// Returns once the bucket has all keys that this node uses for objects. Usually sends no request.
    pub(super) async fn store_keys(&self, store: StoreId) -> Result<(), BucketError> {
        let revision = self.row(store).ok_or(BucketError::Removed)?.revision;
        let wanted = |row: &KeyringRow| {
            let keys = row.keys.iter().filter(|(id, _)| self.keyring.get(id).is_some()).count();
            Some(StoredKeys { revision, keys, settings: row.encryption.clone() })
        };
        let _storing = self.storing_keys.lock().await;
        let (contact, local) = (self.contact(store), self.key_row().map_err(unreadable_state)?);
        if contact.stored_keys == wanted(&local) && !(contact.doubts_keys && local.encryption.is_some()) {
            return Ok(());
        }
        // A node that lags would return to the previous master key.
        let row = self.confirmed().await?.read(keyring).map_err(unreadable_state)?;
        let (bucket, mut stored) = (self.get(store)?, wanted(&row));
        let found = bucket.encryption().await?;
        let lost = found.clone().filter(|found| row.has_lost(found));
        let is_used = |own: &&EncryptionRow| found.is_some() || own.scopes.contains(&EncryptionScope::Buckets);
        if let Some(own) = row.encryption.as_ref().filter(is_used) {
            let masters = self.keyring.masters();
            let master = masters.get(&own.master_key).ok_or_else(|| BucketError::NoMaster(own.master_key.clone()))?;
            let numbered = (1..).zip(&row.keys).skip(own.exposed_keys);
            let keys: Vec<_> = numbered.filter_map(|(number, (id, _))| Some((number, self.keyring.get(id)?))).collect();
            self.own_marker(store).await?;
            bucket.store_keys(&keys, master).await?;
            if lost.is_none() && found.as_ref() != Some(own) {
                bucket.store_encryption(own).await?;
            }
        }
        // An operator may delete the settings.
        stored.take_if(|_| lost.is_some());
        self.update(store, |contact| {
            (contact.stored_keys, contact.lost_encryption, contact.doubts_keys) = (stored, lost, false);
        });
        Ok(())
    }

    /// Whether the encrypted bucket of this region may still have its keys under a previous master key.
    #[must_use]
    pub fn awaits_keys(&self) -> bool {
        let Ok(row) = self.key_row() else { return false };
        let is_current =
            |stored: StoredKeys| stored.settings.as_ref().map(|settings| &*settings.master_key) == row.master_key();
        let mut active = self.own().unwrap_or_default().into_iter().filter(|(_, row)| row.stage == BucketStage::Active);
        row.file_key(EncryptionScope::Buckets).is_some()
            && active.any(|(store, _)| !self.contact(store).stored_keys.is_some_and(is_current))
    }

    /// Remembers whether the search for lost keys has failed.
    pub(crate) fn note_key_read(&self, store: StoreId, error: Option<Arc<BucketError>>) {
        self.faults.note_task(store, "search for lost data keys", error);
    }

    /// Returns settings in a bucket that the cluster has lost, by a recovery or a restore.
    #[must_use]
    pub fn lost_encryption(&self) -> Option<EncryptionRow> {
        self.contacts.lock().values().find_map(|contact| contact.lost_encryption.clone())
    }
}
