//! Queries of users, robots and groups.

use crate::codec::read;
use crate::family::Family;
use crate::id::PrincipalId;
use crate::key::access as key;
use crate::key::split_number;
use crate::level::{CONSOLE_SESSIONS, level};
use crate::limits;
use crate::query::list;
use crate::row::{BUILT_IN, ExternalId, PrincipalActivityRow, PrincipalKind, PrincipalRow, SecretRow};
use crate::view::{View, ViewError};

/// Whether a principal is disabled only because a settings file says so.
///
/// # Errors
/// See [`ViewError`].
pub fn is_disabled_by_file(view: &dyn View, id: PrincipalId) -> Result<bool, ViewError> {
    Ok(view.get(Family::Sys, &key::disabled_by_file(id))?.is_some())
}

/// The epoch that a session of this principal in the console must have. Each sign-out raises it. So does the finish of
/// the upgrade, because a sign-out could not revoke the sessions that began before it.
///
/// # Errors
/// See [`ViewError`].
pub fn session_epoch(view: &dyn View, id: PrincipalId) -> Result<u64, ViewError> {
    let first = u64::from(level(view)? >= CONSOLE_SESSIONS);
    Ok(read(view, Family::Sys, &key::session_epoch(id))?.unwrap_or(first))
}

/// Whether the sign-in token with this id is revoked.
///
/// # Errors
/// See [`ViewError`].
pub fn is_login_revoked(view: &dyn View, login: &str) -> Result<bool, ViewError> {
    Ok(view.get(Family::Sys, &key::revoked_login(login))?.is_some())
}

/// The secret from the creation or the last rotation of a principal, as it was issued. It may have been shortened or
/// revoked since.
///
/// # Errors
/// See [`ViewError`].
pub fn primary_secret(view: &dyn View, id: PrincipalId) -> Result<Option<SecretRow>, ViewError> {
    read(view, Family::Sys, &key::primary_secret(id))
}

/// A principal, by its id. The built-in principals have no row.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn principal(view: &dyn View, id: PrincipalId) -> Result<Option<PrincipalRow>, ViewError> {
    read(view, Family::Sys, &key::principal(id))
}

/// What happens to a principal regularly.
///
/// # Errors
/// See [`principal`].
pub fn activity(view: &dyn View, id: PrincipalId) -> Result<PrincipalActivityRow, ViewError> {
    Ok(read(view, Family::Sys, &key::activity(id))?.unwrap_or_default())
}

/// The id of the principal with this name, which may be a built-in one.
///
/// # Errors
/// See [`principal`].
pub fn principal_id(view: &dyn View, name: &str) -> Result<Option<PrincipalId>, ViewError> {
    match BUILT_IN.iter().find(|(_, built_in)| *built_in == name) {
        Some((id, _)) => Ok(Some(*id)),
        None => read(view, Family::Sys, &key::name(name)),
    }
}

/// The name of a principal, which may be a built-in one.
///
/// # Errors
/// See [`principal`].
pub fn principal_name(view: &dyn View, id: PrincipalId) -> Result<Option<String>, ViewError> {
    match BUILT_IN.iter().find(|(built_in, _)| *built_in == id) {
        Some((_, name)) => Ok(Some((*name).to_owned())),
        None => Ok(principal(view, id)?.map(|row| row.name)),
    }
}

/// The principal that a provider or a client certificate identifies.
///
/// # Errors
/// See [`principal`].
pub fn external(view: &dyn View, kind: PrincipalKind, id: &ExternalId) -> Result<Option<PrincipalId>, ViewError> {
    read(view, Family::Sys, &key::external(kind, id))
}

/// The principals of one kind, or all, by id.
///
/// # Errors
/// See [`principal`].
pub fn principals(
    view: &dyn View,
    kind: Option<PrincipalKind>,
    after: Option<PrincipalId>,
    limit: usize,
) -> Result<Vec<(PrincipalId, PrincipalRow)>, ViewError> {
    let mut after = after.map(key::principal);
    let mut found = Vec::new();
    while found.len() < limit {
        let page: Vec<(PrincipalId, PrincipalRow)> =
            list(view, Family::Sys, key::PRINCIPALS, after.as_deref(), limit, |rest, row| {
                Some((PrincipalId(split_number(rest)?.0), row))
            })?;
        let is_last_page = page.len() < limit;
        after = page.last().map(|(id, _)| key::principal(*id));
        found.extend(page.into_iter().filter(|(_, row)| kind.is_none_or(|kind| row.kind == kind)));
        if is_last_page {
            break;
        }
    }
    found.truncate(limit);
    Ok(found)
}

/// All principals whose grants count for this one: itself, its groups, and the built-in principals.
#[must_use]
pub fn subjects(id: PrincipalId, row: &PrincipalRow) -> Vec<PrincipalId> {
    let groups = row.groups.iter().copied();
    std::iter::once(id).chain(groups).chain([PrincipalId::SIGNED_IN, PrincipalId::ANYONE]).collect()
}

/// The time until which a principal may act, unless a row changes; `u64::MAX` if it has no end. `None`: the principal
/// is disabled, or its provider was removed or has not confirmed it for [`limits::CONFIRMED_MS`].
///
/// # Errors
/// See [`principal`].
pub fn active_until_ms(
    view: &dyn View,
    (id, row): (PrincipalId, &PrincipalRow),
    now_ms: u64,
) -> Result<Option<u64>, ViewError> {
    let until_ms = match &row.external {
        Some(external) if row.kind == PrincipalKind::User => {
            if view.get(Family::Sys, &key::provider(&external.provider))?.is_none() {
                return Ok(None);
            }
            activity(view, id)?.confirmed_ms.saturating_add(limits::CONFIRMED_MS)
        }
        _ => u64::MAX,
    };
    Ok(Some(until_ms).filter(|until_ms| row.is_enabled && now_ms < *until_ms))
}

/// Whether the grants of a principal count. Those of built-in principals always do.
pub fn is_enabled(view: &dyn View, id: PrincipalId) -> Result<bool, ViewError> {
    let is_built_in = BUILT_IN.iter().any(|(built_in, _)| *built_in == id);
    Ok(is_built_in || principal(view, id)?.is_some_and(|row| row.is_enabled))
}
