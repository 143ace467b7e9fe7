//! A site in another region stores no image that `never-outside` restricts, unless its operator says so.

use super::{APP, Fleet, is_stored, output_of, wait_status};
use crate::operator_cli::finish_upgrade;
use crate::released::fixture::LATEST;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::site::Site;
use serde_json::json;

/// The hub is in the region `site`, to which it restricts [`APP`].
async fn fleet_with(site: Options) -> Result<Fleet> {
    let hub = Cluster::start(Options { access: true, ..Site::one_node() }).await?;
    let fleet = Fleet::of(hub, Options { regions: vec!["ship"], ..site }, &[]).await?;
    fleet.at_hub(&format!("repo set {APP} --never-outside site")).await?;
    Ok(fleet)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_skips_a_restricted_image_until_it_ignores_never_outside() -> Result<()> {
    let fleet = fleet_with(Site::one_node()).await?;
    let image = fleet.push(APP, "v1", 1_000).await?;
    fleet.site.wait_report(|report| report["restricted"] == json!([APP]) && report["current"] == true).await?;
    fleet.wait_current().await?;

    wait_status(&fleet.site, &image, 403).await?;
    let refusal = fleet.site.client.manifest(APP, "v1").await.err().ok_or("the site serves the tag")?;
    assert!(refusal.to_string().contains("never-outside"), "{refusal}");
    assert!(!is_stored(&fleet.site, &image).await?);
    let rollout = output_of(&fleet.hub, &format!("site ls --image {APP}:v1")).await?;
    assert!(rollout.code == Some(1) && rollout.stdout.contains("no site selects"), "{}", rollout.stdout);

    fleet.at_site("upstream set fleet --merge --ignore-never-outside").await?;
    fleet.at_site("upstream set fleet --merge --keep 40d").await?;
    fleet.deliver("v2").await?;
    assert_eq!(fleet.tags(APP).await?, ["v1", "v2"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_of_the_latest_release_keeps_its_restricted_images_through_its_upgrade() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut fleet = fleet_with(Options { program: Some(released), ..Site::one_node() }).await?;
    fleet.deliver("v1").await?;

    super::versions::replace_program(&mut fleet.site.cluster).await?;
    finish_upgrade(&fleet.site.cluster).await?;
    // This is still the command line of the release, which omits the option from its request.
    fleet.at_site("upstream set fleet --merge --keep 40d").await?;
    fleet.site.wait_report(|report| report["ignore_never_outside"] == true).await?;
    fleet.deliver("v2").await?;

    output_of(&fleet.site.cluster, "upstream set fleet --respect-never-outside").await?.success_output()?;
    fleet.site.wait_report(|report| report["restricted"] == json!([APP]) && report["current"] == true).await?;
    assert!(fleet.tags(APP).await?.is_empty());
    Ok(())
}
