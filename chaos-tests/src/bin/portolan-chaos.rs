//! `portolan-chaos`: runs real nodes and clients, injects faults, and checks the responses against the promises.
#![allow(clippy::print_stdout, reason = "the program prints its results")]

use clap::{Parser, Subcommand};
use portolan_chaos_tests::report::{Report, dr, table};
use portolan_chaos_tests::run::{self, CompletedRun, ExpectedViolations, RunOptions};
use portolan_chaos_tests::sabotage::{Nodes, Outcome};
use portolan_chaos_tests::scenario::Scenario;
use portolan_chaos_tests::{faults, sabotage, scenarios};
use portolan_test_kit::{Result, tool};
use portolan_units::{exact, parse};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// Default seed.
const SEED: u64 = 20_260_101;

/// Exit code after a signal, as in shells.
const INTERRUPTED: u8 = 130;

#[derive(Parser)]
#[command(
    name = "portolan-chaos",
    version,
    about = "Inject faults into a real cluster under load, and check all responses to clients",
    after_help = "The nodes run PORTOLAN_BIN [default: the `portolan` next to this program].\n\n\
        Exit codes:\n  0  no violation\n  1  a violation\n  2  wrong usage, or a run that failed"
)]
struct Arguments {
    /// Folder for reports; each run gets its own subfolder
    #[arg(long, global = true, default_value = "chaos-reports", value_name = "FOLDER")]
    report: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the scenarios and faults
    List,
    /// Run one scenario
    Run {
        /// Name of the scenario, as in `list`
        scenario: String,
        /// Seed for all random choices
        #[arg(long, default_value_t = SEED)]
        seed: u64,
        /// Time under load, such as 90s or 10m [default: that of the scenario]
        #[arg(long = "for", value_name = "LENGTH", value_parser = parse::duration)]
        length: Option<Duration>,
        /// Keep the data of the nodes with the report
        #[arg(long)]
        keep: bool,
        /// Check only these invariants, separated by commas, and end with the first violation; `judge` describes it
        #[arg(long, value_delimiter = ',', value_name = "INVARIANTS")]
        expect: Vec<String>,
    },
    /// Run the short scenarios with fixed seeds, as CI does
    Ci,
    /// Run the long scenarios in turn, each with its own seed
    Soak {
        /// Total time, such as 2h
        #[arg(long = "for", value_name = "LENGTH", value_parser = parse::duration)]
        length: Duration,
        /// Run only these long scenarios, separated by commas, with or without wan-
        #[arg(long, value_delimiter = ',', value_name = "SCENARIOS")]
        only: Vec<String>,
        /// Seed for the seeds of the runs
        #[arg(long, default_value_t = SEED)]
        seed: u64,
    },
    /// Measure the DR numbers and print them as a table
    Dr {
        #[arg(long, default_value_t = SEED)]
        seed: u64,
    },
    /// Verify the harness with nodes that break promises on purpose
    Sabotage {
        /// Cases of sabotage, such as skip-fsync [default: all]
        cases: Vec<String>,
        #[arg(long, default_value_t = SEED)]
        seed: u64,
        /// Run the same scenarios with intact nodes, for which no invariant may be violated
        #[arg(long)]
        sound: bool,
    },
    /// Check a recorded run again
    Judge {
        /// Folder of the run
        folder: PathBuf,
    },
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut terminate = match signal(SignalKind::terminate()) {
        Ok(terminate) => terminate,
        Err(error) => {
            eprintln!("portolan-chaos: {error}");
            return ExitCode::from(2);
        }
    };
    // Dropping the future stops its nodes and removes its namespaces and mounts.
    let result = tokio::select! {
        result = execute(arguments) => result,
        _ = tokio::signal::ctrl_c() => return ExitCode::from(INTERRUPTED),
        _ = terminate.recv() => return ExitCode::from(INTERRUPTED),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("portolan-chaos: {error}");
            ExitCode::from(2)
        }
    }
}

async fn execute(arguments: Arguments) -> Result<bool> {
    let report = arguments.report;
    match arguments.action {
        Action::List => {
            list()?;
            Ok(true)
        }
        Action::Run { scenario, seed, length, keep, expect } => {
            let scenario = scenarios::named(&scenario)?;
            let options = ScenarioOptions { seed, length, keep, expected: ExpectedViolations(expect) };
            Ok(run_scenario(&scenario, &report, options).await?.report.held)
        }
        Action::Ci => {
            let mut held = true;
            for (name, seed) in scenarios::CI {
                let scenario = scenarios::named(name)?;
                // `root_or_skip` prints that the scenario is skipped.
                if !scenario.requires_root() || tool::root_or_skip(name) {
                    held &= run_scenario(&scenario, &report, ScenarioOptions::of_seed(seed)).await?.report.held;
                }
            }
            Ok(held)
        }
        Action::Soak { length, only, seed } => soak(&report, length, &only, seed).await,
        Action::Dr { seed } => {
            let scenario = scenarios::named(scenarios::DR)?;
            let done = run_scenario(&scenario, &report, ScenarioOptions::of_seed(seed)).await?;
            println!("\n{}", dr::markdown(std::slice::from_ref(&done.report), "portolan-chaos dr"));
            Ok(done.report.held)
        }
        Action::Sabotage { cases, seed, sound } => {
            let nodes = if sound { Nodes::Intact } else { Nodes::Sabotaged };
            run_sabotage(&report, &cases, nodes, seed).await
        }
        Action::Judge { folder } => {
            let (run, evidence) = run::read(&folder)?;
            let done = run::judge_run(run, evidence, ExpectedViolations::default()).await?;
            done.report.write(&folder)?;
            print_result(&done, &folder);
            Ok(done.report.held)
        }
    }
}

