//! Users that a provider identifies, and the members of groups.

use super::rows::{insert_principal, new_principal, put_confirmation, put_principal, refused_access};
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::access::{external, principal, principal_id, provider};
use portolan_meta::codec::decode;
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::row::{ExternalId, PrincipalKind, PrincipalRow, is_principal_name};
use portolan_meta::view::{View, ViewError};
use std::collections::BTreeSet;

/// Adds a user to a group, or removes it.
pub(super) fn set_member(
    tx: &mut ApplyTransaction<'_>,
    group: PrincipalId,
    user: PrincipalId,
    is_member: bool,
) -> Result<Outcome, ViewError> {
    let (Some(group_row), Some(row)) = (principal(tx.view(), group)?, principal(tx.view(), user)?) else {
        return refused_access(AccessRefusal::UnknownPrincipal);
    };
    for (kind, wanted, what) in
        [(group_row.kind, PrincipalKind::Group, "members"), (row.kind, PrincipalKind::User, "groups")]
    {
        if kind != wanted {
            return refused_access(AccessRefusal::WrongKind { kind, what: what.to_owned() });
        }
    }
    let mut groups: BTreeSet<PrincipalId> = existing(tx.view(), &row.groups)?.into_iter().map(|(id, _)| id).collect();
    if is_member {
        groups.insert(group);
    } else {
        groups.remove(&group);
    }
    put_groups(tx, user, row, groups)
}

/// Stores the groups of a user.
fn put_groups(
    tx: &mut ApplyTransaction<'_>,
    user: PrincipalId,
    row: PrincipalRow,
    groups: BTreeSet<PrincipalId>,
) -> Result<Outcome, ViewError> {
    if groups.len() > limits::GROUPS_PER_USER {
        return refused(too_many("groups of one user", limits::GROUPS_PER_USER));
    }
    put_principal(tx, user, &PrincipalRow { groups, ..row });
    Ok(Outcome::Done)
}

/// Returns the groups that were not removed, with their rows.
fn existing(view: &dyn View, groups: &BTreeSet<PrincipalId>) -> Result<Vec<(PrincipalId, PrincipalRow)>, ViewError> {
    let keys: Vec<Vec<u8>> = groups.iter().map(|group| key::principal(*group)).collect();
    let rows = view.multi_get(Family::Sys, &keys)?;
    let found = groups.iter().zip(keys.iter().zip(rows)).filter_map(|(id, (key, row))| Some((*id, key, row?)));
    found.map(|(id, key, row)| Ok((id, decode(Family::Sys, key, &row)?))).collect()
}

/// Creates or confirms a user of a provider. `subjects` are its groups there, of which this cluster may have some. The
/// row of the user is written only if it changes, so that cached decisions stay valid.
pub(super) fn confirm(
    tx: &mut ApplyTransaction<'_>,
    by: &str,
    identity: &ExternalId,
    name: &str,
    subjects: &[String],
) -> Result<Outcome, ViewError> {
    if subjects.len() > limits::GROUPS_PER_USER {
        return refused(too_many("groups of one user", limits::GROUPS_PER_USER));
    }
    if provider(tx.view(), &identity.provider)?.is_none() {
        return refused_access(AccessRefusal::UnknownProvider(identity.provider.clone()));
    }
    let (id, row) = match external(tx.view(), PrincipalKind::User, identity)? {
        Some(id) => match principal(tx.view(), id)? {
            Some(row) => (id, row),
            None => return refused_access(AccessRefusal::UnknownPrincipal),
        },
        None => {
            let Some(free) = free_name(tx.view(), name, &identity.provider)? else {
                return refused_access(AccessRefusal::NameTaken(name.to_owned()));
            };
            let new = new_principal(tx, &free, PrincipalKind::User, by);
            let row = PrincipalRow { external: Some(identity.clone()), ..new };
            match insert_principal(tx, &row)? {
                Ok(id) => (id, row),
                Err(refusal) => return refused(refusal),
            }
        }
    };
    let mut groups = groups_at(tx.view(), &identity.provider, subjects)?;
    let of_others = existing(tx.view(), &row.groups)?
        .into_iter()
        .filter(|(_, group)| group.external.as_ref().is_none_or(|external| external.provider != identity.provider));
    groups.extend(of_others.map(|(id, _)| id));
    if groups != row.groups {
        let changed = put_groups(tx, id, row, groups)?;
        if changed != Outcome::Done {
            return Ok(changed);
        }
    }
    put_confirmation(tx, id)?;
    Ok(Outcome::PrincipalChanged { principal: id, secret: None })
}

/// Returns an unused name for a new user of a provider: the one that it has there, or `NAME@PROVIDER`.
fn free_name(view: &dyn View, name: &str, provider: &str) -> Result<Option<String>, ViewError> {
    for candidate in [name.to_owned(), format!("{name}@{provider}")] {
        if is_principal_name(&candidate) && principal_id(view, &candidate)?.is_none() {
            return Ok(Some(candidate));
        }
    }
    Ok(None)
}

/// Returns the groups of this cluster that stand for these groups of a provider.
fn groups_at(view: &dyn View, provider: &str, subjects: &[String]) -> Result<BTreeSet<PrincipalId>, ViewError> {
    let group_key = |subject: &String| {
        let id = ExternalId { provider: provider.to_owned(), subject: subject.clone() };
        key::external(PrincipalKind::Group, &id)
    };
    let keys: Vec<Vec<u8>> = subjects.iter().map(group_key).collect();
    let rows = keys.iter().zip(view.multi_get(Family::Sys, &keys)?);
    rows.filter_map(|(key, row)| row.map(|row| decode(Family::Sys, key, &row))).collect()
}
