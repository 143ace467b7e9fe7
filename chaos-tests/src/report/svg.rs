//! The timeline: charts, leaders, faults and violations on a common time axis, so that cause and effect are aligned.
//!
//! Widths are percentages and heights are pixels, so that the timeline fills any screen and its labels keep their size.

use super::colors::{kind_class, region_class};
use super::{curves, figures::MAX_SECTIONS, figures::Report};
use crate::history::Micros;
use maud::{Html, html};
use portolan_test_kit::report::lane::{Lane, percent, row};
use portolan_test_kit::report::text_format;
use serde_json::json;

/// Maximum number of marks. More would hide each other.
const MAX_MARKS: usize = 200;

/// Width of a plot on a desktop and on a phone, and of a letter, in pixels. A band that is too narrow for its label has
/// none.
const DESKTOP: f64 = 850.0;
const PHONE: f64 = 250.0;
const LETTER: f64 = 6.4;

/// Height of a lane of bands.
const BAND: usize = 22;

#[must_use]
pub(super) fn timeline(report: &Report) -> Html {
    let lanes = [
        curves::throughput(report, "Pulls", "pulls", &report.series.pulls),
        curves::throughput(report, "Pushes", "pushes", &report.series.pushes),
        curves::latency(report, "Latency of pulls", |region| &region.pulls),
        curves::latency(report, "Latency of writes", |region| &region.writes),
        curves::failures(report),
    ];
    html! {
        div id="timeline" {
            p id="readout" class="readout" { "Point at the timeline to see the values." }
            div class="charts" {
                div class="over" {
                    svg class="shades" { (shades(report)) }
                    div id="cursor" class="cursor" hidden="hidden" {}
                }
                @for lane in lanes { (lane.draw()) }
                (leaders(report).draw())
                @if !report.events.is_empty() { (faults(report).draw()) }
                @if !report.held { (violations(report).draw()) }
                (row("row", 20, &html! {}, &clock(report)))
            }
            script type="application/json" id="steps" { (Html::from_already_escaped(steps(report))) }
        }
    }
}

/// Times of the ticks on the axis, with their positions.
fn ticks(report: &Report) -> Vec<(Micros, f64)> {
    const TICK_INTERVALS: [u64; 15] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 14_400];
    let span = report.series.span.0;
    let interval = TICK_INTERVALS
        .iter()
        .map(|seconds| seconds * 1_000_000)
        .find(|interval| span / interval <= 8)
        .unwrap_or(span / 8);
    (0..=span / interval).map(|tick| Micros(tick * interval)).map(|at| (at, report.series.place(at))).collect()
}

fn clock(report: &Report) -> Html {
    html! {
        @for (place, (at, x)) in ticks(report).into_iter().enumerate() {
            @let side = if x == 0.0 { "start" } else if x > 0.97 { "end" } else { "middle" };
            text class=(format!("tick {side}{}", if place % 2 == 1 { " odd" } else { "" })) x=(percent(x)) y="14" {
                (text_format::clock(at))
            }
        }
    }
}

/// Shading across all lanes.
fn shades(report: &Report) -> Html {
    html! {
        @for event in &report.events {
            @let (x, width) = extent(report, event.begin, event.end);
            rect class=(kind_class(report, &event.kind)) x=(percent(x)) width=(percent(width)) y="0" height="100%" {}
        }
        @for (_, x) in ticks(report) {
            line class="grid" x1=(percent(x)) x2=(percent(x)) y1="0" y2="100%" {}
        }
        @for violation in report.run.violations.iter().take(MAX_MARKS) {
            @let x = percent(report.series.place(violation.at));
            line class="violation" x1=(x) x2=(x) y1="0" y2="100%" {}
        }
    }
}

/// Position and width of an interval.
fn extent(report: &Report, begin: Micros, end: Option<Micros>) -> (f64, f64) {
    let x = report.series.place(begin);
    let end = end.map_or(1.0, |end| report.series.place(end));
    (x, (end - x).max(0.0))
}

/// A band, with a label inside if it has enough space.
fn band(class: &str, (x, width): (f64, f64), lane: usize, label: &str, hover: &str) -> Html {
    let needed = label.chars().count() as f64 * LETTER + 10.0;
    let y = lane * BAND + 3;
    html! {
        g {
            title { (text_format::clean(hover)) }
            rect class=(format!("band {class}")) x=(percent(x)) width=(percent(width)) y=(y) height=(BAND - 6) rx="3" {}
            @if needed <= width * DESKTOP {
                text class=(if needed <= width * PHONE { "inside" } else { "inside desk" }) x=(percent(x)) dx="5" y=(y + 12) {
                    (text_format::clean(label))
                }
            }
        }
    }
}

