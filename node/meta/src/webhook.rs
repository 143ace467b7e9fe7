//! Webhooks: cursors into the feed of [`crate::events`].
//!
//! ```text
//! sys   "meta.webhook.settings" prefix 0 name        WebhookRow
//!       "meta.webhook.progress" id:8                 DeliveryRow
//!       "meta.webhook.attempt" id:8 is_ok:1 line:8   AttemptRow
//! ```

mod rows;

pub use rows::{
    AttemptRow, DeliveryFailure, DeliveryQueue, DeliveryRecord, DeliveryRow, PayloadFormat, Redelivery, RejectedEvents,
    WebhookChange, WebhookName, WebhookRow,
};

use crate::codec::read;
use crate::family::Family;
use crate::query::list;
use crate::view::{View, ViewError};

pub const MAX_WEBHOOKS: usize = 256;
pub const MAX_PER_PREFIX: usize = 16;
/// Number of successful, and of failed attempts in the log of a webhook.
pub const LOGGED_ATTEMPTS: u64 = 100;
const SETTINGS: &[u8] = b"meta.webhook.settings";

pub fn settings_key(WebhookName { prefix, name }: &WebhookName) -> Vec<u8> {
    [SETTINGS, prefix.as_str().as_bytes(), &[0], name.as_bytes()].concat()
}

pub fn progress_key(id: u64) -> Vec<u8> {
    [&b"meta.webhook.progress"[..], &id.to_be_bytes()].concat()
}

pub fn attempt_keys(id: u64) -> Vec<u8> {
    [&b"meta.webhook.attempt"[..], &id.to_be_bytes()].concat()
}

/// Returns all webhooks.
///
/// # Errors
/// See [`ViewError`].
pub fn webhooks(view: &dyn View) -> Result<Vec<WebhookRow>, ViewError> {
    list(view, Family::Sys, SETTINGS, None, MAX_WEBHOOKS, |_, row| Some(row))
}

/// Returns the settings of a webhook.
///
/// # Errors
/// See [`ViewError`].
pub fn webhook(view: &dyn View, name: &WebhookName) -> Result<Option<WebhookRow>, ViewError> {
    read(view, Family::Sys, &settings_key(name))
}

/// Returns what a webhook has delivered.
///
/// # Errors
/// See [`ViewError`].
pub fn progress(view: &dyn View, row: &WebhookRow) -> Result<DeliveryRow, ViewError> {
    Ok(read(view, Family::Sys, &progress_key(row.id))?.unwrap_or_default())
}

/// Returns the log of a webhook, oldest first.
///
/// # Errors
/// See [`ViewError`].
pub fn attempts(view: &dyn View, row: &WebhookRow) -> Result<Vec<AttemptRow>, ViewError> {
    let mut rows: Vec<AttemptRow> =
        list(view, Family::Sys, &attempt_keys(row.id), None, usize::MAX, |_, row| Some(row))?;
    rows.sort_by_key(|attempt| attempt.at_ms);
    Ok(rows)
}
