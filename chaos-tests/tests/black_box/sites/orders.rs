//! Quarantines and purges reach what they name, and a fix overtakes them.

use super::{APP, Fleet, WEB, has_error, is_stored, output_of, pinned, pull_pinned, run, wait_status};
use crate::operator_cli::CommandOutput;
use crate::runbook::operator::set_clock;
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::Result;
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{Image, source_tree};
use portolan_test_kit::site::{FLEET, Site, eventually, served_tags};

/// All these images have the same first layer.
fn build_on_base(build: u8) -> Image {
    Image::of_layers(&[source_tree(0, 0), vec![build; 1_024]], "amd64")
}

impl Fleet {
    async fn purge_at_hub(&self, image: &str) -> Result<CommandOutput> {
        output_of(&self.hub, &format!("image purge {image} --reason leak --yes")).await
    }

    async fn wait_stable(&self, image: &Image) -> Result<()> {
        eventually("the image of the tag", async || {
            let tags = served_tags(&self.site.client, APP).await?;
            let has_moved = tags.get("stable") == Some(&image.manifest.digest.to_string());
            if has_moved { Ok(()) } else { Err(format!("{tags:?}").into()) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hotfix_reaches_a_site_that_never_got_the_quarantined_release() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.push(WEB, "stable", 100).await?;
    fleet.deliver("stable").await?;
    fleet.site.set_offline(true);

    fleet.push("builds/x", "app", 100).await?;
    let web = fleet.push("builds/x", "web", 100).await?;
    let fix = fleet.push("builds/x", "fix", 100).await?;
    let release = "builds/x:app fleet/app:v2 builds/x:app fleet/app:stable builds/x:web fleet/web:stable";
    fleet.at_hub(&format!("image promote {release}")).await?;
    fleet.at_hub("image quarantine fleet/app:v2 --prefix fleet/app --reason bad --yes").await?;
    fleet.at_hub("image promote builds/x:fix fleet/app:v2.1 builds/x:fix fleet/app:stable").await?;
    fleet.site.set_offline(false);

    fleet.wait_current().await?;
    fleet.site.set_offline(true);
    fleet.site.client.pull_and_compare(APP, "stable", &fix).await?;
    fleet.site.client.pull_and_compare(WEB, "stable", &web).await?;
    assert!(fleet.at_hub("site ls").await?.contains("(fleet/app:v2)"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_waits_for_no_download() -> Result<()> {
    let fleet = Fleet::start(&["--rate", "20kB"]).await?;
    let good = fleet.deliver("stable").await?;
    fleet.deliver("stable").await?;
    fleet.site.set_offline(true);

    fleet.at_hub("image quarantine fleet/app:stable --reason bad --yes").await?;
    fleet.admin.push(APP, "stable", &good).await?;
    for repo in ["fleet/maps", "fleet/films"] {
        fleet.push(repo, "v1", 8_000_000).await?;
    }

    fleet.site.set_offline(false);
    fleet.wait_stable(&good).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_that_empties_its_trash_removes_nothing_at_a_site() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let held = fleet.deliver("stable").await?;
    fleet.at_site(&format!("image hold {} --as tills --for 1d", pinned(&held))).await?;
    fleet.deliver("stable").await?;
    fleet.admin.delete_manifest(APP, &held.manifest.digest.to_string()).await?;

    fleet.at_hub("image purge --trash / --reason full --yes").await?;
    assert!(files_of(&fleet.hub.nodes()[0].data, &held.layers[0].digest)?.is_empty());
    fleet.deliver("later").await?;
    fleet.wait_current().await?;

    fleet.site.set_offline(true);
    pull_pinned(&fleet.site, &held).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_keeps_and_reports_an_earlier_image_with_a_purged_layer_until_a_purge_names_that_layer() -> Result<()> {
    let fleet = Fleet::with_short_pins(true).await?;
    let unrelated = fleet.deliver("stable").await?;
    let builds = [1, 2].map(build_on_base);
    for image in &builds {
        fleet.admin.push(APP, "stable", image).await?;
        fleet.wait_stable(image).await?;
    }
    let [earlier, leaked] = &builds;
    fleet.collect_at_hub(APP, &[earlier]).await?;
    fleet.deliver("stable").await?;

    fleet.at_hub(&format!("image purge {} --reason leak --yes", pinned(leaked))).await?;
    fleet.wait_current().await?;
    assert!(files_of(&fleet.site.cluster.nodes()[0].data, &leaked.layers[1].digest)?.is_empty());
    pull_pinned(&fleet.site, earlier).await?;

    let base = format!("{APP}@{}", leaked.layers[0].digest);
    let listed = fleet.at_hub("site ls").await?;
    assert!(listed.contains(&format!("purged layer {base} stays in {}", earlier.manifest.digest)), "{listed}");

    fleet.purge_at_hub(&base).await?;
    fleet.wait_current().await?;
    assert!(!fleet.at_hub("site ls").await?.contains("purged layer"));

    fleet.site.set_offline(true);
    assert!(!is_stored(&fleet.site, earlier).await?);
    assert!(files_of(&fleet.site.cluster.nodes()[0].data, &leaked.layers[0].digest)?.is_empty());
    pull_pinned(&fleet.site, &unrelated).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_image_of_another_repository_outlasts_the_purge_of_its_base_until_a_purge_names_it() -> Result<()> {
    let fleet = Fleet::with_short_pins(true).await?;
    let [leaked, held, unused] = [1, 2, 3].map(build_on_base);
    for (repo, image) in [(WEB, &held), (WEB, &unused), (APP, &leaked)] {
        fleet.admin.push(repo, "stable", image).await?;
        fleet.wait_current().await?;
    }
    let held_digest = held.manifest.digest.to_string();
    fleet.at_site(&format!("image hold {WEB}@{held_digest} --as tills --for 1d")).await?;
    fleet.push(WEB, "stable", 100).await?;
    fleet.collect_at_hub(WEB, &[&held, &unused]).await?;

    let output = fleet.purge_at_hub(&pinned(&leaked)).await?;
    assert!(output.code == Some(0) && output.stderr.contains("sites keep a removed layer"), "{}", output.stderr);
    fleet.purge_at_hub(&format!("{APP}@{}", leaked.layers[0].digest)).await?;
    fleet.wait_current().await?;
    fleet.site.client.pull_and_compare(WEB, &held_digest, &held).await?;
    assert!(files_of(&fleet.site.cluster.nodes()[0].data, &unused.layers[1].digest)?.is_empty());

    fleet.purge_at_hub(&format!("{WEB}@{}", held.layers[0].digest)).await?;
    fleet.wait_current().await?;
    assert!(files_of(&fleet.site.cluster.nodes()[0].data, &held.layers[0].digest)?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hold_that_has_ended_during_a_long_stop_still_outlasts_the_purge_of_its_base() -> Result<()> {
    if !clock::settable_or_skip("a hold that ends during a stop") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let environment = clock::environment(clocks.path());
    let mut options = Site::one_node();
    options.environment.extend(environment);
    let mut fleet = Fleet::of(Fleet::hub_with_short_pins(true).await?, options, &[]).await?;

    let [leaked, held] = [1, 2].map(build_on_base);
    for (repo, image) in [(WEB, &held), (APP, &leaked)] {
        fleet.admin.push(repo, "stable", image).await?;
        fleet.site.wait_equal(&fleet.admin, repo).await?;
    }
    let held_digest = held.manifest.digest.to_string();
    fleet.at_site(&format!("image hold {WEB}@{held_digest} --as tills --for 1d")).await?;
    fleet.push(WEB, "stable", 100).await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    fleet.collect_at_hub(WEB, &[&held]).await?;

    // The site is off for a month, so its tills cannot renew their hold.
    fleet.site.cluster.kill(0).await?;
    set_clock(&fleet.site.cluster, 0, "+30d")?;
    fleet.at_hub(&format!("image purge {} --reason leak --yes", pinned(&leaked))).await?;
    fleet.purge_at_hub(&format!("{APP}@{}", leaked.layers[0].digest)).await?;
    fleet.site.cluster.restart(0)?;
    fleet.wait_current().await?;
    eventually("the wait after the stop", async || {
        let status = output_of(&fleet.site.cluster, "cluster status --json").await?.stdout;
        if status.contains("deletion_waits") { Ok(()) } else { Err(status.into()) }
    })
    .await?;

    fleet.site.set_offline(true);
    assert!(!is_stored(&fleet.site, &leaked).await?);
    Ok(fleet.site.client.pull_and_compare(WEB, &held_digest, &held).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_purges_an_image_or_a_layer_that_only_its_sites_have_and_claims_no_success() -> Result<()> {
    let fleet = Fleet::with_short_pins(true).await?;
    let [earlier, leaked] = [1, 2].map(build_on_base);
    for image in [&earlier, &leaked] {
        fleet.admin.push(APP, "stable", image).await?;
        fleet.wait_stable(image).await?;
    }
    let current = fleet.deliver("stable").await?;
    fleet.collect_at_hub(APP, &[&earlier, &leaked]).await?;

    for (digest, is_earlier_kept) in [(leaked.manifest.digest, true), (leaked.layers[0].digest, false)] {
        let output = fleet.purge_at_hub(&format!("{APP}@{digest}")).await?;
        assert!(output.stdout.contains("1 site") && !output.stdout.contains("checked"), "{}", output.stdout);
        assert!(output.code == Some(1) && output.stderr.contains("typo"), "{}", output.stderr);

        fleet.wait_current().await?;
        assert!(!is_stored(&fleet.site, &leaked).await?);
        assert_eq!(is_stored(&fleet.site, &earlier).await?, is_earlier_kept);
    }

    let in_use = fleet.purge_at_hub(&format!("{APP}@{}", current.layers[0].digest)).await?;
    assert!(in_use.code == Some(1) && in_use.stdout.is_empty(), "the hub needs this layer: {}", in_use.stdout);

    let elsewhere = format!("other/app@{}", leaked.manifest.digest);
    assert!(fleet.purge_at_hub(&elsewhere).await?.stdout.is_empty(), "no site follows this name");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plant_refuses_a_laptop_that_has_left_the_hub_earlier_until_its_operator_accepts_that() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let bad = fleet.deliver("stable").await?;
    let older = Site::start(&fleet.hub, "older", Site::one_node(), &[]).await?;
    older.wait_equal(&fleet.admin, APP).await?;
    older.wait_report(|report| report["current"] == true).await?;
    older.set_offline(true);

    fleet.at_hub("image quarantine fleet/app:stable --reason bad --yes").await?;
    let fix = fleet.push(APP, "stable", 100).await?;
    fleet.wait_stable(&fix).await?;
    let plant = Site::start(&fleet.site.cluster, "plant", Site::one_node(), &[]).await?;
    plant.wait_equal(&fleet.admin, APP).await?;

    plant.link.redirect(older.cluster.nodes()[0].registry.parse()?);
    plant.sign_in("plant", &older.cluster.add_robot(0, "plant", FLEET, "reader").await?, &[]).await?;
    plant.wait_report(|report| has_error(report, "--accept-older")).await?;
    plant.client.pull_and_compare(APP, "stable", &fix).await?;
    wait_status(&plant, &bad, 403).await?;

    run(&plant.cluster, "upstream set fleet --merge --accept-older").await?;
    plant.wait_equal(&older.client, APP).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plant_refuses_a_laptop_that_selects_less_until_its_operator_accepts_that() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    let release = fleet.deliver("v1").await?;
    fleet.deliver("stable").await?;
    fleet.wait_current().await?;
    let plant = Site::start(&fleet.site.cluster, "plant", Site::one_node(), &[]).await?;
    plant.wait_equal(&fleet.admin, APP).await?;

    let narrow = Site::start(&fleet.hub, "narrow", Site::one_node(), &["--tags", "stable"]).await?;
    narrow.wait_report(|report| report["current"] == true).await?;
    plant.link.redirect(narrow.cluster.nodes()[0].registry.parse()?);
    plant.sign_in("plant", &narrow.cluster.add_robot(0, "plant", FLEET, "reader").await?, &[]).await?;
    plant.wait_report(|report| has_error(report, "does not select fleet/app:v1")).await?;
    plant.client.pull_and_compare(APP, "v1", &release).await?;

    run(&plant.cluster, "upstream set fleet --merge --accept-older").await?;
    plant.wait_equal(&narrow.client, APP).await
}
