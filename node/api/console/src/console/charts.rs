//! Charts. The SVG has only shapes, and stretches to any width; all labels and numbers are text beside it.

use super::parts::{counted, number, table};
use maud::{Html, html};
use portolan_registry::stats::{RegionTrend, TrendReport};
use std::cmp::Reverse;

/// The period of all counts in the console, for the API and for people.
pub(crate) const SINCE: (&str, &str) = ("since", "30d");
pub(crate) const PERIOD: &str = "30 days";

/// Number of colours for regions in the style sheet.
const COLOURS: usize = 6;
/// Size of the column of a day.
const DAY_WIDTH: usize = 10;
const HEIGHT: u64 = 1_000;
const WEEK: usize = 7;

/// The pulls of all regions on each day.
pub(crate) fn daily_pulls(trend: &TrendReport) -> Vec<u64> {
    sums(&trend.regions, trend.days.len())
}

fn sums(regions: &[RegionTrend], days: usize) -> Vec<u64> {
    (0..days).map(|day| on_day(regions, day).map(|(_, _, pulls)| pulls).sum()).collect()
}

/// The regions with pulls on a day: position, name and number.
fn on_day(regions: &[RegionTrend], day: usize) -> impl Iterator<Item = (usize, &str, u64)> {
    let all = regions.iter().enumerate();
    all.filter_map(move |(at, one)| Some((at, one.region.as_str(), *one.pulls.get(day).filter(|pulls| **pulls > 0)?)))
}

/// Compares the last seven days with the seven before. Today is incomplete, and would always look like a decline.
fn weekly_change(daily: &[u64]) -> Option<String> {
    let mut weeks = daily.split_last()?.1.rchunks_exact(WEEK).map(|week| week.iter().sum::<u64>());
    let (last, before) = (weeks.next()?, weeks.next()?);
    Some(match last.abs_diff(before).saturating_mul(100).checked_div(before)? {
        0 => "steady week over week".to_owned(),
        percent => format!("{} {}% week over week", if last > before { "up" } else { "down" }, number(percent)),
    })
}

/// One series per colour. The regions with the fewest pulls share the last one.
fn series(trend: &TrendReport) -> Vec<RegionTrend> {
    let mut regions = trend.regions.clone();
    if regions.len() > COLOURS {
        regions.sort_by_key(|one| Reverse(one.pulls.iter().sum::<u64>()));
        let others = regions.split_off(COLOURS - 1);
        let region = counted(others.len() as u64, "other region");
        regions.push(RegionTrend { region, pulls: sums(&others, trend.days.len()) });
    }
    regions
}

/// The end of an axis: a round number whose half is whole.
fn axis_end(highest: u64) -> u64 {
    let step = 10_u64.pow(highest.max(1).ilog10());
    highest.max(1).next_multiple_of(if highest < 2 * step { step / 5 } else { step }.max(2))
}

/// Pulls per day as columns, stacked by region.
pub(crate) fn pulls_chart(trend: &TrendReport) -> Html {
    let daily = daily_pulls(trend);
    let Some(highest) = daily.iter().copied().max().filter(|highest| *highest > 0) else {
        return html! { p.blank { "No pulls in " (PERIOD) ". A pull appears here within a minute." } };
    };
    let (series, end, width) = (series(trend), axis_end(highest), daily.len() * DAY_WIDTH);
    let total = format!("{} in {PERIOD}", counted(daily.iter().sum(), "pull"));
    let row = |(day, (date, pulls)): (usize, (&String, &u64))| {
        let regions = on_day(&trend.regions, day).map(|(_, region, pulls)| format!("{region}: {}", number(pulls)));
        let regions = regions.collect::<Vec<_>>().join(", ");
        (*pulls > 0).then(|| vec![html! { span.unbroken { (date) } }, html! { (number(*pulls)) }, html! { (regions) }])
    };
    let rows: Vec<_> = trend.days.iter().zip(&daily).enumerate().rev().filter_map(row).collect();
    html! {
        p { strong { (total) } @if let Some(change) = weekly_change(&daily) { ", " (change) } }
        div.chart {
            div.values aria-hidden="true" { @for value in [end, end / 2, 0] { span { (number(value)) } } }
            svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(total) {
                @for y in [0, HEIGHT / 2, HEIGHT] { line x2=(width) y1=(y) y2=(y) {} }
                @for (day, date) in trend.days.iter().enumerate() { (column(&series, day, date, end)) }
            }
            div.days aria-hidden="true" { span { (trend.days[0]) } span { "today" } }
        }
        ul.legend {
            @for (at, one) in series.iter().enumerate() {
                li class={ "series" (at) } { (one.region) " " strong { (number(one.pulls.iter().sum())) } }
            }
        }
        details {
            summary { "Numbers per day" }
            (table("Days with pulls", &["Day (UTC)", "Pulls", "Regions"], &rows))
        }
    }
}

