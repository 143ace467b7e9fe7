//! The first lines: the cluster, its leader, the queried node and the time.

use super::view_model::ViewModel;
use crate::model::Model;
use portolan_cli::commands::formatting::{age, clock, cut, wrap};
use portolan_cli::commands::live::Palette;
use portolan_meta::row::NodeState;
use portolan_units::exact;
use ratatui::text::{Line, Span};

/// Largest number of lines for the reason why pushes fail.
const MOST_FAILURE_LINES: usize = 4;

/// The reason why pushes fail, while they do. Then two lines about the cluster, and one with the reason why the data is
/// old, or else with the failures that the cluster survives.
pub(crate) fn lines(view: &ViewModel<'_>, palette: Palette, width: u16) -> Vec<Line<'static>> {
    let model = view.model;
    let width = usize::from(width);
    let interval_ms = u64::try_from(view.interval.as_millis()).unwrap_or(u64::MAX);
    let time = format!("{}  every {} ", clock(model.at_ms), exact::milliseconds(interval_ms));
    let numbers = format!("  epoch {}  term {}", model.epoch, model.term);
    let fixed_width = " portolan top  cluster  ".len() + numbers.len() + time.len();
    let cluster = model.cluster_id.clone().unwrap_or_else(|| "unknown".to_owned());
    let first = vec![
        Span::styled(" portolan top", palette.strong()),
        Span::raw("  cluster "),
        Span::styled(cut(&cluster, width.saturating_sub(fixed_width).max(8)), palette.strong()),
        Span::raw(numbers),
    ];
    let up = model.nodes.iter().filter(|node| node.state == NodeState::Up).count();
    let voters = model.nodes.iter().filter(|node| node.voter).count();
    let counts = format!("{up} of {} nodes up, {voters} voters ", model.nodes.len());
    let mut second = vec![Span::raw(" leader ")];
    second.push(match model.leader.and_then(|id| model.node(id)) {
        Some(node) => Span::styled(format!("★ {} in {}", node.name, node.region), palette.leader()),
        None => Span::styled("none: writes fail until an election", palette.bad()),
    });
    let server_name = model.asked.and_then(|id| model.node(id)).map_or("a node", |node| node.name.as_str());
    second.push(Span::raw(format!("  via {server_name} at {}", model.server)));
    let failure = model.failure().map(|failure| wrap(failure, width.saturating_sub(2))).unwrap_or_default();
    let failure = failure.into_iter().take(MOST_FAILURE_LINES);
    let mut lines: Vec<Line<'static>> = failure.map(|text| Line::styled(format!(" {text}"), palette.bad())).collect();
    lines.extend([spread(first, time, palette, width), spread(second, counts, palette, width)]);
    if let Some(stale) = view.stale {
        let age_text = age(u64::try_from(stale.age.as_millis()).unwrap_or(u64::MAX));
        let text = format!(" {age_text} old: {} ", stale.reason);
        lines.push(Line::styled(cut(&text, width), palette.bad()));
    } else {
        lines.push(Line::styled(cut(&tolerance_and_expiry(view.model), width), palette.quiet()));
    }
    lines
}

/// The failures that the cluster survives, and the next end of a certificate. Empty for an older node.
fn tolerance_and_expiry(model: &Model) -> String {
    let survives = model.tolerance.as_ref().map(|tolerance| format!(" survives: {}", tolerance.summary));
    let ends = model.next_certificate_end().filter(|_| survives.is_some());
    let ends = ends.map(|(date, node)| format!("   first certificate ends: {date} ({node})"));
    survives.into_iter().chain(ends).collect()
}

/// Aligns one text to the left, and another to the right if there is space for it.
fn spread(left: Vec<Span<'static>>, right: String, palette: Palette, width: usize) -> Line<'static> {
    let mut line = Line::from(left);
    let gap = width.saturating_sub(line.width() + right.chars().count());
    if gap > 0 {
        line.push_span(Span::raw(" ".repeat(gap)));
        line.push_span(Span::styled(right, palette.quiet()));
    }
    line
}
