//! A purge removes only what it names, and a site reports the purged layers that it keeps.

use super::super::kept_layers;
use super::cluster::{ModelCluster, name};
use super::hub::ModelHub;
use super::site::{ModelSite, Selection};
use portolan_meta::command::Command;
use portolan_meta::site::{HubCommand, KeptLayers};
use portolan_meta::upstream;
use portolan_oci::Digest;
use portolan_registry_deletion::lifecycle::fixtures::{DAY, digest};

const APP: &str = "prod/app";

struct SharedLayer {
    hub: ModelHub,
    laptop: ModelSite,
    /// It follows the laptop.
    plant: ModelSite,
    /// Only the sites have this image.
    earlier: Digest,
    leaked: Digest,
    base: Digest,
}

impl SharedLayer {
    /// The hub has purged the last of its images with the base layer, and the sites have followed.
    fn after_purge() -> Self {
        let mut hub = ModelHub::new();
        let earlier = hub.build(APP, 1, false);
        let leaked = hub.build(APP, 1, false);
        let base = digest("base 0 of all");

        let laptop = ModelSite::new("laptop", &Selection::default());
        let plant = ModelSite::new("plant", &Selection::default());
        let mut fleet = Self { hub, laptop, plant, earlier, leaked, base };
        for image in [earlier, leaked] {
            fleet.hub.tag(APP, image, &["stable"]);
            fleet.catch_up();
        }

        // The pins of the uploads expire. The hub then removes the earlier image without an order to its sites.
        fleet.hub.cluster.0.now_ms += 2 * DAY;
        assert!(fleet.hub.cluster.delete(APP, earlier, "root"));
        fleet.hub.cluster.empty_trash(APP);

        fleet.hub.purge(APP, leaked);
        assert!(!fleet.hub.cluster.blobs().contains(&base));
        fleet.catch_up();
        fleet
    }

    fn catch_up(&mut self) {
        self.laptop.catch_up(&self.hub.cluster);
        self.plant.catch_up(&self.laptop.cluster);
    }
}

fn reported(site: &ModelCluster) -> KeptLayers {
    kept_layers(&site.0.state, &upstream::upstreams(&site.0.state).unwrap()[0]).unwrap()
}

#[test]
fn a_site_keeps_and_reports_an_earlier_image_with_a_layer_of_a_purged_image() {
    let SharedLayer { laptop, plant, earlier, leaked, base, .. } = SharedLayer::after_purge();
    for site in [&laptop.cluster, &plant.cluster] {
        assert_eq!(site.manifest(APP, &leaked), None);
        assert!(site.manifest(APP, &earlier).is_some());
        assert!(site.has_blob(APP, &base));
    }

    assert_eq!(reported(&laptop.cluster), KeptLayers::from([(format!("{APP}@{base}"), vec![earlier])]));
}

#[test]
fn a_purge_that_names_a_layer_removes_its_images_also_if_its_two_orders_arrive_separately() {
    let mut fleet = SharedLayer::after_purge();
    fleet.hub.cluster.0.run(Command::Site(HubCommand::PurgeBlobs { repo: name(APP), blobs: vec![fleet.base] }));
    fleet.catch_up();
    assert!(fleet.laptop.cluster.manifest(APP, &fleet.earlier).is_some());

    fleet.hub.cluster.0.run(Command::Site(HubCommand::PurgeAbsent { repo: name(APP), digest: fleet.base }));
    fleet.catch_up();
    for site in [&fleet.laptop.cluster, &fleet.plant.cluster] {
        assert_eq!(site.manifest(APP, &fleet.earlier), None);
        assert!(!site.has_blob(APP, &fleet.base));
        assert_eq!(reported(site), KeptLayers::new());
    }
}
