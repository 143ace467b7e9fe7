//! The tables of the page.

use super::calls;
use super::colors::kind_class;
use super::figures::Report;
use super::impact::Impact;
use super::periods;
use crate::history::Record;
use maud::{Html, html};
use portolan_test_kit::report::text_format;

/// Maximum number of calls in a table.
const MAX_CALLS: usize = 100;

/// A row for each ten minutes.
#[must_use]
pub(super) fn periods(report: &Report) -> Html {
    html! {
        table {
            thead { tr { @for title in periods::HEADER { th { (title) } } } }
            tbody {
                @for period in &report.periods {
                    tr { @for cell in period.cells() { td { (cell) } } }
                }
            }
        }
    }
}

/// A row for each kind of fault, and one for the time between faults.
#[must_use]
pub(super) fn impacts(report: &Report) -> Html {
    html! {
        @if report.impacts.is_empty() {
            p { "This run had no faults." }
        }
        div class="scroll" {
            table class="impacts" {
                thead {
                    tr {
                        th rowspan="2" { "fault" }
                        th rowspan="2" { "times" }
                        th colspan="2" class="group" { "failed" }
                        th colspan="2" class="group" { "longest gap without acknowledged" }
                        th rowspan="2" { "next write after its end" }
                        th rowspan="2" { "RTO" }
                        th rowspan="2" { "lost writes" }
                    }
                    tr { th { "pulls" } th { "pushes" } th { "pulls" } th { "writes" } }
                }
                tbody {
                    @for impact in &report.impacts {
                        tr {
                            td { i class=(kind_class(report, &impact.kind)) {} (text_format::clean(&impact.kind)) }
                            td { (text_format::count(impact.times)) }
                            (failed(impact))
                            td { (two_lines(&impact.describe_recovery())) }
                            td { (impact.describe_rto()) }
                            td class=[impact.lost.filter(|lost| *lost > 0).map(|_| "broken")] { (impact.describe_lost()) }
                        }
                    }
                    tr class="soft" {
                        td { (report.baseline.kind) }
                        td {}
                        (failed(&report.baseline))
                        td {} td {} td {}
                    }
                }
            }
        }
        p class="note" {
            "A call belongs to a fault if they overlap. A gap is the longest wait without an acknowledged call over \
             all clients; the value in parentheses is that of the most affected region. RTO is the longest time until \
             the clients of a region had a write acknowledged again. It starts with the fault, or with its end if the \
             region was stopped or cut off from every majority. The last row is the time without faults."
        }
    }
}

fn failed(impact: &Impact) -> Html {
    let cell = |failed: usize, all: usize| {
        html! {
            td {
                (text_format::count(failed))
                @if failed > 0 { " " span class="soft" { (text_format::share(failed, all)) } }
            }
        }
    };
    html! {
        (cell(impact.failed_pulls, impact.pulls))
        (cell(impact.failed_pushes, impact.pushes))
        td { (two_lines(&impact.pull_gap.describe())) }
        td { (two_lines(&impact.write_gap.describe())) }
    }
}

/// Moves the part in parentheses to a second line.
fn two_lines(text: &str) -> Html {
    let text = text_format::clean(text);
    let (first, second) = text.split_at(text.find(" (").unwrap_or(text.len()));
    html! { (first) @if !second.is_empty() { span class="soft below" { (second) } } }
}

/// A row for each invariant.
#[must_use]
pub(super) fn verdicts(report: &Report) -> Html {
    let verdicts = report.verdicts();
    html! {
        @if verdicts.is_empty() {
            p { "No invariant was checked." }
        } @else {
            div class="scroll" {
                table class="verdicts" {
                    thead { tr { th { "invariant" } th { "promise" } th { "verdict" } th { "checked calls" } } }
                    tbody {
                        @for (check, times) in &verdicts {
                            tr {
                                td { (text_format::clean(&check.invariant)) }
                                td { (text_format::clean(&check.promise)) }
                                @if *times == 0 && check.calls == 0 {
                                    td { "not checked" }
                                } @else if *times == 0 {
                                    td class="held" { "held" }
                                } @else {
                                    td class="broken" { "violated " a href=(first(report, &check.invariant)) { (times) " ×" } }
                                }
                                td { (text_format::count(check.calls)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn first(report: &Report, invariant: &str) -> String {
    let place = report.run.violations.iter().position(|violation| violation.invariant == invariant);
    format!("#violation-{}", place.unwrap_or_default() + 1)
}

/// The calls of a violation, with the same numbers as in its drawing.
#[must_use]
pub(super) fn calls(report: &Report, records: &[Record]) -> Html {
    html! {
        @if records.is_empty() {
            p class="note" { "No single call proves this violation." }
        } @else {
            div class="scroll" {
                table class="calls" {
                    thead {
                        tr {
                            th { "#" } th { "client" } th { "node" } th { "start" } th { "end" } th { "call" } th { "response" }
                        }
                    }
                    tbody {
                        @for (place, record) in records.iter().take(MAX_CALLS).enumerate() {
                            tr {
                                td { (place + 1) }
                                td { (record.client) " " span class="soft" { (text_format::clean(&record.region)) } }
                                td { (text_format::clean(&report.node(record.node))) }
                                td { (text_format::moment(record.start)) }
                                td { (text_format::moment(record.end)) }
                                td title=(text_format::clean(record.call.digest().unwrap_or_default())) {
                                    (calls::describe_request(&record.call))
                                }
                                td { i class=(calls::tone(record)) {} (calls::describe_response(record)) }
                            }
                        }
                    }
                }
            }
            @if records.len() > MAX_CALLS {
                p class="note" { "The first " (MAX_CALLS) " of " (text_format::count(records.len())) " calls." }
            }
        }
    }
}
