//! A second S3 server, and the options that some servers require.

use super::restore::{LARGE, TAKE_OVER, restore};
use super::shared::{REGION, empty_caches, hurried, options, set_storage};
use crate::backup::Place;
use crate::operator_cli::run;
use crate::restore::Machine;
use portolan_test_kit::Result;
use portolan_test_kit::bucket::{BucketFault, Minio, Seaweed};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use serde_json::json;

const REPO: &str = "team/app";
const PURGE: [&str; 6] = ["image", "purge", "team/app:old", "--reason", "a test", "--yes"];

async fn check_end(cluster: &Cluster, blob: &Blob) -> Result<()> {
    let url = format!("http://{}/v2/{REPO}/blobs/{}", cluster.nodes()[0].registry, blob.digest);
    let response = http_client().get(url).header("range", "bytes=-1000").send().await?.error_for_status()?;
    assert!(response.bytes().await? == blob.bytes[blob.bytes.len() - 1_000..]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bucket_on_seaweedfs_serves_moves_purges_and_is_taken_over() -> Result<()> {
    let Some(server) = Seaweed::start_or_skip("a bucket on SeaweedFS").await? else { return Ok(()) };
    let (mut cluster, root) = (Cluster::start(hurried(options(1, &[]))).await?, tempfile::tempdir()?);
    let (old, kept) = (Image::seeded(1, &[LARGE]), Image::seeded(2, &[1_000, LARGE]));
    set_storage(&cluster, &server.arguments("first"), &["--wait"]).await?;
    cluster.registry(0).push(REPO, "old", &old).await?;
    cluster.registry(0).push(REPO, "v1", &kept).await?;
    assert_eq!(server.list("first/blobs/").await?.len(), 7, "five blobs and two checksum tables");
    empty_caches(&mut cluster).await?;
    check_end(&cluster, &kept.layers[1]).await?;

    set_storage(&cluster, &server.arguments(REGION), &["--wait"]).await?;
    assert_eq!(server.list("first/").await?, []);
    cluster.command(0, &PURGE).await?;
    assert_eq!(server.list(&format!("{REGION}/blobs/")).await?.len(), 4);

    let (place, mut machine) = (Place::folder(root.path()), Machine::new(root.path(), "new")?);
    place.back_up(&cluster, &["--same-disk", "--metadata-only"]).await?.success_output()?;
    cluster.kill(0).await?;
    let summary = run(restore(&machine, &place, &server.arguments(REGION), &TAKE_OVER)).await?.json()?;
    assert_eq!((&summary["missing"], &summary["bucket"]["reused_blobs"]), (&json!([]), &json!(3)));
    machine.start().await?;
    Ok(machine.registry().pull_and_compare(REPO, "v1", &kept).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_write_requests_the_encryption_that_a_policy_demands() -> Result<()> {
    let Some(minio) = Minio::start_or_skip("server-side encryption").await? else { return Ok(()) };
    let (mut cluster, image) = (Cluster::start(options(1, &[])).await?, Image::seeded(1, &[LARGE]));
    minio.proxy.set_fault(BucketFault::DenyUnencrypted);
    let bucket = minio.arguments(REGION);
    for (more, answer) in [(&[][..], "AccessDenied"), (&["--sse", "aws:kms", "--sse-kms-key", "other"], "put failed")] {
        let refusal = set_storage(&cluster, &bucket, more).await.err().ok_or("no refusal")?.to_string();
        assert!(refusal.contains(answer), "{refusal}");
    }
    set_storage(&cluster, &bucket, &["--sse", "aws:kms", "--sse-kms-key", Minio::KMS_KEY]).await?;
    // Omitted options keep their values.
    set_storage(&cluster, &bucket, &["--wait"]).await?;
    cluster.registry(0).push(REPO, "old", &image).await?;
    empty_caches(&mut cluster).await?;
    cluster.registry(0).pull_and_compare(REPO, "old", &image).await?;
    let (root, mut dropping) = (tempfile::tempdir()?, vec!["storage", "set", REGION, "--dry-run", "--sse", "AES256"]);
    dropping.extend(bucket.iter().map(String::as_str));
    let change = cluster.portolan(0, &dropping).await?;
    assert_eq!(change["warnings"], json!(["server-side encryption changes: aws:kms with images -> AES256"]));

    let (place, machine) = (Place::folder(root.path()), Machine::new(root.path(), "new")?);
    place.back_up(&cluster, &["--same-disk", "--metadata-only"]).await?.success_output()?;
    cluster.command(0, &PURGE).await?;
    cluster.kill(0).await?;
    let summary = run(restore(&machine, &place, &bucket, &TAKE_OVER)).await?.json_of_failure()?;
    assert_eq!(summary["missing"], json!([format!("{REPO}:old")]), "the purge has removed its objects");
    Ok(())
}
