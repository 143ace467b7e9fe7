//! Help for keys and columns, drawn over the view.

use portolan_cli::commands::live::Palette;
use ratatui::buffer::Buffer;
use ratatui::layout::{Constraint, Rect};
use ratatui::widgets::{Block, Clear, Paragraph, Widget};

const TEXT: &str = " q Esc Ctrl-C  quit           p  pause, resume
 s  sort by the next column   ↑ ↓  scroll
 ?  show or hide this help

 ★  leader         v  voter
 !  warning        >  change in progress
 STATE     silent: up, but no answer for 3 s
 LAG       log entries not yet applied at the last ping
 IN OUT    bytes from and to clients; per region since
           the start of top, newest at the right, each
           with its own scale of at least 100 kB/s
 TO FETCH  blobs that the node must copy, their bytes
 BEHIND    data in the row's region that the column's
           region lacks: bytes, and age of the oldest
 ROUND TRIP  smoothed ping time, median of the nodes
           !  some nodes are silent
 Data of other nodes, including rates, is from their
 last ping and one or two seconds old.";

/// Draws the help in the middle of the area.
pub(crate) fn draw(palette: Palette, area: Rect, buffer: &mut Buffer) {
    let (width, height) = (TEXT.lines().map(|line| line.chars().count()).max().unwrap_or(0), TEXT.lines().count());
    let size = |inner: usize| Constraint::Length(u16::try_from(inner + 2).unwrap_or(u16::MAX));
    let middle = area.centered(size(width + 1), size(height));
    Clear.render(middle, buffer);
    let frame = Block::bordered().title(" portolan top ").border_style(palette.quiet()).title_style(palette.strong());
    Paragraph::new(TEXT).block(frame).render(middle, buffer);
}
