//! The file `keyring` in the data folder: one key per line.
//!
//! Each line checks itself, so damage costs only the affected keys, which the node fetches again. Plain keys are
//! appended. With a master key, a rename replaces the file, and keeps the lines that no known master key decrypts.

use crate::key::{DataKey, PlainText};
use crate::lost_settings::LostSettings;
use crate::master::{KeyImportError, MasterKeys, WrappedKey};
use crate::pending::PendingKeys;
use parking_lot::{Mutex, RwLock};
use portolan_meta::keyring::{DataKeyId, Sealed};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const FILE: &str = "keyring";

#[derive(Clone)]
enum KeyringForm {
    /// Plain, or not uniformly encrypted.
    Unprotected,
    /// The master key with this fingerprint encrypts all readable keys.
    Protected(String),
    /// The keys need an unknown master key with this fingerprint.
    Locked(String),
}

/// The data keys that a node has on its disk.
pub struct Keyring {
    pub pending: PendingKeys,
    folder: PathBuf,
    keys: RwLock<BTreeMap<DataKeyId, DataKey>>,
    /// The master keys that the source has now.
    source: RwLock<MasterKeys>,
    /// Also those that it had earlier, so that no reload harms a running node.
    masters: RwLock<MasterKeys>,
    form: RwLock<KeyringForm>,
    /// Held while the file changes. Readers never wait for the disk.
    writing: Mutex<()>,
}

impl Keyring {
    /// [`Self::load`] without master keys.
    #[must_use]
    pub fn open(folder: &Path) -> Self {
        Self::load(folder, MasterKeys::default())
    }

    /// Like [`Self::load`], but demands the master key of the file.
    ///
    /// # Errors
    /// [`KeyImportError::NeedsMaster`].
    pub fn open_with(folder: &Path, masters: MasterKeys) -> Result<Self, KeyImportError> {
        let keyring = Self::load(folder, masters);
        keyring.locked_by().map_or(Ok(keyring), |master| Err(KeyImportError::NeedsMaster(master)))
    }

    /// Reads the readable keys of a data folder. A node starts without the others, and fetches them.
    #[must_use]
    pub fn load(folder: &Path, masters: MasterKeys) -> Self {
        let text = read(folder).unwrap_or_else(|error| {
            let path = folder.join(FILE);
            tracing::warn!(%error, path = %path.display(), "cannot read the data keys; asking the other nodes");
            Zeroizing::default()
        });
        let (mut keys, mut forms, mut needed) = (BTreeMap::new(), BTreeSet::new(), None);
        for line in text.lines() {
            match masters.import(line) {
                Ok(key) => {
                    keys.insert(key.id(), key);
                    forms.insert(WrappedKey::parse(line).map(|wrapped| wrapped.master));
                }
                Err(KeyImportError::NeedsMaster(master)) => needed = needed.or(Some(master)),
                Err(KeyImportError::Damaged) => {}
            }
        }
        let form = match Vec::from_iter(forms)[..] {
            [] | [None] => needed.map_or(KeyringForm::Unprotected, KeyringForm::Locked),
            [Some(master)] if masters.get(master).is_some() => KeyringForm::Protected(master.to_owned()),
            _ => KeyringForm::Unprotected,
        };
        let pending = PendingKeys::load(folder);
        let (folder, source, writing) = (folder.to_owned(), masters.clone().into(), Mutex::default());
        Self { pending, folder, keys: keys.into(), source, masters: masters.into(), form: form.into(), writing }
    }

    #[must_use]
    pub fn lost_settings(&self) -> LostSettings {
        LostSettings::of(&self.folder)
    }

    /// Takes the keys that the source has after a reload.
    pub fn set_masters(&self, source: MasterKeys) {
        let mut masters = self.masters.write();
        masters.0.retain(|key| source.get(&key.fingerprint()).is_none());
        masters.0.extend_from_slice(&source.0);
        *self.source.write() = source;
    }

    /// All master keys that this process has read.
    #[must_use]
    pub fn masters(&self) -> MasterKeys {
        self.masters.read().clone()
    }

    /// The master keys that the next start would have, in the order of their source.
    #[must_use]
    pub fn master_fingerprints(&self) -> Vec<String> {
        self.source.read().fingerprints()
    }

    /// The fingerprint of the master key that encrypts the file, if this node has that key.
    #[must_use]
    pub fn protected_by(&self) -> Option<String> {
        if let KeyringForm::Protected(master) = self.form() { Some(master) } else { None }
    }

