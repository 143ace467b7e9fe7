//! Tests of principals with their credentials and roles, of providers, and of the keys of tokens.

use super::world::World;
use crate::apply;
use portolan_meta::access::{
    activity, audit_heads, external, find_grant, principal, principal_id, principal_name, provider, settings, subjects,
    token_keys,
};
use portolan_meta::command::{
    AccessChange, AccessCommand, Author, Command, MembershipCommand, NewSecret, Proposal, SecretUse,
};
use portolan_meta::id::{NodeId, PrincipalId};
use portolan_meta::key::access::is_access;
use portolan_meta::level::ACCESS;
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{
    AccessMode, ExternalId, GrantPlace, MemberIntent, OidcRow, PrincipalKind, PrincipalRow, ProviderRow, Role,
    WorkloadRow,
};
use portolan_meta::view::RowWrite;
use std::collections::BTreeSet;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

pub(super) fn prefix(text: &str) -> RepoPrefix {
    RepoPrefix::parse(text).unwrap()
}

pub(super) fn run_as(world: &mut World, author: Author, change: AccessChange) -> Outcome {
    let command = AccessCommand { author, by: "tester".to_owned(), change };
    let outcome = world.run(1, Command::Access(Box::new(command)));
    world.check();
    outcome
}

pub(super) fn run(world: &mut World, change: AccessChange) -> Outcome {
    run_as(world, Author::Node, change)
}

pub(super) fn done(world: &mut World, change: AccessChange) {
    let text = format!("{change:?}");
    assert_eq!(run(world, change), Outcome::Done, "{text}");
}

pub(super) fn refused(refusal: AccessRefusal) -> Outcome {
    Outcome::Refused(Refusal::Access(refusal))
}

fn secret(number: u8, until_ms: Option<u64>) -> NewSecret {
    NewSecret { label: format!("secret {number}"), hash: [number; 32], until_ms, networks: Vec::new() }
}

/// A new principal without any option.
pub(super) fn plain(name: &str, kind: PrincipalKind) -> AccessChange {
    let (name, home, password) = (name.to_owned(), None, None);
    AccessChange::Create { name, kind, home, password, external: None, secret: None }
}

fn robot_of(name: &str, home: &str) -> AccessChange {
    let (name, kind, home) = (name.to_owned(), PrincipalKind::Robot, Some(prefix(home)));
    AccessChange::Create { name, kind, home, password: None, external: None, secret: None }
}

pub(super) fn identified(name: &str, kind: PrincipalKind, provider: &str, subject: &str) -> AccessChange {
    let external = Some(identity(provider, subject));
    AccessChange::Create { name: name.to_owned(), kind, home: None, password: None, external, secret: None }
}

fn identity(provider: &str, subject: &str) -> ExternalId {
    ExternalId { provider: provider.to_owned(), subject: subject.to_owned() }
}

pub(super) fn create(world: &mut World, change: AccessChange) -> PrincipalId {
    match run(world, change) {
        Outcome::PrincipalChanged { principal, .. } => principal,
        other => panic!("{other:?}"),
    }
}

pub(super) fn user(world: &mut World, name: &str) -> PrincipalId {
    create(world, plain(name, PrincipalKind::User))
}

pub(super) fn grant(principal: PrincipalId, on: &str, role: Role) -> AccessChange {
    AccessChange::Grant { principal, prefix: prefix(on), role, until_ms: None }
}

/// A user who has signed in with the first password.
pub(super) fn signed_in(id: PrincipalId, grant: Option<GrantPlace>) -> Author {
    Author::Principal { id, epoch: 0, secret: None, grant }
}

/// A user who shows a grant of `holder`.
pub(super) fn by(id: PrincipalId, holder: PrincipalId, on: &str, role: Role) -> Author {
    signed_in(id, Some(GrantPlace { holder, prefix: prefix(on), role }))
}

fn row(world: &World, id: PrincipalId) -> PrincipalRow {
    principal(&world.state, id).unwrap().unwrap()
}

fn may(world: &World, id: PrincipalId, role: Role, on: &str) -> bool {
    let subjects = subjects(id, &row(world, id));
    find_grant(&world.state, &subjects, &prefix(on), role, world.now_ms).unwrap().is_some()
}

