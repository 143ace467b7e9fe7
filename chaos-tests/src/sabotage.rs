//! Verifies the harness: a test build of the node breaks a promise on purpose, and the invariant for this promise must
//! detect it. The crate `portolan-sabotage` defines the kinds of sabotage, and [`cases`] the scenario for each.

mod cases;

pub(crate) use cases::lasting_refusals;
pub use cases::{SabotageCase, cases};

use crate::Result;
use crate::report::Report;
use crate::scenario::Scenario;
use futures::{StreamExt, stream};
use portolan_test_kit::report::table::plain;
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Environment variable that selects the sabotage.
const VARIABLE: &str = "PORTOLAN_SABOTAGE";

/// Number of concurrent clusters. Each is small, and idle most of the time.
const CONCURRENCY: usize = 3;

/// Maximum number of runs per case, each with another seed. The load provokes each error many times, but a machine that
/// stalls may still hide it.
const MAX_RUNS: u64 = 3;

/// Time limit for one run.
const TIMEOUT: Duration = Duration::from_secs(240);

/// The result for a case.
pub struct Outcome {
    pub case: &'static str,
    pub nodes: Nodes,
    /// Number of the run, from 1.
    pub run: u64,
    /// The violated invariants, each with the time at which the violation was visible.
    pub violated: Vec<(String, Duration)>,
    /// The expected invariant that detected the sabotage first.
    pub detected: Option<(String, Duration)>,
    /// The reason why the run failed.
    pub error: Option<String>,
}

impl Outcome {
    /// Whether the result is the expected one: an expected invariant detected the sabotage, or none was violated with
    /// intact nodes.
    #[must_use]
    pub fn is_expected(&self) -> bool {
        match self.nodes {
            Nodes::Sabotaged => self.detected.is_some(),
            Nodes::Intact => self.error.is_none() && self.violated.is_empty(),
        }
    }
}

/// The scenarios of all cases.
///
/// # Errors
/// When the text form of a fault is invalid.
pub fn scenarios() -> Result<Vec<Scenario>> {
    Ok(cases()?.into_iter().map(|case| case.scenario).collect())
}

/// The sabotaged binary, next to the one under test.
#[must_use]
pub fn binary() -> PathBuf {
    portolan_test_kit::binary::binary().with_file_name("portolan-sabotaged")
}

/// The nodes for the scenarios of sabotage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nodes {
    /// Nodes with the sabotage of each scenario, which the invariants must detect.
    Sabotaged,
    /// Intact nodes, for which no invariant may be violated. Otherwise a violation with sabotaged nodes would prove
    /// nothing.
    Intact,
}

/// Runs the scenario of each case in its own process and folder, some of them concurrently. `program` is the program
/// that runs scenarios.
///
/// # Errors
/// When the binary is missing.
pub async fn run(
    program: &Path,
    cases: Vec<SabotageCase>,
    nodes: Nodes,
    report: &Path,
    seed: u64,
) -> Result<Vec<Outcome>> {
    let binary = if nodes == Nodes::Intact { portolan_test_kit::binary::binary() } else { binary() };
    if !binary.exists() {
        let build = "cargo build --release -p portolan -p portolan-sabotaged";
        return Err(format!("{} is missing; build it: {build}", binary.display()).into());
    }
    let all = cases.into_iter().map(|case| {
        let binary = &binary;
        async move {
            let mut run = 1;
            loop {
                let result = run_scenario(program, (binary, nodes), &case, report, seed.wrapping_add(run - 1)).await;
                let outcome = Outcome { run, ..evaluate(&case, nodes, result) };
                eprintln!("{}", describe(&outcome));
                let is_missed = nodes == Nodes::Sabotaged && outcome.detected.is_none() && outcome.error.is_none();
                if run == MAX_RUNS || !is_missed {
                    return outcome;
                }
                run += 1;
            }
        }
    });
    Ok(stream::iter(all).buffered(CONCURRENCY).collect().await)
}

/// Runs one scenario and reads its report.
async fn run_scenario(
    program: &Path,
    (binary, nodes): (&Path, Nodes),
    case: &SabotageCase,
    report: &Path,
    seed: u64,
) -> Result<Report> {
    let folder = report.join(format!("{}-{seed}", case.scenario.name));
    // The report of an earlier run must not count for this one.
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder)?;
    let output = File::create(folder.join("output.txt"))?;
    let mut command = Command::new(program);
    command.args(["run", case.scenario.name, "--seed", &seed.to_string(), "--report"]).arg(report);
    if nodes == Nodes::Sabotaged {
        command.env(VARIABLE, case.name).args(["--expect", &case.detected_by.join(",")]);
    }
    let mut child = command
        .env("PORTOLAN_BIN", binary)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    if tokio::time::timeout(TIMEOUT, child.wait()).await.is_err() {
        // Kills the whole process group, including the nodes.
        group.map(|group| kill_process_group(group, Signal::KILL)).transpose()?;
        return Err(format!("it did not end within {TIMEOUT:?}").into());
    }
    let log = || std::fs::read_to_string(folder.join("output.txt")).unwrap_or_default();
    let last = |text: String| text.lines().last().unwrap_or_default().to_owned();
    Ok(Report::read(&folder).map_err(|error| format!("{error}: {}", last(log())))?)
}

