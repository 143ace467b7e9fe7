//! The timeline of the demo. It is printed immediately, or returned as JSON at the end.

use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_units::rounded;
use portolan_units::time::milliseconds;
use serde::Serialize;
use std::io;
use std::time::{Duration, Instant};

/// A completed step.
#[derive(Debug, Serialize)]
pub(crate) struct Event {
    /// End of the step, in milliseconds since the start of the demo.
    pub(crate) at_ms: u64,
    /// Duration in milliseconds.
    pub(crate) took_ms: u64,
    /// Name of the step.
    pub(crate) step: &'static str,
    /// Name of the node, or `cluster`.
    pub(crate) node: String,
    /// Description for the user.
    pub(crate) what: String,
}

/// The steps so far.
pub(crate) struct Timeline {
    began: Instant,
    silent: bool,
    events: Vec<Event>,
}

impl Timeline {
    /// Starts the timeline. With `silent`, it prints nothing.
    pub(crate) fn begin(silent: bool) -> Self {
        Self { began: Instant::now(), silent, events: Vec::new() }
    }

    /// Prints the title of the next steps.
    ///
    /// # Errors
    /// Fails if standard output is closed.
    pub(crate) fn print_heading(&self, title: &str) -> io::Result<()> {
        if self.silent { Ok(()) } else { print_line(&format!("\n{}", paint(title, Colour::Strong))) }
    }

    /// Records a step that began at `since` and ends now.
    ///
    /// # Errors
    /// Fails if standard output is closed.
    pub(crate) fn record(&mut self, step: &'static str, node: &str, since: Instant, what: String) -> io::Result<()> {
        self.record_after(step, node, since, since.elapsed(), what)
    }

    /// Records a step that began at `since` and took `took`.
    ///
    /// # Errors
    /// Fails if standard output is closed.
    pub(crate) fn record_after(
        &mut self,
        step: &'static str,
        node: &str,
        since: Instant,
        took: Duration,
        what: String,
    ) -> io::Result<()> {
        let at = (since + took).duration_since(self.began);
        if !self.silent {
            let time = paint(&format!("{:6.2} s", at.as_secs_f32()), Colour::Quiet);
            let duration = paint(&format!("({})", rounded::duration(took)), Colour::Quiet);
            print_line(&format!("{time}  {} {node:<12} {what} {duration}", paint("✓", Colour::Good)))?;
        }
        let event = Event { at_ms: milliseconds(at), took_ms: milliseconds(took), step, node: node.to_owned(), what };
        self.events.push(event);
        Ok(())
    }

    /// All recorded steps.
    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }
}
