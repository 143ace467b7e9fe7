//! The only copy of an upload is lost before the push of its manifest.

use portolan_test_kit::cluster::{Cluster, Options, fast_changes};
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use reqwest::Method;
use serde_json::json;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(120);
const REPO: &str = "team/app";
const HOLDER: usize = 2;

/// The statuses of `HEAD`, `GET` and a mount at node 0.
async fn statuses(cluster: &Cluster, blob: &Blob) -> Result<[u16; 3]> {
    let status = async |method, path: &str| {
        let url = format!("http://{}/v2/{path}", cluster.nodes()[0].registry);
        Result::Ok(http_client().request(method, url).timeout(WITHIN).send().await?.status().as_u16())
    };
    let path = format!("{REPO}/blobs/{}", blob.digest);
    let mount = format!("team/other/blobs/uploads/?mount={}&from={REPO}", blob.digest);
    Ok([status(Method::HEAD, &path).await?, status(Method::GET, &path).await?, status(Method::POST, &mount).await?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_uploads_a_blob_again_whose_only_holder_is_gone() -> Result<()> {
    let mut options = Options::patient();
    options.environment.extend(fast_changes());
    options.environment.push(("PORTOLAN_READS_HOLDER_WAIT_MS", "500".to_owned()));
    let mut cluster = Cluster::start(options).await?;
    // No other node gets a copy, however fast the replication is.
    cluster.set_repos(HOLDER, "team", &json!({"regions": {"only": [cluster.nodes()[HOLDER].region]}})).await?;
    let (pushed, unfinished) = (Image::seeded(1, &[1_000]), Image::seeded(2, &[1_000]));
    let (listed, uploaded) = (&pushed.layers[0], &unfinished.layers[0]);
    cluster.registry(HOLDER).push(REPO, "v1", &pushed).await?;
    cluster.registry(HOLDER).push_blob(REPO, uploaded).await?;
    // Node 0 finds the blob, uploads nothing, and keeps the record in memory.
    cluster.registry(0).push_blob(REPO, uploaded).await?;

    cluster.kill(HOLDER).await?;
    cluster.lose_disk(HOLDER)?;
    cluster.wait_down(0, HOLDER, WITHIN).await?;
    cluster.set_repos(0, "team", &json!({"regions": "all"})).await?;
    assert_eq!(statuses(&cluster, uploaded).await?, [404, 503, 202]);
    assert_eq!(statuses(&cluster, listed).await?, [200, 503, 202], "the pull of an image gets no 404");

    cluster.registry(0).push(REPO, "v2", &unfinished).await?;
    cluster.registry(1).pull_and_compare(REPO, "v2", &unfinished).await?;
    assert_eq!(statuses(&cluster, uploaded).await?, [200, 200, 201]);

    // Once the node is written off, a mount must not replace the upload either.
    let remove = ["cluster", "remove", &cluster.nodes()[HOLDER].name, "--lost", "--yes"];
    cluster.command(0, &remove).await?;
    wait::until("the copies to be written off", WITHIN, async || match statuses(&cluster, listed).await {
        Ok([404, 404, 202]) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    cluster.registry(0).push(REPO, "v1", &pushed).await?;
    Ok(cluster.registry(1).pull_and_compare(REPO, "v1", &pushed).await?)
}