fn leaders(report: &Report) -> Lane<'static> {
    let mut terms: Vec<(Micros, Micros, Option<usize>)> = Vec::new();
    for (place, (at, leader)) in report.run.leaders.iter().enumerate() {
        let until = report.run.leaders.get(place + 1).map_or(report.series.span, |(next, _)| *next);
        match terms.last_mut() {
            Some(last) if last.2 == *leader => last.1 = until,
            _ => terms.push((*at, until, *leader)),
        }
    }
    let plot = html! {
        @for (at, until, leader) in &terms {
            @let extent = extent(report, *at, Some(*until));
            @let when = format!("from {} to {}", text_format::moment(*at), text_format::moment(*until));
            @match leader {
                Some(node) => {
                    @let name = report.node(*node);
                    (band(&region_class(report, *node), extent, 0, &name, &format!("{name} leads {when}")))
                }
                None => (band("nobody", extent, 0, "no leader", &format!("no leader {when}"))),
            }
        }
    };
    let changes = terms.iter().filter(|(_, _, leader)| leader.is_some()).count().saturating_sub(1);
    let unit = format!("{}, colored by region", text_format::plural(changes, "change", "changes"));
    let gutter = html! { text x="100%" dx="-8" y="15" { "leader" } };
    Lane { title: "Leader", unit, legend: Vec::new(), height: BAND, gutter, plot }
}

fn faults(report: &Report) -> Lane<'static> {
    let kinds: Vec<&str> = report.impacts.iter().map(|impact| impact.kind.as_str()).collect();
    let gutter = html! {
        @for (lane, kind) in kinds.iter().enumerate() {
            text x="100%" dx="-8" y=(lane * BAND + 15) { (text_format::clean(kind)) }
        }
    };
    let plot = html! {
        @for event in &report.events {
            @let lane = kinds.iter().position(|kind| *kind == event.kind).unwrap_or_default();
            @let target = event.fault.strip_prefix(&event.kind).unwrap_or(&event.fault).trim();
            @let label = if target.is_empty() { &event.fault } else { target };
            @let until = event.end.map_or("the end".to_owned(), text_format::moment);
            @let hover = format!("{} from {} to {until}", event.fault, text_format::moment(event.begin));
            (band(&kind_class(report, &event.kind), extent(report, event.begin, event.end), lane, label, &hover))
        }
    };
    let unit = text_format::plural(report.events.len(), "fault", "faults");
    Lane { title: "Faults", unit, legend: Vec::new(), height: kinds.len() * BAND, gutter, plot }
}

fn violations(report: &Report) -> Lane<'static> {
    let gutter = html! { text x="100%" dx="-8" y="15" { "violated" } };
    let plot = html! {
        @for (place, violation) in report.run.violations.iter().take(MAX_MARKS).enumerate() {
            @let at = text_format::moment(violation.at);
            @let hover = format!("{}: {} (at {at})", violation.invariant, violation.message);
            @let mark = html! {
                title { (text_format::clean(&hover)) }
                svg class="violations" x=(percent(report.series.place(violation.at))) y="11" { path d="M0-8 8 0 0 8-8 0Z" {} }
            };
            @if place < MAX_SECTIONS {
                a href=(format!("#violation-{}", place + 1)) { (mark) }
            } @else {
                g { (mark) }
            }
        }
    };
    let unit = "each mark links to its section".to_owned();
    Lane { title: "Violations", unit, legend: Vec::new(), height: BAND, gutter, plot }
}

/// Describes every step, as JSON that is safe within a page.
fn steps(report: &Report) -> String {
    let series = &report.series;
    let words: Vec<String> = (0..series.pulls.len()).map(|step| describe_step(report, step)).collect();
    let text = json!(words).to_string();
    // The JSON must not contain characters that HTML reads as tags, or XML as entities.
    text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

fn describe_step(report: &Report, step: usize) -> String {
    let series = &report.series;
    let (from, until) = (Micros(step as u64 * series.step.0), Micros((step as u64 + 1) * series.step.0));
    let rate = |count: u32| text_format::short_number(series.per_second(count));
    let mut parts = vec![
        text_format::clock(from),
        format!("{} pulls/s", rate(series.pulls[step])),
        format!("{} pushes/s", rate(series.pushes[step])),
    ];
    for region in &series.regions {
        if let (Some(p50), Some(p99)) = (region.pulls.p50[step], region.pulls.p99[step]) {
            let times = [p50, p99].map(|micros| text_format::duration(Micros(micros)));
            parts.push(format!("{}: pulls {} / {}", region.region, times[0], times[1]));
        }
    }
    for (failure, counts) in series.failures.iter().filter(|(_, counts)| counts[step] > 0) {
        parts.push(format!("{} × {}", counts[step], failure.name()));
    }
    if let Some((_, leader)) = report.run.leaders.iter().rev().find(|(at, _)| *at < until) {
        parts.push(leader.map_or_else(|| "no leader".to_owned(), |node| format!("{} leads", report.node(node))));
    }
    let broken = report.events.iter().filter(|event| event.begin < until && event.end.is_none_or(|end| end > from));
    parts.extend(broken.map(|event| event.fault.clone()));
    text_format::clean(&parts.join(" · "))
}
