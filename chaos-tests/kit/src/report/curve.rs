//! Paths along a [`super::scale::Scale`]. Their width has a unit of its own, such as steps of time, and is stretched to
//! the available width.

use maud::{Html, html};
use std::fmt::Write;

/// Paths in units to the right and pixels down, stretched to the whole width.
#[must_use]
pub fn stretched(width: usize, height: usize, paths: &Html) -> Html {
    html! {
        svg width="100%" height=(height) viewBox=(format!("0 0 {width} {height}")) preserveAspectRatio="none" { (paths) }
    }
}

/// A line through the centers of steps, with gaps at missing values.
#[must_use]
pub fn over_steps(points: impl Iterator<Item = Option<f64>>) -> String {
    let mut path = String::new();
    let mut drawing = false;
    for (step, y) in points.enumerate() {
        // Writing to a String cannot fail. The first point is also drawn as a dot, because no second one may follow.
        let _ = match y {
            Some(y) if drawing => write!(path, "L{step}.5 {y:.1}"),
            Some(y) => write!(path, "M{step}.5 {y:.1}h0"),
            None => Ok(()),
        };
        drawing = y.is_some();
    }
    path
}

/// A line through points.
#[must_use]
pub fn joined(points: impl Iterator<Item = (f64, f64)>) -> String {
    let points: Vec<String> = points.map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
    format!("M{}", points.join("L"))
}

/// A dot at each point.
#[must_use]
pub fn dots(points: impl Iterator<Item = (f64, f64)>) -> String {
    points.map(|(x, y)| format!("M{x:.1} {y:.1}h0")).collect()
}

#[cfg(test)]
mod tests {
    use super::{dots, joined, over_steps};

    #[test]
    fn a_curve_has_gaps_at_missing_values() {
        let path = over_steps([Some(1.0), Some(2.0), None, Some(3.0)].into_iter());
        assert_eq!(path, "M0.5 1.0h0L1.5 2.0M3.5 3.0h0");
    }

    #[test]
    fn points_are_drawn_as_a_line_or_as_dots() {
        let points = || [(0.0, 1.0), (2.0, 3.0)].into_iter();
        assert_eq!(
            (joined(points()), dots(points())),
            ("M0.0 1.0L2.0 3.0".to_owned(), "M0.0 1.0h0M2.0 3.0h0".to_owned())
        );
    }
}
