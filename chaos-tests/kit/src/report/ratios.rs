//! Draws ratios as bars to the left and to the right of 1, on a logarithmic axis.

use super::bars::{BAR, STEP, px};
use super::text_format;
use maud::{Html, html};

const WIDTH: f64 = 900.0;
/// Width of the names, and of the axis.
const NAMES: f64 = 370.0;
const AXIS: f64 = 420.0;
const HEAD: f64 = 24.0;

/// A comparison of two values.
pub struct Ratio {
    pub name: String,
    /// Greater than 1 if the first value is better.
    pub times: f64,
}

#[must_use]
pub fn draw(ratios: &[Ratio]) -> Html {
    let powers = || ratios.iter().map(|ratio| ratio.times.log2());
    let (lowest, highest) = (powers().fold(-1.0, f64::min).floor(), powers().fold(1.0, f64::max).ceil());
    let unit = AXIS / (highest - lowest);
    let center = NAMES + 10.0 - lowest * unit;
    let height = ratios.len() as f64 * STEP + HEAD + 2.0;
    // If the axis is short, each power of two has a label.
    let step = ((highest - lowest) / 8.0).ceil().max(1.0);
    let ticks = ((lowest / step).ceil() as i32..).map(|at| f64::from(at) * step).take_while(|power| *power <= highest);
    html! {
        svg class="bars" viewBox=(format!("0 0 {WIDTH} {height:.0}")) role="img" aria-label="ratios" {
            @for power in ticks {
                @let x = px(center + power * unit);
                line class=(if power == 0.0 { "axis" } else { "grid" }) x1=(x) x2=(x) y1="20" y2=(px(height)) {}
                text class="tick middle" x=(x) y="13" {
                    @if power < 0.0 { "1/" } (format!("{:.0}×", power.abs().exp2()))
                }
            }
            @for (index, ratio) in ratios.iter().enumerate() {
                @let (y, end) = (HEAD + index as f64 * STEP, center + ratio.times.log2() * unit);
                @let (class, from) = if ratio.times >= 1.0 { ("better", center) } else { ("worse", end) };
                text class="name" x=(px(NAMES - 8.0)) y=(px(y + BAR - 4.0)) { (text_format::clean(&ratio.name)) }
                rect class=(class) x=(px(from)) y=(px(y)) width=(px((end - center).abs().max(1.0))) height=(BAR) rx="2" {}
                text class="value" x=(px(NAMES + AXIS + 30.0)) y=(px(y + BAR - 4.0)) {
                    (text_format::number(ratio.times)) "×"
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Ratio, draw};

    #[test]
    fn a_ratio_below_one_is_worse() {
        let ratio = |times| Ratio { name: "a".to_owned(), times };
        let svg = draw(&[ratio(0.5), ratio(4.0)]).into_string();
        assert!(svg.contains("class=\"worse\"") && svg.contains("0.500×"), "{svg}");
        assert!(svg.contains("class=\"better\"") && svg.contains("4.00×") && svg.contains("1/2×"), "{svg}");
    }
}
