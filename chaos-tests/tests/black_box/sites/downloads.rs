//! Slow links, and links that break.

use super::{APP, Fleet, WEB, wait_status};
use portolan_test_kit::Result;
use portolan_test_kit::site::{eventually, served_tags};
use portolan_test_kit::wan::proxy::Faults;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

const MB: usize = 1_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forty_moves_of_a_tag_while_offline_cost_one_image() -> Result<()> {
    let fleet = Fleet::start(&[]).await?;
    fleet.deliver("stable").await?;
    fleet.site.set_offline(true);
    let (before, mut last) = (fleet.fetched().await?, 0);
    for _ in 0..40 {
        last = fleet.push(APP, "stable", 10_000).await?.blobs().map(|blob| blob.bytes.len()).sum();
    }
    fleet.site.set_offline(false);
    fleet.site.wait_equal(&fleet.admin, APP).await?;
    assert_eq!(fleet.fetched().await? - before, last as f64);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orders_and_other_releases_overtake_a_slow_release_which_moves_as_a_whole() -> Result<()> {
    let fleet = Fleet::start(&["--rate", "20kB"]).await?;
    let (old, bad, leaked) =
        (fleet.deliver("stable").await?, fleet.deliver("bad").await?, fleet.deliver("leak").await?);
    fleet.push("builds/x", "small", 100).await?;
    fleet.push("builds/x", "large", 20 * MB).await?;
    fleet.at_hub("image promote builds/x:small fleet/app:stable builds/x:large fleet/web:stable").await?;
    fleet.site.wait_report(|report| report["pending_bytes"].as_u64() > Some(10 * MB as u64)).await?;
    fleet.at_hub("image quarantine fleet/app:bad --reason bad --yes").await?;
    fleet.at_hub("image purge fleet/app:leak --reason leak --yes").await?;
    wait_status(&fleet.site, &bad, 403).await?;
    wait_status(&fleet.site, &leaked, 404).await?;
    fleet.deliver("hotfix").await?;
    assert_eq!(served_tags(&fleet.site.client, APP).await?["stable"], old.manifest.digest.to_string());
    assert_eq!(fleet.site.client.get("/v2/fleet/web/manifests/stable").await?.status(), 503, "a pull moves no tag");
    assert!(fleet.at_hub("site ls --image fleet/app:stable").await.is_err());

    fleet.at_site("upstream set fleet --merge --rate 1GB").await?;
    fleet.site.wait_equal(&fleet.admin, WEB).await?;
    let feed: Value = fleet.site.client.get("/api/v1/events?on=image.pushed&tags=stable").await?.json().await?;
    assert!(feed["events"][2]["time"].is_string() && feed["events"][1]["time"] == feed["events"][2]["time"], "{feed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_ends_a_download_and_removes_its_bytes() -> Result<()> {
    let fleet = Fleet::start(&["--rate", "100kB"]).await?;
    fleet.push(APP, "leak", 30 * MB).await?;
    fleet.wait_fetched(100_000.0).await?;
    let parts = || std::fs::read_dir(fleet.site.cluster.nodes()[0].data.join("fetches")).map(Iterator::count);
    assert!(parts()? > 0);
    fleet.at_hub("image purge fleet/app:leak --reason leak --yes").await?;
    eventually("the removal", async || Ok((parts()? == 0).then_some(()).ok_or("the file exists")?)).await?;
    assert!(fleet.fetched().await? < 15e6);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_site_finishes_a_purge_after_a_crash() -> Result<()> {
    let mut fleet = Fleet::start(&[]).await?;
    fleet.deliver("leak").await?;
    fleet.site.set_offline(true);
    fleet.at_hub("image purge fleet/app:leak --reason leak --yes").await?;
    fleet.site.set_offline(false);
    // Without a pause, because the purge ends a quarter of a second after it has freed the blobs.
    let freed = async {
        while gc_status(&fleet).await?["freed_blobs"] == 0 {}
        Result::Ok(())
    };
    timeout(Duration::from_secs(120), freed).await??;
    fleet.site.crash().await?;
    eventually("the end of the purge", async || {
        let status = gc_status(&fleet).await?;
        if status["unfinished_purges"] == json!([]) { Ok(()) } else { Err(status.to_string().into()) }
    })
    .await
}

async fn gc_status(fleet: &Fleet) -> Result<Value> {
    Ok(fleet.site.client.get("/api/v1/gc").await?.error_for_status()?.json().await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_download_resumes_at_a_site_and_in_a_cache_also_after_a_crash() -> Result<()> {
    for is_site in [true, false] {
        let mut fleet = Fleet::start(&[]).await?;
        fleet.site.link.set(Faults { rate: 8_000_000, ..Faults::default() });
        if !is_site {
            let plain = format!("upstream set fleet --replace --url http://{}/fleet", fleet.site.link.address());
            fleet.at_site(&plain).await?;
        }
        let image = fleet.push(APP, "v1", 8 * MB).await?;
        if !is_site {
            fleet.site.client.manifest(APP, "v1").await?;
        }
        fleet.wait_fetched(5e6).await?;
        fleet.site.set_offline(true);
        fleet.site.wait_report(|report| report["error"].is_string()).await?;
        let before = fleet.fetched().await?;
        fleet.site.crash().await?;
        fleet.site.link.set(Faults::default());
        eventually("the image", async || Ok(fleet.site.client.pull_and_compare(APP, "v1", &image).await?)).await?;
        let ratio = (before + fleet.fetched().await?) / image.layers[0].bytes.len() as f64;
        eprintln!("broken after {before} bytes; bytes per byte of the layer: {ratio:.3}");
        assert!(ratio <= 1.2, "{ratio}");
    }
    Ok(())
}
