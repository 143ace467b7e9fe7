//! Draws groups of horizontal bars, each with its value and a whisker from the minimum to the maximum.

use super::{stats, text_format};
use maud::{Html, html};

const WIDTH: f64 = 900.0;
/// Left end of the bars. The names are to the left of it.
const LEFT: f64 = 190.0;
/// Length of the longest bar or whisker. The values are to the right of it.
const LENGTH: f64 = 430.0;
/// Height of a bar, and distance between two.
pub(super) const BAR: f64 = 16.0;
pub(super) const STEP: f64 = 21.0;
/// Height of the name of a group.
const HEAD: f64 = 24.0;
const GAP: f64 = 10.0;

/// A chart.
#[derive(Default)]
pub struct Bars {
    /// Description for people who cannot see the chart.
    pub label: String,
    /// Target value, drawn as a dashed line.
    pub goal: Option<f64>,
    /// A single group is drawn without its name.
    pub groups: Vec<Group>,
}

#[derive(Default)]
pub struct Group {
    pub name: String,
    pub bars: Vec<Bar>,
}

#[derive(Default)]
pub struct Bar {
    pub name: String,
    /// CSS class with the color.
    pub class: String,
    /// The bar shows their median.
    pub values: Vec<f64>,
    /// `tspan` elements after the value.
    pub details: Html,
}

impl Bars {
    #[must_use]
    pub fn draw(&self) -> Html {
        let all = self.groups.iter().flat_map(|group| &group.bars).flat_map(|bar| &bar.values);
        let max = all.copied().chain(self.goal).fold(f64::MIN_POSITIVE, f64::max);
        let is_single = self.groups.len() == 1;
        let height = self.groups.iter().map(|group| group.height(is_single)).sum::<f64>() + 4.0;
        let tops = self.groups.iter().scan(0.0, |top, group| {
            *top += group.height(is_single);
            Some(*top - group.height(is_single))
        });
        html! {
            svg class="bars" viewBox=(format!("0 0 {WIDTH} {height:.0}")) role="img"
                aria-label=(text_format::clean(&self.label)) {
                line class="axis" x1=(px(LEFT)) x2=(px(LEFT)) y1="0" y2=(px(height)) {}
                @if let Some(goal) = self.goal {
                    @let x = px(LEFT + goal / max * LENGTH);
                    line class="goal" x1=(x) x2=(x) y1="0" y2=(px(height)) {}
                }
                @for (group, top) in self.groups.iter().zip(tops) { (group.draw(top, max, is_single)) }
            }
        }
    }
}

impl Group {
    fn height(&self, is_single: bool) -> f64 {
        self.bars.len() as f64 * STEP + if is_single { GAP } else { HEAD + GAP }
    }

    fn draw(&self, top: f64, max: f64, is_single: bool) -> Html {
        let first = top + if is_single { 4.0 } else { HEAD };
        html! {
            @if !is_single {
                text class="group" x=(px(LEFT + 6.0)) y=(px(first - 7.0)) { (text_format::clean(&self.name)) }
            }
            @for (index, bar) in self.bars.iter().enumerate() { (bar.draw(first + index as f64 * STEP, max)) }
        }
    }
}

impl Bar {
    fn draw(&self, y: f64, max: f64) -> Html {
        let x = |value: f64| LEFT + value / max * LENGTH;
        let (median, (low, high)) = (stats::median(&self.values), stats::range(&self.values));
        let (middle, base) = (y + BAR / 2.0, y + BAR - 4.0);
        let hover = self.values.iter().map(|value| text_format::number(*value)).collect::<Vec<_>>().join(" · ");
        let whisker = format!(
            "M{x1:.1} {middle:.1}H{x2:.1}M{x1:.1} {top:.1}V{bottom:.1}M{x2:.1} {top:.1}V{bottom:.1}",
            x1 = x(low),
            x2 = x(high),
            top = middle - 4.0,
            bottom = middle + 4.0
        );
        html! {
            text class="name" x=(px(LEFT - 8.0)) y=(px(base)) { (text_format::clean(&self.name)) }
            rect class=(self.class) x=(px(LEFT)) y=(px(y)) width=(px((x(median) - LEFT).max(1.0))) height=(BAR) rx="2" {
                title { (hover) }
            }
            @if high > low { path class="whisker" d=(whisker) {} }
            text class="value" x=(px(x(high.max(median)) + 8.0)) y=(px(base)) {
                @if self.values.is_empty() { "no result" } @else { (text_format::number(median)) }
                (self.details)
            }
        }
    }
}

/// A coordinate with one decimal.
pub(super) fn px(value: f64) -> String {
    format!("{value:.1}")
}

#[cfg(test)]
mod tests {
    use super::{Bar, Bars, Group};

    fn bars(values: &[&[f64]]) -> Bars {
        let bar = |values: &&[f64]| Bar { name: "a & b".to_owned(), values: values.to_vec(), ..Bar::default() };
        let group = Group { name: "<first>".to_owned(), bars: values.iter().map(bar).collect() };
        Bars { label: "Reads <of> \"things\"".to_owned(), goal: None, groups: vec![group] }
    }

    #[test]
    fn bars_scale_to_the_maximum_and_whiskers_show_the_range() {
        let svg = bars(&[&[10.0, 20.0, 40.0], &[5.0], &[]]).draw().into_string();
        assert!(svg.contains("width=\"215.0\""), "the median of 20 is half of 430: {svg}");
        assert!(svg.contains("M297.5 ") && svg.contains("H620.0"), "from 10 to 40: {svg}");
        assert_eq!(svg.matches("class=\"whisker\"").count(), 1, "one value has no whisker");
        assert!(svg.contains("width=\"53.8\"") && svg.contains("no result"), "5 of 40: {svg}");
    }

    #[test]
    fn names_are_escaped_and_a_single_group_has_no_heading() {
        let mut chart = bars(&[&[1.0]]);
        let single = chart.draw().into_string();
        assert!(single.contains("a &amp; b") && !single.contains("first"), "{single}");
        chart.groups.push(Group::default());
        let both = chart.draw().into_string();
        assert!(both.contains("&lt;first&gt;") && !both.contains("<of>"), "{both}");
    }
}
