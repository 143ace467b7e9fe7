#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{Permission, decide};
use crate::denied::AccessDenied;
use crate::identity::{Defect, Identity, PrincipalRef, Proof, SignInOrigin, Who};
use crate::need::Need;
use crate::scope::{Scope, parse_scopes};
use portolan_meta::access::FoundGrant;
use portolan_meta::id::PrincipalId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{GrantPlace, PrincipalKind, Role};
use portolan_oci::RepoName;
use std::convert::Infallible;

const ALICE: PrincipalId = PrincipalId(10);
const OLGA: PrincipalId = PrincipalId(11);

/// `anyone` reads `pub`, alice writes `team`, and olga is an operator.
const GRANTS: [(PrincipalId, &str, Role); 3] =
    [(PrincipalId::ANYONE, "pub", Role::Reader), (ALICE, "team", Role::Writer), (OLGA, "", Role::Operator)];

fn find(subjects: &[PrincipalId], target: &RepoPrefix, needed: Role) -> Result<Option<FoundGrant>, Infallible> {
    let found = GRANTS.into_iter().find_map(|(holder, prefix, role)| {
        let prefix = RepoPrefix::parse(prefix).unwrap();
        let permits = subjects.contains(&holder) && prefix.contains(target) && role.includes(needed);
        permits.then_some(FoundGrant { place: GrantPlace { holder, prefix, role }, until_ms: Some(7) })
    });
    Ok(found)
}

fn user(id: PrincipalId) -> Identity {
    let subjects = [id, PrincipalId::SIGNED_IN, PrincipalId::ANYONE].into();
    let (name, kind) = ("user".into(), PrincipalKind::User);
    let principal = PrincipalRef { id, name, kind, subjects, epoch: 0, origin: SignInOrigin::Person };
    Identity { who: Who::Principal(principal), proof: Proof::Password, ..Identity::anonymous() }
}

fn with_token(identity: Identity, scopes: &[&str]) -> Identity {
    Identity { scopes: Some(parse_scopes(scopes.iter().copied()).unwrap().into()), ..identity }
}

fn broken(identity: Identity, defect: Defect) -> Identity {
    Identity { defect: Some(defect), ..identity }
}

fn decided(identity: &Identity, need: &Need<'_>, is_of_session: bool) -> Result<Permission, AccessDenied> {
    let Ok(decided) = decide(identity, need, is_of_session, find);
    decided
}

/// The decision about a role on a repository, in short.
fn on(identity: &Identity, repo: &str, role: Role, is_of_session: bool) -> &'static str {
    let repo: RepoName = repo.parse().unwrap();
    match decided(identity, &Need::Repository { repo: &repo, role }, is_of_session) {
        Ok(permission) if permission.is_public => "public",
        Ok(_) => "allowed",
        Err(AccessDenied::InheritedProtection { .. } | AccessDenied::ImmutableTag) => "protected",
        Err(AccessDenied::SignIn { scope, defect }) => {
            assert_eq!(scope, Some(Scope::needed(&repo, role)), "the challenge names what to ask for");
            if defect.is_some() { "wrong" } else { "sign in" }
        }
        Err(AccessDenied::InvalidToken { scope }) => {
            assert_eq!(scope, Some(Scope::needed(&repo, role)));
            "invalid token"
        }
        Err(denied @ AccessDenied::AnonymousToken { .. }) => {
            assert_eq!(denied, AccessDenied::AnonymousToken { scope: Scope::needed(&repo, role) });
            assert_eq!(denied.to_string(), "sign in first", "people without an account know no scopes");
            "token for nobody"
        }
        Err(AccessDenied::InsufficientScope { scope }) => {
            assert_eq!(scope, Scope::needed(&repo, role));
            "insufficient scope"
        }
        Err(AccessDenied::Forbidden { needed }) => {
            assert_eq!(needed, role);
            "forbidden"
        }
        Err(AccessDenied::Guessing { .. }) => "guessing",
        Err(AccessDenied::Undecided) => "undecided",
        Err(AccessDenied::NeedsAdminToken) => "needs the admin token",
    }
}

#[test]
fn a_role_on_the_repository_decides_and_a_token_narrows_it() {
    let (nobody, alice, olga) = (Identity::anonymous(), user(ALICE), user(OLGA));
    let anonymous_token = with_token(Identity::anonymous(), &["repository:team/app:pull"]);
    let pull_token = with_token(user(ALICE), &["repository:team/app:pull"]);
    let push_token = with_token(user(ALICE), &["repository:team/app:pull,push"]);
    use Role::{Maintainer, Reader, Writer};
    for (identity, repo, role, expected) in [
        (&nobody, "pub/base", Reader, "public"),
        (&nobody, "pub/base", Writer, "sign in"),
        (&nobody, "team/app", Reader, "sign in"),
        (&anonymous_token, "pub/base", Reader, "public"),
        (&anonymous_token, "team/app", Reader, "token for nobody"),
        (&anonymous_token, "pub/base", Writer, "token for nobody"),
        (&alice, "team/app", Reader, "allowed"),
        (&alice, "team/app", Writer, "allowed"),
        (&alice, "team/app", Maintainer, "forbidden"),
        (&alice, "secret/x", Reader, "forbidden"),
        (&alice, "pub/base", Reader, "public"),
        (&pull_token, "team/app", Reader, "allowed"),
        (&pull_token, "team/app", Writer, "insufficient scope"),
        (&pull_token, "team/app", Maintainer, "forbidden"),
        (&pull_token, "team/other", Reader, "insufficient scope"),
        (&pull_token, "pub/base", Reader, "public"),
        (&pull_token, "secret/x", Reader, "forbidden"),
        (&push_token, "team/app", Writer, "allowed"),
        (&olga, "team/app", Reader, "forbidden"),
        (&Identity::admin_token(), "team/app", Reader, "invalid token"),
    ] {
        assert_eq!(on(identity, repo, role, false), expected, "{identity} {repo} {role}");
    }
}

