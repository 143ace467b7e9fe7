//! The table of nodes by region, with curves of the traffic of each region.

use super::view_model::ViewModel;
use crate::model::{Model, NodeModel, Region};
use crate::order::{SortKey, ordered};
use crate::rates::Rates;
use portolan_cli::commands::formatting::{age, bytes, count, cut};
use portolan_cli::commands::live::Palette;
use portolan_meta::row::NodeState;
use portolan_registry::OpenEnum;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

/// Largest width of a name. Longer ones are cut.
const MAX_NAME_WIDTH: usize = 24;

/// Smallest rate that reaches the full height of a curve, in bytes per second.
const MIN_FULL_SCALE: f64 = 100_000.0;

/// Largest additional width of a column.
const MAX_EXTRA_WIDTH: usize = 3;

/// Largest width of a curve.
const MAX_CURVE_WIDTH: usize = 48;

struct Column {
    head: &'static str,
    width: usize,
    /// If there is no space for all columns, those with the highest number are omitted first. Columns with 0 always
    /// stay.
    omit_order: u8,
    /// Sort key for the values of this column.
    sort: Option<SortKey>,
    cell: fn(&NodeModel, Palette) -> (String, Style),
}

/// All columns after the name, in order.
const COLUMNS: [Column; 13] = [
    Column { head: "STATE", width: 9, omit_order: 0, sort: None, cell: state },
    Column { head: "ROLE", width: 8, omit_order: 7, sort: None, cell: role },
    Column {
        head: "APPLIED",
        width: 10,
        omit_order: 6,
        sort: None,
        cell: |node, _| (number(node.applied), Style::new()),
    },
    Column { head: "LAG", width: 5, omit_order: 1, sort: Some(SortKey::Lag), cell: lag },
    Column {
        head: "REQ/S",
        width: 7,
        omit_order: 0,
        sort: Some(SortKey::Requests),
        cell: |node, palette| rate(node, palette, |rates| rates.requests_per_s, count),
    },
    Column { head: "5XX/S", width: 6, omit_order: 2, sort: None, cell: faults },
    Column {
        head: "IN/S",
        width: 7,
        omit_order: 0,
        sort: Some(SortKey::Received),
        cell: |node, palette| rate(node, palette, |rates| rates.received_bytes_per_s, bytes),
    },
    Column {
        head: "OUT/S",
        width: 7,
        omit_order: 0,
        sort: Some(SortKey::Sent),
        cell: |node, palette| rate(node, palette, |rates| rates.sent_bytes_per_s, bytes),
    },
    Column { head: "TO FETCH", width: 12, omit_order: 3, sort: Some(SortKey::Queue), cell: queue },
    Column {
        head: "FETCHES",
        width: 9,
        omit_order: 8,
        sort: None,
        cell: |node, palette| load(node, palette, node.load.map(|load| load.fetches)),
    },
    Column {
        head: "UPLOADS",
        width: 9,
        omit_order: 5,
        sort: None,
        cell: |node, palette| load(node, palette, node.load.map(|load| load.uploads)),
    },
    Column { head: "DISK FREE", width: 10, omit_order: 4, sort: None, cell: disk },
    Column { head: "SEEN", width: 6, omit_order: 9, sort: None, cell: seen },
];

