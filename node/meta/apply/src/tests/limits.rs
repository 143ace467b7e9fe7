//! States just past a limit: a command is refused, or the result depends on all rows.

use super::access::{grant, oidc, run, set_provider, user};
use super::world::{World, digest, image, raised, repo};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits::{GRANTS_PER_PRINCIPAL, PLACEMENT_REPOS, PROVIDERS};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ChildKind, Role};
use portolan_meta::scan::{ScanTarget, repos_of};
use portolan_meta::site_images::is_selected_image;
use portolan_meta::tag_pattern::TagPattern;

#[test]
fn grants_and_providers_beyond_their_limits_are_refused() {
    let mut world = World::at_level_2();
    let member = user(&mut world, "member");
    let mut is_refused = |change| matches!(run(&mut world, change), Outcome::Refused(_));

    let mut grants = (0..=GRANTS_PER_PRINCIPAL).map(|number| grant(member, &format!("p{number}"), Role::Reader));
    assert_eq!(grants.position(&mut is_refused), Some(GRANTS_PER_PRINCIPAL));

    let mut providers = (0..=PROVIDERS).map(|number| set_provider(&format!("p{number}"), Some(oidc(None, false))));
    assert_eq!(providers.position(&mut is_refused), Some(PROVIDERS));
}

#[test]
fn a_scan_finds_its_image_behind_many_repositories_with_the_same_configuration() {
    let mut world = World::at_level_3();
    let target = ScanTarget { image: digest("one"), config: digest("config") };
    // The id of a repository is the index of its first command.
    world.index += PLACEMENT_REPOS as u64;
    world.upload(1, "app", "config");
    world.put_ok(image("one", &["config"], &[]));
    for id in 1..=PLACEMENT_REPOS as u64 {
        world.state.put(
            Family::Edges,
            key::edge(ChildKind::Blob, &target.config, RepoId(id), &digest("other")),
            Vec::new(),
        );
    }

    assert_eq!(repos_of(&world.state, &target, 1).unwrap().len(), 0, "the nodes of earlier versions end the search");
    assert_eq!(repos_of(&raised(world, 5).state, &target, 1).unwrap().len(), 1);
}

#[test]
fn a_site_follows_an_image_whose_selected_tag_is_behind_many_others() {
    let mut world = World::at_level_3();
    for number in 0..1_024 {
        world.put(image("one", &[], &[&format!("build-{number}")]));
    }
    world.put(image("one", &[], &["stable"]));

    let pattern = TagPattern::parse("stable").unwrap();
    assert!(is_selected_image(&world.state, &repo("app"), Some(&pattern), digest("one")).unwrap());
}
