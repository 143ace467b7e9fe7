//! The progress of a requested check: a bar on a terminal, lines of text elsewhere.

use crate::commands::formatting::{bytes, grouped};
use crate::commands::terminal::print_line;
use indicatif::{ProgressBar, ProgressStyle};
use portolan_registry::ScrubReport;
use std::io::{self, IsTerminal};
use std::time::Duration;
use tokio::time::Instant;

/// Shortest interval between two lines of output without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) enum ScrubDisplay {
    /// Standard output gets the result as JSON, and nothing else.
    Silent,
    Lines {
        last: Option<Instant>,
    },
    Bar(ProgressBar),
}

impl ScrubDisplay {
    pub(super) fn new(json: bool) -> Self {
        match (json, io::stderr().is_terminal() && io::stdout().is_terminal()) {
            (true, _) => Self::Silent,
            (false, false) => Self::Lines { last: None },
            (false, true) => {
                // The template is valid by construction, and the default style would be good enough.
                let style = ProgressStyle::with_template("[{bar:30}] {percent:>3} %  {msg}");
                let style = style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> ");
                Self::Bar(ProgressBar::new(1).with_style(style))
            }
        }
    }

    /// Shows the progress of all nodes together.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub(super) fn show(&mut self, nodes: &[ScrubReport]) -> io::Result<()> {
        let sum = |count: fn(&ScrubReport) -> u64| nodes.iter().map(count).sum::<u64>();
        let (copies, checked) = (sum(|node| node.copies), sum(|node| node.checked));
        let text = format!(
            "{} of {} copies checked, {}, {} damaged",
            grouped(checked),
            grouped(copies),
            bytes(sum(|node| node.checked_bytes) as f64),
            grouped(sum(|node| node.damaged))
        );
        match self {
            Self::Silent => Ok(()),
            Self::Bar(bar) => {
                bar.set_length(copies.max(1));
                bar.set_position(checked);
                bar.set_message(text);
                Ok(())
            }
            Self::Lines { last } if last.is_some_and(|last| last.elapsed() < LINE_INTERVAL) => Ok(()),
            Self::Lines { last } => {
                *last = Some(Instant::now());
                print_line(&text)
            }
        }
    }

    /// Makes room for the result.
    pub(super) fn finish(self) {
        if let Self::Bar(bar) = self {
            bar.finish_and_clear();
        }
    }
}
