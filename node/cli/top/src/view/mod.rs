//! Draws the model and the state of the screen into a buffer of any size.

mod footer;
mod header;
mod help;
mod matrices;
mod nodes;
#[cfg(test)]
mod tests;
mod view_model;

pub(crate) use view_model::{StaleReason, ViewModel};

use portolan_cli::commands::live::Palette;
use ratatui::buffer::Buffer;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Widget};

/// Number of lines about nodes that have priority over warnings and matrices.
const MIN_NODE_LINES: u16 = 5;

/// Draws the view.
pub(crate) fn draw(view: &ViewModel<'_>, area: Rect, buffer: &mut Buffer) {
    let palette = Palette { colours: view.colours };
    let head = header::lines(view, palette, area.width);
    let nodes = nodes::lines(view, palette, area.width);
    let foot = if view.is_interactive { vec![footer::keys(view, palette)] } else { Vec::new() };
    let fixed = height(&head) + height(&foot);
    let mut free_lines = area.height.saturating_sub(fixed + MIN_NODE_LINES.min(height(&nodes)));
    let warnings = footer::warnings(view, palette, usize::from(free_lines), area.width);
    free_lines = free_lines.saturating_sub(height(&warnings));
    let matrices = matrices::lines(view, palette, area.width, free_lines);
    let others = fixed + height(&warnings) + height(&matrices);
    let middle = height(&nodes).min(area.height.saturating_sub(others));

    let rows = Layout::vertical([
        Constraint::Length(height(&head)),
        Constraint::Length(middle),
        Constraint::Length(height(&matrices)),
        Constraint::Fill(1),
        Constraint::Length(height(&warnings)),
        Constraint::Length(height(&foot)),
    ]);
    let [top, middle, below, _, warning_area, bottom] = rows.areas(area);
    Paragraph::new(head).render(top, buffer);
    nodes::fit(nodes, view.skipped, middle.height, palette).render(middle, buffer);
    Paragraph::new(matrices).render(below, buffer);
    Paragraph::new(warnings).render(warning_area, buffer);
    Paragraph::new(foot).render(bottom, buffer);
    if view.stale.is_some() {
        for old in [middle, below, warning_area] {
            buffer.set_style(old, dimmed(view.colours));
        }
    }
    if view.help {
        help::draw(palette, area, buffer);
    }
}

/// Number of lines that are necessary to show everything.
pub(crate) fn full_height(view: &ViewModel<'_>, width: u16) -> u16 {
    let palette = Palette { colours: view.colours };
    let parts = [
        header::lines(view, palette, width),
        nodes::lines(view, palette, width),
        matrices::lines(view, palette, width, u16::MAX),
        footer::warnings(view, palette, usize::MAX, width),
    ];
    parts.iter().map(|lines| height(lines)).fold(u16::from(view.is_interactive), u16::saturating_add)
}

fn height(lines: &[Line<'_>]) -> u16 {
    u16::try_from(lines.len()).unwrap_or(u16::MAX)
}

/// Style of outdated data.
fn dimmed(colours: bool) -> Style {
    let plain = Style::new().remove_modifier(Modifier::BOLD).add_modifier(Modifier::DIM);
    if colours { plain.fg(Color::DarkGray) } else { plain }
}
