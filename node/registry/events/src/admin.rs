//! The commands for a webhook.

use crate::feed::{FETCHED, FeedStart, check_cursor, parse_filter};
use crate::payload::{is_sent, test_id};
use crate::reach::AllowedReceivers;
use crate::report::{WebhookAttempt, WebhookLog, WebhookSettings, WebhooksReport};
use crate::sender::RESPONSE_TIMEOUT;
use crate::service::EventService;
use crate::target::{WebhookTarget, new_secret};
use portolan_https::HttpsClient;
use portolan_meta::command::Command;
use portolan_meta::events::{self, EventFilter, EventType};
use portolan_meta::level::EVENTS;
use portolan_meta::outcome::Outcome;
use portolan_meta::view::View;
use portolan_meta::webhook::{self, AttemptRow, PayloadFormat, WebhookChange, WebhookName, WebhookRow};
use portolan_registry_base::credentials::secret_changes;
use portolan_registry_base::error::{EventError, RegistryError};
use portolan_registry_base::state::refused;
use portolan_units::time::rfc3339;
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

const MAX_NAME_BYTES: usize = 63;
const MAX_SETTINGS_BYTES: usize = 16 << 10;
/// A test may queue behind another attempt.
const TEST_TIMEOUT: Duration = Duration::from_secs(2 * RESPONSE_TIMEOUT.as_secs() + 5);

type ChangedWebhook = Result<WebhooksReport, RegistryError>;

impl EventService {
    /// Creates a webhook at the end of the feed, or replaces its settings. With `expected`, the webhook must still have
    /// that revision.
    pub async fn set(
        &self,
        name: WebhookName,
        mut wanted: WebhookSettings,
        expected: Option<u64>,
        by: String,
        is_admin: bool,
        is_dry_run: bool,
    ) -> ChangedWebhook {
        if wanted.url.is_none() {
            let stored = |view: &dyn View| {
                WebhookTarget::read(&self.credentials, view, &webhook::webhook(view, &name).ok()??).ok()
            };
            wanted.url = self.state.reader.at_level(EVENTS, "webhooks").await?.read(stored).map(|target| target.url);
        }
        let row = WebhookRow { name, by, may_be_private: is_admin, ..WebhookRow::default() };
        let (mut row, url) = checked_row(row, &wanted, &self.allowed)?;
        let state = self.state.reader.at_level(EVENTS, "webhooks").await?;
        self.state.reader.check_regions(&row.via)?;
        let mut old = WebhookTarget::default();
        if let Some(known) = state.read(|view| webhook::webhook(view, &row.name))? {
            row.revision = known.revision;
            // A new secret repairs a webhook whose key is lost.
            let stored = state.read(|view| WebhookTarget::read(&self.credentials, view, &known));
            old = stored.ok().or(wanted.secrets.is_some().then_some(old)).ok_or_else(|| {
                EventError::invalid("secrets", "this node cannot decrypt the stored ones; give --secret-file")
            })?;
        }
        if expected.is_some_and(|expected| expected != row.revision) {
            return Err(RegistryError::SettingsChanged);
        }
        let secret = (wanted.secrets.is_none() && old.secrets.is_empty()).then(new_secret);
        let target = WebhookTarget {
            headers: wanted.headers.or_else(|| (old.url == url).then(|| old.headers.clone())).unwrap_or_default(),
            secrets: wanted.secrets.unwrap_or_else(|| old.secrets.clone()).into_iter().chain(secret.clone()).collect(),
            url,
        };
        target.request(("", 0), "", String::new())?;
        let mut changed = secret_changes("url", &old.url, &target.url);
        changed.extend(secret_changes("headers", old.headers.join("\n"), target.headers.join("\n")));
        changed.extend(secret_changes("secret", old.secrets.join("\n"), target.secrets.join("\n")));
        let name = row.name.clone();
        let json = serde_json::json!(target).to_string();
        if is_dry_run {
            return Ok(WebhooksReport { changed, ..self.webhooks(&|other| *other == name).await? });
        }
        let target = self.credentials.encrypt(&name.credential(), json.as_bytes()).await?;
        self.propose(&name, WebhookChange::Set { row: Box::new(row), target }).await?;
        Ok(WebhooksReport { secret, changed, ..self.webhooks(&|other| *other == name).await? })
    }

    pub async fn remove(&self, name: &WebhookName) -> ChangedWebhook {
        self.change(name, WebhookChange::Remove).await
    }

    pub async fn pause(&self, name: &WebhookName, by: &str) -> ChangedWebhook {
        self.change(name, WebhookChange::Pause { reason: format!("{by} has paused it") }).await
    }

    /// Ends a pause or a backoff, and repeats rejected events. `skips`: gives up the event that fails, or else those.
    pub async fn resume(&self, name: &WebhookName, skips: bool) -> ChangedWebhook {
        self.change(name, WebhookChange::Resume { skips }).await
    }

    /// Sends one event again, or those since a time.
    pub async fn redeliver(&self, name: &WebhookName, which: FeedStart) -> ChangedWebhook {
        let row = self.current(name).await?;
        self.change(name, self.state.reader.local().read(|view| redelivery(view, &row, which))?).await
    }

