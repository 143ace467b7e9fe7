//! The charts of the timeline. A curve has a point for each step of time.

use super::calls::Failure;
use super::figures::Report;
use super::series::{Latency, RegionSeries};
use maud::{Html, html};
use portolan_test_kit::report::curve::{over_steps, stretched};
use portolan_test_kit::report::lane::{Lane, series};
use portolan_test_kit::report::scale::Scale;
use portolan_test_kit::report::text_format;
use std::fmt::Write;

/// Paths in steps to the right and pixels down.
fn drawn(report: &Report, scale: &Scale, height: usize, paths: &Html) -> Html {
    html! { (scale.grid()) (stretched(report.series.pulls.len(), height, paths)) }
}

pub(super) fn throughput(report: &Report, title: &'static str, class: &str, counts: &[u32]) -> Lane<'static> {
    let height = 84;
    let rates = || counts.iter().map(|count| report.series.per_second(*count));
    let scale = Scale::linear(rates().fold(0.0, f64::max), height);
    let curve = over_steps(rates().map(|rate| Some(scale.y(rate))));
    let area =
        format!("M0 {height}L{}L{} {height}Z", curve.trim_start_matches('M').replacen("h0", "", 1), counts.len());
    let paths = html! {
        path class=(format!("area {class}")) d=(area) {}
        path class=(format!("curve {class}")) d=(curve) {}
    };
    let plot = drawn(report, &scale, height, &paths);
    let unit = format!("acknowledged per second{}", steps(report));
    Lane { title, unit, legend: Vec::new(), height, gutter: scale.gutter(), plot }
}

/// The length of a step, unless it is a second.
fn steps(report: &Report) -> String {
    let seconds = report.series.step.0 / 1_000_000;
    if seconds == 1 { String::new() } else { format!(", mean of {seconds} s") }
}

pub(super) fn latency(report: &Report, title: &'static str, of: impl Fn(&RegionSeries) -> &Latency) -> Lane<'static> {
    let height = 120;
    let regions = &report.series.regions;
    let values = || regions.iter().flat_map(|region| of(region).p50.iter().chain(&of(region).p99)).flatten().copied();
    let (Some(least), Some(most)) = (values().min(), values().max()) else {
        let plot = html! { text class="none" x="50%" y="16" { "no acknowledged call" } };
        return Lane { title, unit: String::new(), legend: Vec::new(), height: 24, gutter: html! {}, plot };
    };
    let scale = Scale::durations(least, most, height);
    let curve =
        |values: &[Option<u64>]| over_steps(values.iter().map(|value| value.map(|micros| scale.y(micros as f64))));
    let paths = html! {
        @for (place, region) in regions.iter().enumerate() {
            path class=(format!("curve thin {}", series(place))) d=(curve(&of(region).p99)) {}
        }
        @for (place, region) in regions.iter().enumerate() {
            path class=(format!("curve {}", series(place))) d=(curve(&of(region).p50)) {}
        }
    };
    let name = |(place, region): (usize, &RegionSeries)| (series(place), text_format::clean(&region.region));
    let legend = regions.iter().enumerate().map(name).collect();
    let plot = drawn(report, &scale, height, &paths);
    Lane { title, unit: "p50, and p99 as a thin line".to_owned(), legend, height, gutter: scale.gutter(), plot }
}

pub(super) fn failures(report: &Report) -> Lane<'static> {
    let figures = &report.series;
    let title = "Failures";
    if figures.failures.is_empty() {
        let plot = html! { text class="none" x="50%" y="16" { "no call failed" } };
        return Lane { title, unit: String::new(), legend: Vec::new(), height: 24, gutter: html! {}, plot };
    }
    let height = 84;
    let all = |step: usize| figures.failures.values().map(|counts| figures.per_second(counts[step])).sum::<f64>();
    let scale = Scale::linear((0..figures.pulls.len()).map(all).fold(0.0, f64::max), height);
    let mut below = vec![0.0; figures.pulls.len()];
    let mut paths = Vec::new();
    let mut legend = Vec::new();
    // In the order of the kinds, so that a kind has the same position in every report.
    for (place, failure) in Failure::ALL.iter().enumerate() {
        let Some(counts) = figures.failures.get(failure) else { continue };
        let mut path = String::new();
        for (step, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let low = scale.y(below[step]);
            below[step] += figures.per_second(*count);
            // Writing to a String cannot fail.
            let _ = write!(path, "M{step} {low:.1}h1V{:.1}h-1Z", scale.y(below[step]));
        }
        let class = format!("failure{place}");
        let total: u32 = counts.iter().sum();
        legend.push((class.clone(), format!("{} ({})", failure.name(), text_format::count(total as usize))));
        paths.push((class, path));
    }
    let paths = html! { @for (class, path) in &paths { path class=(class) d=(path) {} } };
    let plot = drawn(report, &scale, height, &paths);
    Lane { title, unit: format!("per second{}", steps(report)), legend, height, gutter: scale.gutter(), plot }
}
