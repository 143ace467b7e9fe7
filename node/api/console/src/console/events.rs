//! What has happened to the images at and below a prefix, newest first.

use super::address::{EVENTS, image, of_prefix, with_query};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, cut, empty, next_page, notice, prefix_name, short_digest, table, tabs};
use super::principals::forms::invalid;
use super::refusal::PageRefusal;
use super::repo_parts::{ROWS, event_name, header};
use super::serve::{PageResult, get_page, prefix_routes};
use super::state::ConsoleState;
use super::times::time;
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::events::LIST_EVENTS;
use portolan_registry::{CloudEvent, EventId};
use portolan_units::time::{DAY_MS, parse_moment, rfc3339};
use std::collections::VecDeque;
use std::sync::Arc;

/// The name of each period in addresses and on the page, with its length.
const PERIODS: [(&str, &str, u64); 2] = [("", "Last day", DAY_MS), ("week", "Last week", 7 * DAY_MS)];
/// The events that somebody has caused. Replications and scans follow each push, and would hide these.
const TYPES: &str = "image.pushed,tag.deleted,manifest.pushed,manifest.deleted,artifact.attached,quarantine.changed";
/// The feed can only be read forwards. So a page reads a short time first, and this many times more until it is full.
const FIRST_SPAN_MS: u64 = 60_000;
const SPAN_GROWTH: u64 = 8;
/// Number of requests for one page. Each examines up to 10,000 events of the cluster.
const REQUESTS: usize = 100;

pub(crate) fn routes() -> Router<ConsoleState> {
    prefix_routes(EVENTS, get_page(show))
}

/// The part of the feed from which a page takes its events.
struct SearchedEvents<'a> {
    prefix: &'a str,
    start_ms: u64,
    /// Time and number of the oldest event on the page before.
    end_ms: u64,
    before: u64,
}

/// The newest events of a range, oldest first. One more than a page shows that there is a next page.
#[derive(Default)]
struct NewestEvents {
    events: VecDeque<CloudEvent>,
    /// Whether the search has ended before it had enough events, or had reached the start.
    is_truncated: bool,
}

/// The result of one step of the search.
struct EventSpan {
    /// Oldest first.
    events: VecDeque<CloudEvent>,
    /// The number from which on the feed is searched. The next step, which begins earlier, ends there.
    searched_from: u64,
}

/// `GET /ui/events/[PREFIX][?period=week][&before=ID&at=TIME]`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let prefix = call.prefix_below(EVENTS)?;
    let here = of_prefix(EVENTS, prefix.as_str());
    let now_ms = call.registry.now_ms();
    let wanted = call.query.get("period").unwrap_or_default();
    let (period, name, length_ms) = PERIODS.into_iter().find(|(key, ..)| *key == wanted).unwrap_or(PERIODS[0]);
    let before = call.query.get("before").map(|id| number_of(id).ok_or_else(|| invalid("before: no id of an event")));

    let range = SearchedEvents {
        prefix: prefix.as_str(),
        start_ms: now_ms.saturating_sub(length_ms),
        end_ms: call.query.get("at").and_then(parse_moment).unwrap_or(now_ms).min(now_ms),
        before: before.transpose()?.unwrap_or(u64::MAX),
    };
    let NewestEvents { events, is_truncated } = newest(&call, &range).await?;

    let rows: Vec<_> = events.iter().rev().take(ROWS).map(|event| row(event, now_ms)).collect();
    let periods = PERIODS.map(|(key, text, _)| (text, with_query(&here, &[("period", key)]), key == period));
    let content = html! {
        (header(&call, prefix.as_str(), EVENTS))
        (tabs("Period", &periods))
        @if !rows.is_empty() {
            (table("Events", &["Time", "Event", "Image", "By"], &rows))
        } @else if !is_truncated {
            (empty(&format!("Nothing has happened in the {}.", name.to_lowercase()), &html! {
                p { "Pushes, promotions, deletions and restores appear here." }
            }))
        }
        @if is_truncated {
            (notice(Tone::Warning, &html! { p { "The cluster has too many events to search all. Older ones may be missing." } }))
        }
        @if let Some(oldest) = events.get(1).filter(|_| events.len() > ROWS) {
            (next_page(&with_query(&here, &[("period", period), ("before", &oldest.id), ("at", &oldest.time)])))
        }
    };
    Ok(ConsolePage::new(format!("Events of {}", prefix_name(prefix.as_str())), content).into())
}