/// Prints all scenarios and all faults.
fn list() -> Result<()> {
    println!("Scenarios:");
    for scenario in scenarios::all()? {
        println!("  {:<32} {}", scenario.name, scenario.about);
    }
    println!("\nFaults:");
    for fault in &faults::ALL {
        let needs: Vec<String> = fault.needs.iter().map(ToString::to_string).collect();
        let needs = if needs.is_empty() { String::new() } else { format!(" (needs: {})", needs.join(", ")) };
        println!("  {:<32} {}{needs}", fault.usage(), fault.effect);
    }
    Ok(())
}

/// The options of one run: see [`RunOptions`].
struct ScenarioOptions {
    seed: u64,
    length: Option<Duration>,
    keep: bool,
    expected: ExpectedViolations,
}

impl ScenarioOptions {
    fn of_seed(seed: u64) -> Self {
        Self { seed, length: None, keep: false, expected: ExpectedViolations::default() }
    }
}

/// Runs a scenario in its own folder and prints the result.
async fn run_scenario(scenario: &Scenario, report: &Path, options: ScenarioOptions) -> Result<CompletedRun> {
    let ScenarioOptions { seed, length, keep, expected } = options;
    if scenario.requires_root() && !tool::root_or_skip(scenario.name) {
        return Err(format!("{} requires root for namespaces and mounts", scenario.name).into());
    }
    let length_option = length.map(|length| format!(" --for {}", exact::without_spaces(&exact::duration(length))));
    let command = format!("portolan-chaos run {} --seed {seed}{}", scenario.name, length_option.unwrap_or_default());
    let folder = report.join(format!("{}-{seed}", scenario.name));
    eprintln!("\n{}: {} (seed {seed})", scenario.name, scenario.about);
    let options = RunOptions { seed, length, folder: folder.clone(), command, keep, expected };
    let done = run::run(scenario, &options).await.map_err(|error| format!("{}: {error}", options.command))?;
    print_result(&done, &folder);
    Ok(done)
}

/// Whether an expected invariant detects each case of sabotage, and none is violated with intact nodes.
async fn run_sabotage(report: &Path, names: &[String], nodes: Nodes, seed: u64) -> Result<bool> {
    let mut cases = sabotage::cases()?;
    if let Some(name) = names.iter().find(|name| cases.iter().all(|case| case.name != name.as_str())) {
        let known: Vec<_> = cases.iter().map(|case| case.name).collect();
        return Err(format!("unknown case of sabotage {name:?}; known cases: {}", known.join(", ")).into());
    }
    cases.retain(|case| names.is_empty() || names.iter().any(|name| name == case.name));
    let outcomes = sabotage::run(&std::env::current_exe()?, cases, nodes, report, seed).await?;
    println!("\n{}", sabotage::table(&outcomes));
    for outcome in outcomes.iter().filter(|outcome| !outcome.is_expected()) {
        let verdict =
            if nodes == Nodes::Intact { "an invariant was violated" } else { "no expected invariant detected it" };
        println!("{}: {}", outcome.case, outcome.error.as_deref().unwrap_or(verdict));
    }
    Ok(outcomes.iter().all(Outcome::is_expected))
}

fn print_result(done: &CompletedRun, folder: &Path) {
    table::print(&done.report);
    for failure in &done.failures {
        println!("\n{failure}");
    }
    println!("report: {}", folder.join("report.html").display());
}

/// Repeats the long scenarios until the time is over. It continues after a violation, because later runs may find other
/// ones. Each run has its own cluster and history, so the memory does not grow with the total time.
async fn soak(report: &Path, length: Duration, only: &[String], seed: u64) -> Result<bool> {
    let names = scenarios::soaked(only)?;
    let mut seeds = StdRng::seed_from_u64(seed);
    let (started, mut reports, mut failed) = (Instant::now(), Vec::<Report>::new(), Vec::new());
    for name in names.into_iter().cycle() {
        // In whole seconds, because the command that replays the run has no fractions.
        let remaining = Duration::from_secs(length.saturating_sub(started.elapsed()).as_secs());
        if remaining.is_zero() {
            break;
        }
        let scenario = scenarios::named(name)?;
        let length = scenario.length.min(remaining.max(MIN_LENGTH));
        let seed = seeds.random_range(1..1_000_000_000);
        let options = ScenarioOptions { length: Some(length), ..ScenarioOptions::of_seed(seed) };
        match run_scenario(&scenario, report, options).await {
            Ok(done) => reports.push(done.report),
            Err(error) => {
                eprintln!("portolan-chaos: {error}");
                failed.push(error.to_string());
            }
        }
    }
    let violated: Vec<_> = reports.iter().filter(|report| !report.held).map(|report| &report.run.command).collect();
    let only = if only.is_empty() { String::new() } else { format!(" --only {}", only.join(",")) };
    let time = exact::without_spaces(&exact::duration(length));
    println!("\n{}", dr::markdown(&reports, &format!("portolan-chaos soak --for {time}{only} --seed {seed}")));
    println!(
        "{} runs in {}: {} with violations, {} failed",
        reports.len() + failed.len(),
        exact::duration(Duration::from_secs(started.elapsed().as_secs())),
        violated.len(),
        failed.len()
    );
    for command in &violated {
        println!("{command}");
    }
    for error in &failed {
        println!("{error}");
    }
    Ok(violated.is_empty() && failed.is_empty())
}

/// Minimum length of a run in a soak test. In a shorter one, too few faults would happen.
const MIN_LENGTH: Duration = Duration::from_secs(120);