pub(super) fn oidc(keys: Option<&str>, are_keys_pinned: bool) -> ProviderRow {
    ProviderRow::Oidc(OidcRow {
        issuer: "https://id.example.org".to_owned(),
        client_id: None,
        client_secret: None,
        audience: "portolan".to_owned(),
        groups_claim: None,
        required_claims: [].into(),
        keys: keys.map(str::to_owned),
        are_keys_pinned,
        ca: None,
    })
}

pub(super) fn set_provider(name: &str, row: Option<ProviderRow>) -> AccessChange {
    AccessChange::SetProvider { name: name.to_owned(), row, may_lock_out: false, secret: None, expected: None }
}

#[test]
fn before_the_upgrade_is_finished_every_change_is_refused() {
    let mut world = World::new();
    let outcome = run(&mut world, plain("alice", PrincipalKind::User));
    assert_eq!(outcome, Outcome::Refused(Refusal::LevelTooLow { required: ACCESS, now: 1 }));
    assert_eq!(settings(&world.state).unwrap().mode, AccessMode::Open);
}

#[test]
fn a_name_and_an_identity_belong_to_one_principal_and_ids_are_never_reused() {
    let mut world = World::at_level_2();
    done(&mut world, set_provider("corp", Some(oidc(None, false))));
    let first = create(&mut world, identified("alice", PrincipalKind::User, "corp", "7"));
    create(&mut world, identified("devs", PrincipalKind::Group, "corp", "7"));
    let taken = |name: &str| refused(AccessRefusal::NameTaken(name.to_owned()));
    let (provider, subject, owner) = ("corp".to_owned(), "7".to_owned(), "alice".to_owned());
    for (change, expected) in [
        (plain("alice", PrincipalKind::Robot), taken("alice")),
        (plain("anyone", PrincipalKind::User), taken("anyone")),
        (
            identified("bob", PrincipalKind::User, "corp", "7"),
            refused(AccessRefusal::ExternalTaken { provider, subject, owner }),
        ),
    ] {
        assert_eq!(run(&mut world, change.clone()), expected, "{change:?}");
    }
    done(&mut world, grant(first, "team", Role::Writer));
    done(&mut world, AccessChange::Remove { principal: first });
    let second = create(&mut world, identified("alice", PrincipalKind::User, "corp", "7"));
    assert!(second > first && !may(&world, second, Role::Reader, "team"), "nothing is inherited");
    assert_eq!(principal_id(&world.state, "alice").unwrap(), Some(second));
    let found = external(&world.state, PrincipalKind::User, &identity("corp", "7")).unwrap();
    assert_eq!((found, principal_name(&world.state, second).unwrap().as_deref()), (Some(second), Some("alice")));
}

#[test]
fn each_kind_of_principal_has_only_its_own_credentials() {
    let mut world = World::at_level_2();
    let [user, robot, group] = [PrincipalKind::User, PrincipalKind::Robot, PrincipalKind::Group];
    let with = |kind, change: fn(&mut AccessChange)| {
        let mut created = plain("new", kind);
        change(&mut created);
        created
    };
    let home = |change: &mut AccessChange| {
        if let AccessChange::Create { home, .. } = change {
            *home = Some(prefix("team"));
        }
    };
    let password = |change: &mut AccessChange| {
        if let AccessChange::Create { password, .. } = change {
            *password = Some("$argon2id$".to_owned());
        }
    };
    let first_secret = |change: &mut AccessChange| {
        if let AccessChange::Create { secret: first, .. } = change {
            *first = Some(secret(1, None));
        }
    };
    for (kind, change, what) in [
        (user, with(user, home), "a home"),
        (group, with(group, home), "a home"),
        (robot, with(robot, password), "a password"),
        (group, with(group, password), "a password"),
        (group, with(group, first_secret), "a secret"),
        (user, identified("new", user, ExternalId::CERTIFICATE, "ci.local"), "a client certificate"),
        (robot, identified("new", robot, "corp", "7"), "an account at a provider"),
    ] {
        let expected = refused(AccessRefusal::WrongKind { kind, what: what.to_owned() });
        assert_eq!(run(&mut world, change.clone()), expected, "{change:?}");
    }
    let unknown = refused(AccessRefusal::UnknownProvider("corp".to_owned()));
    assert_eq!(run(&mut world, identified("new", user, "corp", "7")), unknown);
    create(&mut world, identified("certified", robot, ExternalId::CERTIFICATE, "ci.local"));
    let long = "x".repeat(limits::ACCESS_TEXT_BYTES + 1);
    let outcome = run(&mut world, plain(&long, user));
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
}

