//! Pages of the feed for clients.

use crate::payload::cloud_event;
use crate::report::EventsPage;
use crate::service::{EventService, search};
use portolan_meta::events::{self, EventFilter, EventId, EventRow, EventType};
use portolan_meta::level::{EVENTS, level};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::View;
use portolan_oci::RepoName;
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::state::Staleness;
use std::time::Duration;
use tokio::time::Instant;

/// In a list of types, adds the events of fetched images.
pub(crate) const FETCHED: &str = "upstream";

/// A place in the feed.
#[derive(Clone, Copy)]
pub enum FeedStart {
    Id(EventId),
    /// Milliseconds since the Unix epoch.
    Since(u64),
}

/// A request for a page.
pub struct FeedRequest {
    pub filter: EventFilter,
    pub start: FeedStart,
    pub limit: usize,
    /// How long to wait for a first event.
    pub wait: Duration,
    /// The host of this registry in the events.
    pub registry: String,
}

/// Parses the filter of a request for the feed: all types by default, and also fetched images.
pub fn parse_filter(prefix: RepoPrefix, on: &[&str], tags: Option<&str>) -> Result<EventFilter, RegistryError> {
    let parse = |name: &&str| {
        let found = EventType::ALL.iter().copied().find(|kind| kind.name() == name.trim_start_matches("portolan."));
        found.ok_or_else(|| {
            let known: Vec<&str> = EventType::ALL.iter().map(|kind| kind.name()).collect();
            EventError::invalid("on", format_args!("unknown type {name:?}; known types: {}", known.join(", ")))
        })
    };
    let named = on.iter().filter(|name| **name != FETCHED).map(parse).collect::<Result<Vec<_>, _>>()?;
    let types = EventType::ALL.iter().copied().filter(|kind| named.is_empty() || named.contains(kind)).collect();
    let tags = tags.map(TagPattern::parse).transpose().map_err(|error| EventError::invalid("tags", error))?;
    Ok(EventFilter { prefix, types, tags, has_fetched: true })
}

pub(crate) fn check_cursor(view: &dyn View, cursor: EventId) -> Result<(), RegistryError> {
    if events::cursor(view, cursor.number)? == Some(cursor) {
        return Ok(());
    }
    Err(EventError::CursorGone { cursor, oldest: events::range(view)?.removed }.into())
}

impl EventService {
    /// Returns the next events of the repositories that the client may read.
    pub async fn page(
        &self,
        request: FeedRequest,
        may_read: &(dyn Fn(&RepoName) -> Result<bool, RegistryError> + Sync),
    ) -> Result<(EventsPage, Option<Staleness>), RegistryError> {
        let (reader, deadline) = (&self.state.reader, Instant::now() + request.wait);
        let stale = reader.confirm().await?;
        if reader.local().read(level)? < EVENTS {
            return Err(RegistryError::LevelTooLow("events"));
        }
        let mut cursor = match request.start {
            FeedStart::Id(id) => id,
            FeedStart::Since(at_ms) => reader.local().read(|view| events::cursor_at(view, at_ms))?,
        };
        let selects =
            |event: &EventRow| Ok(request.filter.selects(event) && event.repo.as_ref().map_or(Ok(true), may_read)?);
        let (rights, mut found) = (self.consensus.access_revision(), Vec::new());
        let more = loop {
            let (applied, state) = (self.applied(), reader.local());
            let (from, last) = (cursor, state.read(events::range)?.last.number);
            // A node that is cut off may lack the event of the cursor.
            if stale.is_none() || cursor.number <= last {
                let (selected, number) = search(&state, cursor.number, request.limit, selects).await?;
                // After the search, which a removal or a revocation may have overtaken.
                state.read(|view| check_cursor(view, from))?;
                if self.consensus.access_revision() != rights {
                    // The next request authenticates the client again.
                    break true;
                }
                (found, cursor) = (selected, state.read(|view| events::cursor(view, number))?.unwrap_or(from));
            }
            if !found.is_empty() || cursor.number < last || !self.has_changed(applied, deadline).await {
                break cursor.number < last;
            }
        };
        let events = found.into_iter().map(|event| cloud_event(event, self.consensus.cluster_id(), &request.registry));
        Ok((EventsPage { events: events.collect(), next: cursor.to_string(), more }, stale))
    }
}