fn column(series: &[RegionTrend], day: usize, date: &str, end: u64) -> Html {
    let scaled = |pulls: u64| pulls.saturating_mul(HEIGHT).div_ceil(end);
    let parts = on_day(series, day).scan(0, |sum, (at, region, pulls)| {
        let (bottom, top) = (scaled(*sum), scaled(*sum + pulls));
        *sum += pulls;
        Some(html! {
            rect class={ "series" (at) } x=(day * DAY_WIDTH + 1) y=(HEIGHT - top) width=(DAY_WIDTH - 2)
                height=(top - bottom) { title { (date) ", " (region) ": " (counted(pulls, "pull")) } }
        })
    });
    html! { @for part in parts { (part) } }
}

/// An entry of a list with the class `bars`. Without a `total`, it has no bar.
pub(crate) fn bar(name: &Html, text: &str, value: u64, total: Option<u64>) -> Html {
    html! {
        li {
            span { (name) } " " span { (text) }
            @if let Some(total) = total {
                @let percent = value.saturating_mul(100).div_ceil(total.max(1)).min(100);
                svg aria-hidden="true" { rect width={ (percent) "%" } height="100%" {} }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{RegionTrend, TrendReport, axis_end, pulls_chart, weekly_change};

    fn chart(regions: &[(&str, [u64; 2])]) -> String {
        let regions = regions.iter().map(|&(name, pulls)| RegionTrend { region: name.into(), pulls: pulls.into() });
        let days = vec!["2026-12-23".to_owned(), "2026-12-24".to_owned()];
        pulls_chart(&TrendReport { days, regions: regions.collect() }).into_string()
    }

    #[test]
    fn regions_are_stacked_and_their_numbers_are_text() {
        let html = chart(&[("eu", [0, 1_500]), ("<us>", [4, 500])]);
        for expected in [
            "2,004 pulls in 30 days",
            "class=\"series0\" x=\"11\" y=\"250\" width=\"8\" height=\"750\"",
            "class=\"series1\" x=\"11\" y=\"0\" width=\"8\" height=\"250\"",
            "&lt;us&gt; <strong>504</strong>",
            "eu: 1,500, &lt;us&gt;: 500",
        ] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(chart(&[]).contains("No pulls in 30 days."));
    }

    #[test]
    fn regions_beyond_the_colours_share_one() {
        let html = chart(&["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| (name, [1, 1])));
        assert!(html.contains("3 other regions <strong>6<") && html.contains("h: 1") && !html.contains("series6"));
    }

    #[test]
    fn an_axis_ends_at_a_round_number() {
        assert_eq!([1, 3, 10, 11, 101, 870, 2_001].map(axis_end), [2, 4, 10, 12, 120, 900, 3_000]);
    }

    #[test]
    fn the_change_compares_whole_weeks_without_today() {
        for (before, last, expected) in
            [(10, 15, Some("up 50%")), (10, 0, Some("down 100%")), (10, 10, Some("steady")), (0, 10, None)]
        {
            let daily = [&[999][..], &[before; 7], &[last; 7], &[999]].concat();
            assert_eq!(weekly_change(&daily), expected.map(|text| format!("{text} week over week")));
        }
    }
}
