//! Creates the hub and its site with the version in `PORTOLAN_BIN`, and records them.

use crate::released::administration::seed_of;
use crate::released::archive;
use crate::released::capabilities::scene::{ORIGIN_ADDRESS, Origin, forward};
use crate::released::fixture::WITHIN;
use crate::released::recording::{RecordedCommand, RecordedResponse, paths_of};
use crate::settings_file::{ManagedCluster, round_trip};
use portolan_signing_fixtures::notation::{ARTIFACT_TYPE, ENVELOPES, NotationKey, SUBJECT};
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Machines, Options, fast_changes};
use portolan_test_kit::data_folder::is_kept;
use portolan_test_kit::image::{Blob, Image, MANIFEST};
use portolan_test_kit::site::{Site, eventually};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::Path;

pub(super) const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// The state of the site names this address, so it is the same in each run.
pub(super) const HUB_ADDRESS: &str = "127.3.0.1:9003";
/// It is at the top of the recorded folder, beside the files with its secrets.
pub(super) const SETTINGS_FILE: &str = "settings.toml";

const STAGING: &str = "staging/app";
/// The tags that the site has received, in this order. The tag `next` is signed too, but only the tests release it.
const DELIVERED: [&str; 3] = ["quarantined", "purged", "v1"];
const REPORTS: [&str; 4] = ["signers", "gates", "quarantine", "signatures?image=fleet/app:v1"];

/// The recorded behavior of both clusters.
#[derive(Serialize, Deserialize)]
pub(super) struct FleetFixture {
    /// The login that `cluster create` has printed.
    pub(super) admin: String,
    pub(super) admin_secret: String,
    pub(super) hub: Vec<RecordedResponse>,
    /// Responses of the site without a link to the hub.
    pub(super) site: Vec<RecordedResponse>,
    pub(super) calls: Vec<RecordedCommand>,
}

pub(crate) async fn record(recorded: &Path) -> Result<()> {
    let files = tempfile::tempdir()?;
    let mut options = Options { folder: Some(files.path().join("hub")), ..Options::patient() };
    options.environment.extend(fast_changes());
    let cluster = Cluster::create_closed(Machines::loopback(&REGIONS), options).await?;
    cluster.wait_voters(&[0], WITHIN, |voters| voters.len() == REGIONS.len()).await?;
    let mut hub = ManagedCluster { cluster, files };
    let link = forward(HUB_ADDRESS, hub.address()).await?;
    let mut site = start_site(&hub).await?;

    push_signed_images(&hub).await?;
    release(&hub, "quarantined").await?;
    release(&hub, "purged").await?;
    hub.run("image quarantine fleet/app:quarantined --prefix fleet/app --reason backdoor --yes").await?;
    // From 0.6 on, this exits with 1, because the promoted copy remains. The next purge succeeds only without any copy.
    let _ = hub.run("image purge staging/app:purged --reason leak --yes").await;
    hub.run("image purge fleet/app:purged --reason leak --yes").await?;
    release(&hub, "v1").await?;
    write_settings_file(&hub).await?;
    let calls = run_commands(&hub, &site).await?;

    drop(link);
    let mut paths = paths_of("fleet/app", "v1", &image("v1"));
    paths.push(format!("/v2/fleet/app/referrers/{}", image("v1").manifest.digest));
    paths.extend(DELIVERED.map(|tag| format!("/v2/fleet/app/manifests/{}", image(tag).manifest.digest)));
    let site_answers = ask(&site, &paths).await?;
    paths.extend(REPORTS.map(|report| format!("/api/v1/{report}")));
    let admin = hub.cluster.admin().ok_or("the hub has no admin")?;
    let fixture = FleetFixture {
        admin: admin.name.clone(),
        admin_secret: admin.secret.clone(),
        hub: ask(&hub.cluster, &paths).await?,
        site: site_answers,
        calls,
    };

    site.stop().await?;
    hub.cluster.kill(2).await?;
    hub.cluster.stop().await?;
    std::fs::write(recorded.join("fleet.json"), serde_json::to_string_pretty(&fixture)? + "\n")?;
    // `portolan dev` creates the configuration and the certificates of the site again.
    let is_recreated = |path: &Path| path.starts_with("site") && path.components().count() <= 3 && is_kept(path);
    archive::pack(hub.files.path(), &recorded.join("fleet.tar.gz"), |path| {
        is_recreated(path) || path.ends_with("restarted.log")
    })
}

pub(super) fn image(tag: &str) -> Image {
    Image::seeded(seed_of(tag), &[2_000])
}

/// Promotes an image through the gate, and waits for its replication to the site.
pub(super) async fn release(hub: &ManagedCluster, tag: &str) -> Result<()> {
    hub.run(&format!("image promote {STAGING}:{tag} fleet/app:{tag}")).await?;
    let check = format!("site ls --image fleet/app:{tag} --wait 10s");
    eventually("the release at the site", || hub.run(&check)).await.map(drop)
}

