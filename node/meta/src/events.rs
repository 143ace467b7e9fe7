//! The feed of events. The apply that makes a change writes its event, so all nodes have one order, and no change lacks
//! its event.
//!
//! ```text
//! sys   "meta.event.range"                FeedRange
//!       "meta.event.row" number:8         EventRow
//!       "meta.event.pending" repo 0 tag   EventRow of the last move, until its image is in all its regions
//! ```

mod rows;

pub use rows::{EventCause, EventFilter, EventId, EventRow, EventType, FeedCommand, FeedRange, QuarantineEvent};

use crate::codec::{encode, read};
use crate::family::Family;
use crate::query;
use crate::view::{View, ViewError};
use portolan_oci::{RepoName, Tag};
use sha2::{Digest as _, Sha256};

/// Maximum number of tags in one [`FeedCommand::MarkReplicated`].
pub const MARKS_PER_COMMAND: usize = 256;
pub const KEPT_MS: u64 = 7 * 24 * 3_600_000;
pub const KEPT_EVENTS: u64 = 500_000;
pub const EVENTS_PER_TRIM: usize = 1_024;
/// Lets one log entry remove many events.
const TRIM_DELAY_MS: u64 = 3_600_000;

pub const RANGE: &[u8] = b"meta.event.range";
const ROWS: &[u8] = b"meta.event.row";
const PENDING: &[u8] = b"meta.event.pending";

pub fn event_key(number: u64) -> Vec<u8> {
    [ROWS, &number.to_be_bytes()].concat()
}

pub fn pending_key(repo: &RepoName, tag: &Tag) -> Vec<u8> {
    [PENDING, format!("{repo}\0{tag}").as_bytes()].concat()
}

/// The keys and values in `sys` that append an event.
type AppendedRows = [(Vec<u8>, Vec<u8>); 2];

/// Gives an event its id and its time.
pub fn appended(view: &dyn View, event: &mut EventRow) -> Result<AppendedRows, ViewError> {
    let range = range(view)?;
    event.id = EventId { number: range.last.number + 1, ..range.last };
    if range.last.number == 0 || event.kind == EventType::ClusterRecovered {
        let hash = Sha256::digest(encode(&query::cluster(view)?.map(|row| (row.cluster_id, row.epoch))));
        event.id.history = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    }
    event.at_ms = query::clock_ms(view)?;
    Ok([(event_key(event.id.number), encode(event)), (RANGE.to_vec(), encode(&FeedRange { last: event.id, ..range }))])
}

/// Returns both ends of the feed.
///
/// # Errors
/// See [`ViewError`].
pub fn range(view: &dyn View) -> Result<FeedRange, ViewError> {
    Ok(read(view, Family::Sys, RANGE)?.unwrap_or_default())
}

fn event(view: &dyn View, number: u64) -> Result<Option<EventRow>, ViewError> {
    read(view, Family::Sys, &event_key(number))
}

/// Returns the events after a number.
///
/// # Errors
/// See [`ViewError`].
pub fn after(view: &dyn View, number: u64, limit: usize) -> Result<Vec<EventRow>, ViewError> {
    query::list(view, Family::Sys, ROWS, Some(&event_key(number)), limit, |_, row| Some(row))
}

/// Returns the cursor with a number, if the feed has all later events.
///
/// # Errors
/// See [`ViewError`].
pub fn cursor(view: &dyn View, number: u64) -> Result<Option<EventId>, ViewError> {
    let removed = Some(range(view)?.removed).filter(|removed| removed.number == number);
    Ok(event(view, number)?.map(|event| event.id).or(removed))
}

/// Returns the cursor before the events from a time on.
///
/// # Errors
/// See [`ViewError`].
pub fn cursor_at(view: &dyn View, since_ms: u64) -> Result<EventId, ViewError> {
    let FeedRange { removed: mut found, last: EventId { number: mut last, .. } } = range(view)?;
    while found.number < last {
        let middle = (found.number + 1).midpoint(last);
        match event(view, middle)?.filter(|event| event.at_ms < since_ms) {
            Some(earlier) => found = earlier.id,
            None => last = middle - 1,
        }
    }
    Ok(found)
}

/// Returns moves whose images have not been announced as replicated, in the order of their names.
///
/// # Errors
/// See [`ViewError`].
pub fn pending(view: &dyn View, after: Option<&EventRow>) -> Result<Vec<EventRow>, ViewError> {
    let after = after.and_then(|event| Some(pending_key(event.repo.as_ref()?, event.tag.as_ref()?)));
    query::list(view, Family::Sys, PENDING, after.as_deref(), MARKS_PER_COMMAND, |_, row| Some(row))
}

/// Returns the last move of a tag, if it is among the [`pending`] ones.
///
/// # Errors
/// See [`ViewError`].
pub fn pending_of(view: &dyn View, repo: &RepoName, tag: &Tag) -> Result<Option<EventRow>, ViewError> {
    read(view, Family::Sys, &pending_key(repo, tag))
}

/// Whether [`FeedCommand::Trim`] is worth a log entry.
///
/// # Errors
/// See [`ViewError`].
pub fn needs_trim(view: &dyn View) -> Result<bool, ViewError> {
    let (FeedRange { removed, last }, now_ms) = (range(view)?, query::clock_ms(view)?);
    let is_old = event(view, removed.number + 1)?.is_some_and(|oldest| oldest.at_ms + KEPT_MS + TRIM_DELAY_MS < now_ms);
    // After a downtime, webhooks have had no chance to deliver the old events.
    let is_old = is_old && crate::deletion::downtime_wait(view, now_ms)?.is_none();
    Ok(is_old || last.number - removed.number >= KEPT_EVENTS + EVENTS_PER_TRIM as u64)
}
