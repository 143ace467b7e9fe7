//! A site keeps the orders that its hub has lost, and respects the `never-outside` of its hub.

use super::cluster::{ModelCluster, name};
use super::hub::ModelHub;
use super::site::{ModelSite, Selection};
use portolan_meta::command::Command;
use portolan_meta::founding;
use portolan_meta::gate::{GateChange, GateCommand};
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
use portolan_meta::site;
use portolan_oci::Digest;

const APP: &str = "prod/app";
const DB: &str = "prod/db";
const WEB: &str = "prod/web";

/// Builds the same state each time, so a second call stands for a backup of the first hub.
fn hub_with_images() -> (ModelHub, [Digest; 3]) {
    let mut hub = ModelHub::new();
    let images = [APP, DB, WEB].map(|repo| {
        let image = hub.build(repo, 1, false);
        hub.tag(repo, image, &["stable"]);
        image
    });
    (hub, images)
}

fn restored_hub() -> ModelHub {
    let (mut hub, _) = hub_with_images();
    let writes = founding::restored(&hub.cluster.0.state, "restored").unwrap();
    hub.cluster.0.state.write(&writes);
    hub
}

fn follow(site: &mut ModelSite, source: &ModelCluster) {
    for _ in 0..50 {
        site.tick(source);
    }
}

fn lost_orders(site: &ModelSite) -> usize {
    site::lost_orders(&site.cluster.0.state, &RepoPrefix::parse("prod").unwrap()).unwrap().len()
}

/// The hub has lost the quarantine of the first image, and the purge of the second one.
fn fleet_after_restore() -> (ModelHub, ModelSite, [Digest; 3]) {
    let (mut hub, images) = hub_with_images();
    let mut site = ModelSite::new("site", &Selection::default());
    site.catch_up(&hub.cluster);
    hub.quarantine(APP, images[0]);
    hub.purge(DB, images[1]);
    site.catch_up(&hub.cluster);

    let hub = restored_hub();
    follow(&mut site, &hub.cluster);
    (hub, site, images)
}

#[test]
fn a_site_keeps_lost_orders_through_restarts_and_still_follows_tags() {
    let (mut hub, mut site, [quarantined, purged, _]) = fleet_after_restore();
    assert!(site.report.error.as_ref().unwrap().contains("the hub has lost the quarantine"), "{:?}", site.report);

    site.select(&Selection::default());
    let next = hub.build(WEB, 1, false);
    hub.tag(WEB, next, &["stable"]);
    follow(&mut site, &hub.cluster);

    assert_eq!(site.cluster.digest_of(WEB, "stable"), Some(next));
    assert!(site.cluster.is_quarantined(APP, &quarantined));
    assert_eq!(site.cluster.manifest(DB, &purged), None);
    assert_eq!(site.report.lacking, ["prod/app:stable", "prod/db:stable"]);
}

#[test]
fn a_hub_can_lift_the_orders_that_it_has_repeated() {
    let (mut hub, mut site, [quarantined, purged, _]) = fleet_after_restore();
    hub.quarantine(APP, quarantined);
    hub.purge(DB, purged);
    site.catch_up(&hub.cluster);
    assert_eq!(lost_orders(&site), 0);

    hub.lift(hub.quarantines().remove(0));
    hub.tag(DB, purged, &["stable"]);
    site.catch_up(&hub.cluster);
    assert!(!site.cluster.is_quarantined(APP, &quarantined));
    assert_eq!(site.cluster.digest_of(DB, "stable"), Some(purged));
}

#[test]
fn the_operator_of_a_site_lifts_one_lost_quarantine_or_all_lost_orders() {
    let (hub, mut site, [quarantined, purged, _]) = fleet_after_restore();
    let change = GateChange::Lift { prefix: RepoPrefix::from(&name(APP)), image: quarantined };
    site.cluster.0.run(Command::Gate(Box::new(GateCommand { change, expected: None, by: "root".to_owned() })));
    follow(&mut site, &hub.cluster);
    assert!(!site.cluster.is_quarantined(APP, &quarantined));
    assert!(site.report.error.as_ref().unwrap().contains("the hub has lost the purge"), "{:?}", site.report);

    let (hub, mut site, _) = fleet_after_restore();
    site.accept_older();
    site.catch_up(&hub.cluster);
    assert!(!site.cluster.is_quarantined(APP, &quarantined));
    assert_eq!((site.cluster.digest_of(DB, "stable"), lost_orders(&site)), (Some(purged), 0));
}

