//! Property tests of rights: random changes by random authors, compared with a plain list of grants. And the number of
//! rows that a decision and a change read in a large cluster.

use super::access::{plain, prefix, signed_in};
use super::invariants::principals_match_their_names_and_roles;
use super::world::World;
use crate::apply;
use portolan_meta::access::{catalog, find_grant, has_admin, principal, readable, subjects};
use portolan_meta::codec::encode;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command, NewSecret, Proposal};
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key;
use portolan_meta::memory::{CountingView, MemoryState};
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::overlay::Overlay;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{AccessMode, GrantPlace, GrantRow, PrincipalKind, PrincipalRow, Role, RoleGrant};
use portolan_oci::RepoName;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any};
use proptest::proptest;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const PREFIXES: [&str; 6] = ["", "team", "team/app", "team-x", "other", "other/a/b"];
const KINDS: [PrincipalKind; 4] =
    [PrincipalKind::User, PrincipalKind::User, PrincipalKind::Robot, PrincipalKind::Group];

/// All repositories with a manifest, in lexical order.
const REPOS: [&str; 10] =
    ["other", "other/a", "other/a/b", "tea", "team", "team-x", "team-x/a", "team.y", "team/app", "team/app/a"];

/// Random numbers from which [`Run`] generates a change.
#[derive(Clone, Copy, Debug)]
struct Step {
    kind: u8,
    author: u8,
    a: u8,
    b: u8,
    c: u8,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = any::<(u8, u8, u8, u8, u8)>();
    vec(step.prop_map(|(kind, author, a, b, c)| Step { kind, author, a, b, c }), 1..80)
}

fn pick<T: Copy>(from: &[T], number: u8) -> T {
    from[usize::from(number) % from.len()]
}

/// An entry of the plain list.
struct Granted {
    place: GrantPlace,
    until_ms: Option<u64>,
}

/// The state, and the list of grants that it should have.
struct Run {
    world: World,
    grants: Vec<Granted>,
    /// All principals that ever existed, and the built-in ones.
    ids: Vec<PrincipalId>,
    /// An earlier state, from which authors take their grants.
    earlier: MemoryState,
    proposals: Vec<(u64, Proposal)>,
    /// Number of changes of principals that were accepted, and of those for which they lacked the right.
    accepted: usize,
    refused: usize,
}

/// A cluster with all repositories, and without principals.
fn empty_world() -> World {
    let mut world = World::at_level_2();
    for name in REPOS {
        world.state.put(Family::Repos, key::repo_listed(&name.parse().unwrap()), Vec::new());
    }
    world
}

impl Run {
    /// Begins with an admin, and with the mode `enforce`.
    fn new() -> Self {
        let (world, ids) = (empty_world(), vec![PrincipalId::ANYONE, PrincipalId::SIGNED_IN]);
        let earlier = world.state.clone();
        let (grants, proposals) = (Vec::new(), Vec::new());
        let mut run = Self { world, grants, ids, earlier, proposals, accepted: 0, refused: 0 };
        run.submit(Author::AdminToken, &plain("root", PrincipalKind::User));
        let (principal, prefix) = (run.ids[2], RepoPrefix::default());
        run.submit(Author::AdminToken, &AccessChange::Grant { principal, prefix, role: Role::Admin, until_ms: None });
        let enforce = AccessChange::SetSettings { mode: AccessMode::Enforce, cut_off_limit_ms: None };
        run.submit(Author::AdminToken, &enforce);
        run
    }

    fn row(&self, id: PrincipalId) -> Option<PrincipalRow> {
        principal(&self.world.state, id).unwrap()
    }

    /// Whether a grant counts now.
    fn counts(&self, granted: &Granted) -> bool {
        let holder = granted.place.holder;
        let is_enabled = holder <= PrincipalId::SIGNED_IN || self.row(holder).is_some_and(|row| row.is_enabled);
        is_enabled && granted.until_ms.is_none_or(|until_ms| self.world.now_ms < until_ms)
    }

    /// The end of the grant that lasts longest, by a search of the whole list.
    fn end_of_right(&self, subjects: &[PrincipalId], target: &RepoPrefix, needed: Role) -> Option<u64> {
        let permits = |granted: &&Granted| {
            let GrantPlace { holder, prefix, role } = &granted.place;
            subjects.contains(holder) && role.includes(needed) && prefix.contains(target) && self.counts(granted)
        };
        self.grants.iter().filter(permits).map(|granted| granted.until_ms.unwrap_or(u64::MAX)).max()
    }

