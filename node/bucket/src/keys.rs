//! The data keys beside the objects, so that the master key opens them whatever a backup knows. Each key is an object
//! of its own: no writer can lose the key of another one.

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::names::KEYS;
use crate::transport::failed;
use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use portolan_keyring::{DataKey, MasterKey, MasterKeys};
use portolan_meta::keyring::EncryptionRow;

const SETTINGS: &str = "settings.json";
const MAX_FILE_BYTES: u64 = 4 << 10;

/// The name of the object with a key. Names sort by the number that the key has in its cluster.
fn name_of(number: usize, key: &DataKey, master: &MasterKey) -> String {
    format!("{number:05}-{}-{}", key.id().0, master.fingerprint())
}

/// The id of the key in an object; `None` for other names.
fn id_in(name: &str) -> Option<&str> {
    let [number, id, master] = name.split('-').collect::<Vec<_>>()[..] else { return None };
    (number.parse::<u16>().is_ok() && id.len() == 32 && master.len() == 32).then_some(id)
}

impl Bucket {
    fn key_path(&self, name: &str) -> Path {
        self.path(format!("{KEYS}/{name}"))
    }

    async fn key_names(&self) -> Result<Vec<String>, BucketError> {
        let listed: Vec<_> = self.keys(KEYS).try_collect().await?;
        let names = listed.iter().filter_map(|(key, _)| key.strip_prefix(KEYS)?.strip_prefix('/'));
        Ok(names.filter(|name| id_in(name).is_some()).map(str::to_owned).collect())
    }

    /// Returns `None` if the object is missing.
    async fn read_key_file(&self, name: &str) -> Result<Option<String>, BucketError> {
        match self.read_whole(&self.key_path(name), MAX_FILE_BYTES).await.map_err(failed("read of a data key")) {
            Err(error) if error.is_not_found() => Ok(None),
            text => Ok(Some(String::from_utf8_lossy(&text?).into_owned())),
        }
    }

    /// Returns the stored keys that one of the master keys opens, oldest first.
    pub async fn stored_keys(&self, masters: &MasterKeys) -> Result<Vec<DataKey>, BucketError> {
        let mut keys = Vec::new();
        for name in self.key_names().await? {
            // Write access to the bucket is enough to add a plain key.
            let wrapped = self.read_key_file(&name).await?.filter(|text| DataKey::import(text).is_none());
            keys.extend(wrapped.and_then(|text| masters.import(&text).ok()));
        }
        Ok(keys)
    }

    /// Stores keys with their numbers, and then deletes their copies under other master keys.
    pub async fn store_keys(&self, keys: &[(usize, DataKey)], master: &MasterKey) -> Result<(), BucketError> {
        let (stored, mut replaced) = (self.key_names().await?, Vec::new());
        for (number, key) in keys {
            let (name, id) = (name_of(*number, key, master), key.id().0);
            if !stored.contains(&name) {
                let path = self.key_path(&name);
                self.clients.store.put(&path, master.wrap(key).into()).await.map_err(failed("put of a data key"))?;
            }
            let others = stored.iter().filter(|other| **other != name && id_in(other) == Some(&id));
            replaced.extend(others.map(|other| self.key_path(other)));
        }
        self.delete_paths(replaced, self.deletes_singly).await
    }

    /// Returns the last stored settings of encryption at rest; `None` if the bucket was never encrypted.
    pub async fn encryption(&self) -> Result<Option<EncryptionRow>, BucketError> {
        Ok(self.read_key_file(SETTINGS).await?.and_then(|json| serde_json::from_str(&json).ok()))
    }

    pub async fn store_encryption(&self, settings: &EncryptionRow) -> Result<(), BucketError> {
        let (path, json) = (self.key_path(SETTINGS), format!("{}\n", serde_json::json!(settings)));
        self.clients.store.put(&path, json.into()).await.map(drop).map_err(failed("put of the encryption settings"))
    }

    pub(crate) async fn delete_keys(&self) -> Result<(), BucketError> {
        let mut paths: Vec<_> = self.key_names().await?.iter().map(|name| self.key_path(name)).collect();
        paths.push(self.key_path(SETTINGS));
        self.delete_paths(paths, self.deletes_singly).await
    }
}
