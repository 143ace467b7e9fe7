//! The live view of `portolan cluster status --watch` on a terminal.

use super::failover::{FailoverClient, StatusUpdate};
use super::view::lines;
use crate::client::ClientError;
use crate::commands::formatting::{age, clock, cut, now_ms};
use crate::commands::live::{ExitSignals, Input, KeyReader, Palette, REDRAW_INTERVAL, Screen};
use crate::commands::terminal::{Colour, StyledLine, colours};
use futures::{Stream, StreamExt};
use portolan_process::error::CommandError;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Widget};
use std::io;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// The newest status, and the position of the user in it.
struct StatusView {
    update: StatusUpdate,
    received: Instant,
    /// The reason why no node answers any more.
    error: Option<String>,
    /// Number of lines that are scrolled away.
    skipped: usize,
    palette: Palette,
    verbose: bool,
}

/// Shows the status until a key or a signal ends the view.
///
/// # Errors
/// Fails if the terminal cannot be used.
pub(super) async fn show(
    client: FailoverClient,
    first: StatusUpdate,
    interval: Duration,
    verbose: bool,
) -> Result<(), CommandError> {
    let signals = ExitSignals::watch()?;
    let mut screen = Screen::open()?;
    let mut keys = KeyReader::start()?;
    let palette = Palette { colours: colours() };
    let view = StatusView { update: first, received: Instant::now(), error: None, skipped: 0, palette, verbose };
    let result = run(&mut screen, &mut keys, signals, client.updates(interval).boxed(), view).await;
    drop(keys);
    drop(screen);
    Ok(result?)
}

async fn run(
    screen: &mut Screen,
    keys: &mut KeyReader,
    mut signals: ExitSignals,
    mut updates: impl Stream<Item = Result<StatusUpdate, ClientError>> + Unpin,
    mut view: StatusView,
) -> io::Result<()> {
    let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
    redraw.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        screen.terminal.draw(|frame| view.draw(frame.area(), frame.buffer_mut()))?;
        tokio::select! {
            () = signals.any() => return Ok(()),
            Some(input) = keys.inputs.recv() => match input? {
                Input::Quit => return Ok(()),
                Input::Scroll(by) => view.skipped = view.skipped.saturating_add_signed(by),
                Input::Pause | Input::Sort | Input::Help | Input::Redraw => {}
            },
            Some(update) = updates.next() => view.apply(update),
            _ = redraw.tick() => {}
        }
    }
}

impl StatusView {
    fn apply(&mut self, update: Result<StatusUpdate, ClientError>) {
        match update {
            Ok(update) => (self.update, self.received, self.error) = (update, Instant::now(), None),
            // The last status stays on the screen.
            Err(error) => self.error = Some(error.to_string()),
        }
    }

    /// Draws the status above a line with the keys. The terminal gets only the characters that have changed.
    fn draw(&mut self, area: Rect, buffer: &mut Buffer) {
        let (width, rows) = (usize::from(area.width), usize::from(area.height).saturating_sub(1));
        let mut text = self.error_lines(width);
        text.extend(lines(&self.update.report, self.verbose).iter().flat_map(|line| line.wrapped(width)));
        self.skipped = self.skipped.min(text.len().saturating_sub(rows));
        let below = text.len().saturating_sub(self.skipped + rows);
        let visible = text.iter().skip(self.skipped).take(rows);
        let mut visible: Vec<Line<'static>> = visible.map(|line| self.styled(line)).collect();
        visible.resize(rows, Line::default());
        visible.push(self.footer(below, width));
        Paragraph::new(visible).render(area, buffer);
    }

    /// Why the status is old, with its age.
    fn error_lines(&self, width: usize) -> Vec<StyledLine> {
        let Some(error) = &self.error else { return Vec::new() };
        let age = age(u64::try_from(self.received.elapsed().as_millis()).unwrap_or(u64::MAX));
        let line = StyledLine::new(format!("{age} old: {error}"), Some(Colour::Bad)).into_sentence();
        line.wrapped(width).into_iter().chain([StyledLine::default()]).collect()
    }

