//! Creates the cluster with the version in `PORTOLAN_BIN`, and records it.

use super::scene::{
    BACKLOG, BUCKET_ADDRESS, BUCKET_NODE, MASTER_KEY, ORIGIN_ADDRESS, Origin, RECEIVER_ADDRESS, RECEIVER_LOGIN,
    Servers, run_commands,
};
use crate::released::archive;
use crate::released::fixture::WITHIN;
use crate::released::recording::{RecordedCommand, RecordedResponse, paths_of};
use crate::s3::BucketServer;
use crate::scanning::fixtures::{self as scans, debian, push, run, wait_for};
use portolan_chaos_tests::release_content::attach;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::cluster::{Cluster, KEY_FILE, MasterKeyFile, Options, fast_changes};
use portolan_test_kit::data_folder::{blob_files, is_kept};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool};
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use std::path::Path;
use tempfile::NamedTempFile;

const SETTINGS: [&str; 9] = [
    "signers",
    "gates",
    "quarantine",
    "signatures?image=prod/app:v1",
    "scan/exceptions",
    "scan/report?image=staging/app:vulnerable",
    "scan/report?image=staging/app:patched",
    "scan/find?cve=CVE-2099-0001",
    "stats?prefix=counted&by=tag",
];
const ACTIVITY: [&str; 2] = ["events?prefix=builds&on=image.pushed", "stats?prefix=counted&by=region"];
/// Fields of these reports that depend on the node, or change with later pulls and pushes.
const CHANGING: [&str; 4] = ["registry", "next", "pulled", "out_of_scope"];

/// The recorded behavior of the cluster.
#[derive(Serialize, Deserialize)]
pub(super) struct CapabilitiesFixture {
    /// Responses for manifests and blobs.
    pub(super) content: Vec<RecordedResponse>,
    /// Reports that also hold after a restore.
    pub(super) settings: Vec<RecordedResponse>,
    /// Reports about the work of this cluster.
    pub(super) activity: Vec<RecordedResponse>,
    pub(super) calls: Vec<RecordedCommand>,
}

pub(crate) async fn record(recorded: &Path) -> Result<()> {
    let (root, scan_folder) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let key = root.path().join(MASTER_KEY);
    std::fs::copy(MasterKeyFile::create()?.path(), &key)?;
    let mut options = Options { folder: Some(root.path().join("data")), ..Options::patient() };
    options.environment.extend(fast_changes());
    options.environment.push((KEY_FILE, key.display().to_string()));
    options.environment.push(("PORTOLAN_SCAN_WORK_DIR", scan_folder.path().join("{name}").display().to_string()));
    let (servers, origin) = (Servers::start(root.path()).await?, Origin::start().await?);
    let mut cluster = scans::start(options, &tool::find("trivy").ok_or("Trivy is not installed")?).await?;

    // These blobs are converted, and the later ones are encrypted from the start.
    let mut paths = release(&cluster).await?;
    store_in_bucket(&cluster, &servers.bucket).await?;
    cluster.set_encryption("all").await?;
    paths.extend(cache(&cluster, &origin).await?);
    count_pulls(&cluster).await?;
    servers.receiver.respond(|_| StatusCode::OK);
    add_webhook(&cluster).await?;
    let calls = run_commands(&cluster, root.path()).await?;
    leave_backlog(&cluster, &servers).await?;

    let content = ask(&cluster, paths).await?;
    let settings = ask(&cluster, SETTINGS.map(|report| format!("/api/v1/{report}"))).await?;
    let activity = ask(&cluster, ACTIVITY.map(|report| format!("/api/v1/{report}"))).await?;
    cluster.wait_settled(cluster.running(), WITHIN).await?;
    wait_for(&cluster, "storage", |report| report["regions"].to_string().matches("\"moving_bytes\":0").count() == 3)
        .await?;
    cluster.kill(2).await?;
    cluster.stop().await?;
    // Without its cache, the node has to read the bucket.
    for file in blob_files(&cluster.nodes()[BUCKET_NODE].data)? {
        std::fs::remove_file(file.path)?;
    }
    let fixture = CapabilitiesFixture { content, settings, activity, calls };
    std::fs::write(recorded.join("capabilities.json"), serde_json::to_string_pretty(&fixture)? + "\n")?;
    // `portolan dev` creates configurations and certificates again.
    let is_recreated = |path: &Path| path.starts_with("data") && path.components().count() <= 3 && is_kept(path);
    archive::pack(root.path(), &recorded.join("capabilities.tar.gz"), is_recreated)
}

