//! Changes of webhooks, and the progress of their senders.

use super::keyring::set_sealed;
use super::tx::{ApplyTransaction, refused};
use portolan_meta::codec::read;
use portolan_meta::events::{self, EventId};
use portolan_meta::family::Family;
use portolan_meta::level::{REJECTED_EVENTS, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::view::ViewError;
use portolan_meta::webhook::{
    self, AttemptRow, DeliveryFailure, DeliveryQueue, DeliveryRecord, DeliveryRow, LOGGED_ATTEMPTS, MAX_PER_PREFIX,
    MAX_WEBHOOKS, Redelivery, RejectedEvents, WebhookChange, WebhookName, WebhookRow,
};

fn conflict(reason: impl Into<String>) -> Result<Outcome, ViewError> {
    refused(Refusal::Webhook(reason.into()))
}

pub(super) fn change(
    tx: &mut ApplyTransaction<'_>,
    name: &WebhookName,
    change: &WebhookChange,
) -> Result<Outcome, ViewError> {
    let (mut progress, mut row) = match (webhook::webhook(tx.view(), name)?, change) {
        (Some(row), _) => (webhook::progress(tx.view(), &row)?, row),
        (None, WebhookChange::Set { .. }) => {
            let all = webhook::webhooks(tx.view())?;
            if all.len() >= MAX_WEBHOOKS
                || all.iter().filter(|row| row.name.prefix == name.prefix).count() >= MAX_PER_PREFIX
            {
                return conflict(format!(
                    "the limit is {MAX_WEBHOOKS} webhooks, {MAX_PER_PREFIX} per prefix; remove one first"
                ));
            }
            let cursor = events::range(tx.view())?.last.number;
            (DeliveryRow { cursor, ..DeliveryRow::default() }, WebhookRow { id: tx.index, ..WebhookRow::default() })
        }
        (None, _) => return conflict("the webhook has been removed"),
    };
    let revision = tx.index;
    match change {
        WebhookChange::Record(batch) => return record(tx, &row, progress, batch),
        WebhookChange::Remove => {
            set_sealed(tx, &name.credential(), None);
            tx.delete(Family::Sys, webhook::settings_key(name));
            tx.delete(Family::Sys, webhook::progress_key(row.id));
            tx.delete_below(&webhook::attempt_keys(row.id), usize::MAX)?;
            return Ok(Outcome::Revised(revision));
        }
        WebhookChange::Set { row: new, .. } if new.revision != row.revision => {
            return conflict("the webhook has been changed meanwhile; retry");
        }
        WebhookChange::Set { row: new, target } => {
            set_sealed(tx, &name.credential(), Some(target));
            row = WebhookRow { id: row.id, paused: row.paused, ..(**new).clone() };
            progress.failure = None;
            repeat_rejected(&mut progress, revision);
        }
        WebhookChange::Pause { reason } => row.paused = Some(reason.clone()),
        WebhookChange::Resume { skips } => {
            if *skips && progress.failure.is_none() && progress.kept.is_some() {
                progress.kept = None;
            } else if *skips {
                let Some(DeliveryFailure { number, .. }) = progress.failure.take() else {
                    return conflict("no event is failing, so there is none to skip; leave out --skip");
                };
                match &mut progress.redelivery {
                    Some(range) if number <= range.last => range.cursor = number,
                    _ => progress.cursor = progress.cursor.max(number),
                }
            }
            repeat_rejected(&mut progress, revision);
            (row.paused, progress.lost, progress.rejected_ms) = (None, 0, 0);
        }
        WebhookChange::Test => progress.test = Some(revision),
        WebhookChange::Redeliver { cursor, last } => {
            // Later events must not arrive before their predecessors.
            progress.redelivery = Some(Redelivery { revision, cursor: *cursor, last: progress.cursor.min(*last) });
            progress.failure = None;
        }
    }
    tx.put(Family::Sys, webhook::progress_key(row.id), &progress);
    tx.put(Family::Sys, webhook::settings_key(name), &WebhookRow { revision, ..row });
    Ok(Outcome::Revised(revision))
}

/// The filter of a sender is never older than its events. So its cursor also counts after a change of the settings, which
/// then repeats no event.
fn record(
    tx: &mut ApplyTransaction<'_>,
    row: &WebhookRow,
    mut progress: DeliveryRow,
    batch: &DeliveryRecord,
) -> Result<Outcome, ViewError> {
    if batch.revision < row.id {
        return Ok(Outcome::Done);
    }
    for attempt in &batch.attempts {
        log(tx, row.id, &mut progress, attempt)?;
    }
    let cursor = match batch.queue {
        DeliveryQueue::Feed => Some(&mut progress.cursor),
        DeliveryQueue::Redelivery(revision) => {
            progress.redelivery.as_mut().filter(|range| range.revision == revision).map(|range| &mut range.cursor)
        }
        DeliveryQueue::Test(revision) => {
            progress.test.take_if(|test| *test == revision);
            None
        }
    };
    if let Some(cursor) = cursor.filter(|cursor| **cursor <= batch.cursor) {
        *cursor = batch.cursor;
        for _ in batch.attempts.iter().filter(|attempt| attempt.is_rejected()) {
            (progress.rejected, progress.rejected_ms) = (progress.rejected + 1, tx.now_ms);
        }
        if level(tx.view())? >= REJECTED_EVENTS {
            progress.kept = batch.attempts.iter().fold(progress.kept, kept_after);
            // New filters may no longer select them.
            if batch.queue != DeliveryQueue::Feed && batch.attempts.is_empty() {
                progress.kept.take_if(|kept| kept.last <= batch.cursor);
            }
            // A new secret may have been set while this batch was sent.
            if batch.revision != row.revision {
                repeat_rejected(&mut progress, tx.index);
            }
        }
        let last = batch.attempts.last().filter(|last| !last.is_rejected() && batch.revision == row.revision);
        let number = batch.cursor + 1;
        let since_ms = progress.failure.filter(|old| old.number == number).map_or(tx.now_ms, |old| old.since_ms);
        progress.failure = last.and_then(|last| Some(DeliveryFailure { number, since_ms, error: last.error.clone()? }));
        if last.is_some_and(|last| last.status == Some(410)) {
            let paused = Some("the receiver has answered 410".to_owned());
            tx.put(Family::Sys, webhook::settings_key(&row.name), &WebhookRow { paused, ..row.clone() });
        }
    }
    progress.redelivery.take_if(|range| range.cursor >= range.last);
    tx.put(Family::Sys, webhook::progress_key(row.id), &progress);
    Ok(Outcome::Done)
}

/// A success ends the record of earlier events: the secret is right, and they would arrive after their successor.
fn kept_after(kept: Option<RejectedEvents>, attempt: &AttemptRow) -> Option<RejectedEvents> {
    let Some(EventId { number, .. }) = EventId::parse(&attempt.event) else { return kept };
    match attempt.status {
        Some(status) if attempt.is_rejected() => Some(RejectedEvents {
            cursor: kept.map_or(u64::MAX, |kept| kept.cursor).min(number.saturating_sub(1)),
            last: kept.map_or(0, |kept| kept.last).max(number),
            status,
        }),
        _ if attempt.error.is_none() => kept?.after(number),
        _ => kept,
    }
}

/// Adds the rejected events to those that are sent again.
fn repeat_rejected(progress: &mut DeliveryRow, revision: u64) {
    let Some(RejectedEvents { cursor, last, .. }) = progress.unrepeated() else { return };
    let known =
        progress.redelivery.filter(|range| range.cursor < range.last).unwrap_or(Redelivery { revision, cursor, last });
    progress.redelivery = Some(Redelivery { revision, cursor: cursor.min(known.cursor), last: last.max(known.last) });
    progress.rejected_ms = 0;
}

/// Failures have lines of their own, so that later successes do not displace them.
fn log(
    tx: &mut ApplyTransaction<'_>,
    id: u64,
    progress: &mut DeliveryRow,
    attempt: &AttemptRow,
) -> Result<(), ViewError> {
    let is_ok = attempt.error.is_none();
    let key = |line: u64| [&webhook::attempt_keys(id)[..], &[u8::from(is_ok)], &line.to_be_bytes()].concat();
    let line = &mut progress.logged[usize::from(is_ok)];
    let last: Option<AttemptRow> = read(tx.view(), Family::Sys, &key(*line))?;
    let equal = last.filter(|last| !is_ok && (&last.event, &last.error) == (&attempt.event, &attempt.error));
    *line += u64::from(equal.is_none());
    tx.put(Family::Sys, key(*line), &AttemptRow { count: equal.map_or(0, |last| last.count) + 1, ..attempt.clone() });
    if *line > LOGGED_ATTEMPTS {
        tx.delete(Family::Sys, key(*line - LOGGED_ATTEMPTS));
    }
    Ok(())
}
