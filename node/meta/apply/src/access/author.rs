//! Checks that the author of a change may make it, with a few reads.

use crate::tx::ApplyTransaction;
use portolan_meta::access::{active_until_ms, find_grant, given_until_ms, is_enabled, lasts, principal, subjects};
use portolan_meta::codec::read;
use portolan_meta::command::{AccessChange, AccessCommand, Author};
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::level::{LIMITED_DELEGATION, level};
use portolan_meta::outcome::AccessRefusal;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{GrantPlace, GrantRow, PrincipalKind, PrincipalRow, Role};
use portolan_meta::view::{View, ViewError};

/// Returns the reason why the author may not make the change.
pub(super) fn check(tx: &ApplyTransaction<'_>, command: &AccessCommand) -> Result<Option<AccessRefusal>, ViewError> {
    let Author::Principal { id, epoch, secret, grant } = &command.author else { return Ok(None) };
    let (needed, prefix) = match needed_role(tx.view(), &command.change)? {
        Ok(needed) => needed,
        Err(refusal) => return Ok(Some(refusal)),
    };
    let is_permitted = match principal(tx.view(), *id)? {
        Some(row) if !is_signed_in(tx, (*id, &row), *epoch, *secret)? => false,
        Some(row) if row.kind == PrincipalKind::User && is_about_own_credentials(&command.change, *id) => true,
        Some(row) => match grant {
            Some(place) if place.role.includes(needed) && place.prefix.contains(&prefix) => {
                let subjects = subjects(*id, &row);
                subjects.contains(&place.holder)
                    && exists(tx, place)?
                    && !outlasts_role(tx, (*id, subjects.as_slice()), (needed, &prefix), &command.change)?
            }
            _ => false,
        },
        None => false,
    };
    Ok((!is_permitted).then_some(AccessRefusal::NotPermitted { needed, prefix }))
}

/// Whether a principal may still act, and its proof still counts.
fn is_signed_in(
    tx: &ApplyTransaction<'_>,
    (id, row): (PrincipalId, &PrincipalRow),
    epoch: u64,
    secret: Option<u32>,
) -> Result<bool, ViewError> {
    let is_known = |number| row.secrets.iter().any(|known| known.number == number && lasts(known.until_ms, tx.now_ms));
    Ok(row.epoch == epoch && secret.is_none_or(is_known) && active_until_ms(tx.view(), (id, row), tx.now_ms)?.is_some())
}

/// Whether a change gives access for longer than the author has the needed role. An admin may have shortened that role
/// since the proposer has checked it.
fn outlasts_role(
    tx: &ApplyTransaction<'_>,
    (author, subjects): (PrincipalId, &[PrincipalId]),
    (needed, prefix): (Role, &RepoPrefix),
    change: &AccessChange,
) -> Result<bool, ViewError> {
    if level(tx.view())? < LIMITED_DELEGATION {
        return Ok(false);
    }

    match find_grant(tx.view(), subjects, prefix, needed, tx.now_ms)?.and_then(|own| own.until_ms) {
        Some(own_end_ms) => Ok(given_until_ms(tx.view(), author, change)? > own_end_ms),
        None => Ok(false),
    }
}

/// Users manage their own password and secrets.
fn is_about_own_credentials(change: &AccessChange, author: PrincipalId) -> bool {
    match change {
        AccessChange::SetPassword { principal, .. }
        | AccessChange::AddSecret { principal, .. }
        | AccessChange::RevokeSecrets { principal, .. } => *principal == author,
        _ => false,
    }
}

/// Whether a grant exists and counts now.
fn exists(tx: &ApplyTransaction<'_>, place: &GrantPlace) -> Result<bool, ViewError> {
    let row: Option<GrantRow> = read(tx.view(), Family::Sys, &key::grant(place.holder, &place.prefix))?;
    let is_granted =
        |row: &GrantRow| row.roles.iter().any(|grant| grant.role == place.role && lasts(grant.until_ms, tx.now_ms));
    Ok(row.as_ref().is_some_and(is_granted) && is_enabled(tx.view(), place.holder)?)
}

/// Returns the role that permits a change, and the prefix on which it is needed.
fn needed_role(view: &dyn View, change: &AccessChange) -> Result<Result<(Role, RepoPrefix), AccessRefusal>, ViewError> {
    let admin = || (Role::Admin, RepoPrefix::default());
    Ok(match change {
        AccessChange::Create { home, .. } => Ok(to_manage(home.as_ref())),
        AccessChange::Remove { principal: id }
        | AccessChange::SetEnabled { principal: id, .. }
        | AccessChange::SetPassword { principal: id, .. }
        | AccessChange::AddSecret { principal: id, .. }
        | AccessChange::RevokeSecrets { principal: id, .. }
        | AccessChange::SetWorkloads { principal: id, .. } => match principal(view, *id)? {
            Some(row) => Ok(to_manage(row.home.as_ref())),
            None => Err(AccessRefusal::UnknownPrincipal),
        },
        AccessChange::Grant { prefix, role, .. } | AccessChange::Revoke { prefix, role: Some(role), .. } => {
            Ok((role.needed_to_grant(), prefix.clone()))
        }
        AccessChange::Revoke { principal, prefix, role: None } => {
            let row: Option<GrantRow> = read(view, Family::Sys, &key::grant(*principal, prefix))?;
            let is_of_cluster = row.iter().flat_map(|row| &row.roles).any(|grant| grant.role.is_of_cluster());
            Ok(if is_of_cluster { admin() } else { (Role::Maintainer, prefix.clone()) })
        }
        AccessChange::SetMember { .. }
        | AccessChange::SetSettings { .. }
        | AccessChange::ReplaceSettings { .. }
        | AccessChange::SetProvider { .. }
        | AccessChange::RotateTokenKeys { .. } => Ok(admin()),
        // Only nodes make these changes, so no role suffices.
        AccessChange::ConfirmPerson { .. }
        | AccessChange::RecordUses { .. }
        | AccessChange::AnnounceTokenKey { .. }
        | AccessChange::StoreProviderKeys { .. }
        | AccessChange::CommitAuditHead { .. }
        | AccessChange::EndSessions { .. }
        | AccessChange::RevokeLogin { .. }
        | AccessChange::EnforceAsConfigured => {
            let (needed, prefix) = admin();
            Err(AccessRefusal::NotPermitted { needed, prefix })
        }
    })
}

/// The role that permits managing a principal with this home.
fn to_manage(home: Option<&RepoPrefix>) -> (Role, RepoPrefix) {
    match home {
        Some(home) => (Role::Maintainer, home.clone()),
        None => (Role::Admin, RepoPrefix::default()),
    }
}