async fn ask(cluster: &Cluster, paths: impl IntoIterator<Item = String>) -> Result<Vec<RecordedResponse>> {
    let mut answers = Vec::new();
    for path in paths {
        answers.push(RecordedResponse::ask(&cluster.registry(0), &path).await?.without(&CHANGING));
    }
    Ok(answers)
}

fn file_with(text: &str) -> Result<NamedTempFile> {
    let file = NamedTempFile::new()?;
    std::fs::write(&file, text)?;
    Ok(file)
}

/// Signs and scans images, promotes one through a gate, and quarantines another one.
async fn release(cluster: &Cluster) -> Result<Vec<String>> {
    let (key, mut paths) = (CosignKey::generate(), Vec::new());
    for tag in ["patched", "vulnerable", "unsigned", "quarantined"] {
        let image = debian(tag != "vulnerable", "amd64", &[format!("build-{tag}")])?;
        let (name, digest) = (format!("staging/app:{tag}"), &image.manifest.digest);
        push(cluster, &name, &image).await?;
        if tag != "unsigned" {
            attach(&cluster.registry(0), "staging/app", digest, &key.bundle(digest, SIGNATURE)).await?;
        }
        assert_eq!(scans::report(cluster, &name).await?["state"], "scanned");
        paths.extend(paths_of("staging/app", tag, &image));
        paths.push(format!("/v2/staging/app/referrers/{digest}"));
    }
    let public = file_with(&key.public())?;
    for line in [
        "scan enable --database tools/trivy-db:2 --exclude hub --exclude counted --exclude builds",
        &format!("signer set prod release --key {}", public.path().display()),
        "gate set prod --signed-by release --deny-severity critical --max-database-age 3650d",
        "scan exception set prod CVE-2099-0002 --for 30d --reason unreachable",
        "image promote staging/app:patched prod/app:v1",
        "image quarantine staging/app:quarantined --reason backdoor --yes",
    ] {
        run(cluster, line).await?;
    }
    paths.push("/v2/prod/app/manifests/v1".to_owned());
    Ok(paths)
}

async fn store_in_bucket(cluster: &Cluster, bucket: &BucketServer) -> Result<()> {
    let (region, credentials) = (&cluster.nodes()[BUCKET_NODE].region, file_with(&BucketServer::credentials())?);
    let (url, file) = (bucket.place(), credentials.path().display());
    let options = format!("--bucket {url} --endpoint http://{BUCKET_ADDRESS} --credentials-file {file}");
    run(cluster, &format!("storage set {region} {options} --wait")).await.map(drop)
}

/// Pulls an image through a cache. Its layer has several chunks.
async fn cache(cluster: &Cluster, origin: &Origin) -> Result<Vec<String>> {
    let image = Image::seeded(1, &[270_000]);
    origin.cluster.registry(0).push("base", "v1", &image).await?;
    run(cluster, &format!("upstream set hub --url http://{ORIGIN_ADDRESS} --check 1h")).await?;
    cluster.registry(0).pull_and_compare("hub/base", "v1", &image).await?;
    cluster.command(0, &["image", "wait", "hub/base:v1"]).await?;
    Ok(paths_of("hub/base", "v1", &image))
}

/// Pulls an image once in each region. No test pulls it again.
async fn count_pulls(cluster: &Cluster) -> Result<()> {
    let image = Image::seeded(2, &[1_000]);
    push(cluster, "counted/app:v1", &image).await?;
    for node in cluster.running() {
        cluster.registry(node).pull_and_compare("counted/app", "v1", &image).await?;
    }
    wait_for(cluster, "stats?prefix=counted", |report| report["rows"][0]["pulls"] == 3).await.map(drop)
}

/// Adds a webhook that has delivered one event.
async fn add_webhook(cluster: &Cluster) -> Result<()> {
    let headers = file_with(&format!("Authorization: {RECEIVER_LOGIN}\n"))?;
    let options = format!("--url http://{RECEIVER_ADDRESS}/hook --headers-file {}", headers.path().display());
    run(cluster, &format!("webhook set builds ci {options}")).await?;
    push(cluster, "builds/app:b1", &Image::seeded(10, &[100])).await
}

async fn leave_backlog(cluster: &Cluster, servers: &Servers) -> Result<()> {
    wait_for(cluster, "webhooks", |report| report["webhooks"][0]["lag_ms"].as_u64().unwrap_or(0) == 0).await?;
    servers.receiver.respond(|_| StatusCode::SERVICE_UNAVAILABLE);
    for (seed, tag) in (11..).zip(BACKLOG) {
        push(cluster, &format!("builds/app:{tag}"), &Image::seeded(seed, &[100])).await?;
    }
    wait_for(cluster, "webhooks", |report| report["webhooks"][0]["error"].is_string()).await.map(drop)
}