async fn newest(call: &PageCall, range: &SearchedEvents<'_>) -> Result<NewestEvents, PageRefusal> {
    let mut requests = REQUESTS;
    let mut found = VecDeque::new();
    let mut before = range.before;
    let mut span_ms = FIRST_SPAN_MS;

    loop {
        let since_ms = range.end_ms.saturating_sub(span_ms).max(range.start_ms);
        let Some(mut older) = read_span(call, range.prefix, since_ms, before, &mut requests).await? else {
            return Ok(NewestEvents { events: found, is_truncated: true });
        };
        older.events.append(&mut found);
        found = older.events;
        found.drain(..found.len().saturating_sub(ROWS + 1));

        if found.len() > ROWS || since_ms == range.start_ms {
            return Ok(NewestEvents { events: found, is_truncated: false });
        }
        before = older.searched_from;
        span_ms *= SPAN_GROWTH;
    }
}

/// The newest events from a time up to the number `before`; `None` if the remaining `requests` do not reach that number.
async fn read_span(
    call: &PageCall,
    prefix: &str,
    since_ms: u64,
    before: u64,
    requests: &mut usize,
) -> Result<Option<EventSpan>, PageRefusal> {
    let is_inside = |id: &str| number_of(id).is_some_and(|number| number < before);
    let mut position = ("since", rfc3339(since_ms));
    let mut span = EventSpan { events: VecDeque::new(), searched_from: before };

    while *requests > 0 {
        *requests -= 1;
        let parameters = [("prefix", prefix), ("on", TYPES), (position.0, &position.1)];
        let page = call.api.call(&LIST_EVENTS, &parameters).await?;

        // The feed does not return the number at which a page begins, only those of its events and of its end.
        let first = page.events.first().and_then(|event| number_of(&event.id));
        let known = first.or_else(|| Some(number_of(&page.next)? + 1));
        span.searched_from = span.searched_from.min(known.unwrap_or(before));

        span.events.extend(page.events.into_iter().filter(|event| is_inside(&event.id)));
        span.events.drain(..span.events.len().saturating_sub(ROWS + 1));
        if !page.more || !is_inside(&page.next) {
            return Ok(Some(span));
        }
        position = ("after", page.next);
    }
    Ok(None)
}

fn number_of(id: &str) -> Option<u64> {
    EventId::parse(id).map(|id| id.number)
}

fn row(event: &CloudEvent, now_ms: u64) -> Vec<Html> {
    let data = &event.data;
    let kind = event.kind.trim_start_matches("portolan.");
    let cause = match data.quarantined {
        Some(is_quarantined) => Some(if is_quarantined { "begun" } else { "lifted" }),
        None => data.cause.as_deref().filter(|cause| *cause != "push"),
    };
    let subject = event.subject.as_deref().unwrap_or("–");
    let name = match subject.split_once('@') {
        Some((repo, digest)) => html! { (repo) "@" (short_digest(digest)) },
        None => html! { (subject) },
    };

    vec![
        time(&event.time, now_ms),
        html! { (event_name(kind)) @if let Some(cause) = cause { " (" (cause) ")" } },
        html! { @if event.subject.is_some() { a href=(image(subject)) { (name) } } @else { (name) } },
        html! { (cut(data.by.as_deref().unwrap_or("–"))) },
    ]
}