#[test]
fn roles_that_nobody_may_have_are_refused_even_to_the_node() {
    let mut world = World::at_level_2();
    let alice = user(&mut world, "alice");
    let robot = create(&mut world, robot_of("ci", "team/app"));
    let built_in = |principal: &str, allowed: &str| AccessRefusal::BuiltIn {
        principal: principal.to_owned(),
        allowed: allowed.to_owned(),
    };
    let outside = || AccessRefusal::OutsideHome(prefix("team/app"));
    for (holder, on, role, expected) in [
        (alice, "team", Role::Admin, AccessRefusal::RoleOfCluster { role: Role::Admin }),
        (PrincipalId::ANYONE, "pub", Role::Writer, built_in("anyone", "reader")),
        (PrincipalId::SIGNED_IN, "", Role::Auditor, built_in("signed-in", "reader, writer or maintainer")),
        (PrincipalId(99), "team", Role::Reader, AccessRefusal::UnknownPrincipal),
        (robot, "team", Role::Reader, outside()),
        (robot, "", Role::Operator, outside()),
    ] {
        assert_eq!(run(&mut world, grant(holder, on, role)), refused(expected), "{holder:?} {on} {role}");
    }
    for (holder, on, role) in [
        (alice, "", Role::Admin),
        (PrincipalId::ANYONE, "pub", Role::Reader),
        (PrincipalId::SIGNED_IN, "shared", Role::Maintainer),
        (robot, "team/app/test", Role::Maintainer),
    ] {
        done(&mut world, grant(holder, on, role));
    }
    let missing = AccessChange::Revoke { principal: alice, prefix: prefix(""), role: Some(Role::Writer) };
    assert_eq!(run(&mut world, missing), refused(AccessRefusal::UnknownGrant));
    done(&mut world, AccessChange::Revoke { principal: alice, prefix: prefix(""), role: None });
    assert!(!may(&world, alice, Role::Reader, "team"));
}

#[test]
fn an_author_needs_a_grant_that_exists_lasts_and_covers_the_change() {
    let mut world = World::at_level_2();
    let [mona, eve, bob] = ["mona", "eve", "bob"].map(|name| user(&mut world, name));
    let group = create(&mut world, plain("leads", PrincipalKind::Group));
    let robot = create(&mut world, robot_of("ci", "team/app"));
    done(&mut world, AccessChange::SetMember { group, user: mona, is_member: true });
    done(&mut world, grant(group, "team", Role::Maintainer));
    let until_ms = Some(world.now_ms + 10);
    let (on, role) = (prefix("brief"), Role::Maintainer);
    done(&mut world, AccessChange::Grant { principal: mona, prefix: on, role, until_ms });
    let [lead, brief] = [(group, "team"), (mona, "brief")].map(|(holder, on)| by(mona, holder, on, Role::Maintainer));
    let denied = |needed, on: &str| refused(AccessRefusal::NotPermitted { needed, prefix: prefix(on) });
    let team_robot = || robot_of("x", "team");
    let enable = |principal| AccessChange::SetEnabled { principal, is_enabled: true, is_from_file: false };
    let (others, missing) = (by(eve, group, "team", Role::Maintainer), by(mona, mona, "team", Role::Admin));
    let none = signed_in(mona, None);
    let not_there = || denied(Role::Maintainer, "team");
    for (case, author, change, expected) in [
        ("below the prefix", &lead, grant(bob, "team/app", Role::Maintainer), Outcome::Done),
        ("beside it", &lead, grant(bob, "team-x", Role::Reader), denied(Role::Maintainer, "team-x")),
        ("a higher role", &lead, grant(bob, "", Role::Auditor), denied(Role::Admin, "")),
        ("a robot of the team", &lead, enable(robot), Outcome::Done),
        ("a user", &lead, enable(bob), denied(Role::Admin, "")),
        ("a robot without a home", &lead, plain("free", PrincipalKind::Robot), denied(Role::Admin, "")),
        ("the grant of others", &others, team_robot(), not_there()),
        ("a missing grant", &missing, team_robot(), not_there()),
        ("no grant", &none, team_robot(), not_there()),
        ("until its end", &brief, grant(bob, "brief", Role::Reader), Outcome::Done),
        ("a report of a node", &lead, AccessChange::RecordUses { uses: Vec::new() }, denied(Role::Admin, "")),
    ] {
        assert_eq!(run_as(&mut world, author.clone(), change), expected, "{case}");
    }
    world.now_ms += 10;
    let late = run_as(&mut world, brief, grant(bob, "brief", Role::Writer));
    assert_eq!(late, denied(Role::Maintainer, "brief"));
    done(&mut world, AccessChange::SetEnabled { principal: group, is_enabled: false, is_from_file: false });
    assert!(!may(&world, mona, Role::Reader, "team"), "a disabled group gives no rights");
    let disabled = run_as(&mut world, lead, grant(bob, "team", Role::Reader));
    assert_eq!(disabled, denied(Role::Maintainer, "team"));
}

