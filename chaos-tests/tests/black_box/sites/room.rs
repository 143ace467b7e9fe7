//! A full site makes room for its next release.

use super::{APP, Fleet, is_stored, pinned, pull_pinned};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::site::Site;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::{Result, tool};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_loses_its_oldest_image_without_a_tag_or_a_hold() -> Result<()> {
    if !tool::root_or_skip("a site with a full disk") {
        return Ok(());
    }
    const RESERVE: usize = 64 << 20;
    const IMAGE: usize = 20 << 20;
    let disk = Tmpfs::mount(512).await?;
    let mut options = Options { folder: Some(disk.path().join("data")), ..Site::one_node() };
    options.environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", RESERVE.to_string()));
    let fleet = Fleet::of(Cluster::start(Site::one_node()).await?, options, &[]).await?;

    let mut images = Vec::new();
    for _ in 0..3 {
        images.push(fleet.push(APP, "stable", IMAGE).await?);
        fleet.site.wait_equal(&fleet.admin, APP).await?;
    }
    fleet.at_site(&format!("image hold {} --as tills --for 1d", pinned(&images[0]))).await?;
    std::fs::write(disk.path().join("ballast"), vec![1; disk.free()? - RESERVE - IMAGE / 2])?;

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
