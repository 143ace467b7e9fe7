//! Authenticates the descriptions in an encrypted target, whose other files authenticate themselves.
//!
//! The field `mac` is `KEY:NONCE:TAG` in hex: AES-256-GCM of an empty text with that data key. The associated data is
//! the path, a line break, and the rest of the description as compact JSON with sorted keys.

use crate::error::{BackupTargetError, FileDefect};
use crate::target::BackupTarget;
use data_encoding::HEXLOWER;
use portolan_keyring::{DataKey, DataKeyId, Sealed};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const FIELD: &str = "mac";

fn associated_data(path: &str, description: &mut Value) -> String {
    description.sort_all_objects();
    format!("{path}\n{description}")
}

fn mac_of(key: &DataKey, path: &str, description: &mut Value) -> String {
    let Sealed { key, nonce, ciphertext } = key.encrypt(&associated_data(path, description), &[]);
    format!("{}:{}:{}", key.0, HEXLOWER.encode(&nonce), HEXLOWER.encode(&ciphertext))
}

fn parse(mac: &Value) -> Option<Sealed> {
    let [key, nonce, tag] = mac.as_str()?.split(':').collect::<Vec<_>>()[..] else { return None };
    let [id, nonce, tag] = [key, nonce, tag].map(|hex| HEXLOWER.decode(hex.as_bytes()).ok());
    Some(Sealed { key: DataKeyId(HEXLOWER.encode(&id?)), nonce: nonce?.try_into().ok()?, ciphertext: tag?.into() })
}

impl BackupTarget {
    /// Writes the description of a backup or of log entries.
    ///
    /// # Errors
    /// The target failed.
    pub async fn write_record<T: Serialize + Sync>(&self, path: &str, record: &T) -> Result<(), BackupTargetError> {
        let Some(key) = self.keys.as_ref().and_then(|keys| keys.read().active.clone()) else {
            return self.write_json(path, record).await;
        };
        let mut description = json!(record);
        description[FIELD] = mac_of(&key, path, &mut description).into();
        self.write_json(path, &description).await
    }

    /// Reads such a description. `needs_mac` says whether its writer has known that field. Only a target that is
    /// unlocked checks it.
    pub(crate) async fn read_record<T: DeserializeOwned>(
        &self,
        path: &str,
        needs_mac: impl Fn(&T) -> bool,
    ) -> Result<Option<T>, BackupTargetError> {
        let Some(mut description) = self.read_description::<Value>(path).await? else { return Ok(None) };
        let mac = description.as_object_mut().and_then(|fields| fields.remove(FIELD));
        let record = T::deserialize(&description).map_err(|source| BackupTargetError::Damaged {
            place: self.place().to_owned(),
            path: path.to_owned(),
            source,
        })?;
        let Some(keys) = self.keys.as_ref().filter(|_| mac.is_some() || needs_mac(&record)) else {
            return Ok(Some(record));
        };
        let mac = mac.as_ref().and_then(parse).ok_or_else(|| self.defect(path, FileDefect::Forged))?;
        let key = self.open_key(keys, mac.key.0.clone()).await?.ok_or_else(|| self.defect(path, FileDefect::Key))?;
        match key.decrypt(&associated_data(path, &mut description), &mac) {
            Some(_) => Ok(Some(record)),
            None => Err(self.defect(path, FileDefect::Forged)),
        }
    }
}
