//! A site deletes nothing because its hub fails, and its hub shows why it fails itself.

use super::{APP, Fleet, WEB, has_error, run};
use crate::upgrade::binary_or_skip;
use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, FLEET, Site, eventually};
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool};
use reqwest::Method;
use serde_json::json;

impl Fleet {
    async fn expect_outage(&self, words: &str, image: &Image) -> Result<()> {
        self.site.wait_report(|report| has_error(report, words)).await?;
        assert!(self.at_site("upstream ls").await.is_err());
        self.at_site("gc run --wait").await?;
        Ok(self.site.client.pull_and_compare(APP, "v1", image).await?)
    }

    /// Stops the hub, and lets another cluster answer at its URL.
    fn replace_hub(&mut self, hub: Cluster) -> Result<()> {
        self.site.link.redirect(hub.nodes()[0].registry.parse()?);
        (self.admin, self.hub) = (hub.registry(0), hub);
        Ok(())
    }

    async fn expect_failure(&self, words: &str, old: &Image) -> Result<()> {
        self.wait_listed("?image=fleet/app:v1", |site| {
            site["state"] == "failing" && site["has_image"] == false && has_error(site, words)
        })
        .await?;
        self.expect_outage(words, old).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_role_or_a_revoked_robot_ends_a_wait_and_deletes_nothing() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let image = fleet.deliver("v1").await?;
    fleet.at_hub("role grant fleet/web ship reader").await?;
    fleet.at_hub("role revoke fleet ship reader").await?;
    fleet.push(WEB, "v1", 100).await?;
    fleet.expect_outage("refuses the login", &image).await?;
    fleet.at_hub("role grant fleet ship reader").await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    fleet.wait_current().await?;

    fleet.at_hub("robot revoke ship").await?;
    fleet.at_hub("tag rm fleet/app:v1 --yes").await?;
    fleet.expect_outage("refuses the login", &image).await?;
    fleet.at_hub("robot rm ship").await?;
    fleet.wait_listed("", serde_json::Value::is_null).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_or_an_empty_cluster_deletes_nothing() -> Result<()> {
    let mut fleet = Fleet::of(Cluster::start(Site::one_node()).await?, Site::one_node(), &[]).await?;
    let image = fleet.deliver("v1").await?;
    // Without a login, the other cluster has no reason to refuse the site.
    fleet.at_site("upstream set fleet --merge --credentials-file /dev/null").await?;
    fleet.site.wait_report(|report| report["current"] == true).await?;
    fleet.replace_hub(Cluster::start(Site::one_node()).await?)?;
    fleet.expect_outage("another cluster", &image).await?;
    fleet.site.crash().await?;
    fleet.expect_outage("another cluster", &image).await?;
    fleet.at_site("upstream set fleet --merge").await?;
    fleet.expect_outage("no selected repository", &image).await?;
    fleet.push(WEB, "v1", 100).await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_at_level_3_deletes_nothing_and_later_lists_its_earlier_purges() -> Result<()> {
    let Some(released) = binary_or_skip("6d68b630") else { return Ok(()) };
    let mut fleet = Fleet::start(&[]).await?;
    let image = fleet.deliver("v1").await?;
    fleet.replace_hub(Cluster::start(Options { program: Some(released), ..Site::one_node() }).await?)?;
    fleet.admin.push(APP, "v1", &image).await?;
    fleet.at_hub("image purge fleet/app:v1 --reason leak --yes").await?;
    fleet.push(APP, "v2", 100).await?;
    fleet.expect_outage("needs Portolan 0.4", &image).await?;
    fleet.hub.kill(0).await?;
    fleet.hub.replace_program(0, &binary());
    fleet.hub.restart(0)?;
    fleet.hub.wait_writable(0).await?;
    fleet.site.sign_in("ship", &fleet.hub.add_robot(0, "ship", FLEET, "reader").await?, &[]).await?;
    fleet.expect_outage("upgrade", &image).await?;
    eventually("the upgrade", || fleet.at_hub("cluster upgrade finish")).await?;
    fleet.wait_listed("?image=fleet/app:v2", |site| site["has_image"] == true).await?;
    super::wait_status(&fleet.site, &image, 404).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_takes_over_the_tags_of_a_restored_hub_and_keeps_the_newer_images() -> Result<()> {
    let mut fleet = Fleet::of(Cluster::start(Site::one_node()).await?, Site::one_node(), &[]).await?;
    let (old, folder) = (fleet.deliver("v1").await?, tempfile::tempdir()?);
    let backup = folder.path().join("backup").display().to_string();
    run(&fleet.hub, &format!("backup {backup} --same-disk")).await?;
    fleet.push(WEB, "v1", 100).await?;
    let newer = fleet.deliver("v1").await?;
    fleet.wait_current().await?;
    fleet.replace_hub(Cluster::restore(Machines::loopback(&["site"]), Options::patient(), &[&backup]).await?)?;
    fleet.wait_current().await?;
    assert!(fleet.tags(WEB).await?.is_empty());
    fleet.site.client.pull_and_compare(APP, "v1", &old).await?;
    Ok(fleet.site.client.pull_and_compare(APP, &newer.manifest.digest.to_string(), &newer).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_keeps_the_quarantine_and_the_purge_that_its_restored_hub_has_lost() -> Result<()> {
    let mut fleet = Fleet::of(Cluster::start(Site::one_node()).await?, Site::one_node(), &[]).await?;
    let quarantined = fleet.deliver("v1").await?;
    let purged = fleet.deliver("v2").await?;
    let folder = tempfile::tempdir()?;
    let backup = folder.path().join("backup").display().to_string();
    fleet.at_hub(&format!("backup {backup} --same-disk")).await?;
    fleet.at_hub("image quarantine fleet/app:v1 --reason malware --yes").await?;
    fleet.at_hub("image purge fleet/app:v2 --reason leak --yes").await?;
    fleet.wait_current().await?;

    fleet.replace_hub(Cluster::restore(Machines::loopback(&["site"]), Options::patient(), &[&backup]).await?)?;
    fleet.deliver("v3").await?;
    fleet.wait_listed("", |site| site["state"] == "failing" && has_error(site, "the hub has lost")).await?;
    super::wait_status(&fleet.site, &quarantined, 403).await?;
    super::wait_status(&fleet.site, &purged, 404).await?;

    fleet.at_site("upstream set fleet --merge --accept-older").await?;
    fleet.wait_current().await?;
    fleet.site.client.pull_and_compare(APP, "v1", &quarantined).await?;
    Ok(fleet.site.client.pull_and_compare(APP, "v2", &purged).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_hub_orders_the_purge_of_a_layer_that_its_site_has_missed() -> Result<()> {
    let mut fleet = Fleet::with_short_pins(false).await?;
    let leaked = fleet.deliver("v1").await?;
    fleet.deliver("v1").await?;
    fleet.collect_at_hub(APP, &[&leaked]).await?;

    fleet.site.set_offline(true);
    let purge = format!("image purge {APP}@{} --reason leak --yes", leaked.layers[0].digest);
    super::output_of(&fleet.hub, &purge).await?;
    let folder = tempfile::tempdir()?;
    let backup = folder.path().join("backup").display().to_string();
    run(&fleet.hub, &format!("backup {backup} --same-disk")).await?;
    fleet.replace_hub(Cluster::restore(Machines::loopback(&["site"]), Options::patient(), &[&backup]).await?)?;
    assert!(super::is_stored(&fleet.site, &leaked).await?);

    fleet.site.set_offline(false);
    fleet.deliver("v2").await?;
    assert!(!super::is_stored(&fleet.site, &leaked).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restore_of_a_hub_says_what_its_sites_need() -> Result<()> {
    let fleet = Fleet::of(Cluster::start(Site::one_node()).await?, Site::one_node(), &[]).await?;
    fleet.deliver("v1").await?;
    let folder = tempfile::tempdir()?;
    let [backup, data] = ["backup", "data"].map(|name| folder.path().join(name).display().to_string());
    run(&fleet.hub, &format!("backup {backup} --same-disk")).await?;

    let ports = Ports::take()?;
    let [public, peer, ops] = ports.addresses(0)?;
    let addresses = format!("--public {public} --peer-address {peer} --ops {ops}");
    let line = format!("restore {backup} --dir {data} --region site --name new --no-service {addresses}");
    let output = tool::run(CAUGHT_UP_WITHIN, &binary().to_string_lossy(), &Vec::from_iter(line.split(' '))).await?;
    assert!(output.contains("the hub of 1 site;") && output.contains("--ca-file"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gate_or_a_quota_of_the_site_keeps_the_old_tag_and_delays_no_other_release() -> Result<()> {
    let (fleet, key) = (Fleet::start(&[]).await?, CosignKey::generate());
    let old = fleet.deliver("v1").await?;
    let signer = json!({"key": key.public()});
    fleet.site.cluster.request(0, Method::PUT, "signers?prefix=fleet&name=release", Some(&signer)).await?;
    fleet.at_site("gate set fleet --tags v* --signed-by release").await?;
    let new = fleet.push(APP, "v1", 2_000_000).await?;
    fleet.expect_failure("has no signature", &old).await?;
    fleet.deliver("other").await?;
    attach(&fleet.admin, APP, &new.manifest.digest, &key.bundle(&new.manifest.digest, SIGNATURE)).await?;
    fleet.wait_current().await?;

    fleet.at_site("repo set fleet --quota 1MB").await?;
    fleet.push(APP, "v1", 100).await?;
    fleet.expect_failure("quota", &new).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_immutable_tag_of_the_site_stays_and_delays_no_other_release() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let old = fleet.deliver("v1").await?;
    fleet.at_site("repo set fleet --immutable v*").await?;

    fleet.push(APP, "v1", 100).await?;
    fleet.expect_failure("immutable", &old).await?;
    fleet.deliver("other").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_keeps_the_old_tag_until_there_is_room() -> Result<()> {
    if !tool::root_or_skip("a site with a full disk") {
        return Ok(());
    }
    const RESERVE: usize = 64 << 20;
    let disk = Tmpfs::mount(512).await?;
    let mut options = Options { folder: Some(disk.path().join("data")), ..Site::one_node() };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", RESERVE.to_string()));
    let fleet = Fleet::of(Cluster::start(Site::one_node()).await?, options, &[]).await?;
    let (old, ballast) = (fleet.deliver("v1").await?, disk.path().join("ballast"));
    std::fs::write(&ballast, vec![1; disk.free()? - RESERVE + (8 << 20)])?;
    fleet.site.cluster.wait_ready(0).await?;
    fleet.push(APP, "v1", 20 << 20).await?;
    fleet.expect_failure("disk", &old).await?;
    std::fs::remove_file(ballast)?;
    fleet.wait_current().await
}
