//! The last lines: warnings and keys.

use super::view_model::ViewModel;
use crate::model::Model;
use portolan_cli::commands::formatting::{cut, wrap};
use portolan_cli::commands::live::Palette;
use portolan_cli::commands::status::{is_shown_as_operation, operation_label, operation_progress};
use ratatui::text::{Line, Span};

/// Largest number of lines for warnings on a screen.
const MAX_WARNING_LINES: usize = 8;

/// Renders the warnings and the changes in progress after an empty line. On a screen, they get a third of the remaining
/// lines, so that there is space for other data.
pub(crate) fn warnings(view: &ViewModel<'_>, palette: Palette, free_lines: usize, width: u16) -> Vec<Line<'static>> {
    let entries = entries(view.model);
    let max_lines = if view.is_interactive { (free_lines / 3).clamp(2, MAX_WARNING_LINES) } else { usize::MAX };
    if entries.is_empty() || free_lines < 3 {
        return Vec::new();
    }
    let mut lines = vec![Line::default()];
    for (index, (first_mark, text)) in entries.iter().enumerate() {
        let wrapped = wrap(text, usize::from(width).saturating_sub(4));
        let is_last = index + 1 == entries.len();
        if lines.len() - 1 + wrapped.len() + usize::from(!is_last) > max_lines {
            let more = format!(" ! {} more: `portolan cluster status` lists all", entries.len() - index);
            lines.push(Line::styled(cut(&more, usize::from(width)), palette.warning()));
            break;
        }
        for (row, text) in wrapped.into_iter().enumerate() {
            let mark = if row == 0 { *first_mark } else { "   " };
            lines.push(Line::from(vec![Span::styled(mark, palette.warning()), Span::raw(text)]));
        }
    }
    lines
}

/// Marks and texts of the warnings, and then of the changes in progress.
fn entries(model: &Model) -> Vec<(&'static str, String)> {
    // The first line of the view shows this warning already.
    let failure = model.failure();
    let is_shown = |text: &str| {
        let issue = model.issues.iter().find(|issue| issue.text == text);
        failure == Some(text) || issue.is_some_and(|issue| is_shown_as_operation(issue, &model.operations))
    };
    let warnings = model.warnings.iter().filter(|text| !is_shown(text)).map(|text| (" ! ", text.clone()));
    let operations = model
        .operations
        .iter()
        .map(|operation| (" > ", format!("{}: {}", operation_label(operation), operation_progress(operation))));
    warnings.chain(operations).collect()
}

/// Renders the keys with their functions.
pub(crate) fn keys(view: &ViewModel<'_>, palette: Palette) -> Line<'static> {
    let pause = if view.paused { "resume" } else { "pause" };
    let sort = format!("sort by {}", view.sort.name());
    let mut spans = Vec::new();
    for (key, function) in [("q", "quit"), ("p", pause), ("s", sort.as_str()), ("↑↓", "scroll"), ("?", "help")] {
        spans.push(Span::styled(format!(" {key} "), palette.strong()));
        spans.push(Span::styled(format!("{function} "), palette.quiet()));
    }
    if view.paused {
        spans.push(Span::styled("  PAUSED", palette.warning()));
    }
    Line::from(spans)
}
