//! A full site makes room for its next release.

use super::{APP, Fleet, WEB, has_error, is_stored, pinned, pull_pinned};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::site::Site;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool};

const RESERVE: usize = 64 << 20;
const IMAGE: usize = 20 << 20;

/// A fleet whose site has a disk of its own. Returns `None` without root.
async fn start_with_disk(arguments: &[&str]) -> Result<Option<(Fleet, Tmpfs)>> {
    if !tool::root_or_skip("a site with a full disk") {
        return Ok(None);
    }

    let disk = Tmpfs::mount(512).await?;
    let mut options = Options { folder: Some(disk.path().join("data")), ..Site::one_node() };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", RESERVE.to_string()));
    Ok(Some((Fleet::of(Cluster::start(Site::one_node()).await?, options, arguments).await?, disk)))
}

fn leave_room(disk: &Tmpfs, bytes: usize) -> Result<()> {
    Ok(std::fs::write(disk.path().join("ballast"), vec![1; disk.free()? - RESERVE - bytes])?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_can_never_fit_evicts_nothing_and_delays_no_fix() -> Result<()> {
    let Some((fleet, disk)) = start_with_disk(&["--tags", "v1,stable"]).await? else { return Ok(()) };
    let running = fleet.push(APP, "v1", IMAGE / 10).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    leave_room(&disk, IMAGE)?;

    fleet.admin.push(APP, "v2", &Image::seeded(1, &[IMAGE / 4; 6])).await?;
    fleet.at_site("upstream set fleet --merge --tags v2,stable").await?;
    fleet.wait_listed("", |site| has_error(site, "fleet/app:v2: the disk is full: the release needs")).await?;

    fleet.push(WEB, "stable", IMAGE / 2).await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    fleet.site.set_offline(true);
    Ok(fleet.site.client.pull_and_compare(APP, "v1", &running).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_loses_its_oldest_image_without_a_tag_or_a_hold() -> Result<()> {
    let Some((fleet, disk)) = start_with_disk(&[]).await? else { return Ok(()) };
    let mut images = Vec::new();
    for _ in 0..3 {
        images.push(fleet.push(APP, "stable", IMAGE).await?);
        fleet.site.wait_equal(&fleet.admin, APP).await?;
    }
    fleet.at_site(&format!("image hold {} --as tills --for 1d", pinned(&images[0]))).await?;
    leave_room(&disk, IMAGE / 2)?;

    let next = fleet.push(APP, "stable", IMAGE).await?;
    fleet.site.wait_equal(&fleet.admin, APP).await?;

    fleet.site.set_offline(true);
    assert!(!is_stored(&fleet.site, &images[1]).await?);
    for image in [&images[0], &images[2], &next] {
        pull_pinned(&fleet.site, image).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_at_its_quota_carries_out_the_deletions_that_make_room() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.push(APP, "v1", 3_000_000).await?;
    fleet.deliver("v2").await?;
    fleet.wait_current().await?;
    fleet.at_site("repo set fleet --quota 2MB").await?;

    fleet.push(APP, "v3", 100_000).await?;
    fleet.wait_listed("", |site| site["state"] == "failing").await?;
    assert_eq!(fleet.tags(APP).await?, ["v1", "v2"]);

    fleet.at_hub("tag rm fleet/app:v1 --yes").await?;
    fleet.site.wait_equal(&fleet.admin, APP).await
}