#[test]
fn broken_credentials_permit_only_what_everybody_may_do() {
    for (defect, expected) in [
        (Defect::Wrong, "wrong"),
        (Defect::Ended { at_ms: 5 }, "wrong"),
        (Defect::Disabled, "wrong"),
        (Defect::WrongNetwork { address: None }, "wrong"),
        (Defect::WrongClaims { reason: "".into() }, "wrong"),
        (Defect::InvalidToken, "invalid token"),
        (Defect::ExpiredToken, "invalid token"),
        (Defect::Undecided, "undecided"),
        (Defect::Guessing { retry_after_s: 3 }, "guessing"),
    ] {
        let alice = broken(user(ALICE), defect.clone());
        assert_eq!(on(&alice, "team/app", Role::Reader, false), expected, "{defect:?}");
        assert_eq!(on(&alice, "pub/base", Role::Reader, false), "public", "{defect:?}");
        for need in [Need::SignIn, Need::Principal, Need::Cluster(&[Role::Operator])] {
            assert!(decided(&broken(user(OLGA), defect.clone()), &need, false).is_err(), "{defect:?} {need:?}");
        }
    }
}

#[test]
fn an_expired_token_completes_an_upload_for_which_it_was_issued() {
    for (scope, role, is_of_session, expected) in [
        ("repository:team/app:pull,push", Role::Writer, true, "allowed"),
        ("repository:team/app:pull,push", Role::Writer, false, "invalid token"),
        ("repository:team/app:pull", Role::Writer, true, "invalid token"),
        ("repository:secret/x:pull,push", Role::Writer, true, "invalid token"),
    ] {
        let expired = broken(with_token(user(ALICE), &[scope]), Defect::ExpiredToken);
        assert_eq!(on(&expired, "team/app", role, is_of_session), expected, "{scope} {is_of_session}");
    }
    let revoked = broken(with_token(user(ALICE), &["repository:team/app:pull,push"]), Defect::InvalidToken);
    assert_eq!(on(&revoked, "team/app", Role::Writer, true), "invalid token");
}

#[test]
fn the_cluster_needs_a_role_and_credentials_that_are_no_access_token() {
    const OBSERVERS: &[Role] = &[Role::Auditor, Role::Operator];
    let sign_in = AccessDenied::SignIn { scope: None, defect: None };
    let invalid_token = AccessDenied::InvalidToken { scope: None };
    let token = |id| with_token(user(id), &["repository:team/app:pull"]);
    let anonymous_token = || with_token(Identity::anonymous(), &[]);
    for (identity, need, expected) in [
        (Identity::anonymous(), Need::Nothing, None),
        (Identity::anonymous(), Need::Handler, None),
        (Identity::anonymous(), Need::SignIn, Some(&sign_in)),
        (anonymous_token(), Need::SignIn, None),
        (user(ALICE), Need::SignIn, None),
        (token(ALICE), Need::SignIn, None),
        (Identity::admin_token(), Need::SignIn, None),
        (Identity::anonymous(), Need::Principal, Some(&sign_in)),
        (anonymous_token(), Need::Principal, Some(&sign_in)),
        (token(ALICE), Need::Principal, Some(&invalid_token)),
        (user(ALICE), Need::Principal, None),
        (Identity::admin_token(), Need::Principal, None),
        (user(OLGA), Need::Cluster(OBSERVERS), None),
        (token(OLGA), Need::Cluster(OBSERVERS), Some(&invalid_token)),
        (user(ALICE), Need::Cluster(OBSERVERS), Some(&AccessDenied::Forbidden { needed: Role::Auditor })),
        (Identity::admin_token(), Need::Cluster(OBSERVERS), None),
    ] {
        let denied = decided(&identity, &need, false).err();
        assert_eq!(denied.as_ref(), expected, "{identity} {need:?}");
    }
}

#[test]
fn a_permission_names_its_grant() {
    let repo: RepoName = "team/app".parse().unwrap();
    let permission = decided(&user(ALICE), &Need::Repository { repo: &repo, role: Role::Reader }, false).unwrap();
    let place = GrantPlace { holder: ALICE, prefix: RepoPrefix::parse("team").unwrap(), role: Role::Writer };
    assert_eq!((permission.grant, permission.is_public), (Some(place), false));
}

#[test]
fn settings_need_a_role_on_the_repository_or_in_the_cluster() {
    let (repo, other): (RepoName, RepoName) = ("team/app".parse().unwrap(), "secret/x".parse().unwrap());
    let forbidden = |needed| Some(AccessDenied::Forbidden { needed });
    let sign_in = AccessDenied::SignIn { scope: Some(Scope::needed(&repo, Role::Writer)), defect: None };
    for (identity, repo, expected) in [
        (user(ALICE), Some(&repo), None),
        (user(ALICE), Some(&other), forbidden(Role::Writer)),
        (user(ALICE), None, forbidden(Role::Operator)),
        (user(OLGA), Some(&repo), None),
        (user(OLGA), None, None),
        (Identity::admin_token(), Some(&repo), None),
        (Identity::anonymous(), Some(&repo), Some(sign_in)),
    ] {
        let need = Need::RepositoryOrCluster { repo, role: Role::Writer, roles: &[Role::Operator] };
        assert_eq!(decided(&identity, &need, false).err(), expected, "{identity} {repo:?}");
    }
}
