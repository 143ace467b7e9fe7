//! The file `keyring` in the data folder: one key per line.
//!
//! Keys are only appended, and each line checks itself. So a crash or damage costs only the affected keys, which the
//! node fetches again, and nothing ever overwrites the last copy of a key.

use crate::key::{DataKey, PlainText};
use parking_lot::RwLock;
use portolan_meta::keyring::{DataKeyId, Sealed};
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const FILE: &str = "keyring";

/// The data keys that a node has on its disk.
pub struct Keyring {
    folder: PathBuf,
    keys: RwLock<BTreeMap<DataKeyId, DataKey>>,
}

impl Keyring {
    /// Reads the intact keys of a data folder. A node starts without the others, because pulls do not need them.
    #[must_use]
    pub fn open(folder: &Path) -> Self {
        let path = folder.join(FILE);
        let content = Zeroizing::new(std::fs::read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "cannot read the data keys; asking the other nodes");
            }
            Vec::new()
        }));
        let keys = content.split(|byte| *byte == b'\n').filter_map(|line| DataKey::import(str::from_utf8(line).ok()?));
        Self { folder: folder.to_owned(), keys: RwLock::new(keys.map(|key| (key.id(), key)).collect()) }
    }

    /// Adds keys. Blocks until they are durable; only then does the keyring return them.
    ///
    /// # Errors
    /// The file cannot be written or synced.
    pub fn add(&self, keys: Vec<DataKey>) -> io::Result<()> {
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
