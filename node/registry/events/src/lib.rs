//! The feed of events, and webhooks, which deliver each event at least once and in order.
//!
//! ```text
//!  apply ──► feed in the state of each node ──► GET /api/v1/events
//!               ▲           └──► one sender per webhook ──► receiver
//!  leader: image.replicated            └──► commits its cursor afterwards
//! ```
//!
//! Reading order: `report`; `reach`; `service`; `feed`; `upkeep`; `payload` and `target`, which make a request;
//! `sender`; `admin` with `health`.

mod admin;
mod feed;
mod health;
mod payload;
mod reach;
mod report;
mod sender;
mod service;
mod target;
mod telemetry;
mod upkeep;

pub use feed::{FeedRequest, FeedStart, parse_filter};
pub use portolan_meta::events::{EventId, EventType};
pub use portolan_meta::webhook::WebhookName;
pub use reach::AllowedReceivers;
pub use report::{
    CloudEvent, EventData, EventsPage, WebhookAttempt, WebhookLog, WebhookReport, WebhookSettings, WebhookState,
    WebhooksReport,
};
pub use service::EventService;