#[test]
fn of_two_admins_who_remove_each_other_the_second_is_refused() {
    let mut world = World::at_level_2();
    let [ann, ben] = ["ann", "ben"].map(|name| user(&mut world, name));
    for admin in [ann, ben] {
        done(&mut world, grant(admin, "", Role::Admin));
    }
    let remove = |world: &mut World, author, principal| {
        run_as(world, by(author, author, "", Role::Admin), AccessChange::Remove { principal })
    };
    assert_eq!(remove(&mut world, ann, ben), Outcome::Done);
    let denied = AccessRefusal::NotPermitted { needed: Role::Admin, prefix: prefix("") };
    assert_eq!(remove(&mut world, ben, ann), refused(denied));
}

/// Whether a change by the node ends cached decisions.
fn ends_decisions(world: &mut World, change: AccessChange) -> bool {
    let command = AccessCommand { author: Author::Node, by: "tester".to_owned(), change };
    let command = Command::Access(Box::new(command));
    let proposal = Proposal { key: world.next_key(1, &command), at_ms: world.now_ms, command };
    let (writes, outcome) = apply(&world.state, world.index + 1, &proposal).unwrap();
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    assert_eq!(world.apply(&proposal), outcome);
    writes.rows.iter().any(|write| {
        let (RowWrite::Put(_, key, _) | RowWrite::Delete(_, key)) = write;
        is_access(key)
    })
}

#[test]
fn only_changes_that_may_decide_end_cached_decisions() {
    let mut world = World::at_level_2();
    done(&mut world, set_provider("corp", Some(oidc(None, false))));
    let dev = create(&mut world, identified("dev", PrincipalKind::Group, "corp", "dev"));
    let confirm = |groups: &[&str]| AccessChange::ConfirmPerson {
        external: identity("corp", "7"),
        name: "alice".to_owned(),
        groups: groups.iter().map(ToString::to_string).collect(),
    };
    let alice = create(&mut world, confirm(&["dev"]));
    create_secret(&mut world, alice);
    let uses = vec![SecretUse { principal: alice, secret: 1, day_ms: DAY_MS }];
    for (change, expected) in [
        (confirm(&["dev"]), false),
        (AccessChange::RecordUses { uses }, false),
        (AccessChange::CommitAuditHead { sequence: 1, hash: [1; 32] }, false),
        (confirm(&[]), true),
        (AccessChange::SetEnabled { principal: dev, is_enabled: false, is_from_file: false }, true),
    ] {
        assert_eq!(ends_decisions(&mut world, change.clone()), expected, "{change:?}");
    }
    assert_eq!(activity(&world.state, alice).unwrap().used_ms, [(1, DAY_MS)].into());
}

#[test]
fn users_change_their_own_credentials_and_robots_do_not() {
    let mut world = World::at_level_2();
    let alice = user(&mut world, "alice");
    let ci = create(&mut world, plain("ci", PrincipalKind::Robot));
    let own = |id| signed_in(id, None);
    let add = |principal| AccessChange::AddSecret { principal, secret: secret(1, None), others_until_ms: None };
    let added = Outcome::PrincipalChanged { principal: alice, secret: Some(1) };
    assert_eq!(run_as(&mut world, own(alice), add(alice)), added);
    let password = |principal| AccessChange::SetPassword { principal, password: Some("$argon2id$".to_owned()) };
    let denied = || refused(AccessRefusal::NotPermitted { needed: Role::Admin, prefix: prefix("") });
    assert_eq!(run_as(&mut world, own(ci), add(ci)), denied(), "a stolen secret must not create others");
    assert_eq!(run_as(&mut world, own(alice), password(ci)), denied());
    let set_enabled = |is_enabled| AccessChange::SetEnabled { principal: alice, is_enabled, is_from_file: false };
    done(&mut world, set_enabled(false));
    assert_eq!(run_as(&mut world, own(alice), add(alice)), denied());
    done(&mut world, set_enabled(true));
    assert_eq!(run_as(&mut world, own(alice), password(alice)), Outcome::Done);
    assert_eq!(row(&world, alice).epoch, 1, "a new password ends all tokens");
}

