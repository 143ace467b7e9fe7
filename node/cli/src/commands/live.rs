//! The terminal of a live view: an alternate screen, keys, signals and styles. Every exit restores the terminal.

mod keys;
mod palette;

pub use keys::{Input, KeyReader};
pub use palette::Palette;

use ratatui::DefaultTerminal;
use std::io;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Interval between redraws when nothing happens. It keeps the displayed age correct.
pub const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// The alternate screen of the terminal. Dropping it restores the main screen.
pub struct Screen {
    pub terminal: DefaultTerminal,
}

impl Screen {
    /// Also installs a panic hook that restores the terminal before the message is printed.
    ///
    /// # Errors
    /// Fails if the terminal cannot be used.
    pub fn open() -> io::Result<Self> {
        let terminal = ratatui::try_init().inspect_err(|_| {
            // The initialization may have succeeded in part.
            let _ = ratatui::try_restore();
        })?;
        Ok(Self { terminal })
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = ratatui::try_restore();
    }
}

/// The signals that end a live view.
pub struct ExitSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl ExitSignals {
    /// Handles the signals from now on. Call this before [`Screen::open`]: an unhandled signal would end the process
    /// without restoring the terminal.
    ///
    /// # Errors
    /// Fails if the signals cannot be handled.
    pub fn watch() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for any of the signals.
    pub async fn any(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}
