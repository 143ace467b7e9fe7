//! A hub and its site with different versions, because a fleet is never upgraded in one day.

use super::{APP, Fleet, wait_status};
use crate::deltas::version;
use crate::operator_cli::finish_upgrade;
use crate::released::fixture::LATEST;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::site::Site;
use std::path::PathBuf;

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

async fn upgrade(cluster: &mut Cluster) -> Result<()> {
    cluster.terminate(0).await?;
    cluster.replace_program(0, &binary());
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    finish_upgrade(cluster).await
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
    upgrade(&mut fleet.site.cluster).await?;
    check_still_follows(&fleet).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_current_site_follows_a_hub_of_the_latest_release_through_the_upgrade_of_the_hub() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut fleet = check_fleet(released, binary()).await?;
    upgrade(&mut fleet.hub).await?;
    check_still_follows(&fleet).await
}
