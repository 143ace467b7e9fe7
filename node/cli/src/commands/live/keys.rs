//! Keyboard input. A separate thread reads it, because reads of a terminal block.

use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Time limit for one wait for a key. After each, the thread checks whether it has to end.
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Time limit for the thread to end. If the terminal is gone, crossterm reads end-of-file in a loop and never returns.
/// The thread then ends with the process, which has nothing else to do.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// A command of the user, or a change of the terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Ends the live view.
    Quit,
    /// Pauses or resumes the updates.
    Pause,
    /// Selects the next sort key.
    Sort,
    /// Shows or hides the help.
    Help,
    /// Scrolls down by this number of lines.
    Scroll(isize),
    /// Draws again, for example after a change of the size.
    Redraw,
}

/// Reads the terminal until it is dropped.
pub struct KeyReader {
    /// The inputs. An error is the last one: the terminal is gone.
    pub inputs: mpsc::Receiver<io::Result<Input>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl KeyReader {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start() -> io::Result<Self> {
        let (sender, inputs) = mpsc::channel(64);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let read_keys = move || {
            while !stopped.load(Ordering::Relaxed) {
                let input = match next_input() {
                    Ok(None) => continue,
                    Ok(Some(input)) => Ok(input),
                    Err(error) => Err(error),
                };
                let is_error = input.is_err();
                // The channel is full only while nothing is drawn. Lost keys do not matter then.
                let _ = sender.try_send(input);
                if is_error {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("keys".to_owned()).spawn(read_keys)?;
        Ok(Self { inputs, stop, thread: Some(thread) })
    }
}

impl Drop for KeyReader {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else { return };
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(POLL_TIMEOUT / 10);
        }
        if thread.is_finished() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

fn next_input() -> io::Result<Option<Input>> {
    if !event::poll(POLL_TIMEOUT)? {
        return Ok(None);
    }
    Ok(match event::read()? {
        Event::Key(key) if key.kind != KeyEventKind::Release => input_for(key),
        Event::Resize(..) => Some(Input::Redraw),
        _ => None,
    })
}

fn input_for(key: KeyEvent) -> Option<Input> {
    match key.code {
        KeyCode::Char('c' | 'd') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(Input::Quit),
        KeyCode::Char('l') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(Input::Redraw),
        KeyCode::Char('q' | 'Q') | KeyCode::Esc => Some(Input::Quit),
        KeyCode::Char('p' | ' ') => Some(Input::Pause),
        KeyCode::Char('s') => Some(Input::Sort),
        KeyCode::Char('?' | 'h') => Some(Input::Help),
        KeyCode::Up | KeyCode::Char('k') => Some(Input::Scroll(-1)),
        KeyCode::Down | KeyCode::Char('j') => Some(Input::Scroll(1)),
        KeyCode::PageUp => Some(Input::Scroll(-10)),
        KeyCode::PageDown => Some(Input::Scroll(10)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Input, KeyCode, KeyEvent, KeyModifiers, input_for};

    #[test]
    fn every_documented_key_has_its_function() {
        let plain = KeyModifiers::NONE;
        for (code, modifiers, expected) in [
            (KeyCode::Char('q'), plain, Some(Input::Quit)),
            (KeyCode::Esc, plain, Some(Input::Quit)),
            (KeyCode::Char('c'), KeyModifiers::CONTROL, Some(Input::Quit)),
            (KeyCode::Char('c'), plain, None),
            (KeyCode::Char('p'), plain, Some(Input::Pause)),
            (KeyCode::Char('s'), plain, Some(Input::Sort)),
            (KeyCode::Char('?'), KeyModifiers::SHIFT, Some(Input::Help)),
            (KeyCode::Up, plain, Some(Input::Scroll(-1))),
            (KeyCode::Down, plain, Some(Input::Scroll(1))),
        ] {
            assert_eq!(input_for(KeyEvent::new(code, modifiers)), expected, "{code:?}");
        }
    }
}
