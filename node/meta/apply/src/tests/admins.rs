//! Tests of the admins: in the mode `enforce`, one who can sign in has to remain.

use super::access::{
    by, create, done, grant, identified, oidc, plain, prefix, refused, run, run_as, set_provider, user,
};
use super::world::World;
use portolan_meta::command::{AccessChange, Author};
use portolan_meta::id::PrincipalId;
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::row::{AccessMode, ExternalId, OidcRow, PrincipalKind, ProviderRow, Role, WorkloadRow};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

const fn set_mode(mode: AccessMode) -> AccessChange {
    AccessChange::SetSettings { mode, cut_off_limit_ms: None }
}

const fn disable(principal: PrincipalId) -> AccessChange {
    AccessChange::SetEnabled { principal, is_enabled: false, is_from_file: false }
}

#[test]
fn the_mode_enforce_keeps_the_last_admin() {
    let mut world = World::at_level_2();
    let [ann, ben] = ["ann", "ben"].map(|name| user(&mut world, name));
    let no_admin = refused(AccessRefusal::NoAdmin);
    let until_ms = Some(world.now_ms + DAY_MS);
    let ending = AccessChange::Grant { principal: ann, prefix: prefix(""), role: Role::Admin, until_ms };
    done(&mut world, ending.clone());
    assert_eq!(run(&mut world, set_mode(AccessMode::Enforce)), no_admin, "the role of ann ends");
    let admins = create(&mut world, plain("admins", PrincipalKind::Group));
    done(&mut world, grant(admins, "", Role::Admin));
    assert_eq!(run(&mut world, set_mode(AccessMode::Enforce)), no_admin, "the group has no members");
    done(&mut world, grant(ann, "", Role::Admin));
    done(&mut world, set_mode(AccessMode::Enforce));
    let revoke = |role| AccessChange::Revoke { principal: ann, prefix: prefix(""), role };
    let by_ann = || by(ann, ann, "", Role::Admin);
    for change in
        [AccessChange::Remove { principal: ann }, disable(ann), revoke(None), revoke(Some(Role::Admin)), ending]
    {
        for author in [Author::AdminToken, by_ann()] {
            assert_eq!(run_as(&mut world, author, change.clone()), no_admin, "{change:?}");
        }
    }
    done(&mut world, grant(ben, "", Role::Admin));
    assert_eq!(run_as(&mut world, by_ann(), disable(ann)), Outcome::Done, "ben is left");
    assert_eq!(run_as(&mut world, Author::AdminToken, disable(ben)), no_admin);
    // A provider no longer knows ben.
    done(&mut world, disable(ben));
    done(&mut world, AccessChange::SetEnabled { principal: ben, is_enabled: true, is_from_file: false });
    done(&mut world, set_mode(AccessMode::Open));
    assert_eq!(run_as(&mut world, Author::AdminToken, disable(ben)), Outcome::Done);
}

/// An issuer where people sign in.
fn issuer_for_people(client_id: Option<&str>, issuer: &str) -> Option<ProviderRow> {
    let ProviderRow::Oidc(row) = oidc(None, false) else { panic!("not an issuer") };
    Some(ProviderRow::Oidc(OidcRow { client_id: client_id.map(str::to_owned), issuer: issuer.to_owned(), ..row }))
}

#[test]
fn the_mode_enforce_keeps_the_provider_of_the_last_admin() {
    let mut world = World::at_level_2();
    let people = || issuer_for_people(Some("registry"), "https://id");
    done(&mut world, set_provider("corp", people()));
    done(&mut world, set_provider("github", Some(oidc(None, false))));
    let dora =
        create(&mut world, identified("dora", PrincipalKind::User, "corp", &ExternalId::subject_at("https://id", "7")));
    done(&mut world, grant(dora, "", Role::Admin));
    done(&mut world, set_mode(AccessMode::Enforce));
    let as_admin = |world: &mut World, change| run_as(world, by(dora, dora, "", Role::Admin), change);
    let locked_out = |name: &str| refused(AccessRefusal::NoAdminWithout(name.to_owned()));
    for row in [None, issuer_for_people(None, "https://id"), issuer_for_people(Some("registry"), "https://id2")] {
        assert_eq!(as_admin(&mut world, set_provider("corp", row.clone())), locked_out("corp"), "{row:?}");
    }
    assert_eq!(as_admin(&mut world, set_provider("corp", people())), Outcome::Done, "she can still sign in");
    assert_eq!(as_admin(&mut world, set_provider("github", None)), Outcome::Done, "no admin signs in there");

    // A robot whose only credentials are the identity tokens of an issuer depends on it, too.
    done(&mut world, set_provider("github", Some(oidc(None, false))));
    let robot = create(&mut world, plain("ci", PrincipalKind::Robot));
    let claims = [("repository_id".to_owned(), "41".to_owned())].into();
    let workloads = vec![WorkloadRow { provider: "github".to_owned(), claims }];
    done(&mut world, AccessChange::SetWorkloads { principal: robot, workloads });
    done(&mut world, grant(robot, "", Role::Admin));
    assert_eq!(as_admin(&mut world, set_provider("corp", None)), Outcome::Done, "the robot is left");
    let remove = |may_lock_out| AccessChange::SetProvider {
        name: "github".to_owned(),
        row: None,
        may_lock_out,
        secret: None,
        expected: None,
    };
    assert_eq!(run_as(&mut world, Author::AdminToken, remove(false)), locked_out("github"));
    assert_eq!(run_as(&mut world, Author::AdminToken, remove(true)), Outcome::Done);

    // Nobody can sign in any more. Every provider can be added, and an admin without one counts again.
    assert_eq!(run_as(&mut world, Author::AdminToken, set_provider("other", people())), Outcome::Done);
    assert_eq!(run_as(&mut world, Author::AdminToken, set_mode(AccessMode::Enforce)), refused(AccessRefusal::NoAdmin));
    let root = user(&mut world, "root");
    done(&mut world, grant(root, "", Role::Admin));
    assert_eq!(run_as(&mut world, Author::AdminToken, disable(root)), refused(AccessRefusal::NoAdmin), "dora cannot");
}