    /// Lets the sender post a test event, and returns that attempt.
    pub async fn test(&self, name: &WebhookName) -> Result<WebhookLog, RegistryError> {
        let (row, deadline) = (self.current(name).await?, Instant::now() + TEST_TIMEOUT);
        let id = test_id(self.propose(name, WebhookChange::Test).await?);
        loop {
            let (applied, mut log) = (self.applied(), self.attempts(&row)?);
            // Of all ids, only that of a later test is greater. Such a test replaces this one.
            log.attempts.retain(|attempt| attempt.event >= id);
            if !log.attempts.is_empty() {
                return Ok(log);
            }
            if !self.has_changed(applied, deadline).await {
                return Err(EventError::Conflict(
                    "no node has sent the test yet; see `portolan webhook ls`".to_owned(),
                )
                .into());
            }
        }
    }

    /// The last attempts.
    pub async fn log(&self, name: &WebhookName) -> Result<WebhookLog, RegistryError> {
        self.state.reader.confirm().await?;
        self.attempts(&self.known(name)?)
    }

    fn attempts(&self, row: &WebhookRow) -> Result<WebhookLog, RegistryError> {
        let rows = self.state.reader.local().read(|view| webhook::attempts(view, row))?.into_iter();
        let attempts = rows.map(|AttemptRow { event, at_ms, node, status, error, duration_ms, count }| {
            WebhookAttempt { event, at: rfc3339(at_ms), node, status, error, duration_ms, count }
        });
        Ok(WebhookLog { attempts: attempts.collect() })
    }

    fn known(&self, name: &WebhookName) -> Result<WebhookRow, RegistryError> {
        let row = self.state.reader.local().read(|view| webhook::webhook(view, name))?;
        Ok(row.ok_or_else(|| EventError::Unknown(name.clone()))?)
    }

    async fn current(&self, name: &WebhookName) -> Result<WebhookRow, RegistryError> {
        self.state.reader.at_level(EVENTS, "webhooks").await?;
        self.known(name)
    }

    async fn change(&self, name: &WebhookName, change: WebhookChange) -> ChangedWebhook {
        self.current(name).await?;
        self.propose(name, change).await?;
        self.webhooks(&|other| other == name).await
    }

    async fn propose(&self, name: &WebhookName, change: WebhookChange) -> Result<u64, RegistryError> {
        match self.state.writer.propose(Command::Webhook { name: name.clone(), change: Box::new(change) }).await? {
            Outcome::Revised(revision) => Ok(revision),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("Webhook")),
        }
    }
}

fn redelivery(view: &dyn View, row: &WebhookRow, which: FeedStart) -> Result<WebhookChange, RegistryError> {
    let id = match which {
        FeedStart::Id(id) => id,
        FeedStart::Since(at_ms) => {
            return Ok(WebhookChange::Redeliver { cursor: events::cursor_at(view, at_ms)?.number, last: u64::MAX });
        }
    };
    check_cursor(view, id)?;
    let cursor = id.number.saturating_sub(1);
    if !events::after(view, cursor, 1)?.iter().any(|event| event.id == id && is_sent(row, event)) {
        return Err(EventError::invalid("id", format_args!("the filters of the webhook do not select {id}")).into());
    }
    Ok(WebhookChange::Redeliver { cursor, last: id.number })
}

/// Completes a row with valid settings, and returns it with its URL.
fn checked_row(
    mut row: WebhookRow,
    wanted: &WebhookSettings,
    allowed: &AllowedReceivers,
) -> Result<(WebhookRow, String), RegistryError> {
    let (name, invalid) = (row.name.name.as_bytes(), |field, reason: &str| EventError::invalid(field, reason));
    let is_word = name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte));
    if !is_word || !(1..=MAX_NAME_BYTES).contains(&name.len()) {
        return Err(invalid("name", "use 1 to 63 letters, digits, dots, dashes and underscores").into());
    }
    let parse = |text: &str| {
        Url::parse(text).ok().filter(|url| ["https", "http"].contains(&url.scheme()) && !url.authority().contains('@'))
    };
    let url = wanted
        .url
        .as_deref()
        .and_then(parse)
        .ok_or_else(|| invalid("url", "expected https://HOST/PATH; a login belongs in the headers"))?;
    let reach = allowed.reach(&row, &url);
    reach.check(&url).map_err(|refusal| EventError::invalid("url", allowed.explain(&refusal, &url)))?;
    HttpsClient::guarded(wanted.ca.as_deref(), reach).map_err(|error| EventError::invalid("ca", error))?;
    let registry = wanted.registry.as_deref().unwrap_or_default();
    let registry = parse(registry).or_else(|| parse(&format!("https://{registry}"))).filter(|url| url.path() == "/");
    row.registry = registry.ok_or_else(|| invalid("registry", "expected HOST[:PORT]"))?.origin().ascii_serialization();
    let format =
        PayloadFormat::ALL.into_iter().find(|format| wanted.format.as_ref().is_none_or(|name| name == format.name()));
    row.format = format.ok_or_else(|| invalid("format", "expected cloudevents, distribution or chat"))?;
    let mut on: Vec<&str> = wanted.on.iter().map(String::as_str).collect();
    if on.iter().all(|name| *name == FETCHED) {
        on.push(EventType::ImagePushed.name());
    }
    row.filter = EventFilter {
        has_fetched: on.contains(&FETCHED),
        ..parse_filter(row.name.prefix.clone(), &on, wanted.tags.as_deref())?
    };
    (row.origin, row.ca, row.via) = (url.origin().ascii_serialization(), wanted.ca.clone(), wanted.via.clone());
    if portolan_meta::codec::encode(&row).len() > MAX_SETTINGS_BYTES {
        return Err(invalid("settings", "they exceed 16 KiB; give only the CAs that are needed").into());
    }
    Ok((row, url.into()))
}
