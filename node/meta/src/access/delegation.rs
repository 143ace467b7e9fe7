//! How long the access lasts that a change gives. An author whose role expires must not give more.

use super::grants::grants;
use super::principals::principal;
use crate::codec::read;
use crate::command::AccessChange;
use crate::family::Family;
use crate::id::PrincipalId;
use crate::key::access as key;
use crate::limits::GRANTS_PER_PRINCIPAL;
use crate::row::{GrantRow, PrincipalKind, Role};
use crate::view::{View, ViewError};

/// The end of a change that gives no access.
const NOTHING: u64 = 0;

/// Returns the time until which a change of `author` gives somebody access: 0 if it gives none, `u64::MAX` if the access
/// never expires. A new way to sign in as an account, or a new member of a group, gets all roles of that principal.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn given_until_ms(view: &dyn View, author: PrincipalId, change: &AccessChange) -> Result<u64, ViewError> {
    match change {
        AccessChange::Grant { principal: holder, prefix, role, until_ms } => {
            let row: Option<GrantRow> = read(view, Family::Sys, &key::grant(*holder, prefix))?;
            let mut held = row.iter().flat_map(|row| &row.roles);
            let is_held = held.any(|old| old.role == *role && end(old.until_ms) >= end(*until_ms));
            Ok(if is_held { NOTHING } else { end(*until_ms) })
        }
        AccessChange::Create { kind, password, external, secret, .. } => {
            let secret_ms = secret.as_ref().map_or(NOTHING, |secret| end(secret.until_ms));
            // Passwords and certificates do not expire here.
            let signs_in = password.is_some() || external.is_some() && *kind != PrincipalKind::Group;
            if signs_in { Ok(secret_ms.max(sign_in_end(view, PrincipalId::SIGNED_IN)?)) } else { Ok(secret_ms) }
        }
        AccessChange::AddSecret { principal: owner, secret, .. } => {
            // Users need no role for their own secrets, which can never do more than the user.
            if *owner == author && principal(view, author)?.is_some_and(|row| row.kind == PrincipalKind::User) {
                return Ok(NOTHING);
            }

            // However soon the secret expires, its holder can grant roles in the name of the owner until then.
            let granting_ms = last_role_end(view, *owner, |role| role.includes(Role::Maintainer))?;
            Ok(end(secret.until_ms).max(granting_ms))
        }
        AccessChange::SetPassword { principal: user, password: Some(_) } if *user != author => sign_in_end(view, *user),
        AccessChange::SetWorkloads { principal: robot, workloads } => {
            let known = principal(view, *robot)?.map(|row| row.workloads).unwrap_or_default();
            let adds_identity = workloads.iter().any(|workload| !known.contains(workload));
            if adds_identity { sign_in_end(view, *robot) } else { Ok(NOTHING) }
        }
        AccessChange::SetMember { group, user, is_member: true } => {
            let joins = principal(view, *user)?.is_some_and(|row| !row.groups.contains(group));
            if joins { last_role_end(view, *group, |_| true) } else { Ok(NOTHING) }
        }
        AccessChange::SetEnabled { principal: id, is_enabled: true, .. } => {
            // The author may know an old secret of the account, or be a member of the group.
            match principal(view, *id)?.filter(|row| !row.is_enabled).map(|row| row.kind) {
                Some(PrincipalKind::Group) => last_role_end(view, *id, |_| true),
                Some(PrincipalKind::User | PrincipalKind::Robot) => sign_in_end(view, *id),
                None => Ok(NOTHING),
            }
        }
        _ => Ok(NOTHING),
    }
}

/// The time until which a sign-in as this account gives any role. That includes the roles of `signed-in`.
fn sign_in_end(view: &dyn View, id: PrincipalId) -> Result<u64, ViewError> {
    Ok(last_role_end(view, id, |_| true)?.max(last_role_end(view, PrincipalId::SIGNED_IN, |_| true)?))
}

/// The time at which the last selected role of a principal and of its groups expires.
fn last_role_end(view: &dyn View, id: PrincipalId, selects: fn(Role) -> bool) -> Result<u64, ViewError> {
    let groups = principal(view, id)?.map(|row| row.groups).unwrap_or_default();

    let mut last_ms = NOTHING;
    for holder in groups.into_iter().chain([id]) {
        for entry in grants(view, Some(holder), None, GRANTS_PER_PRINCIPAL)? {
            let selected = entry.row.roles.iter().filter(|grant| selects(grant.role));
            last_ms = selected.map(|grant| end(grant.until_ms)).fold(last_ms, u64::max);
        }
    }
    Ok(last_ms)
}

fn end(until_ms: Option<u64>) -> u64 {
    until_ms.unwrap_or(u64::MAX)
}