/// Renders the heads of the columns, then each region with its nodes.
pub(crate) fn lines(view: &ViewModel<'_>, palette: Palette, width: u16) -> Vec<Line<'static>> {
    let (model, width) = (view.model, usize::from(width));
    let longest = model.nodes.iter().map(|node| node.name.chars().count()).max().unwrap_or(0);
    let name_width = longest.clamp(6, MAX_NAME_WIDTH) + 5;
    let free_width = width.saturating_sub(name_width + 1);
    let columns = fitting_columns(free_width);
    let extra_width = free_width.saturating_sub(columns.iter().map(|column| column.width).sum()) / columns.len().max(1);
    let extra_width = extra_width.min(MAX_EXTRA_WIDTH);
    let mut headers = vec![Span::styled(format!(" {:<1$}", "NODE", name_width - 1), palette.heads())];
    for column in &columns {
        let is_sorted = column.sort.is_some() && column.sort == Some(view.sort);
        let head = if is_sorted { format!("▼{}", column.head) } else { column.head.to_owned() };
        headers.push(Span::styled(pad_cell(column, extra_width, &head), palette.heads()));
    }
    let mut lines = vec![Line::from(headers)];
    for (region, nodes) in ordered(model, view.sort) {
        lines.push(if view.is_interactive {
            region_with_curves(region, name_width, width, palette)
        } else {
            region_with_rates(region, name_width, palette)
        });
        lines.extend(nodes.into_iter().map(|node| row(model, node, name_width, (&columns, extra_width), palette)));
    }
    lines
}

/// Limits the table to a height. Omits `skipped` lines below the heads, and adds a hint if there are more lines than
/// fit.
pub(crate) fn fit(mut lines: Vec<Line<'static>>, skipped: usize, height: u16, palette: Palette) -> Paragraph<'static> {
    let height = usize::from(height);
    if lines.len() > height && height > 1 {
        let skipped = skipped.min(lines.len() - height);
        lines.drain(1..=skipped);
        let more = lines.len() - height;
        if more > 0 {
            lines.truncate(height - 1);
            lines.push(Line::styled(format!("   … {} more lines: ↓", more + 1), palette.quiet()));
        }
    }
    Paragraph::new(lines)
}

/// The columns that fit into a width, without the least important ones.
fn fitting_columns(width: usize) -> Vec<&'static Column> {
    let mut columns: Vec<&Column> = COLUMNS.iter().collect();
    while columns.iter().map(|column| column.width).sum::<usize>() > width {
        let Some(highest) = columns.iter().map(|column| column.omit_order).max().filter(|order| *order > 0) else {
            break;
        };
        columns.retain(|column| column.omit_order != highest);
    }
    columns
}

/// Aligns texts to the left and numbers to the right.
fn pad_cell(column: &Column, extra_width: usize, text: &str) -> String {
    let width = column.width + extra_width;
    match column.head {
        "STATE" | "ROLE" => format!("{:<width$}", cut(text, width - 1)),
        _ => format!("{:>width$}", cut(text, width)),
    }
}

fn row(
    model: &Model,
    node: &NodeModel,
    name_width: usize,
    (columns, extra_width): (&[&Column], usize),
    palette: Palette,
) -> Line<'static> {
    let is_leader = model.leader == Some(node.id);
    let mark = if is_leader { "★" } else { " " };
    let name = format!("  {mark} {:<1$}", cut(&node.name, MAX_NAME_WIDTH), name_width - 4);
    let style = match (is_leader, node.load.is_some()) {
        (true, _) => palette.leader(),
        (false, true) => palette.strong(),
        (false, false) => palette.quiet(),
    };
    let mut spans = vec![Span::styled(name, style)];
    for column in columns {
        let (text, style) = (column.cell)(node, palette);
        spans.push(Span::styled(pad_cell(column, extra_width, &text), style));
    }
    Line::from(spans)
}

fn name(region: &Region, name_width: usize, palette: Palette) -> Span<'static> {
    Span::styled(format!(" {:<1$}", cut(&region.name, name_width - 2), name_width - 1), palette.region())
}

/// A line with the name and the current rates of a region, for output without curves.
fn region_with_rates(region: &Region, name_width: usize, palette: Palette) -> Line<'static> {
    let rate = |value: fn(Rates) -> f64| {
        region.rates.map_or_else(|| "–".to_owned(), |rates| format!("{}/s", bytes(value(rates))))
    };
    let (received, sent) = (rate(|rates| rates.received_bytes_per_s), rate(|rates| rates.sent_bytes_per_s));
    Line::from(vec![name(region, name_width, palette), Span::raw(format!("in {received}   out {sent}"))])
}

/// A line with the name and the curves of a region.
fn region_with_curves(region: &Region, name_width: usize, width: usize, palette: Palette) -> Line<'static> {
    const TEXT_WIDTH: usize = "in  1.2 MB/s   out  1.2 MB/s ".len();
    let curve = (width.saturating_sub(name_width + TEXT_WIDTH + 2) / 2).min(MAX_CURVE_WIDTH);
    let rate = |value: fn(Rates) -> f64| {
        region.rates.map_or_else(|| format!("{:>8}", "–"), |rates| format!("{:>6}/s", bytes(value(rates))))
    };
    let received = |rates: Rates| rates.received_bytes_per_s;
    let sent = |rates: Rates| rates.sent_bytes_per_s;
    Line::from(vec![
        name(region, name_width, palette),
        Span::styled("in ", palette.quiet()),
        Span::styled(sparkline(&region.history, curve, received), palette.received()),
        Span::raw(format!(" {}", rate(received))),
        Span::styled("   out ", palette.quiet()),
        Span::styled(sparkline(&region.history, curve, sent), palette.sent()),
        Span::raw(format!(" {}", rate(sent))),
    ])
}

