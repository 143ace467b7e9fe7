//! What the person may manage, so that pages offer nothing else. The API decides again about each change.

use crate::console::call::PageCall;
use portolan_auth::Need;
use portolan_registry::{GrantReport, OpenEnum, PrincipalKind, PrincipalReport, RepoPrefix, Role};

/// Roles that a maintainer may grant.
pub(crate) const OF_REPOSITORIES: &[Role] = &[Role::Reader, Role::Writer, Role::Maintainer];

/// The users, robots, groups and roles that the person may manage.
pub(crate) struct ManagedAccess {
    is_admin: bool,
    /// The prefixes that the person maintains.
    prefixes: Vec<RepoPrefix>,
    /// Without a leader, only secrets can be revoked.
    has_leader: bool,
}

impl ManagedAccess {
    /// By the local state. Pages that cannot read it offer nothing.
    pub(crate) async fn of(call: &PageCall) -> Self {
        let access = &call.registry.access;
        let prefixes = call.registry.principals.prefixes_with(&call.identity, Role::Maintainer).await;
        Self {
            is_admin: access.may_need(&call.identity, &Need::Cluster(&[Role::Admin])).unwrap_or(false),
            prefixes: prefixes.unwrap_or_default(),
            has_leader: !access.is_cut_off(),
        }
    }

    /// Whether the person manages what belongs to this prefix. `None`: what belongs to the cluster.
    pub(crate) fn manages(&self, prefix: Option<&str>) -> bool {
        let maintains = |prefix: &RepoPrefix| self.prefixes.iter().any(|own| own.contains(prefix));
        self.is_admin || prefix.and_then(|text| RepoPrefix::parse(text).ok()).is_some_and(|prefix| maintains(&prefix))
    }

    /// The same for a change that needs a leader.
    pub(crate) fn may_change(&self, prefix: Option<&str>) -> bool {
        self.has_leader && self.manages(prefix)
    }

    /// Whether the person may grant some role now, and create robots.
    pub(crate) fn may_grant(&self) -> bool {
        self.has_leader && (self.is_admin || !self.prefixes.is_empty())
    }

    /// The roles that the person may grant.
    pub(crate) const fn roles(&self) -> &'static [Role] {
        if self.is_admin { &Role::ALL } else { OF_REPOSITORIES }
    }

    /// Whether the person may revoke a role now.
    pub(crate) fn may_revoke(&self, grant: &GrantReport) -> bool {
        let is_of_repositories = matches!(&grant.role, OpenEnum::Known(role) if !role.is_of_cluster());
        self.may_change(is_of_repositories.then_some(grant.prefix.as_str()))
    }

    /// Whether the person may revoke the secrets of a user or robot, which also works without a leader. Robots cannot
    /// revoke their own.
    pub(crate) fn may_revoke_secrets(&self, call: &PageCall, owner: &PrincipalReport) -> bool {
        let is_own = call.identity.principal().is_some_and(|own| *own.name == *owner.name);
        self.manages(owner.home.as_deref()) || (is_own && owner.kind == PrincipalKind::User)
    }

    /// The prefix for a new robot: an admin needs none.
    pub(crate) fn home(&self) -> &str {
        if self.is_admin { "" } else { self.prefixes.first().map_or("", RepoPrefix::as_str) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{GrantReport, ManagedAccess, RepoPrefix, Role};

    fn managed(is_admin: bool, has_leader: bool) -> ManagedAccess {
        ManagedAccess { is_admin, prefixes: vec![RepoPrefix::parse("team").unwrap()], has_leader }
    }

    fn grant(prefix: &str, role: Role) -> GrantReport {
        let text = String::new;
        let (prefix, role) = (prefix.to_owned(), role.into());
        GrantReport { prefix, principal: text(), role, ends_at: None, granted_by: text(), granted_at: text() }
    }

    #[test]
    fn maintainers_manage_what_is_below_their_prefix() {
        for (prefix, maintainer) in
            [(Some("team"), true), (Some("team/app"), true), (Some("teams"), false), (Some(""), false), (None, false)]
        {
            assert_eq!(managed(false, true).may_change(prefix), maintainer, "{prefix:?}");
            assert!(managed(true, true).may_change(prefix) && !managed(true, false).may_change(prefix));
            assert_eq!(managed(false, false).manages(prefix), maintainer, "secrets can be revoked without a leader");
        }
        assert_eq!((managed(false, true).home(), managed(true, true).home()), ("team", ""));
    }

    #[test]
    fn only_admins_revoke_roles_of_the_cluster() {
        for (prefix, role, maintainer) in
            [("team/app", Role::Writer, true), ("other", Role::Reader, false), ("", Role::Auditor, false)]
        {
            assert_eq!(managed(false, true).may_revoke(&grant(prefix, role)), maintainer, "{prefix} {role}");
            assert!(managed(true, true).may_revoke(&grant(prefix, role)));
        }
        assert!(
            !managed(false, true).roles().contains(&Role::Admin) && managed(true, true).roles().contains(&Role::Admin)
        );
    }
}
