//! Creates the cluster with the version in `PORTOLAN_BIN`, and records it.

use super::scene::{
    CACHED, LOGIN_FILE, RELEASES, SETTINGS_FILE, UNROUTED_NODE, add_downstream, image, override_gate, run_commands,
    start_origin,
};
use crate::released::administration::admin;
use crate::released::archive;
use crate::released::capabilities::scene::{ORIGIN_ADDRESS, Origin};
use crate::released::fixture::WITHIN;
use crate::released::recording::{RecordedCommand, RecordedResponse, paths_of};
use crate::scanning::fixtures::{push, wait_for};
use crate::settings_file::ManagedCluster;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{AdminLogin, Cluster, Options};
use portolan_test_kit::data_folder::is_kept;
use portolan_test_kit::site::eventually;
use serde::{Deserialize, Serialize};
use std::path::Path;

const REPORTS: [&str; 4] = ["gates", "gates/withheld", "cluster/routing", "lifecycle?prefix=shop/app"];
/// Fields of these reports that are text for people, or depend on the node.
const CHANGING: [&str; 2] = ["reason", "stale_ms"];

/// What the team has set on its delegated prefix. Its gate has neither `--caches` nor `--max-database-age`.
const TEAM_COMMANDS: [&str; 4] = [
    "robot add shop-ci --home shop --role writer",
    "repo set shop/app --immutable v*",
    "upstream set shop/cache --url http://ORIGIN/library --credentials-file login",
    "gate set shop/cache --deny-severity critical",
];

/// The recorded behavior of the cluster.
#[derive(Serialize, Deserialize)]
pub(super) struct GatewayFixture {
    pub(super) answers: Vec<RecordedResponse>,
    pub(super) calls: Vec<RecordedCommand>,
}

pub(crate) async fn record(recorded: &Path) -> Result<()> {
    let files = tempfile::tempdir()?;
    let cluster = Cluster::start(Options { folder: Some(files.path().join("data")), ..Options::patient() }).await?;
    let mut managed = ManagedCluster { cluster, files };
    let mut origin = start_origin("old").await?;
    let AdminLogin { name, secret } = admin();
    managed.save(LOGIN_FILE, &format!("{name}:{secret}\n"))?;

    let mut paths = withhold_images(&managed, &origin).await?;
    push(&managed.cluster, &format!("{RELEASES}:v1"), &image("v1")).await?;
    add_downstream(&managed, "prod", "v*").await?;
    managed.run(&format!("cluster routing {} off", managed.cluster.nodes()[UNROUTED_NODE].region)).await?;
    delegate(&managed).await?;
    let calls = run_commands(&managed).await?;

    let mut answers = Vec::new();
    paths.extend(REPORTS.map(|report| format!("/api/v1/{report}")));
    for path in paths {
        answers.push(RecordedResponse::ask(&managed.cluster.registry(0), &path).await?.without(&CHANGING));
    }

    // The downstream still has to get this tag.
    origin.cluster.stop().await?;
    push(&managed.cluster, &format!("{RELEASES}:v2"), &image("v2")).await?;
    wait_for(&managed.cluster, "downstreams", |report| report["downstreams"][0]["state"] == "failing").await?;

    managed.cluster.wait_settled(managed.cluster.running(), WITHIN).await?;
    managed.cluster.kill(1).await?;
    managed.cluster.stop().await?;
    let fixture = GatewayFixture { answers, calls };
    std::fs::write(recorded.join("gateway.json"), serde_json::to_string_pretty(&fixture)? + "\n")?;
    // `portolan dev` creates configurations and certificates again.
    let is_recreated = |path: &Path| path.starts_with("data") && path.components().count() <= 3 && is_kept(path);
    archive::pack(managed.files.path(), &recorded.join("gateway.tar.gz"), is_recreated)
}

/// Lets a gate keep `stable` at its old image and refuse `young`, and overrides it for `urgent`. Returns the paths of pulls.
async fn withhold_images(managed: &ManagedCluster, origin: &Origin) -> Result<Vec<String>> {
    let registry = managed.cluster.registry(0);
    let options = format!("--url http://{ORIGIN_ADDRESS}/library --credentials-file {LOGIN_FILE} --check 1s");
    managed.run(&format!("upstream set hub {options}")).await?;
    registry.pull_and_compare(CACHED, "stable", &image("old")).await?;
    managed.run("gate set hub --caches all --min-age 3d").await?;

    push(&origin.cluster, "library/app:stable", &image("new")).await?;
    eventually("the new image of the tag to be withheld", async || {
        registry.pull_and_compare(CACHED, "stable", &image("old")).await?;
        let listed = managed.run("gate withheld hub").await?;
        if listed.contains(&image("new").manifest.digest.to_string()) { Ok(()) } else { Err(listed.into()) }
    })
    .await?;

    for tag in ["young", "urgent"] {
        assert_eq!(registry.get(&format!("/v2/{CACHED}/manifests/{tag}")).await?.status(), 403, "{tag}");
    }
    override_gate(managed, "urgent").await?;
    registry.pull_and_compare(CACHED, "urgent", &image("urgent")).await?;

    let mut paths = [paths_of(CACHED, "stable", &image("old")), paths_of(CACHED, "urgent", &image("urgent"))].concat();
    paths.push(format!("/v2/{CACHED}/manifests/young"));
    paths.extend(["young", "new"].map(|name| format!("/v2/{CACHED}/manifests/{}", image(name).manifest.digest)));
    Ok(paths)
}

/// Writes a settings file that sets only the quota of `shop`, and then makes the changes of the team.
async fn delegate(managed: &ManagedCluster) -> Result<()> {
    managed.run("repo set shop --quota 500GB").await?;
    let export = managed.run("settings export").await?;
    managed.save(SETTINGS_FILE, &export.replacen("version = 1\n", "version = 1\ndelegated = [\"shop\"]\n", 1))?;

    for line in TEAM_COMMANDS {
        managed.run(&line.replace("ORIGIN", ORIGIN_ADDRESS)).await?;
    }
    Ok(())
}
