//! The data keys of a node, and the encryption of credentials with them. `registry/base` distributes the keys.
//!
//! Reading order: `key`, `master`, `pending`, `lost_settings`, `file`.

mod file;
mod key;
mod lost_settings;
mod master;
mod pending;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;

pub use file::Keyring;
pub use key::{DataKey, PlainText, random};
pub use lost_settings::LostSettings;
pub use master::{KeyImportError, MasterKey, MasterKeyFormatError, MasterKeys};
pub use pending::PendingKeys;
pub use portolan_meta::keyring::{DataKeyId, Sealed};
