//! The file `keyring.pending`: the keys that this node has stored before their activation, each with the epoch of the
//! cluster at that time.
//!
//! Only such a key may leave the keyring, and only in the same epoch. Any other key that the state does not list may
//! encrypt files: it comes from a backup, or from the part of the history that a recovery has lost.

use parking_lot::Mutex;
use portolan_meta::keyring::DataKeyId;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "keyring.pending";

/// The data keys that are neither active nor abandoned, as far as this node knows.
pub struct PendingKeys {
    path: PathBuf,
    epochs: Mutex<BTreeMap<DataKeyId, u64>>,
    /// Held while the file changes. Readers never wait for the disk.
    writing: Mutex<()>,
}

impl PendingKeys {
    /// Ignores what it cannot read: such a key stays in the keyring, which does no harm.
    pub(crate) fn load(folder: &Path) -> Self {
        let path = folder.join(FILE);
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let entry = |line: &str| {
            let (id, epoch) = line.split_once(' ')?;
            Some((DataKeyId(id.to_owned()), epoch.parse().ok()?))
        };
        Self { epochs: Mutex::new(text.lines().filter_map(entry).collect()), path, writing: Mutex::default() }
    }

    /// Returns each key with its epoch.
    #[must_use]
    pub fn all(&self) -> BTreeMap<DataKeyId, u64> {
        self.epochs.lock().clone()
    }

    /// Records keys before they enter the keyring. Blocks until that is durable.
    ///
    /// # Errors
    /// The file cannot be replaced.
    pub fn add(&self, ids: &[DataKeyId], epoch: u64) -> io::Result<()> {
        self.change(|epochs| epochs.extend(ids.iter().map(|id| (id.clone(), epoch))))
    }

    /// Forgets keys that stay in the keyring, or have left it. Blocks until that is durable.
    ///
    /// # Errors
    /// The file cannot be replaced or removed.
    pub fn settle(&self, ids: &[DataKeyId]) -> io::Result<()> {
        self.change(|epochs| epochs.retain(|id, _| !ids.contains(id)))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<DataKeyId, u64>)) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut epochs = self.all();
        change(&mut epochs);
        // Otherwise a file that cannot be written would keep a node from storing keys that are active already.
        if epochs == self.all() {
            return Ok(());
        }
        let text: String = epochs.iter().map(|(DataKeyId(id), epoch)| format!("{id} {epoch}\n")).collect();
        if text.is_empty() {
            portolan_durable::remove(&self.path)?;
        } else {
            portolan_durable::replace(&self.path, text.as_bytes(), 0o600)?;
        }
        *self.epochs.lock() = epochs;
        Ok(())
    }
}
