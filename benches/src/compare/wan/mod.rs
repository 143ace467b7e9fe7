//! Measures Portolan across regions. Each region has its own network namespace, in which its clients run too, and an
//! emulated WAN connects them.

pub mod commit;
pub mod copies;
pub mod pull;
pub mod push;
pub mod site;

use super::bench::Bench;
use super::options::ScenarioSelection;
use super::outcome::{Chart, Part};
use super::plan::Plan;
use portolan_test_kit::wan::Topology;
use portolan_test_kit::{Result, tool};
use site::Site;
use std::path::Path;

/// Returns the reason why this machine cannot emulate a WAN, if there is one.
#[must_use]
pub fn unavailable() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("network namespaces require root".to_owned());
    }
    if !tool::is_installed("ip") {
        return Some("no `ip` (Debian package iproute2)".to_owned());
    }
    if !Path::new("/dev/net/tun").exists() {
        return Some("/dev/net/tun does not exist: the kernel has no TUN devices".to_owned());
    }
    None
}

/// Runs the selected scenarios. The result names those that were skipped or failed.
pub async fn run(plan: &Plan, selection: &ScenarioSelection, topology: &Topology) -> (Part, Vec<Chart>) {
    let load = (plan.clone(), selection.clone());
    Bench::run_part("WAN", load, plan.wan_seconds, async |bench: &mut Bench| {
        if let Err(error) = scenarios(bench, topology).await {
            bench.skip(format!("remaining scenarios: {error}"));
        }
    })
    .await
}

async fn scenarios(bench: &mut Bench, topology: &Topology) -> Result<()> {
    if let Some(reason) = unavailable() {
        return Err(reason.into());
    }
    bench.prepare("a cluster across regions");
    let mut site = Site::up(topology).await?;
    let first_bytes =
        if bench.selection.includes("wan-pull") { Some(pull::first_bytes(bench, &site).await?) } else { None };
    if bench.selection.includes("wan-commit") {
        commit::run(bench, &site).await?;
    }
    if bench.selection.includes("wan-push") {
        push::run(bench, &site).await?;
    }
    if bench.selection.includes("wan-durable") {
        copies::run(bench, &site).await?;
    }
    if let Some(chart) = first_bytes {
        bench.print("The node of the third region is stopped now, so that it causes no traffic during the pull.");
        site.kill_all_but_two().await?;
        pull::run(bench, &site).await?;
        pull::first_bytes_after_transfers(bench, &site, chart).await;
    }
    site.down().await
}
