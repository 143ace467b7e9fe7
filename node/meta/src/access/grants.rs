//! Queries of the roles that users, robots and groups have on prefixes of repositories.

use super::principals::{is_enabled, principal};
use crate::codec::{corrupt, decode};
use crate::family::Family;
use crate::id::PrincipalId;
use crate::key::access as key;
use crate::key::split_number;
use crate::limits;
use crate::outcome::AccessRefusal;
use crate::policy::RepoPrefix;
use crate::query::list;
use crate::row::{BUILT_IN, GrantPlace, GrantRow, Role};
use crate::view::{View, ViewError};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A grant that permits something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundGrant {
    /// The grant.
    pub place: GrantPlace,
    /// Its end; `None`: it lasts.
    pub until_ms: Option<u64>,
}

/// The roles of a principal on one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantEntry {
    /// The principal.
    pub holder: PrincipalId,
    pub prefix: RepoPrefix,
    /// The roles.
    pub row: GrantRow,
}

/// Whether a role or a secret with this end is still valid.
pub fn lasts(until_ms: Option<u64>, now_ms: u64) -> bool {
    until_ms.is_none_or(|until_ms| now_ms < until_ms)
}

/// The grant that lasts longest among those that give one of `subjects` the role on `target`. If several last equally
/// long, that of the last subject: so content that everybody may read counts as public for all clients.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn find_grant(
    view: &dyn View,
    subjects: &[PrincipalId],
    target: &RepoPrefix,
    needed: Role,
    now_ms: u64,
) -> Result<Option<FoundGrant>, ViewError> {
    // Roles of the cluster exist on the empty prefix only.
    let prefixes: Vec<&str> = if needed.is_of_cluster() { vec![""] } else { covering(target).collect() };
    let places: Vec<(PrincipalId, &str)> =
        subjects.iter().flat_map(|holder| prefixes.iter().map(move |prefix| (*holder, *prefix))).collect();
    let grant_key = |(holder, prefix): &(PrincipalId, &str)| {
        let mut key = key::grants_of(*holder);
        key.extend_from_slice(prefix.as_bytes());
        key
    };
    let keys: Vec<Vec<u8>> = places.iter().map(grant_key).collect();
    let mut found = Vec::new();
    for ((holder, prefix), (key, bytes)) in places.into_iter().zip(keys.iter().zip(view.multi_get(Family::Sys, &keys)?))
    {
        let Some(bytes) = bytes else { continue };
        let row: GrantRow = decode(Family::Sys, key, &bytes)?;
        let permitting = row.roles.iter().filter(|grant| grant.role.includes(needed) && lasts(grant.until_ms, now_ms));
        if let Some(grant) = permitting.max_by_key(|grant| end(grant.until_ms)) {
            let prefix = RepoPrefix::parse(prefix).map_err(|error| corrupt(Family::Sys, key, &error.to_string()))?;
            let place = GrantPlace { holder, prefix, role: grant.role };
            found.push(FoundGrant { place, until_ms: grant.until_ms });
        }
    }
    found.reverse();
    found.sort_by_key(|grant| Reverse(end(grant.until_ms)));
    for grant in found {
        if is_enabled(view, grant.place.holder)? {
            return Ok(Some(grant));
        }
    }
    Ok(None)
}

/// The end of a grant, for comparisons.
fn end(until_ms: Option<u64>) -> u64 {
    until_ms.unwrap_or(u64::MAX)
}

/// The texts of all prefixes that cover this one: the empty one first, the prefix itself last.
fn covering(prefix: &RepoPrefix) -> impl Iterator<Item = &str> {
    let text = prefix.as_str();
    let parents = text.match_indices('/').map(move |(end, _)| &text[..end]);
    std::iter::once("").chain(parents).chain((!text.is_empty()).then_some(text))
}

/// The grants of a principal, or all, by principal and prefix. `after` is the last entry of the previous page.
///
/// # Errors
/// See [`find_grant`].
pub fn grants(
    view: &dyn View,
    holder: Option<PrincipalId>,
    after: Option<(PrincipalId, RepoPrefix)>,
    limit: usize,
) -> Result<Vec<GrantEntry>, ViewError> {
    let start = holder.map_or_else(|| key::GRANTS.to_vec(), key::grants_of);
    let after = after.map(|(holder, prefix)| key::grant(holder, &prefix));
    list(view, Family::Sys, &start, after.as_deref(), limit, |rest, row| {
        let (holder, prefix) = match holder {
            Some(holder) => (holder, rest),
            None => split_number(rest).map(|(id, prefix)| (PrincipalId(id), prefix))?,
        };
        let prefix = RepoPrefix::parse(std::str::from_utf8(prefix).ok()?).ok()?;
        Some(GrantEntry { holder, prefix, row })
    })
}

/// Returns the reason why nobody can grant a role on a prefix to a principal.
///
/// # Errors
/// See [`find_grant`].
pub fn grant_refusal(
    view: &dyn View,
    holder: PrincipalId,
    prefix: &RepoPrefix,
    role: Role,
) -> Result<Option<AccessRefusal>, ViewError> {
    if role.is_of_cluster() && !prefix.as_str().is_empty() {
        return Ok(Some(AccessRefusal::RoleOfCluster { role }));
    }
    if let Some((id, name)) = BUILT_IN.iter().find(|(id, _)| *id == holder) {
        let (is_allowed, allowed) = match *id {
            PrincipalId::ANYONE => (role == Role::Reader, "reader"),
            _ => (!role.is_of_cluster(), "reader, writer or maintainer"),
        };
        let (principal, allowed) = ((*name).to_owned(), allowed.to_owned());
        return Ok((!is_allowed).then_some(AccessRefusal::BuiltIn { principal, allowed }));
    }
    let Some(row) = principal(view, holder)? else { return Ok(Some(AccessRefusal::UnknownPrincipal)) };
    // Maintainers of the home could add a secret to the robot, and so take all of its roles.
    let outside = row.home.filter(|home| role.is_of_cluster() || !home.contains(prefix));
    Ok(outside.map(AccessRefusal::OutsideHome))
}

/// The prefixes that the subjects may read, in lexical order, none below another one. The empty prefix stands for all
/// repositories.
///
/// # Errors
/// See [`find_grant`].
pub fn readable(view: &dyn View, subjects: &[PrincipalId], now_ms: u64) -> Result<Vec<RepoPrefix>, ViewError> {
    let all = RepoPrefix::default();
    if find_grant(view, subjects, &all, Role::Reader, now_ms)?.is_some() {
        return Ok(vec![all]);
    }
    let may_read = |entry: &GrantEntry| {
        entry.row.roles.iter().any(|grant| grant.role.includes(Role::Reader) && lasts(grant.until_ms, now_ms))
    };
    let mut prefixes = BTreeSet::new();
    for holder in subjects {
        let mut entries = grants(view, Some(*holder), None, limits::GRANTS_PER_PRINCIPAL)?;
        entries.retain(may_read);
        if !entries.is_empty() && is_enabled(view, *holder)? {
            prefixes.extend(entries.into_iter().map(|entry| entry.prefix));
        }
    }
    let texts: BTreeSet<&str> = prefixes.iter().map(RepoPrefix::as_str).collect();
    let is_below_another =
        |prefix: &RepoPrefix| covering(prefix).any(|parent| parent != prefix.as_str() && texts.contains(parent));
    Ok(prefixes.iter().filter(|prefix| !is_below_another(prefix)).cloned().collect())
}
