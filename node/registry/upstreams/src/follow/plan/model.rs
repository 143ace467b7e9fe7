//! Runs [`super::decide`] against a hub, both with the real apply and the real inventories, but without IO.
//!
//! After each step of a random history, a site has to keep four promises:
//! 1. If it reports that it is current, it serves everything selected that its source has served at that state, except
//!    for the tags that it names.
//! 2. If the link works and the selection fits on its disk, it becomes current.
//! 3. A quarantined or purged image never returns without a newer decision.
//! 4. A held image goes only by a purge that names it, or one of its platforms.
//!
//! Reading order: `cluster`; `hub`; `site`; `world`. `protections` has the histories with a restore or a `never-outside`,
//! and `purges` those in which images share a purged layer.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod cluster;
mod hub;
mod protections;
mod purges;
mod site;
mod world;

use hub::ModelHub;
use site::{ModelSite, Selection};
use world::World;

const APP: &str = "prod/app";
const DB: &str = "prod/db";

/// A site that is current with a hub that has both `stable` tags.
fn current_fleet() -> (ModelHub, ModelSite) {
    let mut hub = ModelHub::new();
    for repo in [APP, DB] {
        let image = hub.build(repo, 1, false);
        hub.tag(repo, image, &["stable"]);
    }

    let mut site = ModelSite::new("site", &Selection::default());
    site.catch_up(&hub.cluster);
    (hub, site)
}

#[test]
fn a_site_keeps_its_promises_in_random_histories() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("PORTOLAN_SEED").unwrap_or(1);
    for seed in first..first + number("PORTOLAN_SEEDS").unwrap_or(9) {
        eprintln!("PORTOLAN_SEED={seed}");
        World::new(seed).run(120);
    }
}

#[test]
fn each_tag_advances_although_the_hub_is_faster_than_the_link() {
    for has_versions in [false, true] {
        let (mut hub, mut site) = current_fleet();
        let mut arrivals = [0, 0];
        for round in 0..40 {
            let before = [APP, DB].map(|repo| site.cluster.digest_of(repo, "stable"));
            for repo in [APP, DB] {
                let image = hub.build(repo, 8, false);
                let version = format!("v{round}");
                hub.tag(repo, image, &["stable", &version][..1 + usize::from(has_versions)]);
            }

            for _ in 0..4 {
                site.tick(&hub.cluster);
            }
            for (position, repo) in [APP, DB].into_iter().enumerate() {
                arrivals[position] += usize::from(site.cluster.digest_of(repo, "stable") != before[position]);
            }
        }
        assert!(arrivals.iter().all(|count| *count >= 2), "{arrivals:?} with versions: {has_versions}");
    }
}

#[test]
fn a_rollback_and_a_fix_overtake_later_pushes() {
    let (mut hub, mut site) = current_fleet();
    let good = hub.cluster.digest_of(APP, "stable").unwrap();
    for repo in [APP, DB] {
        let bad = hub.build(repo, 1, false);
        hub.tag(repo, bad, &["stable"]);
        site.catch_up(&hub.cluster);
        hub.quarantine(repo, bad);
    }

    let fix = hub.build(DB, 1, false);
    hub.tag(DB, fix, &["stable"]);
    hub.tag(APP, good, &["stable"]);
    for tag in ["maps", "films", "music"] {
        let large = hub.build(APP, 30, false);
        hub.tag(APP, large, &[tag]);
    }

    for _ in 0..10 {
        site.tick(&hub.cluster);
    }
    assert_eq!([APP, DB].map(|repo| site.cluster.digest_of(repo, "stable")), [Some(good), Some(fix)]);
}

#[test]
fn a_moved_tag_costs_one_entry_and_an_unselected_push_none() {
    let mut hub = ModelHub::new();
    let image = hub.build(APP, 1, false);
    for number in 0..300 {
        hub.tag(APP, image, &[&format!("v{number}")]);
    }
    let mut site = ModelSite::new("site", &Selection { tags: Some("v*"), ..Selection::default() });
    site.catch_up(&hub.cluster);

    let next = hub.build(APP, 1, false);
    hub.tag(APP, next, &["ci"]);
    hub.sign(APP, next);
    assert!(site.next_inventory(&hub.cluster).unwrap().repositories.is_empty());

    hub.tag(APP, next, &["v7"]);
    let inventory = site.next_inventory(&hub.cluster).unwrap();
    assert_eq!(inventory.repositories[0].tags.len(), 2, "the tag and its signature");
    assert!(serde_json::to_vec(&inventory).unwrap().len() < 2_000);
}
