//! The decision about a request. Pure: the caller looks up the grants.

use crate::denied::AccessDenied;
use crate::identity::{Defect, Identity, Who};
use crate::need::Need;
use crate::scope::Scope;
use portolan_meta::access::FoundGrant;
use portolan_meta::id::PrincipalId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{GrantPlace, Role};
use portolan_oci::RepoName;

/// Why a request is permitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The grant that permits it. `None`: it needs no grant.
    pub grant: Option<GrantPlace>,
    /// Whether everybody may do this.
    pub is_public: bool,
    /// In the mode `rehearse`: why `enforce` would refuse the request.
    pub rehearsed: Option<AccessDenied>,
}

impl Permission {
    /// The permission for what needs no grant.
    #[must_use]
    pub const fn without_grant() -> Self {
        Self { grant: None, is_public: true, rehearsed: None }
    }
}

impl From<FoundGrant> for Permission {
    fn from(FoundGrant { place, .. }: FoundGrant) -> Self {
        Self { is_public: place.holder == PrincipalId::ANYONE, grant: Some(place), rehearsed: None }
    }
}

/// Decides whether a client may do something. `find` is [`portolan_meta::access::find_grant`], or a cache of it.
///
/// # Errors
/// Errors of `find`.
pub fn decide<E>(
    identity: &Identity,
    need: &Need<'_>,
    is_of_session: bool,
    find: impl FnMut(&[PrincipalId], &RepoPrefix, Role) -> Result<Option<FoundGrant>, E>,
) -> Result<Result<Permission, AccessDenied>, E> {
    match *need {
        Need::Nothing | Need::Handler => Ok(Ok(Permission::without_grant())),
        Need::SignIn => Ok(signed_in(identity)),
        Need::Principal | Need::Listing => Ok(administrator(identity)),
        Need::Cluster(roles) | Need::RepositoryOrCluster { repo: None, roles, .. } => in_cluster(identity, roles, find),
        Need::Repository { repo, role } => in_repository(identity, (repo, role), is_of_session, find),
        Need::RepositoryOrCluster { repo: Some(repo), role, roles } => in_either(identity, (repo, role), roles, find),
    }
}

/// Accepts all valid credentials, also a token for nobody. The admin token is valid only in requests to the admin API.
fn signed_in(identity: &Identity) -> Result<Permission, AccessDenied> {
    match &identity.defect {
        Some(defect) => Err(broken(defect, None)),
        None if identity.is_bare() => Err(AccessDenied::SignIn { scope: None, defect: None }),
        None => Ok(Permission::without_grant()),
    }
}

/// Accepts credentials that count for the admin API. An access token does not: it was issued for repositories, and a
/// stolen one must not create lasting secrets.
fn administrator(identity: &Identity) -> Result<Permission, AccessDenied> {
    match (&identity.who, &identity.defect) {
        (_, Some(defect)) => Err(broken(defect, None)),
        (Who::Anonymous, None) => Err(AccessDenied::SignIn { scope: None, defect: None }),
        (Who::Principal(_), None) if identity.scopes.is_some() => Err(AccessDenied::InvalidToken { scope: None }),
        (Who::AdminToken | Who::Principal(_), None) => Ok(Permission::without_grant()),
    }
}

fn in_cluster<E>(
    identity: &Identity,
    roles: &[Role],
    mut find: impl FnMut(&[PrincipalId], &RepoPrefix, Role) -> Result<Option<FoundGrant>, E>,
) -> Result<Result<Permission, AccessDenied>, E> {
    let permission = match administrator(identity) {
        Ok(permission) => permission,
        Err(denied) => return Ok(Err(denied)),
    };
    let Some(principal) = identity.principal() else { return Ok(Ok(permission)) };
    for role in roles {
        if let Some(found) = find(&principal.subjects, &RepoPrefix::default(), *role)? {
            return Ok(Ok(found.into()));
        }
    }
    Ok(Err(AccessDenied::Forbidden { needed: roles.first().copied().unwrap_or(Role::Admin) }))
}

/// A refusal names the role on the repository, because it permits less.
fn in_either<E>(
    identity: &Identity,
    on_repo: (&RepoName, Role),
    roles: &[Role],
    mut find: impl FnMut(&[PrincipalId], &RepoPrefix, Role) -> Result<Option<FoundGrant>, E>,
) -> Result<Result<Permission, AccessDenied>, E> {
    match in_repository(identity, on_repo, false, &mut find)? {
        Ok(permission) => Ok(Ok(permission)),
        Err(denied) => Ok(in_cluster(identity, roles, find)?.map_err(|_| denied)),
    }
}

fn in_repository<E>(
    identity: &Identity,
    (repo, role): (&RepoName, Role),
    is_of_session: bool,
    mut find: impl FnMut(&[PrincipalId], &RepoPrefix, Role) -> Result<Option<FoundGrant>, E>,
) -> Result<Result<Permission, AccessDenied>, E> {
    let target = RepoPrefix::from(repo);
    let is_in_scope =
        identity.scopes.as_ref().is_none_or(|scopes| scopes.iter().any(|scope| scope.permits(repo, role)));
    let counts = match &identity.defect {
        None => true,
        // The client can complete its upload, but begin nothing else.
        Some(Defect::ExpiredToken) => is_of_session,
        Some(_) => false,
    };
    if let Some(principal) = identity.principal().filter(|_| counts && is_in_scope)
        && let Some(found) = find(&principal.subjects, &target, role)?
    {
        return Ok(Ok(found.into()));
    }
    // Everybody may read public images, whatever credentials came along: clients send old ones for ever.
    if role == Role::Reader
        && let Some(found) = find(&[PrincipalId::ANYONE], &target, role)?
    {
        return Ok(Ok(found.into()));
    }
    let scope = Scope::needed(repo, role);
    Ok(Err(match (&identity.who, &identity.defect) {
        (_, Some(defect)) => broken(defect, Some(scope)),
        (Who::AdminToken, None) => AccessDenied::InvalidToken { scope: Some(scope) },
        _ if identity.is_bare() => AccessDenied::SignIn { scope: Some(scope), defect: None },
        // The client may have credentials that it has not used.
        (Who::Anonymous, None) => AccessDenied::AnonymousToken { scope },
        (Who::Principal(principal), None) => {
            let needs_new_token = !is_in_scope && find(&principal.subjects, &target, role)?.is_some();
            if needs_new_token {
                AccessDenied::InsufficientScope { scope }
            } else {
                AccessDenied::Forbidden { needed: role }
            }
        }
    }))
}

/// The refusal of credentials that do not count.
fn broken(defect: &Defect, scope: Option<Scope>) -> AccessDenied {
    match defect {
        Defect::Wrong
        | Defect::Ended { .. }
        | Defect::Disabled
        | Defect::Lapsed
        | Defect::NoPassword
        | Defect::WrongNetwork { .. }
        | Defect::WrongClaims { .. } => AccessDenied::SignIn { scope, defect: Some(defect.clone()) },
        Defect::InvalidToken | Defect::ExpiredToken => AccessDenied::InvalidToken { scope },
        Defect::Undecided => AccessDenied::Undecided,
        Defect::Guessing { retry_after_s } => AccessDenied::Guessing { retry_after_s: *retry_after_s },
    }
}

#[cfg(test)]
mod tests;
