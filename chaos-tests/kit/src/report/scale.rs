//! A vertical axis: maps values to pixels from the top, with grid lines and their labels.

use super::text_format;
use maud::{Html, html};

/// Free space above the highest point.
const HEAD: f64 = 4.0;

/// See the module.
pub struct Scale {
    low: f64,
    high: f64,
    logarithmic: bool,
    height: f64,
}

impl Scale {
    /// From zero to a round number that is not smaller than any value.
    #[must_use]
    pub fn linear(max: f64, height: usize) -> Self {
        Self { low: 0.0, high: round_up(max), logarithmic: false, height: height as f64 }
    }

    /// Durations in microseconds, from one power of ten to another.
    #[must_use]
    pub fn durations(min: u64, max: u64, height: usize) -> Self {
        let low = (min.max(1) as f64).log10().floor();
        let high = (max.max(1) as f64).log10().ceil().max(low + 1.0);
        Self { low, high, logarithmic: true, height: height as f64 }
    }

    /// Pixels from the top to a value.
    #[must_use]
    pub fn y(&self, value: f64) -> f64 {
        let value = if self.logarithmic { value.max(1.0).log10() } else { value };
        let part = (value - self.low) / (self.high - self.low);
        self.height - part.clamp(0.0, 1.0) * (self.height - HEAD)
    }

    /// Positions of the grid lines, with their labels.
    fn ticks(&self) -> Vec<(f64, String)> {
        if self.logarithmic {
            let powers = (self.low as i32)..=(self.high as i32);
            return powers
                .map(|power| 10_f64.powi(power))
                .map(|micros| (self.y(micros), format_micros(micros)))
                .collect();
        }
        [0.0, 0.5, 1.0]
            .map(|part| part * self.high)
            .map(|value| (self.y(value), text_format::short_number(value)))
            .to_vec()
    }

    /// The labels, for the column beside the chart.
    #[must_use]
    pub fn gutter(&self) -> Html {
        html! {
            @for (y, label) in self.ticks() {
                // Keeps the labels at the edges within the drawing.
                text x="100%" dx="-8" y=(format!("{:.1}", (y + 4.0).clamp(10.0, self.height - 1.0))) { (label) }
            }
        }
    }

    /// The grid lines.
    #[must_use]
    pub fn grid(&self) -> Html {
        html! {
            @for (y, _) in self.ticks() {
                @let y = format!("{:.1}", y.min(self.height - 0.5));
                line class="grid" x1="0" x2="100%" y1=(y) y2=(y) {}
            }
        }
    }
}

/// The next of 1, 2, 4, 6, 8 and 10 times a power of ten, so that half of it is a round number too.
fn round_up(max: f64) -> f64 {
    let power = 10_f64.powf(max.max(1.0).log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0].into_iter().map(|times| times * power).find(|round| *round >= max).unwrap_or(10.0 * power)
}

/// Formats a power of ten of microseconds.
fn format_micros(micros: f64) -> String {
    match micros {
        ..1e3 => format!("{micros} µs"),
        ..1e6 => format!("{} ms", micros / 1e3),
        _ => format!("{} s", micros / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::{Scale, format_micros, round_up};

    #[test]
    fn scales_end_at_round_numbers() {
        assert_eq!(
            [0.0, 1.0, 1.1, 7.0, 99.0, 130.0, 1_200.0].map(round_up),
            [1.0, 1.0, 2.0, 8.0, 100.0, 200.0, 2_000.0]
        );
        let scale = Scale::linear(130.0, 84);
        assert_eq!((scale.y(0.0), scale.y(200.0), scale.y(900.0)), (84.0, 4.0, 4.0));
        let labels = |scale: &Scale| scale.ticks().into_iter().map(|(_, label)| label).collect::<Vec<_>>();
        assert_eq!(labels(&scale), ["0", "100", "200"]);
        assert_eq!(labels(&Scale::durations(2_300, 1_400_000, 120)), ["1 ms", "10 ms", "100 ms", "1 s", "10 s"]);
        assert_eq!(labels(&Scale::durations(1_000, 1_000, 120)), ["1 ms", "10 ms"]);
        assert_eq!(format_micros(10.0), "10 µs");
    }
}