#[test]
fn an_author_whose_credentials_were_revoked_meanwhile_changes_nothing() {
    let mut world = World::at_level_2();
    done(&mut world, set_provider("corp", Some(oidc(None, false))));
    let [ann, ben] = ["ann", "ben"].map(|name| user(&mut world, name));
    let external = create(&mut world, identified("eve", PrincipalKind::User, "corp", "7"));
    for admin in [ann, ben, external] {
        done(&mut world, grant(admin, "", Role::Admin));
    }
    create_secret(&mut world, ann);
    let grant_of = |holder| Some(GrantPlace { holder, prefix: prefix(""), role: Role::Admin });
    let with_secret = Author::Principal { id: ann, epoch: 0, secret: Some(1), grant: grant_of(ann) };
    let cases = [
        (with_secret, AccessChange::RevokeSecrets { principal: ann, number: Some(1) }),
        (signed_in(ben, grant_of(ben)), AccessChange::SetPassword { principal: ben, password: None }),
        (signed_in(external, grant_of(external)), set_provider("corp", None)),
    ];
    let change = || grant(PrincipalId::SIGNED_IN, "team", Role::Reader);
    let denied = refused(AccessRefusal::NotPermitted { needed: Role::Maintainer, prefix: prefix("team") });
    for (author, revocation) in cases {
        assert_eq!(run_as(&mut world, author.clone(), change()), Outcome::Done, "{author:?}");
        done(&mut world, revocation);
        assert_eq!(run_as(&mut world, author.clone(), change()), denied, "{author:?}");
    }
}

fn create_secret(world: &mut World, principal: PrincipalId) {
    let change = AccessChange::AddSecret { principal, secret: secret(1, None), others_until_ms: None };
    assert_eq!(run(world, change), Outcome::PrincipalChanged { principal, secret: Some(1) });
}

#[test]
fn ended_secrets_make_room_for_new_ones_and_numbers_are_never_reused() {
    let mut world = World::at_level_2();
    let ci = create(&mut world, plain("ci", PrincipalKind::Robot));
    let add = |world: &mut World, others_until_ms| {
        run(world, AccessChange::AddSecret { principal: ci, secret: secret(1, None), others_until_ms })
    };
    let numbers = |world: &World| row(world, ci).secrets.iter().map(|secret| secret.number).collect::<Vec<u32>>();
    for number in 1..=8 {
        assert_eq!(add(&mut world, None), Outcome::PrincipalChanged { principal: ci, secret: Some(number) });
    }
    let full = Outcome::Refused(Refusal::TooMany {
        what: "valid secrets of one user or robot".to_owned(),
        limit: limits::SECRETS,
    });
    let later = world.now_ms + 100;
    assert_eq!(add(&mut world, Some(later)), full, "the others end only later");
    let now = world.now_ms;
    assert_eq!(add(&mut world, Some(now)), Outcome::PrincipalChanged { principal: ci, secret: Some(9) });
    assert_eq!(numbers(&world), [2, 3, 4, 5, 6, 7, 8, 9]);
    let ends: Vec<Option<u64>> = row(&world, ci).secrets.iter().map(|secret| secret.until_ms).collect();
    assert_eq!(ends, [[Some(now); 7].as_slice(), &[None]].concat());
    let revoke = |number| AccessChange::RevokeSecrets { principal: ci, number };
    done(&mut world, revoke(Some(9)));
    assert_eq!(run(&mut world, revoke(Some(9))), refused(AccessRefusal::UnknownSecret(9)));
    done(&mut world, revoke(None));
    done(&mut world, revoke(None));
    assert_eq!(add(&mut world, None), Outcome::PrincipalChanged { principal: ci, secret: Some(10) });
    // The secret 9 is gone.
    let uses = |day_ms| [9, 10].map(|secret| SecretUse { principal: ci, secret, day_ms }).to_vec();
    for (day_ms, expected) in [(2 * DAY_MS, 2 * DAY_MS), (DAY_MS, 2 * DAY_MS)] {
        done(&mut world, AccessChange::RecordUses { uses: uses(day_ms) });
        let used_ms = activity(&world.state, ci).unwrap().used_ms;
        assert_eq!(used_ms, [(10, expected)].into(), "a late report changes nothing");
    }
}

