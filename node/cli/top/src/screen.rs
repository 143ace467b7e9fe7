//! The live view on a terminal. Every exit restores the terminal.

use super::model::Model;
use super::order::SortKey;
use super::poll::{ClusterSampler, Poller};
use super::view::{StaleReason, ViewModel, draw};
use portolan_cli::client::ClientError;
use portolan_cli::commands::live::{ExitSignals, Input, KeyReader, REDRAW_INTERVAL, Screen};
use portolan_cli::commands::terminal::colours;
use portolan_process::error::CommandError;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior};

/// Delay of a sample after which the screen reports that its data is old.
const LATE_AFTER: Duration = Duration::from_secs(3);

/// The newest model, and the choices of the user.
struct ScreenState {
    model: Model,
    sampled_at: Instant,
    /// Time of the last pause or resume: without requests, a sample is not late.
    resumed_at: Instant,
    error: Option<String>,
    interval: Duration,
    sort: SortKey,
    skipped: usize,
    paused: bool,
    help: bool,
}

/// Shows the cluster until a key or a signal ends the view.
///
/// # Errors
/// Fails if the terminal cannot be used.
pub(crate) async fn watch(source: ClusterSampler, first: Model, interval: Duration) -> Result<(), CommandError> {
    let signals = ExitSignals::watch()?;
    let mut screen = Screen::open()?;
    let mut keys = KeyReader::start()?;
    let mut poller = Poller::start(source, interval);
    let state = ScreenState {
        model: first,
        sampled_at: Instant::now(),
        resumed_at: Instant::now(),
        error: None,
        interval,
        sort: SortKey::default(),
        skipped: 0,
        paused: false,
        help: false,
    };
    let result = show(&mut screen, &mut keys, &mut poller, signals, state).await;
    poller.finish().await;
    drop(keys);
    drop(screen);
    Ok(result?)
}

async fn show(
    screen: &mut Screen,
    keys: &mut KeyReader,
    poller: &mut Poller,
    mut signals: ExitSignals,
    mut state: ScreenState,
) -> io::Result<()> {
    let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
    redraw.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let view = state.view_model(colours());
        screen.terminal.draw(|frame| draw(&view, frame.area(), frame.buffer_mut()))?;
        let lines = usize::from(screen.terminal.size()?.height);
        tokio::select! {
            () = signals.any() => return Ok(()),
            Some(input) = keys.inputs.recv() => {
                if !state.apply_input(input?, lines) {
                    return Ok(());
                }
                poller.pause(state.paused);
            }
            Some(sample) = poller.samples.recv() => state.apply_sample(sample),
            _ = redraw.tick() => {}
        }
    }
}

impl ScreenState {
    fn apply_sample(&mut self, sample: Result<Model, ClientError>) {
        match sample {
            Ok(model) => {
                self.model = model;
                self.sampled_at = Instant::now();
                self.error = None;
            }
            // The last model stays on the screen, and the next request follows.
            Err(error) => self.error = Some(error.to_string()),
        }
    }

    /// Applies an input. Returns whether the live view continues.
    fn apply_input(&mut self, input: Input, lines: usize) -> bool {
        match input {
            Input::Quit => return false,
            Input::Pause => {
                self.paused = !self.paused;
                self.resumed_at = Instant::now();
            }
            Input::Sort => self.sort = self.sort.next(),
            Input::Help => self.help = !self.help,
            Input::Scroll(by) => {
                let max = (self.model.nodes.len() + self.model.regions.len() + 1).saturating_sub(lines.min(5));
                self.skipped = self.skipped.saturating_add_signed(by).min(max);
            }
            Input::Redraw => {}
        }
        true
    }

    fn view_model(&self, colours: bool) -> ViewModel<'_> {
        let (age, waited) = (self.sampled_at.elapsed(), self.sampled_at.max(self.resumed_at).elapsed());
        let late = (!self.paused && waited > self.interval + LATE_AFTER).then_some("no answer yet");
        let reason = self.error.as_deref().or(late);
        ViewModel {
            model: &self.model,
            interval: self.interval,
            stale: reason.map(|reason| StaleReason { reason, age }),
            sort: self.sort,
            skipped: self.skipped,
            paused: self.paused,
            help: self.help,
            is_interactive: true,
            colours,
        }
    }
}