    fn change(&self, step: Step) -> AccessChange {
        let Step { kind, a, b, c, .. } = step;
        let (id, on, role) = (pick(&self.ids, a), prefix(pick(&PREFIXES, b)), pick(&Role::ALL, c));
        match kind % 16 {
            0..=2 => {
                let mut change = plain(pick(&NAMES, a), pick(&KINDS, b));
                if let AccessChange::Create { kind: PrincipalKind::Robot, home, .. } = &mut change {
                    *home = c.is_multiple_of(2).then_some(on);
                }
                change
            }
            3 => AccessChange::Remove { principal: id },
            4 => AccessChange::SetEnabled { principal: id, is_enabled: !c.is_multiple_of(4), is_from_file: false },
            5 | 6 => {
                let is_member = !c.is_multiple_of(4);
                AccessChange::SetMember { group: id, user: pick(&self.ids, b), is_member }
            }
            7 => {
                let secret = NewSecret { label: String::new(), hash: [c; 32], until_ms: None, networks: Vec::new() };
                AccessChange::AddSecret { principal: id, secret, others_until_ms: None }
            }
            8 => AccessChange::Revoke { principal: id, prefix: on, role: None },
            9 => AccessChange::Revoke { principal: id, prefix: on, role: Some(role) },
            _ => {
                let until_ms = step.author.is_multiple_of(5).then_some(self.world.now_ms + 200);
                AccessChange::Grant { principal: id, prefix: on, role, until_ms }
            }
        }
    }

    /// The roles that a change needs, as the documentation of [`AccessChange`] lists them.
    fn needed(&self, change: &AccessChange) -> Vec<(Role, RepoPrefix)> {
        let manage = |home: Option<RepoPrefix>| match home {
            Some(home) => vec![(Role::Maintainer, home)],
            None => vec![(Role::Admin, RepoPrefix::default())],
        };
        match change {
            AccessChange::Create { home, .. } => manage(home.clone()),
            AccessChange::Remove { principal }
            | AccessChange::SetEnabled { principal, .. }
            | AccessChange::AddSecret { principal, .. } => manage(self.row(*principal).and_then(|row| row.home)),
            AccessChange::Grant { prefix, role, .. } | AccessChange::Revoke { prefix, role: Some(role), .. } => {
                vec![(role.needed_to_grant(), prefix.clone())]
            }
            AccessChange::Revoke { principal, prefix, role: None } => {
                let there = self
                    .grants
                    .iter()
                    .filter(|granted| granted.place.holder == *principal && granted.place.prefix == *prefix);
                let roles = there.map(|granted| granted.place.role).chain([Role::Reader]);
                roles.map(|role| (role.needed_to_grant(), prefix.clone())).collect()
            }
            _ => manage(None),
        }
    }

    /// An author who shows a grant that permitted the change in the earlier state, if there was one.
    fn author(&self, step: Step, change: &AccessChange) -> Author {
        let id = pick(&self.ids, step.author / 3);
        if step.author.is_multiple_of(3) || id <= PrincipalId::SIGNED_IN {
            return Author::AdminToken;
        }
        let row = principal(&self.earlier, id).unwrap();
        let found = row.and_then(|row| {
            let (needed, target) = self.needed(change).pop()?;
            find_grant(&self.earlier, &subjects(id, &row), &target, needed, 0).unwrap()
        });
        signed_in(id, found.map(|found| found.place))
    }

    fn permits(&self, author: &Author, change: &AccessChange) -> bool {
        let Author::Principal { id, grant, .. } = author else { return true };
        let Some(row) = self.row(*id).filter(|row| row.is_enabled) else { return false };
        let is_own = matches!(change, AccessChange::AddSecret { principal, .. } if principal == id);
        let is_covered = |place: &GrantPlace| {
            let mut needed = self.needed(change).into_iter();
            needed.all(|(role, target)| place.role.includes(role) && place.prefix.contains(&target))
        };
        let is_valid = |place: &GrantPlace| {
            let mut same = self.grants.iter().filter(|granted| granted.place == *place);
            subjects(*id, &row).contains(&place.holder) && same.any(|granted| self.counts(granted))
        };
        (is_own && row.kind == PrincipalKind::User)
            || grant.as_ref().is_some_and(|place| is_valid(place) && is_covered(place))
    }

