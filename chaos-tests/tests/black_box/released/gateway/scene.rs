//! What the recording and the tests share: names, the other registry, and commands.

use crate::released::administration::{add_admin, seed_of};
use crate::released::capabilities::scene::{ORIGIN_ADDRESS, Origin};
use crate::released::recording::RecordedCommand;
use crate::scanning::fixtures::{push, run};
use crate::settings_file::ManagedCluster;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use portolan_test_kit::site::eventually;

/// Files at the top of the recorded folder.
pub(super) const SETTINGS_FILE: &str = "settings.toml";
pub(super) const LOGIN_FILE: &str = "login";

/// The name of `library/app` of the other registry in the gated cache.
pub(super) const CACHED: &str = "hub/app";
/// The repository that the downstream gets, under the same name.
pub(super) const RELEASES: &str = "prod/app";
/// The only node of the region that is out of the routing.
pub(super) const UNROUTED_NODE: usize = 2;

/// Commands that work on the finished recording. YOUNG stands for a withheld image.
const COMMANDS: [&str; 12] = [
    "gate withheld hub",
    "gate override YOUNG --reason test --dry-run",
    "gate set hub --merge --min-age 3d",
    "cluster routing",
    "downstream set prod copy --merge --dry-run",
    "downstream set prod copy --merge --tags v*",
    "downstream sync prod copy",
    "downstream ls prod --wait 10s",
    "downstream ls --image prod/app:v1 --wait 10s",
    "downstream sync prod copy --dry-run",
    "settings diff settings.toml",
    "gc run --end-wait",
];

pub(super) fn image(name: &str) -> Image {
    Image::seeded(seed_of(name), &[2_000])
}

/// Starts the other registry, whose tag `stable` has this image. It demands a login, so the cluster has to decrypt its
/// stored credentials.
pub(super) async fn start_origin(stable: &str) -> Result<Origin> {
    let mut origin = Origin::start().await?;
    add_admin(&mut origin.cluster).await?;
    run(&origin.cluster, "access enforce").await?;

    for (tag, name) in [("stable", stable), ("young", "young"), ("urgent", "urgent")] {
        push(&origin.cluster, &format!("library/app:{tag}"), &image(name)).await?;
    }
    Ok(origin)
}

pub(super) async fn add_downstream(managed: &ManagedCluster, prefix: &str, tags: &str) -> Result<()> {
    let options = format!("--url http://{ORIGIN_ADDRESS}/{prefix} --credentials-file {LOGIN_FILE} --tags {tags}");
    managed.run(&format!("downstream set {prefix} copy {options}")).await.map(drop)
}

pub(super) async fn override_gate(managed: &ManagedCluster, name: &str) -> Result<()> {
    managed.run(&format!("gate override {CACHED}@{} --reason incident", image(name).manifest.digest)).await.map(drop)
}

/// Runs [`COMMANDS`] while the other registry runs.
pub(super) async fn run_commands(managed: &ManagedCluster) -> Result<Vec<RecordedCommand>> {
    let young = format!("{CACHED}@{}", image("young").manifest.digest);
    let mut calls = Vec::new();
    for line in COMMANDS {
        let command = line.replace("YOUNG", &young) + " --json";
        let output = eventually(line, || managed.run(&command)).await?;
        calls.push(RecordedCommand::of(line, &serde_json::from_str(&output)?));
    }
    Ok(calls)
}
