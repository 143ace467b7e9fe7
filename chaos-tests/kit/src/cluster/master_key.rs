//! The master key of a cluster.

use tempfile::NamedTempFile;

/// The setting of a node that names the file with its master key.
pub const KEY_FILE: &str = "PORTOLAN_ENCRYPTION_KEY_FILE";

/// A file with a random master key, outside all data folders. Dropping it removes the file.
pub struct MasterKeyFile(NamedTempFile);

impl MasterKeyFile {
    /// # Errors
    /// When the file cannot be written.
    pub fn create() -> crate::Result<Self> {
        let file = NamedTempFile::with_prefix("portolan-master-key")?;
        std::fs::write(&file, data_encoding::HEXLOWER.encode(&rand::random::<[u8; 32]>()) + "\n")?;
        Ok(Self(file))
    }

    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path().to_str().unwrap_or_default()
    }
}