/// Renders the last values as a curve, the newest at the right. The highest value has the full height, unless all are
/// below [`MIN_FULL_SCALE`]: a few requests per second must not look like load.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is from 0 to 8")]
fn sparkline(history: &[Option<Rates>], width: usize, value: fn(Rates) -> f64) -> String {
    const STEPS: [char; 9] = ['▁', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let visible = &history[history.len().saturating_sub(width)..];
    let max = visible.iter().flatten().map(|rates| value(*rates)).fold(MIN_FULL_SCALE, f64::max);
    let step = |rates: &Option<Rates>| match rates {
        None => '·',
        Some(rates) => STEPS[((value(*rates) / max * 8.0).ceil() as usize).min(8)],
    };
    let curve: String = visible.iter().map(step).collect();
    format!("{curve:·>width$}")
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "–".to_owned(), |value| value.to_string())
}

fn state(node: &NodeModel, palette: Palette) -> (String, Style) {
    match &node.state {
        OpenEnum::Known(NodeState::Up) if node.load.is_none() => ("silent".to_owned(), palette.warning()),
        state @ OpenEnum::Known(NodeState::Up) => (state.to_string(), palette.good()),
        state @ OpenEnum::Known(NodeState::Draining) => (state.to_string(), palette.warning()),
        state => (state.to_string(), palette.bad()),
    }
}

fn role(node: &NodeModel, _: Palette) -> (String, Style) {
    let vote = if node.voter { " v" } else { "" };
    (format!("{}{vote}", cut(&node.role.to_string(), 7)), Style::new())
}

fn lag(node: &NodeModel, palette: Palette) -> (String, Style) {
    let style = if node.lag.is_some_and(|lag| lag > 100) { palette.warning() } else { Style::new() };
    #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
    let text = node.lag.map_or_else(|| "–".to_owned(), |lag| count(lag as f64));
    (text, style)
}

fn rate(
    node: &NodeModel,
    palette: Palette,
    value: fn(Rates) -> f64,
    format_value: fn(f64) -> String,
) -> (String, Style) {
    match node.rates.map(value) {
        None => ("–".to_owned(), palette.quiet()),
        Some(rate) if rate > 0.0 => (format_value(rate), Style::new()),
        Some(_) => (format_value(0.0), palette.quiet()),
    }
}

fn faults(node: &NodeModel, palette: Palette) -> (String, Style) {
    let (text, style) = rate(node, palette, |rates| rates.faults_per_s, count);
    (text, if node.rates.is_some_and(|rates| rates.faults_per_s > 0.0) { palette.bad() } else { style })
}

#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
fn queue(node: &NodeModel, palette: Palette) -> (String, Style) {
    match node.load {
        None => ("–".to_owned(), palette.quiet()),
        Some(load) if load.queue == 0 => ("0".to_owned(), palette.quiet()),
        Some(load) => (format!("{} {}", count(load.queue as f64), bytes(load.queue_bytes as f64)), palette.warning()),
    }
}

fn load(_: &NodeModel, palette: Palette, value: Option<u64>) -> (String, Style) {
    let style = if value.is_some_and(|value| value > 0) { Style::new() } else { palette.quiet() };
    (number(value), style)
}

#[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
fn disk(node: &NodeModel, palette: Palette) -> (String, Style) {
    /// By default, nodes refuse uploads when 1 GiB is left.
    const LOW_DISK_BYTES: u64 = 5 << 30;
    match node.load.and_then(|load| load.disk_free_bytes) {
        None => ("–".to_owned(), palette.quiet()),
        Some(free) => (bytes(free as f64), if free < LOW_DISK_BYTES { palette.bad() } else { Style::new() }),
    }
}

fn seen(node: &NodeModel, palette: Palette) -> (String, Style) {
    match node.last_seen_ms {
        None => ("never".to_owned(), palette.bad()),
        Some(ms) if ms < 3_000 => ("now".to_owned(), palette.quiet()),
        Some(ms) => (age(ms), palette.warning()),
    }
}
