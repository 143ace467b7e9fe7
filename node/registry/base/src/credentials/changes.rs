//! The effect of a request on the secrets of a setting. The node reports it, because no response has their values.

use crate::open_enum::OpenEnum;
use portolan_oci::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecretChange {
    Added,
    Replaced,
    Removed,
}

/// By the names of the options.
pub type SecretChanges = BTreeMap<String, OpenEnum<SecretChange>>;

/// Compares the old and the new value of an option. An empty one is absent.
pub fn secret_changes(name: &str, old: impl AsRef<[u8]>, new: impl AsRef<[u8]>) -> SecretChanges {
    let change = match (old.as_ref(), new.as_ref()) {
        // The duration of this comparison says nothing about the secret.
        (old, new) if Digest::sha256_of(old) == Digest::sha256_of(new) => return SecretChanges::new(),
        ([], _) => SecretChange::Added,
        (_, []) => SecretChange::Removed,
        _ => SecretChange::Replaced,
    };
    [(name.to_owned(), change.into())].into()
}
