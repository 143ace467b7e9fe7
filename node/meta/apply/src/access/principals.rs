//! Users, robots and groups with their credentials.

use super::grants;
use super::rows::{counts, insert_principal, put_confirmation, put_counts, put_principal, refused_access};
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{
    external, is_disabled_by_file, lasts, primary_secret, principal, principal_name, provider, session_epoch,
};
use portolan_meta::codec::decode;
use portolan_meta::command::NewSecret;
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::level::{DISABLED_ACCOUNTS, PRIMARY_SECRETS, level};
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::row::{AccessCountRow, ExternalId, PrincipalKind, PrincipalRow, SecretRow, WorkloadRow};
use portolan_meta::view::{View, ViewError};

/// Number of revoked sign-in tokens that each further revocation examines, to forget those that have expired.
const EXAMINED_LOGINS: usize = 64;

/// Creates a principal, whose id is the index of the log entry.
pub(super) fn create(
    tx: &mut ApplyTransaction<'_>,
    mut row: PrincipalRow,
    secret: Option<&NewSecret>,
) -> Result<Outcome, ViewError> {
    if let Some(reason) = why_unfit(tx.view(), &row, secret.is_some())? {
        return refused_access(reason);
    }
    if let Some(id) = &row.external
        && let Some(owner) = external(tx.view(), row.kind, id)?
    {
        let owner = principal_name(tx.view(), owner)?.unwrap_or_default();
        let ExternalId { provider, subject } = id.clone();
        return refused_access(AccessRefusal::ExternalTaken { provider, subject, owner });
    }
    let number = secret.map(|secret| push_secret(&mut row, secret, tx.now_ms));
    let id = match insert_principal(tx, &row)? {
        Ok(id) => id,
        Err(refusal) => return refused(refusal),
    };
    put_primary(tx, id, row.secrets.last())?;
    if row.kind == PrincipalKind::User && row.external.is_some() {
        put_confirmation(tx, id)?;
    }
    Ok(Outcome::PrincipalChanged { principal: id, secret: number })
}

/// Returns the reason why a principal of this kind cannot be as in the row.
fn why_unfit(view: &dyn View, row: &PrincipalRow, has_secret: bool) -> Result<Option<AccessRefusal>, ViewError> {
    let (is_robot, is_group) = (row.kind == PrincipalKind::Robot, row.kind == PrincipalKind::Group);
    let provider_name = row.external.as_ref().map(|external| external.provider.as_str());
    let has_certificate = provider_name == Some(ExternalId::CERTIFICATE);
    let cannot_have = [
        (!is_robot && row.home.is_some(), "a home"),
        ((is_robot || is_group) && row.password.is_some(), "a password"),
        (is_group && has_secret, "a secret"),
        (!is_robot && has_certificate, "a client certificate"),
        (is_robot && provider_name.is_some() && !has_certificate, "an account at a provider"),
    ];
    if let Some((_, what)) = cannot_have.into_iter().find(|(is_unfit, _)| *is_unfit) {
        return Ok(Some(wrong_kind(row.kind, what)));
    }
    match provider_name {
        Some(name) if !has_certificate && provider(view, name)?.is_none() => {
            Ok(Some(AccessRefusal::UnknownProvider(name.to_owned())))
        }
        _ => Ok(None),
    }
}

fn wrong_kind(kind: PrincipalKind, what: &str) -> AccessRefusal {
    AccessRefusal::WrongKind { kind, what: what.to_owned() }
}

