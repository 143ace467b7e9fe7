//! Compares Portolan with other registries and nginx under the same load, and measures it on an emulated WAN.

use clap::Parser;
use portolan_benches::compare::options::{ScenarioOptions, ScenarioSelection};
use portolan_benches::compare::outcome::{Chart, Outcome, Part};
use portolan_benches::compare::plan::{DEFAULT, FURTHER, Plan, WAN};
use portolan_benches::compare::{host, loopback, options, program, wan};
use portolan_test_kit::Result;
use portolan_test_kit::wan::Topology;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const INTRODUCTION: &str = "All servers run on one machine and get the same load in turn: closed loops with a warm-up \
    and interleaved repetitions, each of which begins with another server. Bars show the median of the repetitions, \
    whiskers the minimum and the maximum. Latencies are those of the median \
    repetition. CPU is the time that all processes of the server used for a request or a GiB; it depends less than the \
    rate on the load generator. ◆ The load generator used most of the CPU time of a busy machine, so the server could \
    be faster. ▲ The machine was busy to this degree, which may have limited the result.";

/// Compare Portolan with other registries and nginx on this machine.
#[derive(Parser)]
#[command(
    after_help = describe(),
    mut_arg("only", |arg| arg.help("Scenarios to run, separated by commas, with or without wan- [default: see below]"))
)]
struct Arguments {
    #[command(flatten)]
    scenarios: ScenarioOptions,
    /// Run all scenarios with seven repetitions, also with three nodes.
    #[arg(long, conflicts_with = "quick")]
    thorough: bool,
    /// Size of the largest blob, in MiB [default: 1024]
    #[arg(long)]
    largest_mib: Option<u64>,
    /// Another binary of Portolan, such as an earlier one, to measure in the same run; not on the WAN.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// File with the topology of the emulated WAN [default: three regions at 100 ms]
    #[arg(long)]
    topology: Option<PathBuf>,
    /// Output file for the page with the charts; a JSON file with the results is written beside it.
    #[arg(long, default_value = "compare.html")]
    page: PathBuf,
}

/// Returns the scenarios that run only on request.
fn further() -> Vec<(&'static str, &'static str)> {
    [&FURTHER[..], &WAN].concat()
}

fn describe() -> String {
    let further = options::describe(&further()).replace("Scenarios:", "With --only, --quick or --thorough:");
    format!("{}\n{further}", options::describe(&DEFAULT))
}

fn main() -> ExitCode {
    program::execute(run(Arguments::parse()))
}

/// Returns whether all measurements succeeded.
async fn run(mut arguments: Arguments) -> Result<bool> {
    let selection = select(&mut arguments)?;
    let plan = plan(&arguments);
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos-tests/topologies/three-at-100ms.toml");
    let topology = Topology::load(arguments.topology.as_deref().unwrap_or(&default))?;
    let mut machine = host::machine();
    let notes = notes(&plan);
    let on_loopback = selection.includes_any(&DEFAULT) || selection.includes_any(&FURTHER);
    let on_wan = selection.includes_any(&WAN);
    announce(&plan, on_loopback, on_wan);
    let (mut parts, mut charts): (Vec<Part>, Vec<Chart>) = (Vec::new(), Vec::new());
    if on_loopback {
        let (part, found) = loopback(&plan, &selection).await;
        parts.push(part);
        charts.extend(found);
    }
    if on_wan {
        let (part, found) = wan::run(&plan, &selection, &topology).await;
        machine.push(("WAN".to_owned(), topology.name.clone()));
        parts.push(part);
        charts.extend(found);
    }
    let (ended, versions) = (host::now(), host::versions());
    let (title, command) = ("Portolan compared with other servers", program::command("benches/compare"));
    let outcome =
        Outcome { title, introduction: INTRODUCTION, ended, command, machine, versions, notes, parts, charts };
    program::write(&outcome, &arguments.page)
}

/// Returns the scenarios to run. Without any name, these are the default ones, or all with `--quick` or `--thorough`.
fn select(arguments: &mut Arguments) -> Result<ScenarioSelection> {
    let options = &mut arguments.scenarios;
    if options.only.is_empty() && !options.quick && !arguments.thorough {
        options.only = DEFAULT.map(|(name, _)| name.to_owned()).into();
    }
    options.select(&[&DEFAULT[..], &further()].concat())
}

fn plan(arguments: &Arguments) -> Plan {
    let mut plan = match (arguments.scenarios.quick, arguments.thorough) {
        (true, _) => Plan::quick(),
        (_, true) => Plan::thorough(),
        _ => Plan::full(),
    };
    if let Some(repetitions) = arguments.scenarios.repetitions {
        plan.set_repetitions(repetitions);
    }
    plan.largest_mib = arguments.largest_mib.unwrap_or(plan.largest_mib).max(1);
    plan.baseline.clone_from(&arguments.baseline);
    if plan.baseline.is_some() {
        // One more server takes part in each row.
        plan.loopback_seconds = plan.loopback_seconds.saturating_add(plan.loopback_seconds / 2);
    }
    plan
}

fn announce(plan: &Plan, loopback: bool, wan: bool) {
    let mut parts = Vec::new();
    if loopback {
        parts.push(format!("on this machine at most {} s", plan.loopback_seconds));
    }
    if wan {
        parts.push(wan::unavailable().map_or_else(
            || format!("over the emulated WAN at most {} s", plan.wan_seconds),
            |reason| format!("the part over the WAN is skipped ({reason})"),
        ));
    }
    eprintln!("{}; Ctrl-C stops everything", parts.join(", "));
}

fn notes(plan: &Plan) -> Vec<String> {
    let mut notes = vec![
        "Durability differs. Portolan acknowledges a push after it has fsynced files and folders and committed the \
         metadata. distribution and docker-registry fsync each file, but no folder: after a power failure, files may \
         be missing although their data is on the disk. zot by default fsyncs nothing."
            .to_owned(),
        "Only Portolan writes a log entry for each request, as it does by default. The logs of the other servers are \
         off. distribution and docker-registry use the in-memory cache of descriptors; zot runs without extensions, \
         deduplication and garbage collection; nginx has a send buffer of 256 KiB, as Portolan for clients on its own \
         machine."
            .to_owned(),
        "The clients check the status and the length of every response. They check the digests of every blob after its \
         push, of the first small image of each client, of large blobs before and after the reads, of the first \
         response to each other reader, and of one in eight layers of the replay."
            .to_owned(),
    ];
    notes.extend(options::reliability_notes(plan.repetitions));
    notes
}
