//! Measures changes of the members of a cluster: its creation, joins, and the removal of its leader.

use clap::Parser;
use portolan_benches::compare::topic::{Topic, TopicOptions, TopicPlan};
use portolan_benches::compare::{options, program};
use portolan_benches::members::plan::MembersPlan;
use portolan_benches::members::{fill, growth, scenarios};
use portolan_test_kit::Result;
use std::process::ExitCode;

/// Maximum number of repetitions: each adds a node to the cluster in `join`, which has ports for ten.
const MAX_REPETITIONS: usize = 7;

const INTRODUCTION: &str = "All nodes run on one machine, and share its cores and its disk with each other and with \
    the clients. Bars show the median of the repetitions, whiskers the minimum and the maximum, dashed lines the \
    target. ▲ More than 90 % of the cores were busy, so the CPU may have limited the result.";

/// Measure the creation of a cluster, joins, and the removal of the leader on this machine.
#[derive(Parser)]
#[command(after_help = options::describe(MembersPlan::SCENARIOS))]
struct Arguments {
    #[command(flatten)]
    common: TopicOptions,
    /// Number of tags in join [default: 1000000]
    #[arg(long)]
    tags: Option<usize>,
    /// Number of manifests in growth [default: 10000000]
    #[arg(long)]
    manifests: Option<usize>,
}

fn main() -> ExitCode {
    program::execute(run(Arguments::parse()))
}

/// Returns whether all measurements succeeded.
async fn run(arguments: Arguments) -> Result<bool> {
    let mut plan: MembersPlan = arguments.common.plan();
    if plan.repetitions > MAX_REPETITIONS {
        return Err(format!("too many repetitions: {}; the maximum is {MAX_REPETITIONS}", plan.repetitions).into());
    }
    plan.tags = arguments.tags.unwrap_or(plan.tags).max(fill::REPOS);
    plan.manifests = arguments.manifests.unwrap_or(plan.manifests).max(growth::MIN_MANIFESTS);
    let topic = Topic {
        name: "members",
        title: "Portolan: joins and removals of nodes",
        introduction: INTRODUCTION,
        setting: Vec::new(),
        notes: Vec::new(),
    };
    topic.measure(&arguments.common, plan, scenarios).await
}
