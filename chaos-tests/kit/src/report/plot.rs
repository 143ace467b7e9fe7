//! Draws values over time: lines and points with linear axes.

use super::curve;
use super::lane::{Lane, percent, row, series};
use super::scale::Scale;
use super::text_format;
use maud::{Html, html};
use serde::Serialize;

const HEIGHT: usize = 150;

/// Width of the paths. The page stretches them.
const WIDTH: usize = 1_000;

/// Maximum number of points per line. More cannot be distinguished on a screen.
const MOST_POINTS: usize = 800;

/// Values over time.
#[derive(Debug, Default, Serialize)]
pub struct Plot {
    pub title: String,
    /// Quantity and unit of the horizontal axis.
    pub across: &'static str,
    /// Quantity and unit of the vertical axis.
    pub up: &'static str,
    /// Times of events, with their names.
    pub marks: Vec<(f64, String)>,
    pub lines: Vec<Line>,
}

/// A line of a plot.
#[derive(Debug, Default, Serialize)]
pub struct Line {
    pub name: String,
    /// Whether the points are connected.
    pub joined: bool,
    /// Coordinates of the points.
    pub points: Vec<(f64, f64)>,
}

/// Draws the plot. Empty if it has no points.
#[must_use]
pub fn draw(plot: &Plot) -> Html {
    let points = || plot.lines.iter().flat_map(|line| &line.points);
    if points().next().is_none() {
        return html! {};
    }
    let (min, max) = points().fold((0.0_f64, f64::MIN_POSITIVE), |(min, max), (x, _)| (min.min(*x), max.max(*x)));
    let fraction = |at: f64| (at - min) / (max - min);
    let scale = Scale::linear(points().map(|(_, y)| *y).fold(0.0, f64::max), HEIGHT);
    let paths = html! {
        @for (number, line) in plot.lines.iter().enumerate() {
            @let points = thinned(&line.points).into_iter().map(|(at, value)| (fraction(at) * WIDTH as f64, scale.y(value)));
            @if line.joined {
                path class=(format!("curve {}", series(number))) d=(curve::joined(points)) {}
            } @else {
                path class=(format!("curve dots {}", series(number))) d=(curve::dots(points)) {}
            }
        }
    };
    let drawing = html! {
        (scale.grid())
        (curve::stretched(WIDTH, HEIGHT, &paths))
        @for (at, name) in &plot.marks {
            @let x = percent(fraction(*at));
            line class="mark" x1=(x) x2=(x) y1="0" y2=(HEIGHT) {}
            text class="tick start" x=(x) dx="4" y="10" { (text_format::clean(name)) }
        }
    };
    let ticks = html! {
        @for at in ticks(min, max, step(max - min)) {
            @let side = if fraction(at) > 0.97 { "end" } else if fraction(at) < 0.03 { "start" } else { "middle" };
            text class=(format!("tick {side}")) x=(percent(fraction(at))) y="14" { (text_format::short_number(at)) }
        }
        text class="tick end" x="100%" y="30" { (plot.across) }
    };
    let legend = plot.lines.iter().enumerate().map(|(number, line)| (series(number), line.name.clone())).collect();
    let (title, unit) = (text_format::clean(&plot.title), plot.up.to_owned());
    let lane = Lane { title: &title, unit, legend, height: HEIGHT, gutter: scale.gutter(), plot: drawing };
    html! { div class="charts" { (lane.draw()) (row("row", 34, &html! {}, &ticks)) } }
}

/// Reduces the number of points. Keeps the maximum of each interval, because the peaks of a latency matter most.
fn thinned(points: &[(f64, f64)]) -> Vec<(f64, f64)> {
    let stretch = points.len().div_ceil(MOST_POINTS).max(1);
    let highest = |part: &[(f64, f64)]| part.iter().copied().max_by(|a, b| a.1.total_cmp(&b.1));
    points.chunks(stretch).filter_map(highest).collect()
}

/// A round distance between ticks, which leads to three to seven ticks.
fn step(span: f64) -> f64 {
    let rough = span / 5.0;
    let power = 10.0_f64.powf(rough.log10().floor());
    let times = [1.0, 2.0, 5.0, 10.0].into_iter().find(|times| times * power >= rough).unwrap_or(10.0);
    times * power
}

fn ticks(from: f64, to: f64, step: f64) -> impl Iterator<Item = f64> {
    let first = (from / step).ceil() as i64;
    (first..).map(move |at| at as f64 * step).take_while(move |value| *value <= to * 1.000_001)
}

#[cfg(test)]
mod tests {
    use super::{Line, Plot, draw, step, thinned, ticks};

    fn plot(points: &[(f64, f64)]) -> Plot {
        let line = |joined| Line { name: "a <line>".to_owned(), joined, points: points.to_vec() };
        let marks = vec![(1.0, "killed".to_owned())];
        let lines = vec![line(true), line(false)];
        Plot { title: "Over & over".to_owned(), across: "s", up: "MB/s", marks, lines }
    }

    #[test]
    fn ticks_are_round_and_few() {
        for (span, want) in [(1.0, 0.2), (7.0, 2.0), (60.0, 20.0), (118.0, 50.0), (0.05, 0.01)] {
            assert!((step(span) - want).abs() < want * 1e-9, "{span}: {}", step(span));
        }
        assert_eq!(ticks(-3.0, 4.0, 2.0).collect::<Vec<_>>(), [-2.0, 0.0, 2.0, 4.0]);
    }

    #[test]
    fn thinning_keeps_the_peaks() {
        let points: Vec<(f64, f64)> = (0..10_000).map(|at| (f64::from(at), f64::from(u8::from(at == 5_003)))).collect();
        let thin = thinned(&points);
        assert!(thin.len() <= 800);
        assert!(thin.contains(&(5_003.0, 1.0)));
    }

    #[test]
    fn a_plot_has_lines_and_dots_and_is_empty_without_points() {
        let svg = draw(&plot(&[(0.0, 0.0), (1.0, 50.0), (2.0, 100.0)])).into_string();
        assert!(svg.contains("M0.0 150.0L500.0 77.0L1000.0 4.0"), "{svg}");
        assert!(svg.contains("M0.0 150.0h0M500.0 77.0h0M1000.0 4.0h0"), "{svg}");
        assert!(svg.contains("killed") && svg.contains("Over &amp; over") && svg.contains("a &lt;line&gt;"), "{svg}");
        assert_eq!(draw(&plot(&[])).into_string(), "");
    }
}
