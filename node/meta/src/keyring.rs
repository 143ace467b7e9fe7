//! Encrypted credentials, and the list of their keys. The keys themselves never enter the log or the state.
//!
//! ```text
//! sys   "meta.encryption"     KeyringRow
//!       "meta.sealed" name    Sealed
//! ```
//!
//! The command of a credential's owner writes and deletes it together with the owner's row. So a rotation needs to know
//! no owners.

mod at_rest;
mod rows;

pub use at_rest::{EncryptionRow, EncryptionScope};
pub use rows::{DataKeyId, KeyringCommand, KeyringRow, Sealed};

use crate::codec::read;
use crate::family::Family;
use crate::id::NodeId;
use crate::key;
use crate::query::list;
use crate::row::ProviderRow;
use crate::view::{View, ViewError};

/// Not `meta.keyring`, which would be among the [`key::NODE_KEYS`].
pub const KEYRING: &[u8] = b"meta.encryption";
const SEALED: &[u8] = b"meta.sealed";
/// Maximum number of data keys. They are never deleted, because old backups and logs need them.
pub const MAX_KEYS: usize = 1_024;

#[must_use]
pub fn sealed_key(name: &str) -> Vec<u8> {
    [SEALED, name.as_bytes()].concat()
}

/// Returns the list of the data keys.
///
/// # Errors
/// See [`ViewError`].
pub fn keyring(view: &dyn View) -> Result<KeyringRow, ViewError> {
    Ok(read(view, Family::Sys, KEYRING)?.unwrap_or_default())
}

/// Returns an encrypted credential.
///
/// # Errors
/// See [`ViewError`].
pub fn sealed(view: &dyn View, name: &str) -> Result<Option<Sealed>, ViewError> {
    read(view, Family::Sys, &sealed_key(name))
}

/// Returns all encrypted credentials with their names. The limits of their owners bound their number.
///
/// # Errors
/// See [`ViewError`].
pub fn all_sealed(view: &dyn View) -> Result<Vec<(String, Sealed)>, ViewError> {
    list(view, Family::Sys, SEALED, None, usize::MAX, |name, value| {
        Some((str::from_utf8(name).ok()?.to_owned(), value))
    })
}

/// Returns the keys that a node may get. A state that lists a key from after a removal also has that removal, so no
/// read barrier is needed.
///
/// # Errors
/// See [`ViewError`].
pub fn keys_for(view: &dyn View, node: NodeId) -> Result<Vec<DataKeyId>, ViewError> {
    let is_member = view.get(Family::Sys, &key::member(node))?.is_some();
    Ok(if is_member { keyring(view)?.listed().cloned().collect() } else { Vec::new() })
}

impl ProviderRow {
    /// The client secret or the bind password. Stored rows have it only if they were written below level 3.
    pub const fn secret_mut(&mut self) -> &mut Option<String> {
        match self {
            Self::Oidc(row) => &mut row.client_secret,
            Self::Ldap(row) => &mut row.bind_password,
        }
    }

    /// The name of the encrypted secret.
    #[must_use]
    pub fn secret_name(&self, provider: &str) -> String {
        match self {
            Self::Oidc(_) => format!("provider/{provider}/client_secret"),
            Self::Ldap(_) => format!("provider/{provider}/bind_password"),
        }
    }
}