    fn take(&mut self, step: Step) {
        self.world.now_ms += u64::from(step.c / 4);
        let change = self.change(step);
        let author = self.author(step, &change);
        self.submit(author, &change);
        assert!(has_admin(&self.world.state).unwrap(), "{change:?} has left no admin");
        if step.b.is_multiple_of(4) {
            self.earlier = self.world.state.clone();
        }
    }

    fn submit(&mut self, author: Author, change: &AccessChange) {
        let is_permitted = self.permits(&author, change);
        let is_by_principal = author != Author::AdminToken;
        let command = AccessCommand { author, by: String::new(), change: change.clone() };
        let command = Command::Access(Box::new(command));
        let proposal = Proposal { key: self.world.next_key(1, &command), at_ms: self.world.now_ms, command };
        let outcome = self.world.apply(&proposal);
        principals_match_their_names_and_roles(&self.world.state);
        match &outcome {
            Outcome::Refused(Refusal::Access(AccessRefusal::NotPermitted { .. })) => {
                assert!(!is_permitted, "refused, but the author has the right: {proposal:?}");
                self.refused += 1;
            }
            Outcome::Refused(_) => {}
            accepted => {
                assert!(is_permitted, "{accepted:?}, but the author lacks the right: {proposal:?}");
                self.follow(change, accepted);
                self.accepted += usize::from(is_by_principal);
            }
        }
        self.proposals.push((self.world.index, proposal));
    }

    /// Repeats an accepted change in the list.
    fn follow(&mut self, change: &AccessChange, outcome: &Outcome) {
        match change {
            AccessChange::Create { .. } => {
                let Outcome::PrincipalChanged { principal, .. } = outcome else { panic!("{outcome:?}") };
                self.ids.push(*principal);
            }
            AccessChange::Remove { principal } => self.grants.retain(|granted| granted.place.holder != *principal),
            AccessChange::Grant { principal, prefix, role, until_ms } => {
                let place = GrantPlace { holder: *principal, prefix: prefix.clone(), role: *role };
                let now_ms = self.world.now_ms;
                // The roles of the same principal that have ended are removed too.
                self.grants.retain(|granted| {
                    let has_ended = granted.until_ms.is_some_and(|until_ms| until_ms <= now_ms);
                    granted.place != place && !(has_ended && granted.place.holder == place.holder)
                });
                self.grants.push(Granted { place, until_ms: *until_ms });
            }
            AccessChange::Revoke { principal, prefix, role } => self.grants.retain(|granted| {
                let GrantPlace { holder, prefix: on, role: held } = &granted.place;
                holder != principal || on != prefix || role.is_some_and(|role| role != *held)
            }),
            _ => {}
        }
    }

    /// Compares all queries with the list.
    fn check_queries(&self) {
        let (state, now_ms) = (&self.world.state, self.world.now_ms);
        let rows = self.ids.iter().filter_map(|id| Some(subjects(*id, &self.row(*id)?)));
        for subjects in rows.chain([vec![PrincipalId::ANYONE]]) {
            for (target, needed) in PREFIXES.iter().flat_map(|on| Role::ALL.map(|role| (prefix(on), role))) {
                let found = find_grant(state, &subjects, &target, needed, now_ms).unwrap();
                let end = found.map(|found| found.until_ms.unwrap_or(u64::MAX));
                assert_eq!(end, self.end_of_right(&subjects, &target, needed), "{subjects:?} {target:?} {needed}");
            }
            let names = REPOS.map(|name| name.parse::<RepoName>().unwrap());
            let is_readable = |name: &RepoName| self.end_of_right(&subjects, &name.into(), Role::Reader).is_some();
            let expected: Vec<RepoName> = names.into_iter().filter(is_readable).collect();
            let prefixes = readable(state, &subjects, now_ms).unwrap();
            let is_nested = |one: &RepoPrefix| prefixes.iter().any(|other| other != one && other.contains(one));
            assert!(!prefixes.iter().any(is_nested), "{prefixes:?}");
            for limit in [1, 3, 100] {
                let mut found: Vec<RepoName> = Vec::new();
                loop {
                    let page = catalog(state, &prefixes, found.last(), limit).unwrap();
                    found.extend(page.iter().cloned());
                    if page.len() < limit {
                        break;
                    }
                }
                assert_eq!(found, expected, "pages of {limit} below {prefixes:?}");
            }
        }
    }

