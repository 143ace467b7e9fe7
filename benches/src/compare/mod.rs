//! Measures several servers under the same load. Each repetition of a scenario runs against all targets in turn, so
//! that other activity on the machine affects all of them equally. Reading order:
//!
//! - [`plan`]: size of the load and time limits; [`outcome`]: results of a run;
//! - [`target`]: starts the servers; [`host`]: properties of the machine; [`memory`]: its free memory;
//! - [`load`]: runs clients against a server; [`http`]: their connections;
//! - [`ratio`]: relations between the servers; [`bench`] and [`row`]: common parts of the scenarios;
//! - [`read`], [`package`] and [`small_images`], [`push`], [`enforced`], [`tls`]: the default scenarios; [`images`],
//!   [`study`] and [`replay`], [`listing`], [`variants`]: further ones; [`wan`]: those on the emulated WAN;
//! - [`table`], [`chart`] and [`page`]: tables and charts;
//! - [`program`], [`options`] and [`topic`]: common parts of the programs.

pub mod bench;
pub mod chart;
pub mod enforced;
pub mod host;
pub mod http;
pub mod images;
pub mod listing;
pub mod load;
pub mod memory;
pub mod options;
pub mod outcome;
pub mod package;
pub mod page;
pub mod plan;
pub mod program;
pub mod push;
pub mod ratio;
pub mod read;
pub mod replay;
pub mod row;
pub mod small_images;
pub mod study;
pub mod table;
pub mod target;
pub mod tls;
pub mod topic;
pub mod variants;
pub mod wan;

use crate::peer::Program;
use bench::Bench;
use options::ScenarioSelection;
use outcome::{Chart, Part};
use plan::Plan;
use portolan_test_kit::Result;
use target::Targets;

/// Scenarios that use the same servers. The others start their own.
const WITH_SHARED_SERVERS: [&str; 6] = ["manifests", "blobs", "small-images", "images", "replay", "tags"];

/// Runs the selected scenarios on loopback, which compare Portolan with other servers. The result names those that were
/// skipped or failed.
pub async fn loopback(plan: &Plan, selection: &ScenarioSelection) -> (Part, Vec<Chart>) {
    let load = (plan.clone(), selection.clone());
    Bench::run_part("loopback", load, plan.loopback_seconds, async |bench: &mut Bench| {
        let (programs, missing): (Vec<_>, Vec<_>) =
            Program::ALL.into_iter().partition(|program| program.path().is_some());
        for program in missing {
            bench.skip(format!("{}: not installed ({})", program.name(), program.source()));
        }
        if let Err(error) = scenarios(bench, &programs).await {
            bench.skip(format!("remaining scenarios: {error}"));
        }
    })
    .await
}

async fn scenarios(bench: &mut Bench, programs: &[Program]) -> Result<()> {
    if WITH_SHARED_SERVERS.iter().any(|name| bench.selection.includes(name)) {
        bench.prepare("the servers");
        let targets = Targets::start(programs, bench.plan.three_nodes, bench.plan.baseline.clone()).await?;
        bench.skip_all(&targets.failures);
        if bench.selection.includes("manifests") {
            read::manifests(bench, &targets).await;
        }
        if bench.selection.includes("blobs") {
            read::blobs(bench, &targets).await?;
        }
        if bench.selection.includes("small-images") {
            small_images::small_images(bench, &targets).await;
        }
        if bench.selection.includes("images") {
            images::images(bench, &targets).await;
        }
        if bench.selection.includes("replay") {
            replay::replay(bench, &targets).await;
        }
        if bench.selection.includes("tags") {
            listing::tags(bench, &targets).await;
        }
        targets.stop().await?;
    }
    if bench.selection.includes("pushes") {
        push::sizes(bench, programs).await?;
    }
    if bench.selection.includes("cluster") {
        read::cluster(bench).await?;
    }
    if bench.selection.includes("enforced") {
        enforced::reads(bench).await?;
    }
    if bench.selection.includes("tls") {
        tls::reads(bench).await?;
    }
    if bench.selection.includes("push-methods") {
        push::methods(bench, programs).await?;
    }
    if bench.selection.includes("fsync-pushes") {
        push::with_fsync(bench).await?;
    }
    if bench.selection.includes("encryption") {
        variants::encryption(bench).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::plan::{DEFAULT, Plan};
    use super::{enforced, push, read, small_images, tls};
    use crate::peer::Program;

    /// Duration of a start and a stop of all servers.
    const START: f64 = 5.0;
    /// Throughput of pushes to the slowest server, and of reads that check a digest, in MiB/s.
    const PUSH: f64 = 150.0;
    const VERIFY: f64 = 700.0;

    /// Estimates the duration of a default scenario with all servers, in seconds.
    fn seconds(plan: &Plan, scenario: &str) -> f64 {
        let (servers, registries) = (Program::ALL.len() as f64 + 1.0, Program::ALL.len() as f64);
        let repetitions = plan.repetitions as f64;
        let rows = |rows: usize, servers: f64| rows as f64 * servers * repetitions * plan.loop_duration().as_secs_f64();
        match scenario {
            "manifests" => START + rows(read::MANIFEST_ROWS.len(), servers),
            "blobs" => {
                let [small, large] = read::READERS.map(<[usize]>::len);
                let largest = plan.largest_mib as f64;
                rows(small + 2 * large, servers) + registries * largest / PUSH + 2.0 * servers * largest / VERIFY
            }
            "small-images" => rows(small_images::METHODS.len(), registries),
            "pushes" => {
                let size = |load: &push::PushLoad| load.size_mib as f64 * (load.clients * load.each) as f64;
                let size: f64 = push::loads(plan).iter().map(size).sum();
                repetitions * (START + registries * size * (1.0 / PUSH + 1.0 / VERIFY))
            }
            "cluster" => START + rows(read::CLUSTER_ROWS.len(), 2.0),
            "enforced" => START + rows(enforced::ROWS, 2.0),
            // Only Portolan gets a push, and is twice as fast as the slowest server.
            "tls" => START + rows(1 + tls::READERS.len(), 2.0) + plan.largest_mib as f64 * (0.5 / PUSH + 2.0 / VERIFY),
            other => panic!("no estimate for {other}"),
        }
    }

    #[test]
    fn the_default_scenarios_fit_their_time_limit() {
        for plan in [Plan::full(), Plan::quick()] {
            let estimates = DEFAULT.map(|(name, _)| (name, seconds(&plan, name)));
            let total: f64 = estimates.iter().map(|(_, seconds)| seconds).sum();
            let limit = plan.loopback_seconds as f64;
            // The rest is for slower machines, and with --quick for the further scenarios.
            assert!(total < 0.95 * limit, "{total} s of {limit} s: {estimates:?}");
        }
    }
}
