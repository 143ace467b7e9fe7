//! Matrices of regions: missing blobs and round trips.

use super::view_model::ViewModel;
use crate::model::{Model, RegionLink};
use portolan_cli::commands::formatting::{age, bytes, cut, round_trip};
use portolan_cli::commands::live::Palette;
use portolan_registry::LagReport;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

/// Largest width for the name of a region at the beginning of its row.
const MAX_LABEL_WIDTH: usize = 16;

struct Matrix {
    title: &'static str,
    /// Smallest and largest width of a cell.
    widths: (usize, usize),
    cell: fn(&Model, &str, &str, Palette) -> (String, Style),
}

const LAG: Matrix = Matrix { title: "BEHIND (column lacks of row)", widths: (11, 14), cell: behind };
const TRIPS: Matrix = Matrix { title: "ROUND TRIP ms (row to column)", widths: (9, 12), cell: trip };

/// Renders both matrices side by side or one below the other. If there is space for only one, it is that of missing
/// blobs if there are any, else that of round trips.
pub(crate) fn lines(view: &ViewModel<'_>, palette: Palette, width: u16, height: u16) -> Vec<Line<'static>> {
    let (model, width) = (view.model, usize::from(width));
    let count = model.regions.len();
    let longest = model.regions.iter().map(|region| region.name.chars().count()).max().unwrap_or(0);
    let label_width = longest.min(MAX_LABEL_WIDTH) + 2;
    let (matrix_height, room) = (count + 3, usize::from(height));
    let has_trips = model.region_links.iter().any(|link| link.links > 0);
    let matrices = match (count, has_trips) {
        (0 | 1, false) => return Vec::new(),
        (1, true) => vec![&TRIPS],
        (_, false) => vec![&LAG],
        (_, true) => vec![&LAG, &TRIPS],
    };
    let min_width: usize =
        matrices.iter().map(|matrix| matrix.widths.0 * count).sum::<usize>() + 3 * (matrices.len() - 1);
    let fits_beside = label_width + min_width <= width;
    if fits_beside && matrix_height <= room {
        let spare = (width - label_width - min_width) / (count * matrices.len()).max(1);
        let cell_width =
            |matrix: &Matrix| (matrix.widths.0 + spare).min(matrix.widths.1).min(max_cell_width(matrix, longest));
        return render_side_by_side(model, &matrices, label_width, &cell_width, palette);
    }
    let cell_width = |matrix: &Matrix| matrix.widths.0;
    if matrix_height * matrices.len() <= room {
        return matrices
            .iter()
            .flat_map(|matrix| render_side_by_side(model, &[*matrix], label_width, &cell_width, palette))
            .collect();
    }
    if matrix_height > room {
        return Vec::new();
    }
    let has_missing_blobs = model.lags.iter().any(|lag| lag.blobs > 0);
    let matrix = if has_missing_blobs || !has_trips { &LAG } else { &TRIPS };
    render_side_by_side(model, &[matrix], label_width, &cell_width, palette)
}

/// Largest useful width of a cell, for its values and the name above them.
fn max_cell_width(matrix: &Matrix, longest: usize) -> usize {
    matrix.widths.0.max(longest + 2)
}

/// Renders matrices side by side, after an empty line.
fn render_side_by_side(
    model: &Model,
    matrices: &[&Matrix],
    label_width: usize,
    cell: &dyn Fn(&Matrix) -> usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let count = model.regions.len();
    let mut titles = vec![Span::raw(" ".repeat(label_width))];
    let mut headers = vec![Span::styled(format!(" {:<1$}", "", label_width - 1), palette.heads())];
    for (index, matrix) in matrices.iter().enumerate() {
        let (cell, gap) = (cell(matrix), if index == 0 { 0 } else { 3 });
        let title = format!("{:gap$} {:<2$}", "", cut(matrix.title, (cell * count).max(12) - 1), cell * count - 1);
        titles.push(Span::styled(title, palette.strong()));
        headers.push(Span::styled(" ".repeat(gap), palette.heads()));
        for region in &model.regions {
            headers.push(Span::styled(format!("{:>cell$}", cut(&region.name, cell - 1)), palette.heads()));
        }
    }
    let mut lines = vec![Line::default(), Line::from(titles), Line::from(headers)];
    for from in &model.regions {
        let name = format!(" {:<1$}", cut(&from.name, label_width - 2), label_width - 1);
        let mut spans = vec![Span::styled(name, palette.region())];
        for (index, matrix) in matrices.iter().enumerate() {
            let cell = cell(matrix);
            spans.push(Span::raw(" ".repeat(if index == 0 { 0 } else { 3 })));
            for to in &model.regions {
                let (text, style) = (matrix.cell)(model, &from.name, &to.name, palette);
                spans.push(Span::styled(format!("{:>cell$}", cut(&text, cell - 1)), style));
            }
        }
        lines.push(Line::from(spans));
    }
    lines
}

#[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
fn behind(model: &Model, from: &str, to: &str, palette: Palette) -> (String, Style) {
    match model.lag(from, to) {
        None if from == to => ("·".to_owned(), palette.quiet()),
        None => ("–".to_owned(), palette.quiet()),
        Some(LagReport { blobs: 0, .. }) => ("0".to_owned(), palette.quiet()),
        Some(lag) => {
            let style = if lag.age_ms >= 60_000 { palette.bad() } else { palette.warning() };
            (format!("{} {}", bytes(lag.bytes as f64), age(lag.age_ms)), style)
        }
    }
}

fn trip(model: &Model, from: &str, to: &str, palette: Palette) -> (String, Style) {
    match model.region_link(from, to) {
        None => ("·".to_owned(), palette.quiet()),
        Some(RegionLink { rtt_ms: None, .. }) => ("silent".to_owned(), palette.bad()),
        Some(RegionLink { rtt_ms: Some(rtt_ms), silent: 0, .. }) => (round_trip(*rtt_ms), Style::new()),
        Some(RegionLink { rtt_ms: Some(rtt_ms), .. }) => (format!("{} !", round_trip(*rtt_ms)), palette.warning()),
    }
}
