//! The states of webhooks, for reports and for the warning.

use crate::feed::FETCHED;
use crate::payload::is_sent;
use crate::report::{WebhookReport, WebhookState, WebhooksReport};
use crate::service::{EventService, search, sender_of};
use crate::target::WebhookTarget;
use crate::telemetry;
use portolan_meta::events::{self, EventId};
use portolan_meta::placement::Topology;
use portolan_meta::webhook::{self, DeliveryRow, RejectedEvents, WebhookName, WebhookRow};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_units::time::DAY_MS;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The checks take at most a hundredth of a processor.
const PAUSE_FACTOR: u32 = 100;
/// A receiver that restarts causes no warning.
const TOLERATED_FAILURE_MS: u64 = 60_000;
const TOLERATED_LAG_MS: u64 = 15 * 60_000;

impl EventService {
    /// Describes a webhook that needs attention.
    pub fn failure(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    pub(crate) async fn check_health(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let (began, mut troubles, mut lag_ms) = (Instant::now(), Vec::new(), 0);
        for row in self.state.reader.local().read(webhook::webhooks)? {
            let (report, progress) = self.examine(&row).await?;
            lag_ms = lag_ms.max(report.lag_ms);
            troubles.extend(
                trouble(&report, &progress, self.state.reader.now_ms()).map(|text| format!("{} {text}", row.name)),
            );
        }
        telemetry::lag_seconds().set(Duration::from_millis(lag_ms));
        let others = if troubles.len() > 1 {
            format!(", and {} more need attention", troubles.len() - 1)
        } else {
            String::new()
        };
        *self.trouble.lock() = troubles.first().map(|first| format!("{first}{others}"));
        Ok(CHECK_INTERVAL.max(PAUSE_FACTOR * began.elapsed()))
    }

    /// Lists some webhooks. Without a leader, these are the last known states.
    pub async fn webhooks(
        &self,
        is_listed: &(dyn Fn(&WebhookName) -> bool + Sync),
    ) -> Result<WebhooksReport, RegistryError> {
        self.state.reader.confirm().await?;
        let mut webhooks = Vec::new();
        for row in self.state.reader.local().read(webhook::webhooks)? {
            if is_listed(&row.name) {
                webhooks.push(self.examine(&row).await?.0);
            }
        }
        Ok(WebhooksReport { webhooks, ..WebhooksReport::default() })
    }

    async fn examine(&self, row: &WebhookRow) -> Result<(WebhookReport, DeliveryRow), RegistryError> {
        let state = self.state.reader.local();
        let progress = state.read(|view| webhook::progress(view, row))?;
        let (waiting, _) = search(&state, progress.cursor, 1, |event| Ok(is_sent(row, event))).await?;
        let sender = sender_of(&state.read(Topology::read)?, row).map(|node| node.name.clone());
        let id = |number| state.read(|view| events::cursor(view, number)).map(Option::unwrap_or_default);
        let (condition, error) = match (&row.paused, &progress.failure) {
            (Some(reason), _) => (WebhookState::Paused, Some(reason.clone())),
            _ if sender.is_none() => {
                (WebhookState::Failing, Some(format!("no full node is up in {}", row.via.join(", "))))
            }
            (_, Some(failure)) => {
                (WebhookState::Failing, Some(format!("event {}: {}", id(failure.number)?, failure.error)))
            }
            _ => match progress.unrepeated() {
                Some(kept) => (WebhookState::Failing, Some(describe_rejection(&row.name, kept, id(kept.cursor + 1)?))),
                None => (WebhookState::Ok, None),
            },
        };
        let on = row.filter.types.iter().map(|kind| kind.name()).chain(row.filter.has_fetched.then_some(FETCHED));
        let target = state.read(|view| WebhookTarget::read(&self.credentials, view, row));
        let report = WebhookReport {
            prefix: row.name.prefix.as_str().to_owned(),
            name: row.name.name.clone(),
            revision: Some(row.revision),
            origin: row.origin.clone(),
            on: on.map(str::to_owned).collect(),
            tags: row.filter.tags.as_ref().map(|tags| tags.as_str().to_owned()),
            format: row.format.name().to_owned(),
            ca: row.ca.clone(),
            registry: Some(row.registry.clone()),
            via: row.via.clone(),
            has_headers: target.is_ok_and(|target| !target.headers.is_empty()),
            by: row.by.clone(),
            state: OpenEnum::Known(condition),
            sender,
            cursor: id(progress.cursor)?.to_string(),
            lag_ms: waiting.first().map_or(0, |event| self.state.reader.now_ms().saturating_sub(event.at_ms)),
            rejected: progress.rejected,
            lost: progress.lost,
            error,
        };
        Ok((report, progress))
    }
}

fn describe_rejection(name: &WebhookName, RejectedEvents { status, .. }: RejectedEvents, first: EventId) -> String {
    format!(
        "the receiver answers {status} from event {first} on, and these events are kept; check the secret, then send \
         them again with `portolan webhook resume {name}`, or give them up with --skip"
    )
}

fn trouble(report: &WebhookReport, progress: &DeliveryRow, now_ms: u64) -> Option<String> {
    let failing_ms = progress.failure.as_ref().map_or(report.lag_ms, |failure| now_ms.saturating_sub(failure.since_ms));
    if report.lost > 0 {
        Some(format!("has lost {} events", report.lost))
    } else if report.needs_attention() && (failing_ms > TOLERATED_FAILURE_MS || progress.kept.is_some()) {
        report.error.as_ref().map(|error| format!("fails: {error}"))
    } else if report.lag_ms > TOLERATED_LAG_MS {
        Some(format!("is {} minutes behind", report.lag_ms / 60_000))
    } else {
        (progress.rejected_ms + DAY_MS > now_ms).then(|| "had an event rejected".to_owned())
    }
}
