//! An author whose role expires gives no access beyond that time, even if the proposer has read an older state.

use super::access::{by, done, grant, prefix, refused, run_as, user};
use super::world::{World, raised};
use portolan_meta::access::grants;
use portolan_meta::command::AccessChange;
use portolan_meta::level::{EXPIRED_ROLES, LIMITED_DELEGATION};
use portolan_meta::outcome::{AccessRefusal, Outcome};
use portolan_meta::row::Role;

#[test]
fn a_temporary_maintainer_cannot_become_permanent_from_level_6_on() {
    let refusal = refused(AccessRefusal::NotPermitted { needed: Role::Maintainer, prefix: prefix("team") });

    for (level, expected) in [(LIMITED_DELEGATION - 1, Outcome::Done), (LIMITED_DELEGATION, refusal)] {
        let mut world = raised(World::at_level_2(), level);
        let mona = user(&mut world, "mona");
        let until_ms = Some(world.now_ms + 3_600_000);
        let temporary = |role| AccessChange::Grant { principal: mona, prefix: prefix("team"), role, until_ms };
        done(&mut world, temporary(Role::Maintainer));

        let author = by(mona, mona, "team", Role::Maintainer);
        assert_eq!(run_as(&mut world, author.clone(), temporary(Role::Writer)), Outcome::Done);
        assert_eq!(run_as(&mut world, author, grant(mona, "team", Role::Maintainer)), expected, "level {level}");
    }
}

#[test]
fn a_grant_keeps_the_other_expired_roles_from_level_6_on() {
    for (level, expected) in [(EXPIRED_ROLES - 1, 1), (EXPIRED_ROLES, 2)] {
        let mut world = raised(World::at_level_2(), level);
        let eve = user(&mut world, "eve");
        let until_ms = Some(world.now_ms + 1_000);
        done(&mut world, AccessChange::Grant { principal: eve, prefix: prefix("a"), role: Role::Reader, until_ms });

        world.now_ms += 2_000;
        done(&mut world, grant(eve, "b", Role::Reader));
        assert_eq!(grants(&world.state, Some(eve), None, 9).unwrap().len(), expected, "level {level}");
    }
}
