//! What the modes `open` and `rehearse` permit without a role. Pure.

use portolan_auth::{AccessDenied, Action, Identity, Need, Permission};
use portolan_meta::row::{AccessMode, Role};

/// Requests that the modes treat alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestClass {
    /// Images.
    Content,
    /// Reports about the cluster, which everybody could read before the cluster had users.
    Report,
    /// Changes of the cluster, and everything about users, roles and audits.
    Protected,
}

impl RequestClass {
    pub(crate) fn of(action: &Action) -> Self {
        match action {
            Action::ReadAdmin { need, .. } if !need.protects_reads() => Self::Report,
            Action::ReadAdmin { .. } | Action::ChangeAdmin { .. } => Self::Protected,
            _ => Self::Content,
        }
    }

    /// The class of what a handler of the admin API needs, once it knows the query.
    pub(crate) fn of_need(need: &Need<'_>) -> Self {
        match need {
            Need::Nothing
            | Need::SignIn
            | Need::Listing
            | Need::Handler
            | Need::Repository { role: Role::Reader, .. }
            | Need::RepositoryOrCluster { role: Role::Reader, .. } => Self::Report,
            // Auditors change nothing.
            Need::Cluster(roles) if roles.contains(&Role::Auditor) => Self::Report,
            Need::Cluster(_) | Need::Principal | Need::Repository { .. } | Need::RepositoryOrCluster { .. } => {
                Self::Protected
            }
        }
    }
}

/// Whether the mode permits a request without a look at the roles.
pub(crate) const fn is_open(mode: AccessMode, class: RequestClass) -> bool {
    matches!(mode, AccessMode::Open) && !matches!(class, RequestClass::Protected)
}

/// Whether the mode permits what the roles forbid. In the mode `rehearse`, a request for an image without any
/// credentials is challenged as in `enforce`, because common clients show their credentials only then.
pub(crate) const fn is_rehearsed(mode: AccessMode, class: RequestClass, identity: &Identity) -> bool {
    matches!(mode, AccessMode::Rehearse)
        && match class {
            RequestClass::Content => !identity.is_bare(),
            RequestClass::Report => true,
            RequestClass::Protected => false,
        }
}

/// The permission for a request that `enforce` would refuse.
pub(crate) const fn rehearsed(denied: AccessDenied) -> Permission {
    Permission { grant: None, is_public: false, rehearsed: Some(denied) }
}

/// The refusal for a mode. In the mode `open`, clients without the credentials of a user know only the admin token, as
/// before the cluster had users.
pub(crate) fn refusal(mode: AccessMode, denied: AccessDenied) -> AccessDenied {
    match denied {
        AccessDenied::SignIn { defect: None, .. }
        | AccessDenied::InvalidToken { .. }
        | AccessDenied::AnonymousToken { .. }
        | AccessDenied::InsufficientScope { .. }
            if mode == AccessMode::Open =>
        {
            AccessDenied::NeedsAdminToken
        }
        other => other,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RequestClass, is_open, is_rehearsed, refusal};
    use portolan_auth::{AccessDenied, Action, AdminAudit, Defect, Identity, Need};
    use portolan_meta::row::{AccessMode, Role};
    use portolan_oci::RepoName;

    #[test]
    fn each_mode_permits_less_without_a_role() {
        let repo: RepoName = "a".parse().unwrap();
        let wrong = Identity { defect: Some(Defect::Wrong), ..Identity::anonymous() };
        let read = |need| Action::ReadAdmin { need, audit: AdminAudit::Usual };
        for (action, open, rehearse_bare, rehearse_wrong) in [
            (Action::Base, true, false, true),
            (Action::DeleteManifest { repo, digest: portolan_oci::Digest::sha256_of(b"") }, true, false, true),
            (read(Need::Cluster(&[Role::Auditor, Role::Operator])), true, true, true),
            (read(Need::Principal), false, false, false),
            (read(Need::Cluster(&[Role::Auditor])), false, false, false),
            (Action::ChangeAdmin { need: Need::Handler, audit: AdminAudit::Usual }, false, false, false),
        ] {
            let class = RequestClass::of(&action);
            let rehearsed = |identity| is_rehearsed(AccessMode::Rehearse, class, identity);
            let found = (is_open(AccessMode::Open, class), rehearsed(&Identity::anonymous()), rehearsed(&wrong));
            assert_eq!(found, (open, rehearse_bare, rehearse_wrong), "{}", action.name());
            assert!(!is_open(AccessMode::Rehearse, class) && !is_rehearsed(AccessMode::Enforce, class, &wrong));
        }
    }

    #[test]
    fn a_handler_protects_changes_in_every_mode() {
        let repo: RepoName = "a".parse().unwrap();
        for (need, class) in [
            (Need::Repository { repo: &repo, role: Role::Reader }, RequestClass::Report),
            (Need::Repository { repo: &repo, role: Role::Maintainer }, RequestClass::Protected),
            (Need::Cluster(&[Role::Operator, Role::Auditor]), RequestClass::Report),
            (Need::Cluster(&[Role::Operator]), RequestClass::Protected),
            (Need::Principal, RequestClass::Protected),
        ] {
            assert_eq!(RequestClass::of_need(&need), class, "{need:?}");
        }
    }

    #[test]
    fn the_mode_open_asks_for_the_admin_token() {
        let sign_in = || AccessDenied::SignIn { scope: None, defect: None };
        let wrong = || AccessDenied::SignIn { scope: None, defect: Some(Defect::Wrong) };
        let forbidden = || AccessDenied::Forbidden { needed: Role::Admin };
        assert_eq!(refusal(AccessMode::Open, sign_in()), AccessDenied::NeedsAdminToken);
        assert_eq!(refusal(AccessMode::Open, wrong()), wrong(), "a user has a wrong password");
        assert_eq!(refusal(AccessMode::Enforce, sign_in()), sign_in());
        assert_eq!(refusal(AccessMode::Open, forbidden()), forbidden());
    }
}
