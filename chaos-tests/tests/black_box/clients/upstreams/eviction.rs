//! A cache frees what nobody pulls, but never the last copy of an image.

use super::origin::{DockerRegistry, OriginFault, OriginProxy, run, until};
use crate::runbook::operator::set_clock;
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, data_folder, tool};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_images_and_those_above_the_quota_go_and_a_gone_tag_stays() -> Result<()> {
    if !clock::settable_or_skip("eviction") || !tool::installed_or_skip("docker-registry", "eviction") {
        return Ok(());
    }

    let clocks = tempfile::tempdir()?;
    let mut environment = clock::environment(clocks.path());
    environment.extend(
        ["PORTOLAN_DELETES_GC_INTERVAL_MS", "PORTOLAN_REPLICATION_RECLAIM_MS"].map(|name| (name, "500".to_owned())),
    );
    let mut cluster = Cluster::start(Options { regions: vec!["eu"], environment, ..Options::default() }).await?;
    let origin = DockerRegistry::start("").await?;
    let (proxy, client) = (OriginProxy::start(&origin.address).await?, cluster.registry(0));
    for cache in ["hub --keep 20s", "small"] {
        run(&cluster, &format!("upstream set {cache} --url http://{} --check 1ms", proxy.address)).await?;
    }
    let images = [1, 2, 3, 4].map(|seed| Image::seeded(seed, &[100_000]));
    for ((cache, repo), image) in
        [("hub", "unused"), ("hub", "gone"), ("small", "a"), ("small", "b")].into_iter().zip(&images)
    {
        origin.client.push(repo, "v1", image).await?;
        client.pull_and_compare(&format!("{cache}/{repo}"), "v1", image).await?;
    }
    proxy.fail("/gone/", OriginFault::Status(404));
    until("the mark", async || {
        Ok(client.manifest("hub/gone", "v1").await?.warning.is_some_and(|text| text.contains("no longer")))
    })
    .await?;
    run(&cluster, "repo set small --quota 210kB").await?;

    // The second leap ends the grace period of the blobs.
    for days in [5, 10] {
        cluster.terminate(0).await?;
        set_clock(&cluster, 0, &format!("+{}.000", days * 86_400))?;
        cluster.restart(0)?;
        until("the eviction", async || {
            let catalog: serde_json::Value = client.get("/v2/_catalog").await?.json().await?;
            // Each leap looks like a long stop, after which nothing is deleted by age.
            run(&cluster, "gc run --end-wait --wait").await?;
            if catalog["repositories"] == serde_json::json!(["hub/gone", "small/b"]) {
                Ok(true)
            } else {
                Err(catalog.to_string().into())
            }
        })
        .await?;
    }
    for (image, files) in images.iter().zip([0, 1, 0, 1]) {
        until("the files", async || {
            Ok(data_folder::files_of(&cluster.nodes()[0].data, &image.layers[0].digest)?.len() == files)
        })
        .await?;
    }
    client.pull_and_compare("hub/unused", "v1", &images[0]).await?;
    cluster.kill_all().await
}