    fn styled(&self, line: &StyledLine) -> Line<'static> {
        let style = |colour| match colour {
            None => Style::new(),
            Some(Colour::Good) => self.palette.good(),
            Some(Colour::Bad) => self.palette.bad(),
            Some(Colour::Quiet) => self.palette.quiet(),
            Some(Colour::Strong) => self.palette.strong(),
        };
        Line::from(line.parts().map(|(text, colour)| Span::styled(text.to_owned(), style(colour))).collect::<Vec<_>>())
    }

    /// The keys, the node that was asked, and the time. `below` is the number of lines that do not fit.
    fn footer(&self, below: usize, width: usize) -> Line<'static> {
        let more = if below > 0 { format!(" ({below} more lines)") } else { String::new() };
        let asked = self.update.report.nodes.iter().find(|node| node.id == self.update.report.asked);
        let name = asked.map_or("a node", |node| node.name.as_str());
        let text = format!("q quit  ↑↓ scroll{more}  via {name} at {}  {}", self.update.server, clock(now_ms()));
        Line::styled(cut(&text, width), self.palette.quiet())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Buffer, Duration, Instant, Palette, Rect, StatusUpdate, StatusView};
    use serde_json::json;

    fn view(warnings: usize) -> StatusView {
        let warnings: Vec<String> = (1..=warnings).map(|number| format!("problem number {number}")).collect();
        let report = json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": 1, "asked": 1, "warnings": warnings,
            "summary": "pushes and pulls work: 1 of 1 voter answers", "nodes": [{"id": 1, "name": "eu-1",
            "region": "eu", "role": "full", "voter": true, "state": "up", "version": "1"}]});
        let report = serde_json::from_value(report).unwrap();
        let update = StatusUpdate { report, json: String::new(), server: "here:5000".to_owned() };
        let palette = Palette { colours: true };
        StatusView { update, received: Instant::now(), error: None, skipped: 0, palette, verbose: false }
    }

    fn draw(view: &mut StatusView, width: u16, height: u16) -> Vec<String> {
        let area = Rect::new(0, 0, width, height);
        let mut buffer = Buffer::empty(area);
        view.draw(area, &mut buffer);
        let row =
            |y| (0..width).filter_map(|x| buffer.cell((x, y))).map(ratatui::buffer::Cell::symbol).collect::<String>();
        (0..height).map(|y| row(y).trim_end().to_owned()).collect()
    }

    #[test]
    fn long_sentences_are_wrapped_and_the_last_line_has_the_keys() {
        let text = draw(&mut view(1), 30, 12);
        assert_eq!(text[..2], ["pushes and pulls work: 1 of 1", "voter answers"]);
        assert!(text[11].starts_with("q quit  ↑↓ scroll"), "{text:?}");
        let wide = draw(&mut view(1), 100, 12);
        assert!(wide[11].contains("via eu-1 at here:5000"), "{wide:?}");
    }

    #[test]
    fn the_end_of_a_long_status_is_reached_by_scrolling() {
        let mut view = view(40);
        assert!(draw(&mut view, 80, 12)[11].contains("more lines"));
        view.skipped = usize::MAX;
        let text = draw(&mut view, 80, 12);
        assert!(text.contains(&"warning: problem number 40".to_owned()) && text[10].contains("--verbose"), "{text:?}");
        assert!(view.skipped < 100 && !text[11].contains("more lines"), "{text:?}");
        for height in 0..3 {
            assert_eq!(draw(&mut view, 80, height).len(), usize::from(height));
        }
    }

    #[test]
    fn an_unreachable_cluster_shows_its_last_status_with_the_reason() {
        let mut view = view(0);
        (view.error, view.received) = (Some("no node answers".to_owned()), Instant::now() - Duration::from_secs(7));
        let text = draw(&mut view, 80, 12);
        assert_eq!(text[..3], ["7s old: no node answers", "", "pushes and pulls work: 1 of 1 voter answers"]);
    }
}
