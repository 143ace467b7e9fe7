//! Errors of the feed and of webhooks.

use portolan_meta::events::EventId;
use portolan_meta::webhook::WebhookName;

/// Why the feed cannot be read, or a webhook cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum EventError {
    #[error("invalid {field}: {reason}")]
    Invalid { field: &'static str, reason: String },
    #[error("events after {cursor} have expired, or a recovery has undone it; the oldest valid cursor is {oldest}")]
    CursorGone { cursor: EventId, oldest: EventId },
    #[error("there is no webhook {0}; see `portolan webhook ls`")]
    Unknown(WebhookName),
    #[error("there is no site {0:?}; see `portolan site ls`")]
    UnknownSite(String),
    /// A hub whose images are incomplete lists none, because its sites would delete the missing ones.
    #[error("this hub {0}; retry later")]
    HubIncomplete(&'static str),
    #[error("{0}")]
    Conflict(String),
}

impl EventError {
    pub fn invalid(field: &'static str, reason: impl std::fmt::Display) -> Self {
        Self::Invalid { field, reason: reason.to_string() }
    }
}
