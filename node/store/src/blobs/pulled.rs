//! `pulled.json`: when clients last pulled the surplus copies. The access time of a file would also count scrubs.

use super::Blobs;
use crate::error::StoreError;
use crate::files;
use portolan_oci::Digest;

const FILE: &str = "pulled.json";
/// Part of the disk of a full node that pulled surplus copies may take by default, in percent.
const PULLED_PERCENT: u64 = 20;

impl Blobs {
    /// Returns the saved times of pulls, in milliseconds. Without them, copies are only fetched again. Blocks.
    #[must_use]
    pub fn saved_pulls(&self) -> Vec<(Digest, u64)> {
        let contents = files::read_optional(&self.shared.space.root.join(FILE)).ok().flatten();
        contents.and_then(|contents| serde_json::from_slice(&contents).ok()).unwrap_or_default()
    }

    /// Replaces the saved times of pulls. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn save_pulls(&self, pulls: &[(Digest, u64)]) -> Result<(), StoreError> {
        files::replace(&self.shared.space.root.join(FILE), serde_json::json!(pulls).to_string().as_bytes())
    }

    /// Returns the disk space for pulled surplus copies in bytes. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn pulled_limit_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.shared.config.cache_bytes.unwrap_or(self.shared.space.total_bytes()? / 100 * PULLED_PERCENT))
    }
}