/// Runs the commands of sites and settings files, while the site reaches the hub.
pub(super) async fn run_commands(hub: &ManagedCluster, site: &Cluster) -> Result<Vec<RecordedCommand>> {
    let mut calls = Vec::new();
    for line in
        ["site ls", "site ls --image fleet/app:v1", "settings export", "settings diff FILE", "settings apply FILE"]
    {
        let command = line.replace("FILE", SETTINGS_FILE) + " --json";
        let output = eventually(line, || hub.run(&command)).await?;
        calls.push(RecordedCommand::of(line, &serde_json::from_str(&output)?));
    }

    let upstreams = eventually("a site without errors", || site.portolan(0, &["upstream", "ls"])).await?;
    calls.push(RecordedCommand::of("upstream ls", &upstreams));
    Ok(calls)
}

async fn start_site(hub: &ManagedCluster) -> Result<Cluster> {
    let site = Cluster::start(Options { folder: Some(hub.files.path().join("site")), ..Site::one_node() }).await?;
    let secret = hub.cluster.add_robot(0, "shop", "fleet", "reader").await?;
    hub.save("login", &format!("shop:{secret}\n"))?;

    let url = format!("http://{HUB_ADDRESS}/fleet");
    let login = hub.files.path().join("login").display().to_string();
    site.command(0, &["upstream", "set", "fleet", "--follow", "--url", &url, "--credentials-file", &login]).await?;
    Ok(site)
}

/// Pushes all images to [`STAGING`], and lets only the signed ones into the prefix of the site.
async fn push_signed_images(hub: &ManagedCluster) -> Result<()> {
    let registry = hub.cluster.admin_registry(0, WITHIN);
    let root = NotationKey::authority("root").self_signed();
    let key = NotationKey::new("release", "ES256").below(&root);
    for (tag, envelope) in DELIVERED.into_iter().chain(["next"]).zip(ENVELOPES.into_iter().cycle()) {
        registry.push(STAGING, tag, &image(tag)).await?;
        sign(&registry, &image(tag).manifest, &key, envelope).await?;
    }
    registry.push(STAGING, "unsigned", &image("unsigned")).await?;

    hub.save("notation.pem", &root.certificate().pem())?;
    let subject = SUBJECT.replace(' ', "~");
    hub.run(&format!("signer set fleet notation --certificates notation.pem --subject {subject}")).await?;
    hub.run("gate set fleet --signed-by notation").await.map(drop)
}

/// Attaches a signature as Notation does.
async fn sign(registry: &Registry, image: &Blob, key: &NotationKey, envelope_type: &str) -> Result<()> {
    let config = Blob::new(b"{}".to_vec());
    let envelope = Blob::new(key.claims(&image.digest).envelope(envelope_type));
    registry.push_blob(STAGING, &config).await?;
    registry.push_blob(STAGING, &envelope).await?;

    let descriptor = |media_type: &str, blob: &Blob| json!({"mediaType": media_type, "digest": blob.digest, "size": blob.bytes.len()});
    let manifest = Blob::new(serde_json::to_vec(&json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": descriptor(ARTIFACT_TYPE, &config),
        "layers": [descriptor(envelope_type, &envelope)],
        "subject": descriptor(MANIFEST, image),
    }))?);
    Ok(registry.push_manifest(STAGING, &manifest.digest.to_string(), MANIFEST, &manifest).await?)
}

/// Sets every key that a settings file can have, and writes that file.
async fn write_settings_file(hub: &ManagedCluster) -> Result<()> {
    let origin = Origin::start().await?;
    origin.cluster.registry(0).push("library/app", "v1", &image("library")).await?;
    round_trip::add_inputs(hub, ORIGIN_ADDRESS).await?;

    let commands = round_trip::COMMANDS
        .replace("OTHER", ORIGIN_ADDRESS)
        .replace("\\\n", "")
        // The root keeps the ack policy of `cluster create`, which a prefix with one region has to override.
        .replace("repo set / ", "repo set tools ")
        .replace("repo set prod ", "repo set prod --ack-regions 1 --ack-copies 1 --yes ")
        // The command line compares the end of a role with the real clock.
        .replace("--for 30d", "--for 36500d");
    for line in commands.lines() {
        hub.run(line).await?;
    }

    hub.save(SETTINGS_FILE, &round_trip::for_empty_cluster(&hub.run("settings export").await?))
}

async fn ask(cluster: &Cluster, paths: &[String]) -> Result<Vec<RecordedResponse>> {
    let registry = cluster.admin_registry(0, WITHIN);
    let mut answers = Vec::new();
    for path in paths {
        answers.push(RecordedResponse::ask(&registry, path).await?);
    }
    Ok(answers)
}
