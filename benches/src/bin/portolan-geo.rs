//! Measures replication and pulls across regions on an emulated WAN with three regions, 100 ms and 1 Gbit/s between
//! them.

use clap::Parser;
use portolan_benches::compare::topic::{Topic, TopicOptions, TopicPlan};
use portolan_benches::compare::{options, program};
use portolan_benches::geo::plan::GeoPlan;
use portolan_benches::geo::{scenarios, site};
use portolan_test_kit::Result;
use std::path::PathBuf;
use std::process::ExitCode;

const INTRODUCTION: &str = "The cluster runs on one machine. Each region has its own network namespace, and an \
    emulated WAN connects them. Bars show the median of the repetitions, whiskers the minimum and the maximum, dashed \
    lines the target. Nodes, clients and the router of the WAN share the cores of the machine: the table below each \
    chart shows their CPU time. ▲ More than 90 % of the cores were busy, so the CPU may have limited the result \
    instead of the link.";

/// Measure replication and pulls across regions on this machine (requires root).
#[derive(Parser)]
#[command(after_help = options::describe(GeoPlan::SCENARIOS))]
struct Arguments {
    #[command(flatten)]
    common: TopicOptions,
    /// Nodes per region, from 2 to 8 [default: 3]
    #[arg(long)]
    nodes: Option<usize>,
    /// Clients in wan-crowd [default: 200]
    #[arg(long)]
    clients: Option<usize>,
    /// Size of the image in wan-crowd, in MiB [default: 500]
    #[arg(long)]
    crowd_mib: Option<u64>,
    /// Size of the large blob in wan-fill, in MiB [default: 1024]
    #[arg(long)]
    large_mib: Option<u64>,
    /// Size of the blobs on the lost node, in MiB; needs four times the disk space [default: 4096]
    #[arg(long)]
    repair_mib: Option<u64>,
    /// Also measure this binary of Portolan in wan-trips, such as the previous version
    #[arg(long, value_name = "BIN")]
    baseline: Option<PathBuf>,
}

fn main() -> ExitCode {
    program::execute(run(Arguments::parse()))
}

/// Returns whether all measurements succeeded.
async fn run(arguments: Arguments) -> Result<bool> {
    let mut plan: GeoPlan = arguments.common.plan();
    plan.nodes_per_region = arguments.nodes.unwrap_or(plan.nodes_per_region).clamp(2, 8);
    plan.clients = arguments.clients.unwrap_or(plan.clients).max(1);
    plan.crowd_mib = arguments.crowd_mib.unwrap_or(plan.crowd_mib).max(1);
    plan.large_mib = arguments.large_mib.unwrap_or(plan.large_mib).max(1);
    plan.repair_mib = arguments.repair_mib.unwrap_or(plan.repair_mib).max(1);
    plan.baseline = arguments.baseline;
    let nodes = format!("{} in each region", plan.nodes_per_region);
    let notes = [
        "The CPU usage of the machine includes all processes and the kernel.",
        "The clients check the status and the length of every response, and the digests of some of them.",
    ];
    let topic = Topic {
        name: "geo",
        title: "Portolan across regions",
        introduction: INTRODUCTION,
        setting: vec![("WAN".to_owned(), site::name()?), ("nodes".to_owned(), nodes)],
        notes: notes.map(str::to_owned).into(),
    };
    topic.measure(&arguments.common, plan, scenarios).await
}
