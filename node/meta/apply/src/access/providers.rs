//! The settings for the whole cluster, and the identity providers.

use super::rows::refused_access;
use crate::keyring::{erase_plain, set_sealed};
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{follows_configuration, has_admin, provider, providers, settings};
use portolan_meta::codec::encode;
use portolan_meta::family::Family;
use portolan_meta::key::access as key;
use portolan_meta::keyring::Sealed;
use portolan_meta::level::{CONFIGURED_ACCESS, KEYRING, level};
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::row::{AccessMode, AccessRow, ExternalId, OidcRow, ProviderRow};
use portolan_meta::view::ViewError;

pub(super) fn set_settings(
    tx: &mut ApplyTransaction<'_>,
    by: &str,
    mode: AccessMode,
    cut_off_limit_ms: Option<u64>,
) -> Result<Outcome, ViewError> {
    if mode == AccessMode::Enforce && !has_admin(tx.view())? {
        return refused_access(AccessRefusal::NoAdmin);
    }
    let row = AccessRow { mode, cut_off_limit_ms, changed_ms: tx.now_ms, changed_by: by.to_owned() };
    tx.put(Family::Sys, key::SETTINGS.to_vec(), &row);
    if level(tx.view())? >= CONFIGURED_ACCESS {
        tx.put(Family::Sys, key::MODE_CHOSEN.to_vec(), &());
    }
    Ok(Outcome::Done)
}

pub(super) fn enforce_as_configured(tx: &mut ApplyTransaction<'_>, by: &str) -> Result<Outcome, ViewError> {
    if follows_configuration(tx.view())? {
        let old = settings(tx.view())?;
        let row = AccessRow { mode: AccessMode::Enforce, changed_ms: tx.now_ms, changed_by: by.to_owned(), ..old };
        tx.put(Family::Sys, key::SETTINGS.to_vec(), &row);
    }
    Ok(Outcome::Done)
}

/// Creates, replaces or removes a provider. Its users and groups stay, but cannot sign in without it.
pub(super) fn set_provider(
    tx: &mut ApplyTransaction<'_>,
    name: &str,
    row: Option<&ProviderRow>,
    secret: Option<&Sealed>,
) -> Result<Outcome, ViewError> {
    let known = provider(tx.view(), name)?;
    let is_known = known.is_some();
    if level(tx.view())? >= KEYRING {
        if let Some(mut known) = known {
            set_sealed(tx, &known.secret_name(name), None);
            if known.secret_mut().is_some() {
                erase_plain(tx)?;
            }
        }
        if let Some(mut row) = row.cloned() {
            if row.secret_mut().is_some() {
                return refused_access(AccessRefusal::PlainSecret);
            }
            set_sealed(tx, &row.secret_name(name), secret);
        }
    }
    match row {
        Some(_) if name == ExternalId::CERTIFICATE => {
            let (principal, allowed) = (name.to_owned(), "the provider of client certificates".to_owned());
            refused_access(AccessRefusal::BuiltIn { principal, allowed })
        }
        Some(_) if !is_known && providers(tx.view())?.len() >= limits::PROVIDERS => {
            refused(too_many("identity providers", limits::PROVIDERS))
        }
        Some(row) => put(tx, name, row),
        None if is_known => {
            tx.delete(Family::Sys, key::provider(name));
            Ok(Outcome::Done)
        }
        None => refused_access(AccessRefusal::UnknownProvider(name.to_owned())),
    }
}

/// Stores the keys that a node has fetched from an issuer. Without a change, nothing is written, so that cached
/// decisions stay valid.
pub(super) fn store_keys(tx: &mut ApplyTransaction<'_>, name: &str, keys: &str) -> Result<Outcome, ViewError> {
    match provider(tx.view(), name)? {
        Some(ProviderRow::Oidc(row)) if !row.are_keys_pinned && row.keys.as_deref() != Some(keys) => {
            put(tx, name, &ProviderRow::Oidc(OidcRow { keys: Some(keys.to_owned()), ..row }))
        }
        Some(_) => Ok(Outcome::Done),
        None => refused_access(AccessRefusal::UnknownProvider(name.to_owned())),
    }
}

fn put(tx: &mut ApplyTransaction<'_>, name: &str, row: &ProviderRow) -> Result<Outcome, ViewError> {
    let bytes = encode(row);
    if bytes.len() > limits::PROVIDER_BYTES {
        return refused(too_many("bytes in the settings of a provider", limits::PROVIDER_BYTES));
    }
    tx.put_raw(Family::Sys, key::provider(name), bytes);
    Ok(Outcome::Done)
}