#[test]
fn a_plant_keeps_a_quarantine_that_its_new_laptop_has_never_heard_of() {
    let (mut hub, [quarantined, ..]) = hub_with_images();
    let [mut laptop, mut plant] = ["laptop", "plant"].map(|id| ModelSite::new(id, &Selection::default()));
    hub.quarantine(APP, quarantined);
    laptop.catch_up(&hub.cluster);
    plant.catch_up(&laptop.cluster);

    let mut other = ModelSite::new("other", &Selection::default());
    other.cluster.0.now_ms = plant.cluster.0.now_ms;
    other.catch_up(&restored_hub().cluster);
    plant.select(&Selection { source: 1, ..Selection::default() });
    follow(&mut plant, &other.cluster);

    assert!(plant.has_heard && plant.cluster.is_quarantined(APP, &quarantined));
}

/// All clusters of the model are in the region `eu`.
fn set_regions(hub: &mut ModelHub, prefix: &str, regions: Regions) {
    let policy = PolicyRow { regions: Some(regions), ..PolicyRow::default() };
    hub.cluster.0.run(Command::SetPolicy { prefix: RepoPrefix::parse(prefix).unwrap(), policy });
}

fn never_outside(region: &str) -> Regions {
    Regions::NeverOutside([region.to_owned()].into())
}

fn served(site: &ModelSite) -> [bool; 3] {
    [APP, DB, WEB].map(|repo| site.cluster.digest_of(repo, "stable").is_some())
}

#[test]
fn a_site_skips_what_never_outside_forbids_in_its_region_and_follows_changes_of_that() {
    let (mut hub, images) = hub_with_images();
    set_regions(&mut hub, "", never_outside("us"));
    set_regions(&mut hub, APP, Regions::All);
    set_regions(&mut hub, WEB, never_outside("eu"));

    let mut site = ModelSite::new("site", &Selection::default());
    site.catch_up(&hub.cluster);
    assert_eq!(served(&site), [true, false, true]);
    assert_eq!(site.cluster.manifest(DB, &images[1]), None);

    set_regions(&mut hub, "", Regions::All);
    set_regions(&mut hub, WEB, never_outside("us"));
    site.catch_up(&hub.cluster);
    assert_eq!(served(&site), [true, true, false]);
}

#[test]
fn a_site_that_ignores_never_outside_passes_it_on_to_its_own_sites() {
    let (mut hub, _) = hub_with_images();
    set_regions(&mut hub, DB, never_outside("us"));

    let mut laptop = ModelSite::new("laptop", &Selection { ignores_residency: true, ..Selection::default() });
    laptop.catch_up(&hub.cluster);
    assert_eq!(served(&laptop), [true; 3]);

    let mut plant = ModelSite::new("plant", &Selection::default());
    plant.catch_up(&laptop.cluster);
    assert_eq!(served(&plant), [true, false, true]);
}

/// The hub has lost the restriction of all repositories but the first one.
fn fleet_after_lost_restriction() -> (ModelHub, ModelSite) {
    let (mut hub, _) = hub_with_images();
    set_regions(&mut hub, "", never_outside("us"));
    set_regions(&mut hub, APP, Regions::All);
    let mut site = ModelSite::new("site", &Selection::default());
    site.catch_up(&hub.cluster);

    let hub = restored_hub();
    follow(&mut site, &hub.cluster);
    (hub, site)
}

#[test]
fn a_site_keeps_a_lost_never_outside_with_its_exceptions_until_the_hub_has_repeated_it() {
    let (mut hub, mut site) = fleet_after_lost_restriction();
    site.restart();
    follow(&mut site, &hub.cluster);
    assert_eq!(served(&site), [true, false, false]);
    assert!(site.report.error.as_ref().unwrap().contains("has lost `--never-outside us`"), "{:?}", site.report);
    assert_eq!(site.report.done, None, "the hub must not count the site as having the skipped images");

    set_regions(&mut hub, "", never_outside("us"));
    site.catch_up(&hub.cluster);
    assert_eq!(lost_orders(&site), 0);

    set_regions(&mut hub, "", Regions::All);
    site.catch_up(&hub.cluster);
    assert_eq!(served(&site), [true; 3]);
}

#[test]
fn the_operator_of_a_site_ends_a_lost_never_outside() {
    let (hub, mut site) = fleet_after_lost_restriction();
    assert_eq!(served(&site), [true, false, false]);

    site.accept_older();
    site.catch_up(&hub.cluster);
    assert_eq!(served(&site), [true; 3]);
}
