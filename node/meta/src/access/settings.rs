//! Queries of the settings for the whole cluster, the identity providers, and the keys and audit logs of the nodes.

use crate::codec::{encode, read};
use crate::family::Family;
use crate::id::NodeId;
use crate::key::access as key;
use crate::key::split_number;
use crate::keyring::sealed;
use crate::level::{CONFIGURED_ACCESS, level};
use crate::limits;
use crate::query::list;
use crate::row::{AccessMode, AccessRow, AuditHeadRow, ProviderRow, TokenKeysRow};
use crate::view::{View, ViewError};
use portolan_oci::Digest;

/// The settings of the cluster. Without a row, the mode is `open`.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn settings(view: &dyn View) -> Result<AccessRow, ViewError> {
    Ok(read(view, Family::Sys, key::SETTINGS)?.unwrap_or_default())
}

/// Whether the configuration of the nodes may still close the cluster. It never overrides a mode that a client has set
/// at level 6 or later.
///
/// # Errors
/// See [`settings`].
pub fn follows_configuration(view: &dyn View) -> Result<bool, ViewError> {
    Ok(level(view)? >= CONFIGURED_ACCESS
        && settings(view)?.mode != AccessMode::Enforce
        && view.get(Family::Sys, key::MODE_CHOSEN)?.is_none())
}

/// An identity provider.
///
/// # Errors
/// See [`settings`].
pub fn provider(view: &dyn View, name: &str) -> Result<Option<ProviderRow>, ViewError> {
    read(view, Family::Sys, &key::provider(name))
}

/// A number that changes with the settings of a provider; 0 if it does not exist. The row has no log index, so this is
/// a hash, short enough for the numbers of JavaScript.
///
/// # Errors
/// See [`ViewError`].
pub fn provider_revision(view: &dyn View, name: &str) -> Result<u64, ViewError> {
    let Some(mut row) = provider(view, name)? else { return Ok(0) };
    // The hash of a plain secret would help to guess it, and the nodes fetch the keys of an issuer by themselves.
    row.secret_mut().take();
    if let ProviderRow::Oidc(issuer) = &mut row
        && !issuer.are_keys_pinned
    {
        issuer.keys = None;
    }

    let secret = sealed(view, &row.secret_name(name))?;
    let hash = Digest::sha256_of(&encode(&(row, secret)));
    Ok(hash.raw()[..6].iter().fold(1, |number, byte| number << 8 | u64::from(*byte)))
}

/// The identity providers, by name.
///
/// # Errors
/// See [`settings`].
pub fn providers(view: &dyn View) -> Result<Vec<(String, ProviderRow)>, ViewError> {
    list(view, Family::Sys, key::PROVIDERS, None, limits::PROVIDERS, |name, row| {
        Some((std::str::from_utf8(name).ok()?.to_owned(), row))
    })
}

/// The keys with which a node signs tokens.
///
/// # Errors
/// See [`settings`].
pub fn token_keys(view: &dyn View, node: NodeId) -> Result<TokenKeysRow, ViewError> {
    Ok(read(view, Family::Sys, &key::token_keys(node))?.unwrap_or_default())
}

/// The heads of the audit logs, by node.
///
/// # Errors
/// See [`settings`].
pub fn audit_heads(view: &dyn View) -> Result<Vec<(NodeId, AuditHeadRow)>, ViewError> {
    list(view, Family::Sys, key::AUDIT_HEADS, None, limits::NODES, |rest, row| {
        Some((NodeId(split_number(rest)?.0), row))
    })
}
