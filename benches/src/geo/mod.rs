//! Measures replication and pulls across regions on an emulated WAN: traffic, utilization of the links, and the effect
//! of failures on readers. Each result includes the CPU time of nodes, clients and router, because they share one
//! machine. Reading order:
//!
//! - [`plan`]: size of the load; [`site`]: the WAN with a cluster; [`cpu_meter`]: CPU time by user;
//! - [`wire`]: a client with very low CPU use; [`image`]: pulls of images; [`blobs`]: pushes of small blobs; [`pace`]:
//!   pulls at fixed times;
//! - [`crowd`], [`fill`], [`acks`], [`kill`] and [`repair`]: the scenarios.

pub mod acks;
pub mod blobs;
pub mod costs;
pub mod cpu_meter;
pub mod crowd;
pub mod fill;
pub mod image;
pub mod kill;
pub mod pace;
pub mod plan;
pub mod repair;
pub mod round_trips;
pub mod site;
pub mod wire;

use crate::compare::bench::Bench;
use crate::compare::wan::unavailable;
use plan::GeoPlan;
use portolan_test_kit::Result;
use site::Site;

/// Runs the selected scenarios.
pub async fn scenarios(bench: &mut Bench<GeoPlan>) {
    if let Some(reason) = unavailable() {
        bench.skip(format!("all scenarios: {reason}"));
        return;
    }
    if let Err(error) = on_one_cluster(bench).await {
        bench.skip(format!("remaining measurements of wan-crowd and wan-acks: {error}"));
    }
    bench.run("wan-trips", round_trips::run).await;
    bench.run("wan-costs", costs::run).await;
    bench.run("wan-fill", fill::run).await;
    bench.run("wan-kill", kill::run).await;
    bench.run("wan-repair", repair::run).await;
}

/// Runs the scenarios that leave their cluster as it was.
async fn on_one_cluster(bench: &mut Bench<GeoPlan>) -> Result<()> {
    if !["wan-crowd", "wan-acks"].iter().any(|name| bench.selection.includes(name)) {
        return Ok(());
    }
    bench.prepare("a cluster across regions");
    let site = Site::up(&bench.plan, &[]).await?;
    bench.run("wan-crowd", async |bench: &mut Bench<GeoPlan>| crowd::run(bench, &site).await).await;
    bench.run("wan-acks", async |bench: &mut Bench<GeoPlan>| acks::run(bench, &site).await).await;
    site.down().await
}
