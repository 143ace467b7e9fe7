//! The table of DR numbers: for each kind of fault, the effect on clients, the lost writes (RPO), and the time until
//! writes were acknowledged again (RTO), over one or several runs.

use super::figures::Report;
use super::impact::Impact;
use portolan_test_kit::report::text_format;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

const HEAD: &str = "| fault | times | failed pulls | failed pushes | longest gap, pulls | longest gap, writes | \
    RPO: lost writes | RTO |\n|---|---:|---:|---:|---:|---:|---:|---:|\n";

/// The numbers of all runs together: one entry for each kind of fault, and a last one for the time without faults.
#[must_use]
pub fn numbers(reports: &[Report]) -> Vec<Impact> {
    let mut kinds: BTreeMap<&str, Impact> = BTreeMap::new();
    for impact in reports.iter().flat_map(|report| &report.impacts) {
        let none = || Impact { kind: impact.kind.clone(), ..Impact::default() };
        kinds.entry(&impact.kind).or_insert_with(none).join(impact);
    }
    let mut baseline = Impact { kind: "no fault".to_owned(), ..Impact::default() };
    reports.iter().for_each(|report| baseline.join(&report.baseline));
    kinds.into_values().chain([baseline]).collect()
}

/// The table in Markdown, with a description of the runs and the command.
#[must_use]
pub fn markdown(reports: &[Report], command: &str) -> String {
    let numbers = numbers(reports);
    let mut text = HEAD.to_owned();
    for (place, impact) in numbers.iter().enumerate() {
        let (times, lost, rto) = if place + 1 == numbers.len() {
            Default::default()
        } else {
            (text_format::count(impact.times), impact.describe_lost(), impact.describe_rto())
        };
        let cells = [
            impact.kind.clone(),
            times,
            failed(impact.failed_pulls, impact.pulls),
            failed(impact.failed_pushes, impact.pushes),
            impact.pull_gap.describe(),
            impact.write_gap.describe(),
            lost,
            rto,
        ];
        // Writing to a String cannot fail.
        let _ = writeln!(text, "| {} |", cells.map(|cell| escape(&cell)).join(" | "));
    }
    let _ = write!(text, "\n{}\n\n```console\n{}\n```\n", caption(reports), text_format::clean(command).trim());
    text
}

fn failed(failed: usize, all: usize) -> String {
    format!("{} of {}", text_format::count(failed), text_format::count(all))
}

/// Describes the runs and the table.
fn caption(reports: &[Report]) -> String {
    let topologies: BTreeSet<&str> = reports.iter().map(|report| report.run.topology.as_str()).collect();
    let topologies: Vec<String> = topologies.into_iter().map(escape).collect();
    let micros = reports.iter().map(|report| report.run.length.0).sum();
    format!(
        "Of {} over {} ({} under load). A call belongs to a fault if they overlap. A gap is the longest wait without \
         an acknowledged call over all clients; the value in parentheses is that of the most affected region. RTO is \
         the longest time until the clients of a region had a write acknowledged again. It starts with the fault, or \
         with its end if the region was stopped or cut off from every majority.",
        text_format::plural(reports.len(), "run", "runs"),
        if topologies.is_empty() { "no topology".to_owned() } else { topologies.join(", ") },
        text_format::duration(crate::history::Micros(micros)),
    )
}

/// Escapes the content of a table cell.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for sign in text_format::clean(text).chars() {
        if matches!(sign, '|' | '\\' | '`' | '*' | '_' | '<' | '[' | ']') {
            escaped.push('\\');
        }
        escaped.push(sign);
    }
    escaped
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::markdown;
    use crate::history::Micros;
    use crate::report::acks::Gap;
    use crate::report::figures::Report;
    use crate::report::impact::Impact;
    use crate::report::sample;

    fn report(kind: &str, failed_pulls: usize, lost: Option<usize>, unrecovered: usize) -> Report {
        let mut report = sample::small();
        let gap = |anywhere, worst| Gap { anywhere: Micros(anywhere), worst: Micros(worst), region: "b".to_owned() };
        report.impacts = vec![Impact {
            kind: kind.to_owned(),
            times: 2,
            pulls: 1_000,
            failed_pulls,
            pushes: 50,
            failed_pushes: 3,
            pull_gap: gap(200_000, 4_000_000),
            write_gap: gap(failed_pulls as u64 * 1_000_000, 7_000_000),
            write_recovery: gap(0, 0),
            unrecovered,
            rto: Micros(3_400_000),
            lost,
        }];
        report
    }

    #[test]
    fn runs_are_combined_by_kind_of_fault() {
        let reports = [report("cut", 4, Some(0), 0), report("cut", 5, Some(2), 1), report("kill|all", 0, None, 2)];
        let text = markdown(&reports, "portolan-chaos dr");
        let lines: Vec<&str> = text.lines().collect();
        let cut = "| cut | 4 | 9 of 2,000 | 6 of 100 | 200 ms (b 4.0 s) | 5.0 s (b 7.0 s) | 2 | ≥ 3.4 s |";
        let kill =
            "| kill\\|all | 2 | 0 of 1,000 | 3 of 50 | 200 ms (b 4.0 s) | 0 s (b 7.0 s) | not checked | not seen |";
        assert_eq!((lines[2], lines[3]), (cut, kill));
        assert!(lines[4].starts_with("| no fault |  | "), "{text}");
        assert!(text.ends_with("```console\nportolan-chaos dr\n```\n"), "{text}");
        assert!(text.contains("Of 3 runs over three \\[test\\] regions (30.0 s under load)."), "{text}");
        let columns = |line: &str| line.replace("\\|", "").matches('|').count();
        assert!(lines[..5].iter().all(|line| columns(line) == 9), "{text}");
    }

    #[test]
    fn the_table_without_runs_has_no_faults() {
        let text = markdown(&[], "x");
        assert_eq!(text.lines().nth(2).unwrap(), "| no fault |  | 0 of 0 | 0 of 0 | 0 s | 0 s |  |  |");
    }
}
