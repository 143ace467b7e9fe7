//! Roles that users, robots and groups get and lose.

use super::rows::{counts, put_counts, refused_access};
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{GrantEntry, grant_refusal, grants, lasts, principal};
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::level::{EXPIRED_ROLES, level};
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessCountRow, GrantRow, PrincipalKind, PrincipalRow, Role, RoleGrant};
use portolan_meta::view::{View, ViewError};

/// Grants a role on a prefix to a principal. Replaces a grant of the same role there.
pub(super) fn grant(
    tx: &mut ApplyTransaction<'_>,
    by: &str,
    (holder, prefix, role): (PrincipalId, &RepoPrefix, Role),
    until_ms: Option<u64>,
) -> Result<Outcome, ViewError> {
    if let Some(reason) = grant_refusal(tx.view(), holder, prefix, role)? {
        return refused_access(reason);
    }
    let held = make_room(tx, holder)?;
    let mut roles = roles_on(tx.view(), holder, prefix)?;
    let known = roles.len();
    roles.retain(|known| known.role != role);
    if roles.len() == known {
        let counts = counts(tx.view())?;
        if held >= limits::GRANTS_PER_PRINCIPAL {
            return refused(too_many("roles of one user, robot or group", limits::GRANTS_PER_PRINCIPAL));
        }
        if counts.grants >= limits::GRANTS as u64 {
            return refused(too_many("roles", limits::GRANTS));
        }
        put_counts(tx, AccessCountRow { grants: counts.grants + 1, ..counts });
    }
    roles.push(RoleGrant { role, until_ms, by: by.to_owned(), at_ms: tx.now_ms });
    roles.sort_by_key(|grant| grant.role);
    put_roles(tx, holder, prefix, roles);
    Ok(Outcome::Done)
}

/// Takes a role on a prefix, or all of them, away from a principal.
pub(super) fn revoke(
    tx: &mut ApplyTransaction<'_>,
    holder: PrincipalId,
    prefix: &RepoPrefix,
    role: Option<Role>,
) -> Result<Outcome, ViewError> {
    let mut roles = roles_on(tx.view(), holder, prefix)?;
    let known = roles.len();
    roles.retain(|grant| role.is_some_and(|role| grant.role != role));
    let revoked = known - roles.len();
    if revoked == 0 {
        return refused_access(AccessRefusal::UnknownGrant);
    }
    put_roles(tx, holder, prefix, roles);
    subtract(tx, revoked)?;
    Ok(Outcome::Done)
}

/// Removes all roles of a principal, which is about to be removed.
pub(super) fn remove_all(tx: &mut ApplyTransaction<'_>, holder: PrincipalId) -> Result<(), ViewError> {
    let mut removed = 0;
    for GrantEntry { prefix, row, .. } in grants(tx.view(), Some(holder), None, limits::GRANTS_PER_PRINCIPAL)? {
        removed += row.roles.len();
        put_roles(tx, holder, &prefix, Vec::new());
    }
    subtract(tx, removed)
}

/// Whether an enabled user or robot has the role `admin` itself and without an end. A group does not count: it may have
/// no members, and a provider may decide who they are.
pub(super) fn is_lasting_admin(view: &dyn View, holder: PrincipalId) -> Result<bool, ViewError> {
    let roles = roles_on(view, holder, &RepoPrefix::default())?;
    let has_role = roles.iter().any(|grant| grant.role == Role::Admin && grant.until_ms.is_none());
    let is_able = |row: PrincipalRow| row.is_enabled && row.kind != PrincipalKind::Group;
    Ok(has_role && principal(view, holder)?.is_some_and(is_able))
}

fn roles_on(view: &dyn View, holder: PrincipalId, prefix: &RepoPrefix) -> Result<Vec<RoleGrant>, ViewError> {
    let row: Option<GrantRow> = read(view, Family::Sys, &key::grant(holder, prefix))?;
    Ok(row.map(|row| row.roles).unwrap_or_default())
}

fn put_roles(tx: &mut ApplyTransaction<'_>, holder: PrincipalId, prefix: &RepoPrefix, roles: Vec<RoleGrant>) {
    let key = key::grant(holder, prefix);
    if roles.is_empty() {
        tx.delete(Family::Sys, key);
    } else {
        tx.put(Family::Sys, key, &GrantRow { roles });
    }
}

/// Returns the number of roles that a principal has. Expired roles are removed only at a limit, because a repeated grant
/// would otherwise make them permanent.
fn make_room(tx: &mut ApplyTransaction<'_>, holder: PrincipalId) -> Result<usize, ViewError> {
    if level(tx.view())? >= EXPIRED_ROLES && counts(tx.view())?.grants < limits::GRANTS as u64 {
        let entries = grants(tx.view(), Some(holder), None, limits::GRANTS_PER_PRINCIPAL)?;
        let stored: usize = entries.iter().map(|entry| entry.row.roles.len()).sum();
        if stored < limits::GRANTS_PER_PRINCIPAL {
            return Ok(stored);
        }
    }
    remove_ended(tx, holder)
}

/// Removes the roles of a principal that have ended, so that they do not count for the limits. Returns how many remain.
fn remove_ended(tx: &mut ApplyTransaction<'_>, holder: PrincipalId) -> Result<usize, ViewError> {
    let (now_ms, mut remaining, mut ended) = (tx.now_ms, 0, 0);
    for GrantEntry { prefix, row, .. } in grants(tx.view(), Some(holder), None, limits::GRANTS_PER_PRINCIPAL)? {
        let mut roles = row.roles;
        let known = roles.len();
        roles.retain(|grant| lasts(grant.until_ms, now_ms));
        remaining += roles.len();
        if roles.len() < known {
            ended += known - roles.len();
            put_roles(tx, holder, &prefix, roles);
        }
    }
    subtract(tx, ended)?;
    Ok(remaining)
}

/// Subtracts removed roles from the number of all.
fn subtract(tx: &mut ApplyTransaction<'_>, removed: usize) -> Result<(), ViewError> {
    if removed > 0 {
        let counts = counts(tx.view())?;
        put_counts(tx, AccessCountRow { grants: counts.grants.saturating_sub(removed as u64), ..counts });
    }
    Ok(())
}