    /// The same, if this node lacks that key.
    #[must_use]
    pub fn locked_by(&self) -> Option<String> {
        if let KeyringForm::Locked(master) = self.form() { Some(master) } else { None }
    }

    fn form(&self) -> KeyringForm {
        self.form.read().clone()
    }

    /// Encrypts the file, and all keys that are added later, with a master key. Blocks until that is durable.
    ///
    /// # Errors
    /// The master key is unknown, or the file cannot be read or replaced.
    pub fn protect(&self, fingerprint: &str) -> io::Result<()> {
        let _writing = self.writing.lock();
        self.rewrite(fingerprint, Vec::new())
    }

    fn rewrite(&self, fingerprint: &str, added: Vec<DataKey>) -> io::Result<()> {
        let masters = self.masters();
        let unknown = || io::Error::other(KeyImportError::NeedsMaster(fingerprint.to_owned()));
        let master = masters.get(fingerprint).ok_or_else(unknown)?;
        // The file may have keys that were unreadable at the start.
        let (old, mut keys) = (read(&self.folder)?, self.keys.read().clone());
        keys.extend(old.lines().filter_map(|line| masters.import(line).ok()).chain(added).map(|key| (key.id(), key)));
        let is_unread = |wrapped: WrappedKey<'_>| !keys.contains_key(&DataKeyId(wrapped.id.to_owned()));
        let unread = old.lines().filter(|line| WrappedKey::parse(line).is_some_and(is_unread)).map(str::to_owned);
        // With two line breaks, no damaged byte joins two keys.
        let text: String = keys.values().map(|key| master.wrap(key)).chain(unread).map(|line| line + "\n\n").collect();
        portolan_durable::replace(&self.folder.join(FILE), text.as_bytes(), 0o600)?;
        *self.keys.write() = keys;
        *self.form.write() = KeyringForm::Protected(fingerprint.to_owned());
        Ok(())
    }

    /// Adds keys. Blocks until they are durable; only then does the keyring return them.
    ///
    /// # Errors
    /// The file cannot be written or synced, or needs an unknown master key.
    pub fn add(&self, keys: Vec<DataKey>) -> io::Result<()> {
        let _writing = self.writing.lock();
        if let KeyringForm::Protected(master) | KeyringForm::Locked(master) = self.form() {
            return self.rewrite(&master, keys);
        }
        let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(self.folder.join(FILE))?;
        for key in &keys {
            // The previous line may be incomplete.
            file.write_all(Zeroizing::new(format!("\n{}\n", *Zeroizing::new(key.export()))).as_bytes())?;
        }
        file.sync_all()?;
        File::open(&self.folder)?.sync_all()?;
        self.keys.write().extend(keys.into_iter().map(|key| (key.id(), key)));
        Ok(())
    }

    /// Removes keys that encrypt nothing, also if no known master key decrypts their lines. Blocks until that is durable.
    ///
    /// # Errors
    /// The file cannot be read or replaced.
    pub fn remove(&self, ids: &[DataKeyId]) -> io::Result<()> {
        let _writing = self.writing.lock();
        let is_removed = |line: &str| ids.iter().any(|DataKeyId(id)| line.split(':').next() == Some(id));
        let old = read(&self.folder)?;
        // With its whole capacity, the text leaves no copy of a plain key in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(2 * old.len() + 2));
        for line in old.lines().filter(|line| !line.is_empty() && !is_removed(line)) {
            text.extend([line, "\n\n"]);
        }
        portolan_durable::replace(&self.folder.join(FILE), text.as_bytes(), 0o600)?;
        self.keys.write().retain(|id, _| !ids.contains(id));
        Ok(())
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.read().is_empty()
    }

    #[must_use]
    pub fn get(&self, id: &DataKeyId) -> Option<DataKey> {
        self.keys.read().get(id).cloned()
    }

    /// Returns `None` if the key is missing, or if the value was changed or has another name.
    #[must_use]
    pub fn decrypt(&self, name: &str, value: &Sealed) -> Option<PlainText> {
        self.get(&value.key)?.decrypt(name, value)
    }
}

fn read(folder: &Path) -> io::Result<Zeroizing<String>> {
    match std::fs::read(folder.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Zeroizing::default()),
        bytes => Ok(Zeroizing::new(String::from_utf8_lossy(&Zeroizing::new(bytes?)).into_owned())),
    }
}