    /// Applies all proposals again, in batches.
    fn replay(&self, batch: usize) -> MemoryState {
        let mut state = empty_world().state;
        for entries in self.proposals.chunks(batch) {
            let mut overlay = Overlay::new(&state);
            overlay.prefetch(entries.iter().map(|(_, proposal)| proposal)).unwrap();
            for (index, proposal) in entries {
                let (writes, _) = apply(&overlay, *index, proposal).unwrap();
                overlay.absorb(writes);
            }
            let writes = overlay.into_writes();
            state.write(&writes);
        }
        state
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn nobody_gets_or_gives_a_right_that_the_list_of_grants_does_not_have(steps in steps(), batch in 1_usize..20) {
        let mut run = Run::new();
        for step in &steps {
            run.take(*step);
        }
        run.check_queries();
        assert!(run.replay(batch) == run.world.state, "batches lead to another state");
    }
}

/// Properties of runs in which authors never use their rights would prove nothing.
#[test]
fn random_authors_have_and_lack_rights() {
    let mut runner = TestRunner::deterministic();
    let (mut accepted, mut refused) = (0, 0);
    for _ in 0..50 {
        let mut run = Run::new();
        for step in steps().new_tree(&mut runner).unwrap().current() {
            run.take(step);
        }
        accepted += run.accepted;
        refused += run.refused;
    }
    assert!(accepted > 10 && refused > 50, "{accepted} accepted, {refused} refused");
}

const ROBOTS: u64 = 10_000;
const GRANTS_PER_ROBOT: u64 = 10;
const FIRST_ROBOT: u64 = 1_000;

/// A cluster with [`ROBOTS`], of which the first one is an admin.
fn crowded() -> World {
    let mut world = World::at_level_2();
    let change = plain("robot", PrincipalKind::Robot);
    let command = AccessCommand { author: Author::Node, by: String::new(), change };
    let outcome = world.run(1, Command::Access(Box::new(command)));
    let Outcome::PrincipalChanged { principal: id, .. } = outcome else { panic!("{outcome:?}") };
    let robot = encode(&principal(&world.state, id).unwrap().unwrap());
    let roles =
        |role| encode(&GrantRow { roles: vec![RoleGrant { role, until_ms: None, by: "admin".to_owned(), at_ms: 1 }] });
    let (writer, admin) = (roles(Role::Writer), roles(Role::Admin));
    let prefixes: Vec<RepoPrefix> = (0..GRANTS_PER_ROBOT).map(|number| prefix(&format!("team-{number}/app"))).collect();
    for id in (FIRST_ROBOT..FIRST_ROBOT + ROBOTS).map(PrincipalId) {
        world.state.put(Family::Sys, key::access::principal(id), robot.clone());
        for prefix in &prefixes {
            world.state.put(Family::Sys, key::access::grant(id, prefix), writer.clone());
        }
    }
    world.state.put(Family::Sys, key::access::grant(PrincipalId(FIRST_ROBOT), &RepoPrefix::default()), admin);
    world
}

#[test]
fn decisions_and_changes_read_few_rows_among_a_hundred_thousand_grants() {
    let mut world = crowded();
    let (admin, robot) = (PrincipalId(FIRST_ROBOT), PrincipalId(FIRST_ROBOT + ROBOTS / 2));
    let subjects = subjects(robot, &principal(&world.state, robot).unwrap().unwrap());
    for (target, expected) in [("team-3/app/test", true), ("team-3", false)] {
        let view = CountingView::new(&world.state);
        let found = find_grant(&view, &subjects, &prefix(target), Role::Writer, world.now_ms).unwrap();
        // Three subjects, four prefixes at most, and the row of the holder.
        assert!(found.is_some() == expected && view.rows() <= 3 * 4 + 1, "{target}: {} rows", view.rows());
    }
    let grant = Some(GrantPlace { holder: admin, prefix: RepoPrefix::default(), role: Role::Admin });
    let change = AccessChange::Grant { principal: robot, prefix: prefix("new"), role: Role::Reader, until_ms: None };
    let author = signed_in(admin, grant);
    let command = Command::Access(Box::new(AccessCommand { author, by: String::new(), change }));
    let proposal = Proposal { key: world.next_key(1, &command), at_ms: world.now_ms, command };
    let view = CountingView::new(&world.state);
    let (_, outcome) = apply(&view, world.index + 1, &proposal).unwrap();
    // The grants of the robot, and the constant part of each apply.
    assert!(outcome == Outcome::Done && view.rows() <= 50, "{outcome:?}: {} rows", view.rows());
}
