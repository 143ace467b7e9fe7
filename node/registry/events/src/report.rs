//! Requests and reports about events and webhooks.

use portolan_meta::scan::FindingSeverity;
use portolan_registry_base::credentials::SecretChanges;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event in the format CloudEvents.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CloudEvent {
    /// `1.0`.
    pub specversion: String,
    /// Identifies the event, and is the cursor behind it.
    pub id: String,
    /// `urn:portolan:` and the id of the cluster.
    pub source: String,
    /// Such as `portolan.image.pushed`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The time of the change (RFC 3339).
    pub time: String,
    /// `REPOSITORY:TAG` or `REPOSITORY@DIGEST`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The change.
    pub data: EventData,
}

/// A change. Fields that do not apply are absent.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventData {
    /// The host of this registry.
    pub registry: String,
    /// The name of the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The tag that has moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// The digest of the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The digest that the tag had before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    /// Grows with each move of the tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The media type of the manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// The size of the manifest in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The author of the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The region in which the change was made.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Why the image has appeared, such as `push`, `promotion`, `restore` or `upstream`. Deletions in a cache have `upstream`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The digest of the image to which an artifact is attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The type of an attached artifact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
    /// The regions in which a replicated image is durable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<Vec<String>>,
    /// Whether a quarantine has begun, or was lifted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantined: Option<bool>,
    /// The prefix that a quarantine covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The reason for a quarantine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The result of a scan: `scanned`, `no-packages` or `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// With `scanned`: the number of findings by their severity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub findings: Option<BTreeMap<String, u64>>,
    /// Why the operating system was not matched against maintained advisories, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<String>,
    /// With `failed`: the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl EventData {
    /// The result of a scan, for people.
    #[must_use]
    pub fn scan_result(&self) -> Option<String> {
        let Some(findings) = &self.findings else {
            let failure = self.error.as_ref().map(|error| format!("failed: {error}"));
            return failure.or_else(|| self.state.as_ref().map(|_| "no packages found".to_owned()));
        };
        let count = |name| findings.get(name).filter(|count| **count > 0).map(|count| format!("{count} {name}"));
        let mut counts: Vec<String> = FindingSeverity::ALL.into_iter().filter_map(|one| count(one.name())).collect();
        counts.extend(self.unchecked.as_ref().map(|_| "operating system unchecked".to_owned()));
        Some(if counts.is_empty() { "no known vulnerabilities".to_owned() } else { counts.join(", ") })
    }
}

/// A page of the feed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EventsPage {
    /// Oldest first.
    pub events: Vec<CloudEvent>,
    /// The value of `after` for the next request.
    pub next: String,
    /// Whether the feed continues behind `next`.
    pub more: bool,
}

/// The settings of a webhook.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookSettings {
    /// The URL of the receiver. Only an admin may give plain HTTP, or a private address that `webhooks.allow_hosts`
    /// lacks. If absent, the stored one stays.
    pub url: Option<String>,
    /// Types of events; the default is `image.pushed`. `upstream` adds the images that caches and imports fetch.
    #[serde(default)]
    pub on: Vec<String>,
    /// Globs for tags, such as `v*,!v*-rc*`.
    pub tags: Option<String>,
    /// `cloudevents` (the default), `distribution` or `chat`.
    pub format: Option<String>,
    /// One or two secrets for the signatures. If absent, the stored ones stay, or one is generated.
    pub secrets: Option<Vec<String>>,
    /// Up to 16 lines `Name: value`. If absent, the stored ones stay, unless the URL changes.
    pub headers: Option<Vec<String>>,
    /// CA certificates in PEM, instead of those of the system.
    pub ca: Option<String>,
    /// The host or URL of this registry in payloads. The default is the host of this request.
    pub registry: Option<String>,
    /// Regions whose nodes may send; empty for all.
    #[serde(default)]
    pub via: Vec<String>,
}

/// Some webhooks.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct WebhooksReport {
    /// In the order of their prefixes and names.
    pub webhooks: Vec<WebhookReport>,
    /// The secrets that this request changes, by the names of their options.
    #[serde(default)]
    pub changed: SecretChanges,
    /// The secret that this request has generated. It is shown only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// Whether a webhook delivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookState {
    Ok,
    Failing,
    Paused,
}

/// A webhook with its progress.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookReport {
    /// The prefix of the repositories whose events it gets.
    pub prefix: String,
    /// Unique within the prefix.
    pub name: String,
    /// Changes with its settings. Give it in `If-Match`, in quotation marks. Version 0.4 omits it.
    pub revision: Option<u64>,
    /// Scheme, host and port of the receiver.
    pub origin: String,
    /// The types of its events.
    pub on: Vec<String>,
    /// Its globs for tags.
    pub tags: Option<String>,
    /// The format of its requests.
    pub format: String,
    /// Its CA certificates in PEM; `null` for those of the system.
    pub ca: Option<String>,
    /// The URL of this registry in payloads.
    pub registry: Option<String>,
    /// The regions whose nodes may send; empty for all.
    #[serde(default)]
    pub via: Vec<String>,
    /// Whether it has further headers.
    #[serde(default)]
    pub has_headers: bool,
    /// Who has set it last.
    pub by: String,
    /// Whether it delivers.
    pub state: OpenEnum<WebhookState>,
    /// The node that sends.
    pub sender: Option<String>,
    /// The last event that needs no further attempt.
    pub cursor: String,
    /// The age of the oldest event that waits.
    pub lag_ms: u64,
    /// Events that the receiver has refused with 400, 413 or 422.
    pub rejected: u64,
    /// Events that have expired before their delivery, since it was last resumed.
    pub lost: u64,
    /// Why it is failing or paused.
    pub error: Option<String>,
}

impl WebhookReport {
    /// Whether it is failing, or has lost events.
    #[must_use]
    pub const fn needs_attention(&self) -> bool {
        self.lost > 0 || matches!(self.state, OpenEnum::Known(WebhookState::Failing))
    }
}

/// Attempts of a webhook.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookLog {
    /// Oldest first.
    pub attempts: Vec<WebhookAttempt>,
}

/// An attempt to deliver an event.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WebhookAttempt {
    /// The id of the event.
    pub event: String,
    /// Its time (RFC 3339).
    pub at: String,
    /// The sender.
    pub node: String,
    /// The HTTP status of the response.
    pub status: Option<u16>,
    /// Null after a 2xx.
    pub error: Option<String>,
    /// The time until the response or the error.
    pub duration_ms: u64,
    /// The number of equal failures, of which this is the last.
    pub count: u64,
}
