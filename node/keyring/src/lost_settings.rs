//! The file `lost-encryption` in the data folder: the settings of encryption at rest that the node had before it
//! followed a recovery. The recovered cluster may have missed them.

use portolan_meta::keyring::EncryptionRow;
use std::io;
use std::path::{Path, PathBuf};

/// The file. It exists until the cluster encrypts as much, or an operator deletes it.
pub struct LostSettings(PathBuf);

impl LostSettings {
    #[must_use]
    pub fn of(folder: &Path) -> Self {
        Self(folder.join("lost-encryption"))
    }

    /// Ignores a file that it cannot read.
    #[must_use]
    pub fn load(&self) -> Option<EncryptionRow> {
        portolan_durable::load_json(&self.0).ok().flatten()
    }

    /// Blocks until the settings are durable.
    ///
    /// # Errors
    /// The file cannot be replaced.
    pub fn save(&self, settings: &EncryptionRow) -> io::Result<()> {
        portolan_durable::replace_json(&self.0, settings)
    }

    /// Blocks until that is durable.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove(&self) -> io::Result<()> {
        portolan_durable::remove(&self.0)
    }
}