#[test]
fn a_secret_keeps_its_networks_and_has_a_limited_number_of_them() {
    let mut world = World::at_level_2();
    let limited = |count| NewSecret { networks: vec!["10.0.0.0/8".parse().unwrap(); count], ..secret(1, None) };
    let robot = |count| {
        let (name, secret) = (format!("ci{count}"), Some(limited(count)));
        AccessChange::Create { name, kind: PrincipalKind::Robot, home: None, password: None, external: None, secret }
    };
    let ci = create(&mut world, robot(limits::SECRET_NETWORKS));
    let add = |count| AccessChange::AddSecret { principal: ci, secret: limited(count), others_until_ms: None };
    assert_eq!(run(&mut world, add(1)), Outcome::PrincipalChanged { principal: ci, secret: Some(2) });
    let found: Vec<usize> = row(&world, ci).secrets.iter().map(|secret| secret.networks.len()).collect();
    assert_eq!(found, [limits::SECRET_NETWORKS, 1]);
    let (what, limit) = ("networks of one secret".to_owned(), limits::SECRET_NETWORKS);
    for change in [robot(limit + 1), add(limit + 1)] {
        let expected = Outcome::Refused(Refusal::TooMany { what: what.clone(), limit });
        assert_eq!(run(&mut world, change), expected);
    }
}

#[test]
fn people_of_a_provider_get_an_account_and_follow_its_groups() {
    let mut world = World::at_level_2();
    let taken = user(&mut world, "alice");
    for name in ["corp", "other"] {
        done(&mut world, set_provider(name, Some(oidc(None, false))));
    }
    let [devs, ops] =
        ["devs", "ops"].map(|name| create(&mut world, identified(name, PrincipalKind::Group, "corp", name)));
    let own = create(&mut world, plain("own", PrincipalKind::Group));
    let confirm = |groups: &[&str]| AccessChange::ConfirmPerson {
        external: identity("corp", "7"),
        name: "alice".to_owned(),
        groups: groups.iter().map(ToString::to_string).collect(),
    };
    let alice = create(&mut world, confirm(&["devs", "unknown"]));
    assert_ne!(alice, taken);
    assert_eq!((row(&world, alice).name.as_str(), row(&world, alice).groups), ("alice@corp", [devs].into()));
    done(&mut world, AccessChange::SetMember { group: own, user: alice, is_member: true });
    world.now_ms += 5;
    assert_eq!(create(&mut world, confirm(&["ops"])), alice);
    let confirmed_ms = activity(&world.state, alice).unwrap().confirmed_ms;
    assert_eq!((row(&world, alice).groups, confirmed_ms), ([own, ops].into(), world.now_ms));
    done(&mut world, AccessChange::Remove { principal: ops });
    done(&mut world, AccessChange::SetMember { group: own, user: alice, is_member: false });
    assert_eq!(row(&world, alice).groups, BTreeSet::new(), "the removed group is dropped too");
    let nobody = AccessChange::SetMember { group: devs, user: own, is_member: true };
    let what = "groups".to_owned();
    assert_eq!(run(&mut world, nobody), refused(AccessRefusal::WrongKind { kind: PrincipalKind::Group, what }));
    done(&mut world, set_provider("corp", None));
    assert_eq!(run(&mut world, confirm(&[])), refused(AccessRefusal::UnknownProvider("corp".to_owned())));
}

