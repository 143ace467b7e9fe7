//! The summary of a run for a terminal.

use super::figures::Report;
use super::periods::{self, Period};
use anstyle::{AnsiColor, Style};
use comfy_table::Table;
use portolan_test_kit::report::table::plain;
use portolan_test_kit::report::text_format;
use std::fmt::Write;

/// Maximum number of violations in the summary, so that the result stays visible. The page has more.
const MAX_VIOLATIONS: usize = 5;

const GOOD: Style = AnsiColor::Green.on_default().bold();
const BAD: Style = AnsiColor::Red.on_default().bold();
const SOFT: Style = Style::new().dimmed();

/// Prints the summary. Colors depend on the terminal and on `NO_COLOR` and `CLICOLOR_FORCE`.
pub fn print(report: &Report) {
    anstream::print!("{}", summary(report));
}

/// The summary with colors. Print it with `anstream`, which removes them if necessary.
#[must_use]
pub fn summary(report: &Report) -> String {
    let (run, counts) = (&report.run, &report.counts);
    let mut text = format!("\n{}\n", painted(if report.held { GOOD } else { BAD }, &report.verdict()));
    // Writing to a String cannot fail.
    let _ = writeln!(
        text,
        "{}, seed {}, {}: {} ({} failed pulls, {} failed pushes), {}\n",
        text_format::clean(&run.scenario),
        run.seed,
        text_format::duration(run.length),
        text_format::plural(counts.calls, "call", "calls"),
        text_format::count(counts.failed_pulls),
        text_format::count(counts.failed_pushes),
        text_format::plural(report.events.len(), "fault", "faults"),
    );
    if !report.impacts.is_empty() {
        let _ = writeln!(text, "{}\n", impacts(report));
    }
    if report.expected_refusals > 0 {
        let _ = writeln!(text, "expected refusals of pushes: {}\n", text_format::count(report.expected_refusals));
    }
    if !report.periods.is_empty() {
        let mut table = plain(periods::HEADER, 1..periods::HEADER.len());
        table.add_rows(report.periods.iter().map(Period::cells));
        let _ = writeln!(text, "{}\n", lines(&table, |line| (line == 0).then_some(SOFT)));
    }
    if !report.verdicts().is_empty() {
        let _ = writeln!(text, "{}\n", verdicts(report));
    }
    for violation in report.run.violations.iter().take(MAX_VIOLATIONS) {
        let message = text_format::clean(&format!(
            "{} at {}: {}",
            violation.invariant,
            text_format::moment(violation.at),
            violation.message
        ));
        let _ = writeln!(text, "{}", painted(BAD, &message));
        for record in &violation.records {
            let line = format!(
                "  {} to {}  client {} at {}: {}: {}",
                text_format::moment(record.start),
                text_format::moment(record.end),
                record.client,
                report.node(record.node),
                super::calls::describe_request(&record.call),
                super::calls::describe_response(record)
            );
            let _ = writeln!(text, "{}", text_format::clean(&line));
        }
    }
    if report.run.violations.len() > MAX_VIOLATIONS {
        let _ = writeln!(text, "and {} more", text_format::count(report.run.violations.len() - MAX_VIOLATIONS));
    }
    let _ = writeln!(text, "{} {}", painted(SOFT, "replay:"), text_format::clean(&run.command));
    text
}

fn painted(style: Style, text: &str) -> String {
    format!("{style}{text}{style:#}")
}

fn impacts(report: &Report) -> String {
    let header = ["fault", "times", "failed pulls", "failed pushes", "gap, pulls", "gap, writes", "next write", "lost"];
    let mut table = plain(header, 1..header.len());
    for impact in &report.impacts {
        let row = [
            impact.kind.clone(),
            text_format::count(impact.times),
            text_format::count(impact.failed_pulls),
            text_format::count(impact.failed_pushes),
            impact.pull_gap.describe(),
            impact.write_gap.describe(),
            impact.describe_recovery(),
            impact.describe_lost(),
        ];
        table.add_row(row.map(|cell| text_format::clean(&cell)));
    }
    let baseline = &report.baseline;
    table.add_row([
        baseline.kind.clone(),
        String::new(),
        text_format::count(baseline.failed_pulls),
        text_format::count(baseline.failed_pushes),
        baseline.pull_gap.describe(),
        baseline.write_gap.describe(),
    ]);
    let lost = |line: usize| report.impacts.get(line).is_some_and(|impact| impact.lost.is_some_and(|lost| lost > 0));
    lines(&table, |line| if line == 0 { Some(SOFT) } else { lost(line - 1).then_some(BAD) })
}

fn verdicts(report: &Report) -> String {
    let verdicts = report.verdicts();
    let mut table = plain(["invariant", "promise", "verdict", "checked calls"], 3..4);
    for (check, times) in &verdicts {
        let verdict = match times {
            // An invariant without checked calls has proved nothing.
            0 if check.calls == 0 => "not checked".to_owned(),
            0 => "held".to_owned(),
            times => format!("violated {times} ×"),
        };
        let row = [check.invariant.clone(), check.promise.clone(), verdict, text_format::count(check.calls)];
        table.add_row(row.map(|cell| text_format::clean(&cell)));
    }
    let broken = |line: usize| verdicts.get(line).is_some_and(|(_, times)| *times > 0);
    lines(&table, |line| if line == 0 { Some(SOFT) } else { broken(line - 1).then_some(BAD) })
}

/// A table with colored lines. Colors enclose whole lines, so that they do not count as width. Each line is a row,
/// because no cell has a line break.
fn lines(table: &Table, style: impl Fn(usize) -> Option<Style>) -> String {
    let text = table.to_string();
    let lines = text.lines().enumerate().map(|(place, line)| {
        let line = line.trim_end();
        style(place).map_or_else(|| line.to_owned(), |style| painted(style, line))
    });
    lines.collect::<Vec<_>>().join("\n")
}
