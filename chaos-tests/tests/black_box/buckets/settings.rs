//! The options of `portolan storage set`: wrong ones, credentials, redirects, and Azure.

use super::shared::{
    REGION, WITHIN, check_objects, empty_caches, hurried, options, set_storage, start, status, wait_in_bucket,
    wait_status,
};
use portolan_test_kit::bucket::{Azurite, BucketFault, Minio};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_builder;
use portolan_test_kit::{Result, wait};
use reqwest::redirect::Policy;
use reqwest::{Method, StatusCode};
use tempfile::NamedTempFile;

const REPO: &str = "team/app";

/// Checks that the command fails with this text, and that the region keeps its disks.
async fn check_refused(cluster: &Cluster, bucket: &[String], expected: &str) -> Result<()> {
    let error = set_storage(cluster, bucket, &[]).await.err().ok_or_else(|| format!("accepted: {bucket:?}"))?;
    // The first line is the command.
    let message = error.to_string().lines().skip(1).collect::<String>();
    eprintln!("{message}");
    assert!(message.contains(expected), "no {expected:?} in: {message}");
    assert_eq!(status(cluster).await?["kind"], "disks");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_key_bucket_permission_or_prefix_is_refused_and_changes_nothing() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("wrong settings of a bucket").await? else { return Ok(()) };
    let cluster = Cluster::start(options(1, &[])).await?;
    let image = Image::seeded(1, &[10_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    minio.put("used/report.txt", b"not a blob").await?;
    let (before, right) = (minio.list("").await?, minio.arguments(REGION));
    let with = |old: &str, new: &str| -> Vec<String> { right.iter().map(|word| word.replace(old, new)).collect() };

    let file = NamedTempFile::new()?;
    for (key, code) in [(Minio::ACCESS_KEY, "SignatureDoesNotMatch"), ("stranger", "InvalidAccessKeyId")] {
        std::fs::write(&file, format!("AWS_ACCESS_KEY_ID={key}\nAWS_SECRET_ACCESS_KEY=wrong-secret\n"))?;
        check_refused(&cluster, &with(&minio.credentials_file(), &file.path().to_string_lossy()), code).await?;
    }
    check_refused(&cluster, &with(&Minio::url(REGION), "s3://missing/prefix"), "NoSuchBucket").await?;
    check_refused(&cluster, &minio.arguments("used"), "empty").await?;
    minio.proxy.set_fault(BucketFault::DenyWrites);
    check_refused(&cluster, &right, "AccessDenied").await?;
    minio.proxy.set_fault(BucketFault::None);
    set_storage(&cluster, &right, &["--dry-run"]).await?;
    assert_eq!(minio.list("").await?, before);

    // The probes that this attempt cannot delete do not block the next one.
    minio.proxy.set_fault(BucketFault::DenyDeletes);
    check_refused(&cluster, &right, "AccessDenied").await?;
    minio.proxy.set_fault(BucketFault::None);
    set_storage(&cluster, &right, &["--wait"]).await?;
    check_objects(&minio, &image).await?;

    let marker = format!("{REGION}/portolan-bucket.json");
    // The owner renews its claim now and then.
    let owner = async || -> Result<serde_json::Value> {
        let mut fields: serde_json::Value = serde_json::from_slice(&minio.get(&marker).await?)?;
        fields["claim"].take();
        Ok(fields)
    };
    let (own, other) = (owner().await?, Cluster::start(options(1, &[])).await?);
    check_refused(&other, &right, "cluster").await?;
    assert_eq!(owner().await?, own);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_credentials_reach_all_nodes_without_a_restart() -> Result<()> {
    let Some(mut minio) = Minio::start_or_skip("new credentials of a bucket").await? else { return Ok(()) };
    let cluster = start(&minio, hurried(options(2, &[]))).await?;
    let images = [1, 2, 3].map(|seed| Image::seeded(seed, &[10_000]));
    minio.replace_secret().await?;
    cluster.registry(0).push_blob(REPO, &images[2].layers[0]).await?;
    wait_status(&cluster, "the refusal of the old secret", |status| {
        status["state"] == "down" && status["error"].to_string().contains("SignatureDoesNotMatch")
    })
    .await?;

    let mut texts = set_storage(&cluster, &minio.arguments(REGION), &[]).await?;
    wait_status(&cluster, "all nodes to use the new secret", |status| status["error"].is_null()).await?;
    wait_in_bucket(&cluster).await?;
    for (node, image) in images[..2].iter().enumerate() {
        cluster.registry(node).push(REPO, "v1", image).await?;
        check_objects(&minio, image).await?;
        texts += &cluster.logs(node)?;
    }
    texts += &cluster.command(0, &["storage", "status", "--json"]).await?;
    assert!(!texts.contains(minio.secret()), "an output or a log has the secret");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_credentials_come_from_the_environment_of_the_node() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("machine credentials").await? else { return Ok(()) };
    let (mut options, endpoint) = (options(1, &[]), minio.proxy.endpoint());
    options.environment.extend([
        ("AWS_ACCESS_KEY_ID", Minio::ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", minio.secret().to_owned()),
        ("AWS_ENDPOINT_URL", endpoint.clone()),
        ("AWS_METADATA_ENDPOINT", endpoint.clone()),
    ]);
    let mut cluster = Cluster::start(options).await?;
    let arguments = ["--bucket", &Minio::url(REGION), "--endpoint", &endpoint, "--machine-credentials"];
    set_storage(&cluster, &[], &arguments).await?;
    let image = Image::seeded(1, &[10_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    check_objects(&minio, &image).await?;
    empty_caches(&mut cluster).await?;
    Ok(cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_large_blobs_of_a_reachable_bucket_are_redirected() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("redirects to a bucket").await? else { return Ok(()) };
    let cluster = start(&minio, hurried(options(1, &[]))).await?;
    let (image, http) = (Image::seeded(1, &[1_200_000]), http_builder().redirect(Policy::none()).build()?);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    let send = async |method: Method, blob: &Blob, query: &str| {
        let url = format!("http://{}/v2/{REPO}/blobs/{}{query}", cluster.nodes()[0].registry, blob.digest);
        http.request(method, url).timeout(WITHIN).send().await.map(|response| response.status())
    };
    let layer = &image.layers[0];
    assert_eq!(send(Method::GET, layer, "").await?, StatusCode::OK);

    set_storage(&cluster, &minio.arguments(REGION), &["--redirect", "on"]).await?;
    assert_eq!(send(Method::GET, layer, "").await?, StatusCode::TEMPORARY_REDIRECT);
    assert_eq!(send(Method::GET, layer, "?redirect=false").await?, StatusCode::OK);
    assert_eq!(send(Method::HEAD, layer, "").await?, StatusCode::OK);
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;
    assert_eq!(minio.proxy.counts().signed_reads, 1, "the layer, but not the configuration");
    assert!(!cluster.logs(0)?.contains("X-Amz-Signature"), "the log has a signed URL");

    minio.proxy.set_fault(BucketFault::Close);
    cluster.registry(0).push_blob(REPO, &Blob::new(b"shows the outage".to_vec())).await?;
    wait_status(&cluster, "the outage", |status| status["state"] == "down").await?;
    assert_eq!(send(Method::GET, layer, "").await?, StatusCode::OK);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_azure_container_stores_serves_and_deletes_blobs() -> Result<()> {
    let Some(azurite) = Azurite::start_or_skip("a container of Azure").await? else { return Ok(()) };
    let mut cluster = Cluster::start(hurried(options(1, &[]))).await?;
    set_storage(&cluster, &azurite.arguments(REGION), &["--wait"]).await?;
    let (image, blobs) = (Image::seeded(1, &[10_000, 17 << 20]), format!("{REGION}/blobs/"));
    cluster.registry(0).push(REPO, "v1", &image).await?;
    assert_eq!(azurite.list(&blobs).await?.len(), 4, "three blobs and a checksum table");
    empty_caches(&mut cluster).await?;
    cluster.registry(0).pull_and_compare(REPO, "v1", &image).await?;

    set_storage(&cluster, &azurite.arguments(REGION), &["--redirect", "on"]).await?;
    let response = cluster.registry(0).get(&format!("/v2/{REPO}/blobs/{}", image.layers[1].digest)).await?;
    assert!(response.url().path().contains(&blobs), "no redirect");
    assert!(response.error_for_status()?.bytes().await? == image.layers[1].bytes);

    cluster.command(0, &["image", "purge", &format!("{REPO}:v1"), "--reason", "a test", "--yes"]).await?;
    wait::until("the objects to be deleted", WITHIN, async || {
        let objects = azurite.list(&blobs).await.map_err(|error| error.to_string())?;
        if objects.is_empty() { Ok(()) } else { Err(format!("{objects:?}")) }
    })
    .await
}
