//! The rows and the changes of a webhook.

use crate::events::EventFilter;
use crate::keyring::Sealed;
use crate::policy::RepoPrefix;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookName {
    pub prefix: RepoPrefix,
    pub name: String,
}

impl WebhookName {
    /// The name of its encrypted URL, headers and secrets.
    #[must_use]
    pub fn credential(&self) -> String {
        format!("webhook/{}/{}", self.prefix.as_str(), self.name)
    }
}

/// As the arguments of a command.
impl fmt::Display for WebhookName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.prefix.as_argument(), self.name)
    }
}

/// The format of a webhook's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PayloadFormat {
    #[default]
    CloudEvents,
    Distribution,
    Chat,
}

impl PayloadFormat {
    pub const ALL: [Self; 3] = [Self::CloudEvents, Self::Distribution, Self::Chat];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CloudEvents => "cloudevents",
            Self::Distribution => "distribution",
            Self::Chat => "chat",
        }
    }
}

/// The settings of a webhook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookRow {
    pub name: WebhookName,
    /// Log index of its creation.
    pub id: u64,
    /// Log index of the last command of a person.
    pub revision: u64,
    pub filter: EventFilter,
    pub format: PayloadFormat,
    /// The part of the URL that is no secret.
    pub origin: String,
    /// The URL of this registry in payloads.
    pub registry: String,
    pub ca: Option<String>,
    /// The regions of possible senders; empty for all.
    pub via: Vec<String>,
    /// Whether an admin has set the URL, so that it may be private.
    pub may_be_private: bool,
    /// The reason for which it is paused.
    pub paused: Option<String>,
    pub by: String,
}

/// What a webhook has delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRow {
    /// The number of the last event that needs no further attempt.
    pub cursor: u64,
    pub redelivery: Option<Redelivery>,
    /// The revision that has requested a test, until its attempt.
    pub test: Option<u64>,
    pub failure: Option<DeliveryFailure>,
    pub rejected: u64,
    pub rejected_ms: u64,
    pub lost: u64,
    /// The numbers of failed and of successful attempts that the log has got.
    pub logged: [u64; 2],
    /// Requires level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<RejectedEvents>,
}

impl DeliveryRow {
    /// The rejected events, unless all of them are about to be sent again.
    #[must_use]
    pub fn unrepeated(&self) -> Option<RejectedEvents> {
        self.kept
            .filter(|kept| self.redelivery.is_none_or(|range| range.cursor > kept.cursor || range.last < kept.last))
    }
}

/// The events that a receiver has rejected since it last accepted one. Some receivers answer so to a wrong secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedEvents {
    /// The number before that of the first one.
    pub cursor: u64,
    pub last: u64,
    /// The HTTP status of the latest response.
    pub status: u16,
}

impl RejectedEvents {
    #[must_use]
    pub const fn contains(self, number: u64) -> bool {
        self.cursor < number && number <= self.last
    }

    /// Those that follow the event with this number.
    #[must_use]
    pub fn after(self, number: u64) -> Option<Self> {
        (number < self.last).then_some(Self { cursor: self.cursor.max(number), ..self })
    }
}

/// Past events that are sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redelivery {
    /// The revision that has requested it.
    pub revision: u64,
    pub cursor: u64,
    pub last: u64,
}

/// Why the event with this number has not been delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    pub number: u64,
    pub since_ms: u64,
    pub error: String,
}

/// Equal attempts to deliver one event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptRow {
    pub event: String,
    pub at_ms: u64,
    pub node: String,
    pub status: Option<u16>,
    pub error: Option<String>,
    pub duration_ms: u64,
    pub count: u64,
}

impl AttemptRow {
    /// Whether the receiver refuses this event, but may accept the next one.
    #[must_use]
    pub const fn is_rejected(&self) -> bool {
        matches!(self.status, Some(400 | 413 | 422))
    }
}

/// The source of the events of a batch. The number is the revision that has requested them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryQueue {
    Feed,
    Redelivery(u64),
    Test(u64),
}

/// The result of a batch of a sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRecord {
    /// The revision of the settings that the sender has used.
    pub revision: u64,
    pub queue: DeliveryQueue,
    /// The new cursor of the queue. If the last attempt has failed, its event is the next one.
    pub cursor: u64,
    pub attempts: Vec<AttemptRow>,
}

/// A change of a webhook. Requires level 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookChange {
    /// The row has the revision that it replaces, or 0.
    Set {
        row: Box<WebhookRow>,
        target: Sealed,
    },
    Remove,
    Pause {
        reason: String,
    },
    Resume {
        skips: bool,
    },
    Test,
    Redeliver {
        cursor: u64,
        last: u64,
    },
    Record(DeliveryRecord),
}
