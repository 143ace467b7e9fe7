//! Reads stay in their region: leases, regional blob checks, pulled copies, few connections, and one name.

use super::WITHIN;
use crate::plain_balancer::LoadBalancer;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use std::time::Duration;

const TAG_READS: &str = "portolan_tag_reads_total";

async fn until(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    wait::until(what, WITHIN, async || {
        holds().await.map_err(|error| error.to_string())?.then_some(()).ok_or_else(String::new)
    })
    .await
}

async fn head(cluster: &Cluster, at: usize, repo: &str, blob: &Blob) -> Result<u16> {
    let url = format!("http://{}/v2/{repo}/blobs/{}", cluster.nodes()[at].registry, blob.digest);
    Ok(http_client().head(url).send().await?.status().as_u16())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_off_region_answers_under_its_lease_and_a_move_outwaits_it() -> Result<()> {
    if !tool::root_or_skip("leases in a partition") {
        return Ok(());
    }
    let geo = Geo::start(geo::THREE, Plan { nodes_per_region: 2, ..Plan::default() }).await?;
    let (cluster, regions) = (&geo.cluster, geo.regions().await?);
    let (near, far) = (geo.nodes_of(&regions[0])[0], geo.nodes_of(&regions[2]));
    cluster.command(near, &["repo", "set", "team", "--tag-reads", "local", "--blob-checks", "regional"]).await?;
    let ([old, new], reader) = ([1, 2].map(|seed| Image::seeded(seed, &[100])), cluster.registry(far[1]));
    for (repo, image) in [("plain", &old), ("team/app", &new), ("team/app", &old)] {
        cluster.registry(near).push(repo, "v1", image).await?;
        assert_eq!(reader.manifest(repo, "v1").await?.bytes, image.manifest.bytes);
    }
    let [pushed, missing] = [1, 2].map(|byte| Blob::new(vec![byte]));
    cluster.registry(far[0]).push_blob("team/app", &pushed).await?;
    assert_eq!(head(cluster, far[1], "team/app", &pushed).await?, 200);
    assert!(geo.metrics(far[0]).await?.sum_with("portolan_peer_calls_total", "pass_commit") > 0.0);

    geo.wan.cut(&regions[2])?;
    assert_eq!(reader.manifest("team/app", "v1").await?.warning, None);
    until("a check within the region", async || Ok(head(cluster, far[1], "team/app", &missing).await? == 404)).await?;
    assert!(reader.manifest("plain", "v1").await?.warning.is_some(), "only local tags are leased");
    cluster.registry(near).push("team/app", "v1", &new).await?;
    assert!(reader.manifest("team/app", "v1").await?.warning.is_some());
    assert_eq!(head(cluster, far[1], "team/app", &missing).await?, 503);
    for port in [&reader, &cluster.ops(far[1])] {
        assert_eq!([port.get("/readyz").await?.status(), port.get("/readyz/fresh").await?.status()], [200, 503]);
    }
    // Each of these reads would wait for a second.
    let reads = async {
        for _ in 0..100 {
            reader.manifest("plain", "v1").await?;
        }
        Result::Ok(())
    };
    tokio::time::timeout(WITHIN / 2, reads).await??;
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_haproxy_of_the_manual_leaves_its_region_only_while_that_hangs_or_is_cut_off() -> Result<()> {
    if !tool::root_or_skip("one name") || !tool::installed_or_skip("haproxy", "one name") {
        return Ok(());
    }
    let (geo, folder) =
        (Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?, tempfile::tempdir()?);
    let balancer = LoadBalancer::start(geo.cluster.nodes(), folder.path()).await?;
    let client = Registry::new(&balancer.address, Duration::from_secs(3));
    let replace_and_pull = async |seed| {
        let image = Image::seeded(seed, &[100]);
        until("a push", async || Ok(geo.cluster.registry(1).push("app", "v1", &image).await.map(|()| true)?)).await?;
        until("the new image", async || Ok(client.pull_and_compare("app", "v1", &image).await.map(|()| true)?)).await
    };
    let stays_in_region = async || {
        let before = geo.metrics(0).await?.sum(TAG_READS);
        for _ in 0..30 {
            client.manifest("app", "v1").await?;
        }
        Ok(geo.metrics(0).await?.sum(TAG_READS) - before >= 30.0)
    };
    replace_and_pull(1).await?;
    until("30 of 30 pulls in the region", stays_in_region).await?;
    geo.cluster.pause(0)?;
    replace_and_pull(2).await?;
    geo.cluster.resume(0)?;
    until("the return to the region", stays_in_region).await?;
    geo.wan.cut(&geo.node(0).region)?;
    replace_and_pull(3).await?;
    geo.wan.cut(&geo.node(1).region)?;
    until("no fresh node", async || Ok(client.get("/readyz/fresh").await?.status() == 503)).await?;
    until("pulls without a majority", stays_in_region).await?;
    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nine_nodes_keep_few_connections_and_know_the_nodes_that_they_do_not_ping() -> Result<()> {
    // If pings pause for the short idle time, new connections replace those that the leader's streams keep open.
    const LEADER_STREAMS: f64 = 2.0 * 8.0;
    for (remote_peers, planned) in [("8", 150.0), ("0", 72.0)] {
        let mut options = Options { nodes_per_region: 3, ..Options::patient() };
        options.environment.extend([
            ("PORTOLAN_PEER_IDLE_TIMEOUT_MS", "3s".to_owned()),
            ("PORTOLAN_CLUSTER_REMOTE_PEERS", remote_peers.to_owned()),
        ]);
        let mut cluster = Cluster::start(options).await?;
        until("idle connections", async || {
            let all = futures::future::try_join_all((0..9).map(|at| cluster.metrics(at))).await?;
            let open: f64 = all.iter().map(|metrics| metrics.sum("portolan_peer_connections")).sum();
            if (planned - 12.0..=planned + LEADER_STREAMS).contains(&open) {
                Ok(true)
            } else {
                Err(open.to_string().into())
            }
        })
        .await?;
        cluster.kill(8).await?;
        until("exactly one silent node", async || {
            let status: serde_json::Value = cluster.registry(1).get("/api/v1/cluster").await?.json().await?;
            Ok((0..9).all(|at| status["nodes"][at]["answers"] == (at < 8)))
        })
        .await?;
        cluster.kill_all().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pulled_surplus_copy_stays_until_residency_forbids_it() -> Result<()> {
    let mut options = Options::patient();
    options.environment.extend(
        ["PORTOLAN_REPLICATION_SURPLUS_KEEP_MS", "PORTOLAN_REPLICATION_RECLAIM_MS"]
            .map(|key| (key, "200ms".to_owned())),
    );
    let mut cluster = Cluster::start(options).await?;
    let (pulled, home) = (Blob::new(vec![0; 1 << 20]), [cluster.nodes()[0].region.clone()]);
    let data = cluster.nodes()[2].data.clone();
    let has = |blob: &Blob| Result::Ok(!portolan_test_kit::data_folder::files_of(&data, &blob.digest)?.is_empty());
    cluster.set_repos(0, "", &json!({"regions": {"only": home}})).await?;
    cluster.registry(0).push_blob("app", &pulled).await?;
    cluster.registry(2).blob("app", &pulled.digest.to_string()).await?;
    for byte in 1..3 {
        // A later surplus copy, which nobody pulls.
        let other = Blob::new(vec![byte]);
        cluster.set_repos(0, "other", &json!({"regions": "all"})).await?;
        cluster.registry(2).push_blob("other", &other).await?;
        cluster.set_repos(0, "other", &json!({})).await?;
        until("the end of the other copy", async || Ok(!has(&other)? && data.join("pulled.json").exists())).await?;
        assert!(has(&pulled)?);
        cluster.kill(2).await?;
        cluster.restart(2)?;
        cluster.wait_writable(2).await?;
    }
    cluster.set_repos(0, "", &json!({"regions": {"never_outside": home}})).await?;
    until("the end of the forbidden copy", async || Ok(!has(&pulled)?)).await
}
