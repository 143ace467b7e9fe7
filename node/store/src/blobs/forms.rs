//! The form of files, plain or encrypted: which one new files get, and which keys open the existing ones.

use crate::error::StoreError;
use crate::files;
use parking_lot::RwLock;
use portolan_cipher::{CipherError, HEADER_BYTES, decrypt, encrypt, key_of};
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::keyring::{DataKeyId, EncryptionScope::Disks, KeyringRow};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Suffix of encrypted blob files. Their content never decides, because a client can push any bytes.
pub(super) const ENCRYPTED: &str = ".enc";
/// Time for which a write waits for its key. A node that was down during a rotation has to fetch it first.
const KEY_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_POLL: Duration = Duration::from_millis(20);

type SettingsSource = Box<dyn Fn() -> Option<KeyringRow> + Send + Sync>;

pub(super) struct FileForms {
    pub(super) keyring: Arc<Keyring>,
    pub(super) source: OnceLock<SettingsSource>,
    /// A conversion locks this exclusively to add or remove a name. So no listing misses both forms of a file, and no
    /// conversion brings a removed file back.
    pub(super) names: RwLock<()>,
    /// Number of files that were outdated when they got their name.
    pub(super) late_files: AtomicU64,
}

impl std::fmt::Debug for FileForms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FileForms").finish_non_exhaustive()
    }
}

impl FileForms {
    pub(super) const fn new(keyring: Arc<Keyring>) -> Self {
        Self { keyring, source: OnceLock::new(), names: RwLock::new(()), late_files: AtomicU64::new(0) }
    }

    pub(super) fn settings(&self) -> Result<KeyringRow, StoreError> {
        let settings = self.source.get().map_or_else(|| Some(KeyringRow::default()), |source| source());
        settings.ok_or(StoreError::Closed { what: "the state with the encryption settings" })
    }

    /// Returns the key of a new file; `None` if it is plain. Blocks.
    pub(super) fn new_key(&self) -> Result<Option<DataKey>, StoreError> {
        let (settings, start) = (self.settings()?, Instant::now());
        let Some(id) = settings.file_key(Disks) else { return Ok(None) };
        loop {
            match self.keyring.get(id) {
                None if start.elapsed() < KEY_TIMEOUT => std::thread::sleep(KEY_POLL),
                None => return Err(StoreError::KeyMissing { key: id.0.clone() }),
                key => return Ok(key),
            }
        }
    }

    /// Brings one of the node's own small files into the form of new files.
    pub(super) fn encode(&self, name: &str, plain: Vec<u8>) -> Result<Vec<u8>, StoreError> {
        Ok(self.new_key()?.map(|key| encrypt(&key, name, &plain)).unwrap_or(plain))
    }

    /// Reads such a file in either form. A plain one begins with its own magic number.
    pub(super) fn decode(&self, path: &Path, name: &str, stored: Vec<u8>) -> Result<Vec<u8>, StoreError> {
        if key_of(&stored).is_none() {
            return Ok(stored);
        }
        decrypt(name, &stored, |id| self.keyring.get(id)).map_err(|error| self.failure(path, error))
    }

    /// An unknown key id means damage only if this node has every key that a file may use.
    pub(super) fn failure(&self, path: &Path, error: CipherError) -> StoreError {
        let is_foreign = |id: &DataKeyId, row: KeyringRow| {
            let exposed = row.encryption.as_ref().map_or(usize::MAX, |row| row.exposed_keys);
            row.keys.len() > exposed
                && row.listed().skip(exposed).all(|own| own != id && self.keyring.get(own).is_some())
        };
        match error {
            CipherError::UnknownKey(id) if !self.settings().is_ok_and(|row| is_foreign(&id, row)) => {
                StoreError::KeyMissing { key: id.0 }
            }
            damage => corrupt(path, &damage),
        }
    }

    /// Call this after the creation of a part: the settings may have changed since it chose its key.
    pub(super) fn note_part(&self, key: Option<&DataKey>) {
        if !self.settings().is_ok_and(|settings| settings.file_key(Disks) == key.map(DataKey::id).as_ref()) {
            self.late_files.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Call this after a blob file got a name: the conversion may have passed its folder already.
    pub(super) fn note_name(&self, path: &Path) {
        if self.settings().and_then(|settings| is_outdated(&settings, path)).unwrap_or(true) {
            self.late_files.fetch_add(1, Ordering::SeqCst);
        }
    }
}

pub(super) fn corrupt(path: &Path, damage: &CipherError) -> StoreError {
    StoreError::Corrupt { what: path.display().to_string(), reason: damage.to_string() }
}

pub(super) fn is_encrypted(blob: &Path) -> bool {
    blob.as_os_str().as_encoded_bytes().ends_with(ENCRYPTED.as_bytes())
}

/// Returns the path that a blob file has in one form.
pub(super) fn in_form(mut plain: PathBuf, is_encrypted: bool) -> PathBuf {
    plain.as_mut_os_string().push(if is_encrypted { ENCRYPTED } else { "" });
    plain
}

/// Applies `access` to the form of a blob file that exists. A conversion adds one name before it removes the other, so
/// one of three attempts finds the file.
pub(super) fn in_any_form<T>(plain: &Path, access: impl Fn(&Path) -> Result<T, StoreError>) -> Result<T, StoreError> {
    let mut result = access(plain);
    for is_encrypted in [true, false] {
        if matches!(result, Err(StoreError::NotFound { .. })) {
            result = access(&in_form(plain.to_owned(), is_encrypted));
        }
    }
    result
}

/// Whether a blob file has to be converted. Its name decides, unless keys were retired.
pub(super) fn is_outdated(settings: &KeyringRow, blob: &Path) -> Result<bool, StoreError> {
    let number = match &settings.encryption {
        _ if !is_encrypted(blob) => None,
        Some(row) if row.retired_keys > row.exposed_keys => key_number(settings, blob)?.or(Some(0)),
        _ => Some(usize::MAX),
    };
    Ok(!settings.accepts(Disks, number))
}

/// Returns the number of the key in the header of a file: 0 for an unlisted key, `None` without a header.
pub(super) fn key_number(settings: &KeyringRow, path: &Path) -> Result<Option<usize>, StoreError> {
    let mut header = Vec::new();
    let read = File::open(path).and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut header));
    read.map_err(|source| files::io("reading", path, source))?;
    Ok(key_of(&header).map(|id| settings.number_of(&id).unwrap_or(0)))
}
