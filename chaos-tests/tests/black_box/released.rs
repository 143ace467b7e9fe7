//! Compatibility with released versions: their data folders, API, metrics and command line.
//!
//! `chaos-tests/released/COMMIT` has the files of a released version. `record.sh` there creates them from its commit.

pub(crate) mod administration;
mod archive;
pub(crate) mod capabilities;
mod description;
pub(crate) mod fixture;
mod fleet;
pub(crate) mod gateway;
mod joined;
mod recording;
pub(crate) mod world;

use crate::encryption::shared::check_encrypted;
use crate::metrics::table;
use crate::operator_cli::finish_upgrade;
use description::Surface;
use fixture::{Fixture, RELEASED};
use portolan_test_kit::cluster::{Cluster, MasterKeyFile, Options, PATIENT};
use portolan_test_kit::data_folder::{BlobFile, blob_files};
use portolan_test_kit::plain_http::http_builder;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::site::eventually;
use portolan_test_kit::{Result, state_hash, wait};
use recording::{RecordedCommand, RecordedResponse};
use reqwest::StatusCode;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};
use world::OpenUpload;

/// Layers of foreign types that only the pin of their push kept visible in the first version. The pin has expired. The
/// bytes still exist, and their manifests refer to them after the end of the upgrade.
const VISIBLE_BY_PIN: &str = "/v2/team/windows/blobs/";
const WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_folders_of_released_versions_are_served_completely() -> Result<()> {
    for commit in RELEASED {
        let fixture = Fixture::read(commit)?;
        let folder = tempfile::tempdir()?;
        let now = fixture.unpack(folder.path())?;
        let mut cluster = start_at(now, folder.path()).await?;
        let (after_upgrade, before_upgrade): (Vec<_>, Vec<_>) =
            fixture.answers.iter().partition(|released| released.path.starts_with(VISIBLE_BY_PIN));
        for node in 0..cluster.nodes().len() {
            for released in &before_upgrade {
                let response = RecordedResponse::ask(&cluster.registry(node), &released.path).await?;
                released
                    .check(&response)
                    .map_err(|error| format!("{commit}, node {node}, {}: {error}", released.path))?;
            }
        }
        assert!(!unneeded_files(&cluster, &fixture)?.is_empty(), "{commit} has left the blobs of a deleted image");
        finish_upgrade(&cluster).await?;
        for released in after_upgrade {
            wait::until(&format!("{commit}: {} to be served completely", released.path), WITHIN, async || {
                let response = RecordedResponse::ask(&cluster.registry(0), &released.path).await;
                released.check(&response.map_err(|error| error.to_string())?)
            })
            .await?;
        }
        finish_upload(&cluster, &fixture.upload).await.map_err(|error| format!("{commit}: {error}"))?;
        // With data of 0.5 or later, `cluster status` exits with 1 during the wait after a long stop.
        eventually("the end of the wait", || cluster.command(0, &["gc", "run", "--end-wait"])).await?;
        for call in &fixture.calls {
            check_call(&cluster, call).await.map_err(|error| format!("{commit}: {error}"))?;
        }
        wait::until("a round of the collection", WITHIN, async || {
            cluster.command(0, &["gc", "run", "--wait"]).await.map_err(|error| error.to_string())
        })
        .await?;
        cluster.stop().await?;
        // Blobs stay for a day after their image has left the trash.
        let mut cluster = start_at(now + Duration::from_secs(2 * 86_400), folder.path()).await?;
        wait::until("the end of the wait after this long stop", WITHIN, async || {
            cluster.command(0, &["gc", "pause", "--for", "0s"]).await.map_err(|error| error.to_string())
        })
        .await?;
        check_collection(&cluster, &fixture).await.map_err(|error| format!("{commit}: {error}"))?;
        state_hash::wait_until_equal(&cluster).await?;
        cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encryption_converts_the_data_folders_of_released_versions_after_the_upgrade() -> Result<()> {
    // Later releases have encryption themselves.
    for commit in RELEASED.into_iter().take(2) {
        let (fixture, folder, key) = (Fixture::read(commit)?, tempfile::tempdir()?, MasterKeyFile::create()?);
        let options = options_at(fixture.unpack(folder.path())?, folder.path())?;
        let cluster = Cluster::start(options.with_master_key(&key)).await?;
        let mut samples = Samples::default();
        samples.add("the open upload", &world::upload().bytes);
        for file in blob_files(&cluster.nodes()[0].data)? {
            // Configurations share text with manifests, which stay plain.
            let layer = std::fs::read(file.path).ok().filter(|bytes| !bytes.is_ascii());
            samples.add(&file.digest, &layer.unwrap_or_default());
        }
        samples.check_present(folder.path())?;
        let refused = cluster.set_encryption("all").await.map_err(|error| error.to_string());
        assert!(refused.as_ref().is_err_and(|error| error.contains("upgrade")), "{commit}: {refused:?}");

        finish_upgrade(&cluster).await?;
        cluster.set_encryption("all").await?;
        check_encrypted(&cluster, &samples)?;
        finish_upload(&cluster, &fixture.upload).await?;
        let is_blob = |path: &str| path.contains("/blobs/") && !path.starts_with(VISIBLE_BY_PIN);
        for released in fixture.answers.iter().filter(|released| is_blob(&released.path)) {
            for node in cluster.running() {
                let response = RecordedResponse::ask(&cluster.registry(node), &released.path).await?;
                released.check(&response).map_err(|error| format!("{commit}, {}: {error}", released.path))?;
            }
        }
    }
    Ok(())
}

async fn start_at(now: SystemTime, folder: &Path) -> Result<Cluster> {
    Cluster::start(options_at(now, folder)?).await
}

fn options_at(now: SystemTime, folder: &Path) -> Result<Options> {
    let mut environment = archive::clock_at(now)?;
    let settings = [PATIENT, ("PORTOLAN_DELETES_GC_INTERVAL_MS", "500")];
    environment.extend(settings.map(|(name, value)| (name, value.to_owned())));
    Ok(Options { folder: Some(folder.to_owned()), environment, ..Options::default() })
}

/// Files of blobs that no image needs, on all nodes.
fn unneeded_files(cluster: &Cluster, fixture: &Fixture) -> Result<Vec<BlobFile>> {
    let pulled = fixture.answers.iter().filter_map(|released| released.path.split_once("/blobs/"));
    let mut needed: BTreeSet<String> = pulled.map(|(_, digest)| digest.to_owned()).collect();
    needed.extend([world::upload(), world::empty()].map(|blob| blob.digest.to_string()));
    let files = cluster.nodes().iter().map(|node| blob_files(&node.data)).collect::<std::io::Result<Vec<_>>>()?;
    Ok(files.into_iter().flatten().filter(|file| !needed.contains(&file.digest)).collect())
}

/// After the upgrade, the nodes delete the blobs of the image that was deleted with the released version. They still
/// serve all others.
async fn check_collection(cluster: &Cluster, fixture: &Fixture) -> Result<()> {
    wait::until("the deletion of unneeded blobs", WITHIN, async || {
        let files = unneeded_files(cluster, fixture).map_err(|error| error.to_string())?;
        if files.is_empty() { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await?;
    for released in fixture.answers.iter().filter(|released| released.path.starts_with("/v2/")) {
        let response = RecordedResponse::ask(&cluster.registry(1), &released.path).await?;
        released.check(&response).map_err(|error| format!("{} after the collection: {error}", released.path))?;
    }
    Ok(())
}

/// An upload that started with the released version resumes at its last byte.
async fn finish_upload(cluster: &Cluster, upload: &OpenUpload) -> Result<()> {
    let http = http_builder().timeout(WITHIN).build()?;
    // Any node accepts the requests of a session.
    let at = |node: usize, path: &str| format!("http://{}{path}", cluster.nodes()[node].registry);
    let status = http.get(at(1, &upload.session)).send().await?;
    assert_eq!(status.status(), StatusCode::NO_CONTENT, "{}", upload.session);
    let begin = upload.range.split('-').nth(1).ok_or("no range")?.parse::<usize>()? + 1;
    assert_eq!(status.headers()["range"], upload.range.as_str());
    let location = status.headers()["location"].to_str()?.to_owned();
    let separator = if location.contains('?') { '&' } else { '?' };
    let blob = world::upload();
    let url = at(2, &format!("{location}{separator}digest={}", blob.digest));
    let range = format!("{begin}-{}", blob.bytes.len() - 1);
    let end = http.put(url).header("content-range", range).body(blob.bytes[begin..].to_vec()).send().await?;
    let (status, body) = (end.status(), end.text().await?);
    assert_eq!(status, StatusCode::CREATED, "{body}");
    let pulled = cluster.registry(0).blob(world::REPO, &blob.digest.to_string()).await?;
    assert_eq!(pulled, blob.bytes);
    Ok(())
}

/// Some fields appear only after the first heartbeats, so the call is repeated until they exist.
async fn check_call(cluster: &Cluster, released: &RecordedCommand) -> Result<()> {
    wait::until(&format!("`portolan {}` to have the released output", released.line), WITHIN, async || {
        let call = RecordedCommand::run(cluster, &released.line).await.map_err(|error| error.to_string())?;
        released.check(&call)
    })
    .await
}

#[test]
fn the_api_is_compatible_with_released_versions() -> Result<()> {
    let current = Surface::read(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../node/api/openapi.json")))?;
    for commit in RELEASED {
        let released = Surface::read(&fixture::folder(commit).join("openapi.json"))?;
        let missing: Vec<_> = released.offers.difference(&current.offers).collect();
        assert!(missing.is_empty(), "the API of {commit} had these elements:\n{missing:#?}");
        let new_requirements: Vec<_> = current.requirements.difference(&released.requirements).collect();
        let new_requirements: Vec<_> =
            new_requirements.into_iter().filter(|requirement| released.has_operation_of(requirement)).collect();
        assert!(new_requirements.is_empty(), "clients of {commit} do not send these:\n{new_requirements:#?}");
    }
    Ok(())
}

#[test]
fn metrics_of_released_versions_keep_their_names_kinds_and_labels() -> Result<()> {
    let current = table::read();
    for commit in RELEASED {
        let released = table::of(&std::fs::read_to_string(fixture::folder(commit).join("METRICS.md"))?);
        for (name, metric) in released {
            let now = current.get(&name).ok_or_else(|| format!("{name} of {commit} is missing"))?;
            let unit = metric.unit.as_ref().filter(|_| name != table::WITHOUT_UNIT);
            assert_eq!((&now.kind, now.unit.as_ref()), (&metric.kind, unit), "{name}");
            assert!(now.labels.is_superset(&metric.labels), "{name} had the labels {:?}", metric.labels);
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "makes the fixture of a released version; chaos-tests/released/record.sh runs it"]
async fn record() -> Result<()> {
    let folder = std::env::var_os("PORTOLAN_RELEASED_FOLDER").ok_or("PORTOLAN_RELEASED_FOLDER is not set")?;
    fixture::record(Path::new(&folder)).await?;
    joined::record(Path::new(&folder)).await?;
    capabilities::record(Path::new(&folder)).await?;
    fleet::record(Path::new(&folder)).await?;
    gateway::record(Path::new(&folder)).await
}
