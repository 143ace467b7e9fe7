//! The output without a live view: text once, or lines of JSON.

use super::model::Model;
use super::order::SortKey;
use super::poll::ClusterSampler;
use super::view::{ViewModel, draw, full_height};
use portolan_cli::commands::formatting::now_ms;
use portolan_cli::commands::terminal::print_line;
use portolan_process::error::CommandError;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use serde_json::json;
use std::io::{self, IsTerminal};
use std::time::Duration;
use tokio::time::Instant;

/// Time limit until the rates of all nodes are known. Nodes measure their load once a second, and send it with their
/// pings.
const RATES_TIMEOUT: Duration = Duration::from_secs(4);

/// Pause before the next request while a rate is unknown.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Width of the text in a file or a pipe.
const DEFAULT_WIDTH: u16 = 120;

/// Largest width of the text. Columns do not become wider beyond it.
const MAX_WIDTH: u16 = 160;

/// Returns the next sample after an interval, or the first one after it that has all rates.
///
/// # Errors
/// Fails if the server does not answer.
pub(crate) async fn sample_with_rates(sampler: &mut ClusterSampler, interval: Duration) -> Result<Model, CommandError> {
    let (mut pause, deadline) = (interval, Instant::now() + interval + RATES_TIMEOUT);
    loop {
        tokio::time::sleep(pause).await;
        let model = sampler.sample().await?;
        if model.is_rated() || Instant::now() > deadline {
            return Ok(model);
        }
        pause = RETRY_PAUSE;
    }
}

/// Prints the cluster as text.
///
/// # Errors
/// Fails if the output cannot be written.
pub(crate) fn text(model: &Model, interval: Duration) -> Result<(), CommandError> {
    let view = ViewModel {
        model,
        interval,
        stale: None,
        sort: SortKey::default(),
        skipped: 0,
        paused: false,
        help: false,
        is_interactive: false,
        colours: false,
    };
    Ok(print_line(&render_text(&view, width()))?)
}

fn render_text(view: &ViewModel<'_>, width: u16) -> String {
    let area = Rect::new(0, 0, width, full_height(view, width));
    let mut buffer = Buffer::empty(area);
    draw(view, area, &mut buffer);
    let row = |y| {
        let cells = (0..area.width).filter_map(|x| buffer.cell((x, y)));
        cells.map(ratatui::buffer::Cell::symbol).collect::<String>().trim_end().to_owned()
    };
    let lines: Vec<String> = (0..area.height).map(row).collect();
    lines.join("\n").trim_end().to_owned()
}

/// Width of the terminal, or the value of `COLUMNS`.
fn width() -> u16 {
    let terminal = if io::stdout().is_terminal() { ratatui::crossterm::terminal::size().ok() } else { None };
    let columns = || std::env::var("COLUMNS").ok()?.parse().ok();
    terminal.map(|(width, _)| width).or_else(columns).unwrap_or(DEFAULT_WIDTH).clamp(40, MAX_WIDTH)
}

/// Prints a sample as a line of JSON.
///
/// # Errors
/// Fails if the output cannot be written.
pub(crate) fn line(model: &Model) -> Result<(), CommandError> {
    let line = serde_json::to_string(model).map_err(io::Error::other)?;
    Ok(print_line(&line)?)
}

/// Prints a line for each sample until the output is closed. A failed request results in a line with `error`.
///
/// # Errors
/// Fails if the output cannot be written.
pub(crate) async fn lines(sampler: &mut ClusterSampler, first: Model, interval: Duration) -> Result<(), CommandError> {
    line(&first)?;
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        match sampler.sample().await {
            Ok(model) => line(&model)?,
            Err(error) => {
                let message = json!({"at_ms": now_ms(), "server": sampler.server(), "error": error.to_string()});
                print_line(&message.to_string())?;
            }
        }
    }
}