#[test]
fn nodes_replace_the_keys_of_an_issuer_unless_an_admin_has_set_them() {
    let mut world = World::at_level_2();
    let keys = |world: &World, name: &str| match provider(&world.state, name).unwrap() {
        Some(ProviderRow::Oidc(row)) => row.keys,
        other => panic!("{other:?}"),
    };
    for (name, is_pinned, expected) in [("fetched", false, "new"), ("pinned", true, "old")] {
        done(&mut world, set_provider(name, Some(oidc(Some("old"), is_pinned))));
        done(&mut world, AccessChange::StoreProviderKeys { provider: name.to_owned(), keys: "new".to_owned() });
        assert_eq!(keys(&world, name).as_deref(), Some(expected), "{name}");
    }
    let huge = "x".repeat(limits::PROVIDER_BYTES);
    let outcome = run(&mut world, AccessChange::StoreProviderKeys { provider: "fetched".to_owned(), keys: huge });
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
    let outcome = run(&mut world, set_provider(ExternalId::CERTIFICATE, Some(oidc(None, false))));
    assert!(matches!(outcome, Outcome::Refused(Refusal::Access(AccessRefusal::BuiltIn { .. }))), "{outcome:?}");
    let robot = create(&mut world, plain("ci", PrincipalKind::Robot));
    let workload = |provider: &str, claims: &[(&str, &str)]| {
        let claims = claims.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        AccessChange::SetWorkloads {
            principal: robot,
            workloads: vec![WorkloadRow { provider: provider.to_owned(), claims }],
        }
    };
    done(&mut world, workload("pinned", &[("repository_id", "41")]));
    assert_eq!(row(&world, robot).epoch, 1, "new identities end all tokens");
    let unknown = refused(AccessRefusal::UnknownProvider("none".to_owned()));
    assert_eq!(run(&mut world, workload("none", &[("repository_id", "41")])), unknown);
    let outcome = run(&mut world, workload("pinned", &[]));
    assert!(matches!(outcome, Outcome::Refused(Refusal::Access(AccessRefusal::WrongKind { .. }))), "{outcome:?}");
}

/// The keys of node 2 by their first byte, and whether they are retired.
fn keys_of_node_2(world: &World) -> Vec<(u8, bool)> {
    let keys = token_keys(&world.state, NodeId(2)).unwrap().keys;
    keys.iter().map(|key| (key.public[0], key.retired_ms.is_some())).collect()
}

#[test]
fn token_keys_outlive_their_tokens_and_end_with_their_node() {
    let mut world = World::at_level_2();
    let announce = |world: &mut World, number: u8| {
        let change = AccessChange::AnnounceTokenKey { public: [number; 32] };
        let command = AccessCommand { author: Author::Node, by: "node-2".to_owned(), change };
        assert_eq!(world.run(2, Command::Access(Box::new(command))), Outcome::Done);
    };
    for number in [1, 1, 2] {
        announce(&mut world, number);
    }
    assert_eq!(keys_of_node_2(&world), [(1, true), (2, false)]);
    done(&mut world, AccessChange::RotateTokenKeys { now: false });
    assert_eq!(keys_of_node_2(&world), [(1, true), (2, true)]);
    world.now_ms += limits::TOKEN_KEY_KEPT_MS;
    announce(&mut world, 3);
    assert_eq!(keys_of_node_2(&world), [(3, false)], "all tokens of the others have ended");
    for number in 4..=7 {
        announce(&mut world, number);
    }
    assert_eq!(keys_of_node_2(&world), [(4, true), (5, true), (6, true), (7, false)]);
    done(&mut world, AccessChange::RotateTokenKeys { now: true });
    assert_eq!(keys_of_node_2(&world), []);
    announce(&mut world, 8);

    let head = |sequence, number: u8| AccessChange::CommitAuditHead { sequence, hash: [number; 32] };
    for (sequence, number, expected) in [(5, 1, (5, 1)), (5, 2, (5, 1)), (4, 3, (5, 1)), (6, 4, (6, 4))] {
        let command = AccessCommand { author: Author::Node, by: "node-2".to_owned(), change: head(sequence, number) };
        assert_eq!(world.run(2, Command::Access(Box::new(command))), Outcome::Done);
        let heads = audit_heads(&world.state).unwrap();
        let seen: Vec<(NodeId, u64, u8)> = heads.iter().map(|(id, row)| (*id, row.sequence, row.hash[0])).collect();
        assert_eq!(seen, [(NodeId(2), expected.0, expected.1)], "a committed head never changes");
    }
    world.set_intent(2, MemberIntent::Removing);
    assert_eq!(world.change_members(MembershipCommand::RemoveMember { node: NodeId(2) }), Outcome::Done);
    assert_eq!((keys_of_node_2(&world).len(), audit_heads(&world.state).unwrap().len()), (0, 0));
}