/// Removes a principal with its names and its roles. Users keep the id of a removed group until they are changed.
pub(super) fn remove(tx: &mut ApplyTransaction<'_>, id: PrincipalId) -> Result<Outcome, ViewError> {
    let Some(row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    grants::remove_all(tx, id)?;
    crate::hub::remove_sites(tx, id)?;
    forget_file(tx, id)?;
    for key in [key::session_epoch(id), key::primary_secret(id)] {
        if tx.view().get(Family::Sys, &key)?.is_some() {
            tx.delete(Family::Sys, key);
        }
    }
    tx.delete(Family::Sys, key::principal(id));
    tx.delete(Family::Sys, key::activity(id));
    tx.delete(Family::Sys, key::name(&row.name));
    if let Some(external) = &row.external {
        tx.delete(Family::Sys, key::external(row.kind, external));
    }
    let counts = counts(tx.view())?;
    put_counts(tx, AccessCountRow { principals: counts.principals.saturating_sub(1), ..counts });
    Ok(Outcome::Done)
}

/// A disabled principal loses its tokens, so that a stolen one does not work again when the principal is enabled.
pub(super) fn set_enabled(
    tx: &mut ApplyTransaction<'_>,
    id: PrincipalId,
    is_enabled: bool,
    is_from_file: bool,
) -> Result<Outcome, ViewError> {
    let Some(row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    let is_upgraded = level(tx.view())? >= DISABLED_ACCOUNTS;

    if is_enabled || !is_from_file {
        forget_file(tx, id)?;
    } else if row.is_enabled && is_upgraded {
        tx.put(Family::Sys, key::disabled_by_file(id), &());
    }

    if row.is_enabled != is_enabled {
        // The epoch rises when the tokens would work again. Until then, their clients learn that the account is
        // disabled. This also covers the accounts that an earlier version has disabled.
        let epoch = if is_enabled && is_upgraded { row.epoch + 1 } else { row.epoch };
        put_principal(tx, id, &PrincipalRow { is_enabled, epoch, ..row });
    }
    Ok(Outcome::Done)
}

/// Removes the record that a settings file has disabled a principal.
fn forget_file(tx: &mut ApplyTransaction<'_>, id: PrincipalId) -> Result<(), ViewError> {
    if is_disabled_by_file(tx.view(), id)? {
        tx.delete(Family::Sys, key::disabled_by_file(id));
    }
    Ok(())
}

/// The epoch never falls, so that a late command cannot revive a session.
pub(super) fn end_sessions(tx: &mut ApplyTransaction<'_>, id: PrincipalId, epoch: u64) -> Result<Outcome, ViewError> {
    if principal(tx.view(), id)?.is_none() {
        return refused_access(AccessRefusal::UnknownPrincipal);
    }

    if session_epoch(tx.view(), id)? < epoch {
        tx.put(Family::Sys, key::session_epoch(id), &epoch);
    }
    Ok(Outcome::Done)
}

/// Remembers a revoked sign-in token until it has expired, and so have all tokens that were issued for it.
pub(super) fn revoke_login(tx: &mut ApplyTransaction<'_>, login: &str) -> Result<Outcome, ViewError> {
    let oldest = tx.view().scan(Family::Sys, key::REVOKED_LOGINS, None, EXAMINED_LOGINS)?;
    for (key, value) in &oldest {
        if decode::<u64>(Family::Sys, key, value)? <= tx.now_ms {
            tx.delete(Family::Sys, key.to_vec());
        }
    }

    let until_ms = tx.now_ms.saturating_add(limits::TOKEN_KEY_KEPT_MS);
    tx.put(Family::Sys, key::revoked_login(login), &until_ms);
    Ok(Outcome::Done)
}

pub(super) fn set_password(
    tx: &mut ApplyTransaction<'_>,
    id: PrincipalId,
    password: Option<&str>,
) -> Result<Outcome, ViewError> {
    let Some(row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    if row.kind != PrincipalKind::User {
        return refused_access(wrong_kind(row.kind, "a password"));
    }
    let (password, epoch) = (password.map(str::to_owned), row.epoch + 1);
    put_principal(tx, id, &PrincipalRow { password, epoch, ..row });
    Ok(Outcome::Done)
}

/// Adds a secret, and may limit the life of the others. If there are too many, the one that ended first makes room:
/// until then, clients that use it learn why it is refused.
pub(super) fn add_secret(
    tx: &mut ApplyTransaction<'_>,
    id: PrincipalId,
    secret: &NewSecret,
    others_until_ms: Option<u64>,
) -> Result<Outcome, ViewError> {
    let Some(mut row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    if row.kind == PrincipalKind::Group {
        return refused_access(wrong_kind(row.kind, "a secret"));
    }
    for other in &mut row.secrets {
        other.until_ms = [other.until_ms, others_until_ms].into_iter().flatten().min();
    }
    if row.secrets.len() >= limits::SECRETS {
        let ended = row.secrets.iter().enumerate().filter(|(_, other)| !lasts(other.until_ms, tx.now_ms));
        let Some((first, _)) = ended.min_by_key(|(_, other)| other.until_ms) else {
            return refused(too_many("valid secrets of one user or robot", limits::SECRETS));
        };
        row.secrets.remove(first);
    }
    let number = push_secret(&mut row, secret, tx.now_ms);
    put_primary(tx, id, row.secrets.last().filter(|_| others_until_ms.is_some()))?;
    put_principal(tx, id, &row);
    Ok(Outcome::PrincipalChanged { principal: id, secret: Some(number) })
}

/// Records the secret whose limits the next rotation keeps, if there is a new one.
fn put_primary(tx: &mut ApplyTransaction<'_>, id: PrincipalId, secret: Option<&SecretRow>) -> Result<(), ViewError> {
    if let Some(secret) = secret
        && level(tx.view())? >= PRIMARY_SECRETS
    {
        tx.put(Family::Sys, key::primary_secret(id), secret);
    }
    Ok(())
}

/// Adds a secret to a row, and returns its number.
fn push_secret(row: &mut PrincipalRow, secret: &NewSecret, now_ms: u64) -> u32 {
    let NewSecret { label, hash, until_ms, networks } = secret.clone();
    let number = row.next_secret;
    row.next_secret += 1;
    row.secrets.push(SecretRow { number, label, hash, until_ms, networks, created_ms: now_ms });
    number
}

/// Removes a secret, or all of them. That also ends the tokens for which it was shown.
pub(super) fn revoke_secrets(
    tx: &mut ApplyTransaction<'_>,
    id: PrincipalId,
    number: Option<u32>,
) -> Result<Outcome, ViewError> {
    let Some(mut row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    let known = row.secrets.len();
    let newest = row.secrets.last().cloned();
    let has_primary = primary_secret(tx.view(), id)?.is_some_and(|primary| {
        row.secrets.iter().any(|secret| secret.number == primary.number)
            || row.secrets.iter().all(|secret| secret.number < primary.number)
    });
    row.secrets.retain(|secret| number.is_some_and(|number| secret.number != number));

    // The revoked secrets are older than the record, or have replaced the primary one without a rotation.
    if row.secrets.is_empty() && !has_primary {
        put_primary(tx, id, newest.as_ref())?;
    }

    match number {
        Some(number) if row.secrets.len() == known => refused_access(AccessRefusal::UnknownSecret(number)),
        _ => {
            if row.secrets.len() < known {
                put_principal(tx, id, &row);
            }
            Ok(Outcome::Done)
        }
    }
}

/// Replaces the identities of a robot at providers.
pub(super) fn set_workloads(
    tx: &mut ApplyTransaction<'_>,
    id: PrincipalId,
    workloads: &[WorkloadRow],
) -> Result<Outcome, ViewError> {
    let Some(row) = principal(tx.view(), id)? else { return refused_access(AccessRefusal::UnknownPrincipal) };
    if row.kind != PrincipalKind::Robot {
        return refused_access(wrong_kind(row.kind, "identities of programs"));
    }
    if workloads.len() > limits::WORKLOADS {
        return refused(too_many("identities of one robot", limits::WORKLOADS));
    }
    for workload in workloads {
        if workload.claims.is_empty() {
            return refused_access(wrong_kind(row.kind, "an identity without claims"));
        }
        if provider(tx.view(), &workload.provider)?.is_none() {
            return refused_access(AccessRefusal::UnknownProvider(workload.provider.clone()));
        }
    }
    let (workloads, epoch) = (workloads.to_vec(), row.epoch + 1);
    put_principal(tx, id, &PrincipalRow { workloads, epoch, ..row });
    Ok(Outcome::Done)
}
