//! What a site takes over from its hub.

use super::{APP, Fleet, WEB, has_error, wait_status};
use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{INDEX, Image, index};
use portolan_test_kit::site::{Site, eventually, served_tags};
use serde_json::Value;

async fn referrers(site: &Site, image: &Image) -> Result<Vec<String>> {
    let list: Value = site.client.get(&format!("/v2/{APP}/referrers/{}", image.manifest.digest)).await?.json().await?;
    let entries = list["manifests"].as_array().ok_or("no list")?;
    Ok(entries.iter().filter_map(|entry| entry["digest"].as_str().map(str::to_owned)).collect())
}

async fn sign(fleet: &Fleet, image: &Image) -> Result<()> {
    let digest = &image.manifest.digest;
    attach(&fleet.admin, APP, digest, &CosignKey::generate().bundle(digest, SIGNATURE)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_arrive_without_a_pull_and_are_served_offline_after_a_crash() -> Result<()> {
    let mut fleet = Fleet::start(&["--tags", "v*"]).await?;
    let platforms = [(fleet.push(APP, "amd", 9_000).await?, "amd64"), (fleet.push(APP, "arm", 9_000).await?, "arm64")];
    fleet.admin.push_manifest(APP, "v1", INDEX, &index(&platforms)).await?;
    sign(&fleet, &platforms[1].0).await?;
    let legacy = format!("sha256-{}.sig", index(&platforms).digest.hex());
    let signature = fleet.push(APP, &legacy, 100).await?;
    fleet.push("secret/app", "v1", 100).await?;
    fleet.wait_current().await?;
    fleet.at_hub("site ls --image fleet/app:v1").await?;
    assert!(fleet.at_hub("site ls --image fleet/app:amd").await.is_err(), "no site selects it");
    assert_eq!(fleet.site.client.manifest(APP, "v1").await?.warning, None);

    fleet.site.set_offline(true);
    fleet.site.crash().await?;
    assert_eq!(fleet.tags(APP).await?, [&legacy, "v1"]);
    for image in [&platforms[0].0, &platforms[1].0, &signature] {
        fleet.site.client.pull_and_compare(APP, &image.manifest.digest.to_string(), image).await?;
    }
    assert_eq!(referrers(&fleet.site, &platforms[1].0).await?.len(), 1);
    assert!(!fleet.site.client.get("/v2/_catalog").await?.text().await?.contains("secret"));
    eventually("a warning", async || Ok(fleet.site.client.manifest(APP, "v1").await?.warning.ok_or("none")?)).await?;
    assert!(fleet.at_site("upstream ls").await.is_err());

    fleet.push(APP, "v2", 100).await?;
    fleet.at_hub("site ls --image fleet/app:v1").await?;
    assert!(fleet.at_hub("site ls --image fleet/app:v2").await.is_err() && fleet.at_hub("site ls").await.is_err());
    fleet.site.set_offline(false);
    fleet.wait_current().await?;
    fleet.site.client.pull_and_compare(APP, "amd", &platforms[0].0).await?;
    fleet.at_site("upstream ls").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_follow_unless_the_site_holds_the_image() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let (signed, untagged, held) = (fleet.deliver("v1").await?, fleet.deliver("v2").await?, fleet.deliver("v3").await?);
    sign(&fleet, &signed).await?;
    sign(&fleet, &untagged).await?;
    fleet.wait_current().await?;
    fleet.at_site("image hold fleet/app:v3 --as pods --for 1d").await?;
    let signature = referrers(&fleet.site, &signed).await?.pop().ok_or("no signature")?;
    for line in [&format!("image rm {APP}@{signature}"), "tag rm fleet/app:v2", "tag rm fleet/app:v3"] {
        fleet.at_hub(&format!("{line} --yes")).await?;
    }
    fleet.wait_current().await?;
    fleet.site.set_offline(true);
    assert_eq!(fleet.tags(APP).await?, ["v1", "v3"]);
    assert_eq!(fleet.site.client.get("/v2/fleet/app/manifests/v2").await?.status(), 404);
    assert_eq!([referrers(&fleet.site, &signed).await?.len(), referrers(&fleet.site, &untagged).await?.len()], [0, 1]);
    fleet.site.client.pull_and_compare(APP, &untagged.manifest.digest.to_string(), &untagged).await?;

    fleet.site.set_offline(false);
    let purge = fleet.at_hub(&format!("image purge {APP}@{} --reason leak --yes", held.manifest.digest)).await?;
    assert!(purge.contains("1 site") && purge.contains("site ls"), "{purge}");
    fleet.wait_current().await?;
    wait_status(&fleet.site, &held, 404).await?;
    assert!(files_of(&fleet.site.cluster.nodes()[0].data, &held.layers[0].digest)?.is_empty());
    // The hub may take a purge back, but a client of the site cannot delete a selected tag.
    fleet.admin.push(APP, "v4", &held).await?;
    fleet.at_site("tag rm fleet/app:v1 --yes").await?;
    fleet.site.wait_equal(&fleet.admin, APP).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantine_withholds_its_release_and_only_those_of_the_hub_are_lifted() -> Result<()> {
    let mut fleet = Fleet::start(&[]).await?;
    let own = fleet.deliver("own").await?;
    fleet.site.set_offline(true);
    let (bad, _) = (fleet.push("builds/x", "app", 100).await?, fleet.push("builds/x", "web", 100).await?);
    fleet.at_hub("image promote builds/x:app fleet/app:v2 builds/x:web fleet/web:v2").await?;
    assert!(fleet.at_hub("image quarantine builds/x:app --prefix / --reason bad --yes").await?.contains("1 site"));
    fleet.site.set_offline(false);
    fleet.wait_current().await?;
    wait_status(&fleet.site, &bad, 403).await?;
    assert!(fleet.tags(WEB).await?.is_empty() && fleet.at_hub("site ls --image fleet/web:v2").await.is_err());
    assert!(fleet.at_hub("site ls").await?.contains("a quarantined image: 2"));
    assert!(fleet.at_site("upstream ls").await?.contains("fleet/web:v2"));
    assert!(!fleet.at_site("image quarantined").await?.contains("builds"));

    fleet.site.crash().await?;
    fleet.at_hub("image quarantine builds/x:app --prefix / --lift").await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    fleet.at_site("image quarantine fleet/app:own --reason local --yes").await?;
    fleet.at_hub("image quarantine fleet/app:own --reason bad --yes").await?;
    fleet.at_hub("image quarantine fleet/app:own --lift").await?;
    fleet.deliver("later").await?;
    fleet.wait_listed("?image=fleet/app:own", |site| site["has_image"] == false && has_error(site, "local")).await?;
    wait_status(&fleet.site, &own, 403).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_images_without_a_selected_tag_are_evicted() -> Result<()> {
    let fleet = Fleet::start(&["--tags", "v*", "--keep", "4s"]).await?;
    let (replaced, kept) = (fleet.deliver("v1").await?, fleet.deliver("v1").await?);
    sign(&fleet, &kept).await?;
    fleet.wait_current().await?;
    eventually("the eviction", async || {
        fleet.at_site("gc run --wait").await?;
        let status = fleet.site.client.get(&format!("/api/v1/images?image={APP}@{}", replaced.manifest.digest)).await?;
        if status.status() == 404 { Ok(()) } else { Err("it is stored".into()) }
    })
    .await?;
    assert!(fleet.at_site("gc explain fleet/app:v1").await?.contains("keep v*"));
    fleet.site.set_offline(true);
    assert_eq!(referrers(&fleet.site, &kept).await?.len(), 1);
    Ok(fleet.site.client.pull_and_compare(APP, "v1", &kept).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_laptop_carries_images_quarantines_and_purges_across_an_air_gap() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let (bad, leaked, laptop) = (fleet.deliver("bad").await?, fleet.deliver("leaked").await?, &fleet.site);
    laptop.set_offline(true);
    let plant = Site::start(&laptop.cluster, "plant", Site::one_node(), &[]).await?;
    plant.wait_equal(&fleet.admin, APP).await?;

    plant.set_offline(true);
    laptop.set_offline(false);
    // The laptop is not current after these, and serves the plant nevertheless.
    fleet.deliver("local").await?;
    fleet.at_site("image quarantine fleet/app:local --reason local --yes").await?;
    fleet.at_site("upstream set fleet --merge --rate 1GB").await?;
    fleet.at_hub("image quarantine fleet/app:bad --reason bad --yes").await?;
    fleet.at_hub("image purge fleet/app:leaked --reason leak --yes").await?;
    let new = fleet.deliver("new").await?;
    laptop.set_offline(true);
    plant.set_offline(false);
    plant.wait_equal(&laptop.client, APP).await?;
    wait_status(&plant, &bad, 403).await?;
    wait_status(&plant, &leaked, 404).await?;

    fleet.at_site("upstream rm fleet --yes").await?;
    plant.wait_report(|report| has_error(report, "removed its own upstream")).await?;
    Ok(plant.client.pull_and_compare(APP, "new", &new).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_of_three_nodes_follows_while_any_of_them_is_down() -> Result<()> {
    let three = Options { nodes_per_region: 3, ..Site::one_node() };
    let mut fleet = Fleet::of(Cluster::start(Site::one_node()).await?, three, &[]).await?;
    for node in 0..3 {
        fleet.site.cluster.kill(node).await?;
        let (image, other) = (fleet.deliver("stable").await?, fleet.site.cluster.registry((node + 1) % 3));
        assert_eq!(served_tags(&other, APP).await?["stable"], image.manifest.digest.to_string());
        fleet.site.cluster.restart(node)?;
        fleet.site.cluster.wait_writable(node).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_image_that_is_tagged_with_its_own_digest_is_fetched_ahead() -> Result<()> {
    let (fleet, image) = (Fleet::start(&[]).await?, Image::seeded(1, &[100]));
    let tag = format!("sha256-{}", image.manifest.digest.hex());
    fleet.admin.push(APP, &tag, &image).await?;
    fleet.wait_listed(&format!("?image={APP}:{tag}"), |site| site["has_image"] == true).await?;
    fleet.site.set_offline(true);
    Ok(fleet.site.client.pull_and_compare(APP, &tag, &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_tag_stays_while_the_download_of_its_successor_fails() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let old = fleet.deliver("v1").await?;
    fleet.site.set_offline(true);
    let new = fleet.push(APP, "v2", 2_000_000).await?;
    fleet.at_hub("tag rm fleet/app:v1 --yes").await?;
    for file in files_of(&fleet.hub.nodes()[0].data, &new.layers[0].digest)? {
        std::fs::remove_file(file)?;
    }
    fleet.site.set_offline(false);
    fleet.site.wait_report(|report| has_error(report, "fleet/app:v2")).await?;
    assert_eq!(fleet.tags(APP).await?, ["v1"]);
    fleet.site.client.pull_and_compare(APP, "v1", &old).await?;

    fleet.admin.push(APP, "v2", &new).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_signature_arrives_when_its_quarantine_ends_also_after_a_crash() -> Result<()> {
    let mut fleet = Fleet::start(&[]).await?;
    for (tag, crashes) in [("v1", false), ("v2", true)] {
        let legacy = format!("sha256-{}.sig", fleet.deliver(tag).await?.manifest.digest.hex());
        fleet.site.set_offline(true);
        fleet.push(APP, &legacy, 100).await?;
        fleet.at_hub(&format!("image quarantine {APP}:{legacy} --reason doubt --yes")).await?;
        fleet.site.set_offline(false);
        fleet.wait_current().await?;
        if crashes {
            fleet.site.crash().await?;
        }
        fleet.at_hub(&format!("image quarantine {APP}:{legacy} --lift")).await?;
        fleet.wait_current().await?;
        assert!(fleet.tags(APP).await?.contains(&legacy), "{tag}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_moves_as_a_whole_when_the_site_compares_everything() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.push(WEB, "stable", 100).await?;
    fleet.deliver("stable").await?;
    fleet.deliver("local").await?;
    fleet.wait_current().await?;
    let before = served_tags(&fleet.site.client, WEB).await?;
    fleet.site.set_offline(true);
    // With this, the site loses its cursor.
    fleet.at_site("tag rm fleet/app:local --yes").await?;
    fleet.push("builds/x", "v2", 100).await?;
    fleet.at_hub("image promote builds/x:v2 fleet/app:stable builds/x:v2 fleet/web:stable").await?;
    fleet.push(APP, "stable", 100).await?;
    fleet.at_hub("image quarantine fleet/app:stable --reason bad --yes").await?;
    fleet.site.set_offline(false);
    fleet.wait_current().await?;
    assert_eq!(served_tags(&fleet.site.client, WEB).await?, before, "the hub never had it beside the old app");
    fleet.at_hub("image quarantine fleet/app:stable --lift").await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await
}
