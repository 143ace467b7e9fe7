//! A chart with a title, a legend and the labels of its vertical axis. Lanes below each other share their horizontal
//! axis.

use maud::{Html, html};

/// See the module.
pub struct Lane<'a> {
    pub title: &'a str,
    pub unit: String,
    /// CSS classes and labels.
    pub legend: Vec<(String, String)>,
    pub height: usize,
    /// The labels of the vertical axis.
    pub gutter: Html,
    /// Positions are percentages to the right and pixels down.
    pub plot: Html,
}

impl Lane<'_> {
    #[must_use]
    pub fn draw(&self) -> Html {
        html! {
            div class="lane" {
                div class="title" {
                    b { (self.title) }
                    @if !self.unit.is_empty() { span class="unit" { (self.unit) } }
                    span class="key" {
                        @for (class, name) in &self.legend { span { i class=(class) {} (name) } }
                    }
                }
                (row("row", self.height, &self.gutter, &self.plot))
            }
        }
    }
}

/// A drawing with a column for labels to its left.
#[must_use]
pub fn row(class: &str, height: usize, gutter: &Html, plot: &Html) -> Html {
    html! {
        div class=(class) {
            svg class="gutter" height=(height) { (gutter) }
            svg class="plot" height=(height) { (plot) }
        }
    }
}

/// Formats a fraction as a percentage of the width.
#[must_use]
pub fn percent(part: f64) -> String {
    let text = format!("{:.3}", part * 100.0);
    format!("{}%", text.trim_end_matches('0').trim_end_matches('.'))
}

/// Number of colors for the series of a chart.
const SERIES: usize = 6;

/// CSS class with the color of a series.
#[must_use]
pub fn series(index: usize) -> String {
    format!("series{}", index % SERIES)
}

#[cfg(test)]
mod tests {
    use super::percent;

    #[test]
    fn percentages_have_no_trailing_zeros() {
        assert_eq!([0.0, 0.5, 1.0, 1.0 / 3.0, 0.00001].map(percent), ["0%", "50%", "100%", "33.333%", "0.001%"]);
    }
}
