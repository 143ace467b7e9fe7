//! A cache fetches once, streams, and outlives its upstream.

use super::origin::{DockerRegistry, OriginFault, WITHIN, assert_fails, run, status, until, with_upstream};
use futures::future::try_join_all;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, data_folder, process};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_cold_pulls_in_three_regions_fetch_each_blob_once() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let image = Image::seeded(1, &[4 << 20; 4]);
    origin.client.push("app", "v1", &image).await?;
    let cost = async |clients: &[Registry], repo| {
        let counts = || ["GET /blobs/", "/manifests/", "/app/"].map(|words| proxy.count(words));
        let before = counts();
        try_join_all(clients.iter().cycle().take(20).map(|client| client.pull_and_compare(repo, "v1", &image))).await?;
        Result::Ok([0, 1, 2].map(|kind| counts()[kind] - before[kind]))
    };
    let nodes = [0, 1, 2].map(|node| cluster.admin_registry(node, WITHIN));
    assert_eq!([cost(&nodes, "hub/app").await?, cost(&nodes, "hub/app").await?], [[5, 2, 7], [0; 3]]);
    run(&cluster, "image wait hub/app:v1 --regions eu-west,us-east,ap-south --timeout 60s").await?;
    origin.client.push("other", "v1", &image).await?;
    assert_eq!(cost(&nodes, "hub/other").await?[0], 0, "the repositories of a cache share blobs");
    assert_fails(nodes[0].push("hub/app", "v2", &image).await, "is a cache");
    for (page, text) in [("/ui/activity", "cache of http"), ("/ui/repos/hub/app", &proxy.address)] {
        assert!(nodes[0].get(page).await?.text().await?.contains(text), "{page}");
    }

    let peer = DockerRegistry::start(&format!("proxy: {{remoteurl: 'http://{}'}}", proxy.address)).await?;
    for state in ["cold", "warm"] {
        let counts = cost(std::slice::from_ref(&peer.client), "app").await;
        eprintln!("docker-registry, {state}: blob GETs, manifest requests, all requests: {counts:?}");
    }
    proxy.fail("/v2/", OriginFault::Status(500));
    eprintln!(
        "docker-registry, an unknown tag in an outage: {}",
        peer.client.get("/v2/app/manifests/v2").await?.status()
    );
    run(&cluster, "upstream rm hub --yes").await?;
    assert_eq!(status(&cluster, "hub/app/manifests/v1").await?, 404);
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_flow_while_they_arrive_and_a_broken_download_continues() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let image = Image::seeded(1, &[192 << 20]);
    let layer = &image.layers[0];
    origin.client.push("app", "v1", &image).await?;
    proxy.fail(layer.digest, OriginFault::Break);
    cluster.registry(0).manifest("hub/app", "v1").await?;
    let mut readers = Vec::new();
    let peaks = || cluster.nodes().iter().map(|node| process::peak_mib(node.pid)).collect::<Result<Vec<_>>>();
    let before = peaks()?;
    for node in cluster.nodes() {
        let mut response = http_client()
            .get(format!("http://{}/v2/hub/app/blobs/{}", node.registry, layer.digest))
            .send()
            .await?
            .error_for_status()?;
        readers.push((response.chunk().await?.ok_or("no bytes")?.len(), response));
    }
    proxy.heal();
    for (offset, response) in readers {
        assert!(response.bytes().await? == layer.bytes[offset..]);
    }
    assert_eq!(["GET", "range"].map(|word| proxy.count(&format!("{word} {}", layer.digest))), [2, 1]);
    let growth: Vec<f64> = peaks()?.iter().zip(before).map(|(after, before)| after - before).collect();
    eprintln!("growth of the nodes in MiB: {growth:.0?}");
    assert!(growth.iter().all(|mib| *mib < 96.0));
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_keeps_its_offset_when_the_fetcher_dies() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("", &[]).await? else { return Ok(()) };
    let image = Image::seeded(1, &[4 << 20]);
    origin.client.push("app", "v1", &image).await?;
    proxy.fail(image.layers[0].digest, OriginFault::Stall);
    cluster.registry(0).manifest("hub/app", "v1").await?;
    let fetcher = async || {
        let all = try_join_all((0..3).map(|node| cluster.metrics(node))).await?;
        Result::Ok(all.iter().position(|metrics| metrics.sum("portolan_upstream_bytes_total") > 1e6))
    };
    until("the first half", async || Ok(fetcher().await?.is_some())).await?;
    let fetcher = fetcher().await?.ok_or("no fetcher")?;
    let reader = (fetcher + 1) % 3;
    // Without a leader, no node begins a download.
    run(&cluster, &format!("cluster transfer-leader {}", cluster.nodes()[reader].name)).await?;
    let mut response =
        cluster.admin_registry(reader, WITHIN).get(&format!("/v2/hub/app/blobs/{}", image.layers[0].digest)).await?;
    let offset = response.chunk().await?.ok_or("no bytes")?.len();
    cluster.kill(fetcher).await?;
    proxy.heal();
    assert!(response.bytes().await? == image.layers[0].bytes[offset..]);
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_has_worked_keeps_working_and_an_unknown_tag_is_never_404_in_an_outage() -> Result<()> {
    let Some((mut cluster, origin, proxy)) = with_upstream("--check 1ms", &[]).await? else { return Ok(()) };
    let ([old, new], client) = ([1, 2].map(|seed| Image::seeded(seed, &[100_000])), cluster.registry(1));
    origin.client.push("app", "v1", &old).await?;
    client.pull_and_compare("hub/app", "v1", &old).await?;
    run(&cluster, "image wait hub/app:v1 --regions eu-west --timeout 60s").await?;
    let limit = OriginFault::Header(429, "retry-after", "600".to_owned());
    for (fault, unknown) in [
        (OriginFault::Status(500), 503),
        (OriginFault::Status(401), 503),
        (limit, 429),
        (OriginFault::Hang, 503),
        (OriginFault::Status(404), 404),
    ] {
        let before = proxy.count("/manifests/");
        proxy.fail("/v2/", fault);
        try_join_all((0..20).map(|_| client.pull_and_compare("hub/app", "v1", &old))).await?;
        assert!(client.manifest("hub/app", "v1").await?.warning.is_some(), "{unknown}");
        assert_eq!(status(&cluster, "hub/app/manifests/v2").await?, unknown);
        assert!(unknown != 429 || proxy.count("/manifests/") == before + 1);
        assert_eq!(run(&cluster, "upstream ls").await.is_ok(), unknown == 404);
        proxy.heal();
        run(&cluster, &format!("upstream set hub --url http://{} --check 1ms", proxy.address)).await?;
    }

    proxy.fail(new.layers[0].digest, OriginFault::WrongByte);
    origin.client.push("app", "v1", &new).await?;
    client.manifest("hub/app", &new.manifest.digest.to_string()).await?;
    for (at, node) in cluster.nodes().iter().enumerate() {
        let pulled = async {
            Result::Ok(
                cluster
                    .registry(at)
                    .get(&format!("/v2/hub/app/blobs/{}", new.layers[0].digest))
                    .await?
                    .error_for_status()?
                    .bytes()
                    .await?,
            )
        };
        assert!(pulled.await.is_err() && data_folder::files_of(&node.data, &new.layers[0].digest)?.is_empty());
        client.pull_and_compare("hub/app", "v1", &old).await?;
    }
    proxy.heal();
    until("the new image", async || Ok(client.pull_and_compare("hub/app", "v1", &new).await.map(|()| true)?)).await?;

    run(&cluster, "repo set hub --quota 1kB").await?;
    until("a full quota", async || {
        origin.client.push("more", "v1", &Image::seeded(proxy.count("") as u64, &[10])).await?;
        let digest = origin.client.manifest("more", "v1").await?.digest;
        Ok(status(&cluster, &format!("hub/more/manifests/{digest}")).await? == 403)
    })
    .await?;
    client.pull_and_compare("hub/app", "v1", &new).await?;
    cluster.kill_all().await
}