fn evaluate(case: &SabotageCase, nodes: Nodes, result: Result<Report>) -> Outcome {
    let base = Outcome { case: case.name, nodes, run: 1, violated: Vec::new(), detected: None, error: None };
    let report = match result {
        Ok(report) if (nodes == Nodes::Sabotaged) != report.run.version.contains(case.name) => {
            return Outcome { error: Some(format!("unexpected version of the nodes: {}", report.run.version)), ..base };
        }
        Ok(report) => report,
        Err(error) => return Outcome { error: Some(error.to_string()), ..base },
    };
    let mut violated: Vec<(String, Duration)> = Vec::new();
    for violation in &report.run.violations {
        let at = Duration::from_micros(violation.at.0);
        match violated.iter_mut().find(|(name, _)| *name == violation.invariant) {
            Some((_, first)) => *first = at.min(*first),
            None => violated.push((violation.invariant.clone(), at)),
        }
    }
    let is_relevant = |name: &str| case.detected_by.contains(&name);
    let detected = violated.iter().filter(|(name, _)| is_relevant(name)).min_by_key(|(_, at)| *at).cloned();
    Outcome { violated, detected, ..base }
}

fn describe(outcome: &Outcome) -> String {
    match (&outcome.detected, &outcome.error) {
        _ if outcome.nodes == Nodes::Intact && outcome.is_expected() => {
            format!("{}: no violation with intact nodes", outcome.case)
        }
        (Some((by, at)), _) => format!("{}: detected by {by} after {}", outcome.case, detection_time(outcome, *at)),
        (None, Some(error)) => format!("{}: NOT RUN: {error}", outcome.case),
        (None, None) => format!("{}: NOT DETECTED in run {}", outcome.case, outcome.run),
    }
}

fn detection_time(outcome: &Outcome, at: Duration) -> String {
    let seconds = at.as_secs_f64();
    if outcome.run == 1 { format!("{seconds:.1} s") } else { format!("{seconds:.1} s of run {}", outcome.run) }
}

/// Formats all results as a table.
#[must_use]
pub fn table(outcomes: &[Outcome]) -> String {
    let mut table = plain(["sabotage", "detected by", "after", "other violations"], 2..3);
    for outcome in outcomes {
        let (by, after) = match (&outcome.detected, &outcome.error) {
            _ if outcome.nodes == Nodes::Intact && outcome.is_expected() => {
                ("(intact nodes)".to_owned(), String::new())
            }
            (Some((by, at)), _) => (by.clone(), detection_time(outcome, *at)),
            (None, Some(_)) => ("NOT RUN".to_owned(), String::new()),
            (None, None) => ("NOT DETECTED".to_owned(), String::new()),
        };
        let is_other = |name: &String| outcome.detected.as_ref().is_none_or(|(by, _)| by != name);
        let others: Vec<_> =
            outcome.violated.iter().map(|(name, _)| name).filter(|name| is_other(name)).cloned().collect();
        table.add_row([outcome.case.to_owned(), by, after, others.join(", ")]);
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Nodes, Outcome, cases, describe, evaluate, table};
    use crate::history::Micros;
    use crate::invariants::{ALL, Violation};
    use crate::report::{Report, Run};
    use std::collections::BTreeSet;

    /// The report of a run with these violations and the seconds at which they were visible.
    fn report(version: &str, violated: &[(&str, u64)]) -> Report {
        let violation = |(name, at): &(&str, u64)| Violation {
            at: Micros(at * 1_000_000),
            ..Violation::new(name, "wrong".to_owned(), [])
        };
        let violations = violated.iter().map(violation).collect();
        let run = Run { version: version.to_owned(), violations, ..Run::default() };
        Report::new(run, &crate::invariants::Evidence::default())
    }

    #[test]
    fn every_case_is_unique_and_expects_existing_invariants() {
        let cases = cases().unwrap();
        let names: BTreeSet<&str> = cases.iter().map(|case| case.name).collect();
        assert!(names.len() == cases.len() && names.len() >= 12, "{names:?}");
        for case in &cases {
            assert!(!case.detected_by.is_empty(), "{}", case.name);
            for name in case.detected_by {
                assert!(ALL.iter().any(|invariant| invariant.name() == *name), "{}: {name}", case.name);
            }
        }
    }

    #[test]
    fn only_an_expected_invariant_detects_and_its_earliest_time_counts() {
        let cases = cases().unwrap();
        let case = cases.iter().find(|case| case.name == "guess-unknown").unwrap();
        let version = "portolan 0.1.0 SABOTAGED (guess-unknown)";
        let detected = evaluate(
            case,
            Nodes::Sabotaged,
            Ok(report(version, &[("no_false_404", 9), ("no_false_404", 4), ("right_bytes", 1)])),
        );
        assert_eq!(describe(&detected), "guess-unknown: detected by no_false_404 after 4.0 s");
        assert!(table(&[detected]).contains("right_bytes"));
        let other = evaluate(case, Nodes::Sabotaged, Ok(report(version, &[("right_bytes", 1)])));
        assert_eq!(describe(&other), "guess-unknown: NOT DETECTED in run 1");
        let second =
            Outcome { run: 2, ..evaluate(case, Nodes::Sabotaged, Ok(report(version, &[("no_false_404", 3)]))) };
        assert_eq!(describe(&second), "guess-unknown: detected by no_false_404 after 3.0 s of run 2");
        let plain = evaluate(case, Nodes::Sabotaged, Ok(report("portolan 0.1.0", &[("no_false_404", 9)])));
        assert!(
            describe(&plain).contains("NOT RUN: unexpected version of the nodes: portolan 0.1.0"),
            "{}",
            describe(&plain)
        );
        let sound = evaluate(case, Nodes::Intact, Ok(report("portolan 0.1.0", &[])));
        assert!(sound.is_expected() && table(&[sound]).contains("(intact nodes)"));
        assert!(!evaluate(case, Nodes::Intact, Ok(report("portolan 0.1.0", &[("right_bytes", 1)]))).is_expected());
        let failed = evaluate(case, Nodes::Sabotaged, Err("no cluster".into()));
        assert!(table(&[failed]).contains("NOT RUN"));
    }
}
