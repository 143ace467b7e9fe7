//! A hub and its site with different versions, because a fleet is never upgraded in one day.

use super::{APP, Fleet, output_of, wait_status};
use crate::deltas::version;
use crate::operator_cli::finish_upgrade;
use crate::released::fixture::LATEST;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{Blob, INDEX, Image, MANIFEST, descriptor, index};
use portolan_test_kit::site::Site;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Version 0.4.
const FIRST_WITH_SITES: &str = "2084bf5c";

/// Starts a fleet with these programs, and sends it a delta, a quarantine, a purge and the deletion of a tag.
async fn check_fleet(hub: PathBuf, site: PathBuf) -> Result<Fleet> {
    let hub = Cluster::start(Options { program: Some(hub), access: true, ..Site::one_node() }).await?;
    let fleet = Fleet::of(hub, Options { program: Some(site), ..Site::one_node() }, &[]).await?;

    fleet.cost_of("v1", &version(1, 1)).await?;
    let cost = fleet.cost_of("v2", &version(2, 1)).await?;
    assert!(cost < 0.1, "the rebuild took {cost} of its size");

    for (command, status) in [("quarantine", 403), ("purge", 404)] {
        let image = fleet.deliver(command).await?;
        fleet.at_hub(&format!("image {command} {APP}:{command} --reason leak --yes")).await?;
        wait_status(&fleet.site, &image, status).await?;
    }

    fleet.at_hub(&format!("tag rm {APP}:v1 --yes")).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    fleet.wait_current().await?;
    Ok(fleet)
}

pub(super) async fn replace_program(cluster: &mut Cluster) -> Result<()> {
    cluster.terminate(0).await?;
    cluster.replace_program(0, &binary());
    cluster.restart(0)?;
    cluster.wait_writable(0).await.map(drop)
}

/// The site gets a further image, and serves it offline together with the earlier one.
async fn check_still_follows(fleet: &Fleet) -> Result<()> {
    let image = fleet.deliver("v3").await?;
    fleet.site.set_offline(true);

    fleet.site.client.pull_and_compare(APP, "v3", &image).await?;
    fleet.site.client.pull_and_compare(APP, "v2", &version(2, 1)).await?;
    assert_eq!(fleet.tags(APP).await?, ["v2", "v3"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_of_the_latest_release_follows_a_current_hub_before_and_after_its_own_upgrade() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut fleet = check_fleet(binary(), released).await?;
    replace_program(&mut fleet.site.cluster).await?;
    finish_upgrade(&fleet.site.cluster).await?;
    check_still_follows(&fleet).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_refuses_the_options_of_level_5_until_its_upgrade_is_finished() -> Result<()> {
    let Some(released) = binary_or_skip(FIRST_WITH_SITES) else { return Ok(()) };
    let mut fleet = check_fleet(binary(), released).await?;
    replace_program(&mut fleet.site.cluster).await?;
    for line in [
        "upstream set fleet --merge --platforms linux/arm64",
        "upstream set fleet --merge --accept-older",
        "gc run --end-wait",
    ] {
        let output = output_of(&fleet.site.cluster, line).await?;
        assert!(output.code == Some(1) && output.stderr.contains("upgrade finish"), "{line}: {}", output.stderr);
    }

    finish_upgrade(&fleet.site.cluster).await?;
    check_still_follows(&fleet).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_current_site_follows_a_hub_of_the_latest_release_through_the_upgrade_of_the_hub() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut fleet = check_fleet(released, binary()).await?;
    replace_program(&mut fleet.hub).await?;
    finish_upgrade(&fleet.hub).await?;
    check_still_follows(&fleet).await
}

/// Pushes a build of the same platform each time, and returns its attestation.
async fn push_build(fleet: &Fleet, tag: &str, seed: u64) -> Result<Image> {
    let platform = Image::seeded(0, &[100]);
    let mut attestation = Image::seeded(seed, &[100]);
    let mut manifest: Value = serde_json::from_slice(&attestation.manifest.bytes)?;
    manifest["artifactType"] = json!(portolan_oci::media_type::BUILD_ATTESTATION);
    manifest["subject"] = descriptor(MANIFEST, &platform.manifest);
    attestation.manifest = Blob::new(manifest.to_string().into());

    let listed = [(platform, "amd64"), (attestation.clone(), "unknown")];
    for (image, _) in &listed {
        fleet.admin.push(APP, &image.manifest.digest.to_string(), image).await?;
    }
    fleet.admin.push_manifest(APP, tag, INDEX, &index(&listed)).await?;
    Ok(attestation)
}

/// Checks which attestations a site stores if it selects two of three builds.
async fn check_builds(hub: PathBuf, site: PathBuf, stores_unselected: bool) -> Result<()> {
    let programs = format!("hub {}, site {}", hub.display(), site.display());
    let hub = Cluster::start(Options { program: Some(hub), access: true, ..Site::one_node() }).await?;
    let fleet = Fleet::of(hub, Options { program: Some(site), ..Site::one_node() }, &["--tags", "v*"]).await?;
    let mut attestations = Vec::new();
    for (seed, tag) in (1..).zip(["dev", "v1", "v2"]) {
        attestations.push(push_build(&fleet, tag, seed).await?);
        fleet.wait_current().await?;
    }

    fleet.site.set_offline(true);
    assert_eq!(fleet.tags(APP).await?, ["v1", "v2"]);
    for (image, is_stored) in attestations.iter().zip([stores_unselected, true, true]) {
        let found = fleet.site.client.manifest(APP, &image.manifest.digest.to_string()).await;
        assert_eq!(found.is_ok(), is_stored, "{programs}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_site_keeps_its_builds_and_a_current_fleet_sends_no_provenance_of_others() -> Result<()> {
    check_builds(binary(), binary(), false).await?;

    for (commit, stores_unselected) in [(FIRST_WITH_SITES, true), (LATEST, false)] {
        let Some(released) = binary_or_skip(commit) else { continue };
        check_builds(binary(), released.clone(), stores_unselected).await?;
        check_builds(released, binary(), stores_unselected).await?;
    }
    Ok(())
}
