//! Posts the events of a webhook, one at a time.
//!
//! Each batch begins at the committed cursor, and commits the cursor at its end. So first arrivals are in order even
//! while two nodes send, and a failover repeats at most one batch.

use crate::payload::{as_image_test, is_sent, public_id, render};
use crate::service::{EventService, search, sender_of};
use crate::target::{REDELIVERY, WebhookTarget};
use crate::telemetry;
use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use portolan_https::{HttpsClient, RefusedAddress, SendError};
use portolan_meta::command::Command;
use portolan_meta::events::{EventId, EventRow, EventType};
use portolan_meta::placement::Topology;
use portolan_meta::webhook::{
    self, AttemptRow, DeliveryQueue, DeliveryRecord, PayloadFormat, WebhookChange, WebhookRow,
};
use portolan_registry_base::error::RegistryError;
use portolan_sabotage::Sabotage;
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use url::Url;

const SECOND: Duration = Duration::from_secs(1);
const BATCH_EVENTS: usize = 100;
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for the body of a response, which is only read to keep the connection.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// Interval at which progress over filtered events alone is committed.
const FILTERED_INTERVAL: Duration = Duration::from_secs(60);
const MAX_ERROR_CHARS: usize = 300;

impl EventService {
    /// Starts the senders that belong on this node, and ends the others.
    pub(crate) fn assign_senders(self: Arc<Self>, stop: &CancellationToken) -> Result<Duration, RegistryError> {
        let (state, mut senders) = (self.state.reader.local(), self.senders.lock());
        senders.retain(|_, (_, task)| !task.is_finished());
        let rows = state.read(webhook::webhooks)?;
        if rows.is_empty() || self.leaving.is_cancelled() {
            return Ok(SECOND);
        }
        let topology = state.read(Topology::read)?;
        for row in rows {
            match (sender_of(&topology, &row).filter(|node| node.id == self.consensus.node()), senders.get(&row.id)) {
                (None, Some((end, _))) => end.cancel(),
                (Some(node), None) => {
                    let (id, end, stop) = (row.id, self.leaving.child_token(), stop.clone());
                    let sender = WebhookSender::new(Arc::clone(&self), node.name.clone(), row, end.clone());
                    senders.insert(
                        id,
                        (
                            end,
                            self.tasks.spawn(async move {
                                stop.run_until_cancelled(sender.run()).await;
                            }),
                        ),
                    );
                }
                _ => {}
            }
        }
        Ok(SECOND)
    }
}

struct WebhookSender {
    service: Arc<EventService>,
    node: String,
    row: WebhookRow,
    end: CancellationToken,
    connection: Option<(HttpsClient, WebhookTarget)>,
    /// Ahead of the committed cursor only by filtered events.
    scanned: u64,
    committed_at: Instant,
    retry_at: Instant,
    backoff: Duration,
}

impl WebhookSender {
    fn new(service: Arc<EventService>, node: String, row: WebhookRow, end: CancellationToken) -> Self {
        let now = Instant::now();
        Self {
            service,
            node,
            row,
            end,
            connection: None,
            scanned: 0,
            committed_at: now,
            retry_at: now,
            backoff: SECOND,
        }
    }

    async fn run(mut self) {
        while !self.end.is_cancelled() {
            let applied = self.service.applied();
            if let Err(error) = self.step().await {
                tracing::debug!(webhook = %self.row.name, %error, "a webhook waits for the cluster");
            }
            self.service.has_changed(applied, Instant::now() + SECOND).await;
        }
    }

    fn settings(&self) -> Result<Option<WebhookRow>, RegistryError> {
        let row = self.service.state.reader.local().read(|view| webhook::webhook(view, &self.row.name))?;
        Ok(row.filter(|row| row.id == self.row.id))
    }

    async fn step(&mut self) -> Result<(), RegistryError> {
        if self.next_batch().await?.is_none() {
            return Ok(());
        }
        // Without a leader, this node may have been replaced, and its cursor may be old.
        self.service.state.reader.linearizable().await?;
        let Some((mut record, events)) = self.next_batch().await? else { return Ok(()) };
        if portolan_sabotage::is(Sabotage::CursorBeforeDelivery) {
            self.commit(record.clone()).await?;
        }
        let began = Instant::now();
        for event in events {
            let before = event.id.number - 1;
            let is_over = !record.attempts.is_empty() && began.elapsed() >= SECOND || self.end.is_cancelled();
            if is_over || self.settings()?.as_ref() != Some(&self.row) || !self.attempt(event, &mut record).await {
                record.cursor = before;
                break;
            }
        }
        if matches!(record.queue, DeliveryQueue::Test(_)) && record.attempts.is_empty() {
            return Ok(());
        }
        self.commit(record).await
    }

    /// Returns the events that are due, and the record for the case that all of them arrive.
    async fn next_batch(&mut self) -> Result<Option<(DeliveryRecord, Vec<EventRow>)>, RegistryError> {
        let Some(row) = self.settings()? else {
            self.end.cancel();
            return Ok(None);
        };
        if row != self.row {
            (self.row, self.connection, self.retry_at, self.backoff) = (row, None, Instant::now(), SECOND);
        }
        let (row, state) = (&self.row, self.service.state.reader.local());
        let progress = state.read(|view| webhook::progress(view, row))?;
        let record = |queue, cursor| DeliveryRecord { revision: row.revision, queue, cursor, attempts: Vec::new() };
        if let Some(number) = progress.test {
            let (id, at_ms) = (EventId { history: 0, number }, self.service.state.reader.now_ms());
            let event = EventRow { id, at_ms, kind: EventType::WebhookTest, ..EventRow::default() };
            return Ok(Some((record(DeliveryQueue::Test(number), 0), vec![event])));
        }
        if row.paused.is_some() || Instant::now() < self.retry_at {
            return Ok(None);
        }
        let (from, last) = progress
            .redelivery
            .map_or((progress.cursor.max(self.scanned), u64::MAX), |range| (range.cursor, range.last));
        let (events, cursor) =
            search(&state, from, BATCH_EVENTS, |event| Ok(event.id.number <= last && is_sent(row, event))).await?;
        // The filter must not be older than the events.
        if self.settings()?.as_ref() != Some(row) {
            return Ok(None);
        }
        if let Some(range) = progress.redelivery {
            let cursor = if cursor == from { last.max(from) } else { cursor };
            return Ok(Some((record(DeliveryQueue::Redelivery(range.revision), cursor), events)));
        }
        self.scanned = events.first().map_or(cursor, |event| event.id.number - 1);
        let is_due = !events.is_empty() || cursor > progress.cursor && self.committed_at.elapsed() >= FILTERED_INTERVAL;
        Ok(is_due.then(|| (record(DeliveryQueue::Feed, cursor), events)))
    }

    /// Retries through an election, which would otherwise repeat the batch.
    async fn commit(&mut self, record: DeliveryRecord) -> Result<(), RegistryError> {
        let command = Command::Webhook { name: self.row.name.clone(), change: Box::new(WebhookChange::Record(record)) };
        while self.service.state.writer.propose(command.clone()).await.is_err() {
            self.end.run_until_cancelled(sleep(SECOND)).await.ok_or(RegistryError::Stopping)?;
        }
        self.committed_at = Instant::now();
        Ok(())
    }

    /// Returns whether the next event may follow.
    async fn attempt(&mut self, event: EventRow, record: &mut DeliveryRecord) -> bool {
        let (began, at_ms) = (Instant::now(), self.service.state.reader.now_ms());
        let mut attempt =
            AttemptRow { event: public_id(&event), at_ms, node: self.node.clone(), ..AttemptRow::default() };
        let mut pause = self.backoff.mul_f64(rand::random_range(0.75..=1.0));
        let (media_type, body) = render(&self.row, event, self.service.consensus.cluster_id());
        let mut response = self.post((media_type, &body), &attempt, record.queue).await;
        if matches!((record.queue, &response), (DeliveryQueue::Test(_), Ok((StatusCode::BAD_REQUEST, _))))
            && self.row.format == PayloadFormat::CloudEvents
        {
            response = self.post((media_type, &as_image_test(body)), &attempt, record.queue).await;
        }
        match response {
            Ok((status, wanted)) => {
                attempt.status = Some(status.as_u16());
                attempt.error = (!status.is_success()).then(|| format!("the receiver answers {status}"));
                pause = wanted.map_or(pause, |wanted| wanted.clamp(SECOND, MAX_RETRY_AFTER));
            }
            Err(error) => {
                attempt.error =
                    Some(error.chars().filter(|character| !character.is_control()).take(MAX_ERROR_CHARS).collect());
            }
        }
        attempt.duration_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let has_failed = attempt.error.is_some() && !attempt.is_rejected();
        let result = attempt.error.as_ref().map_or("delivered", |_| if has_failed { "failed" } else { "rejected" });
        telemetry::attempts(result).increment(1);
        record.attempts.push(attempt);
        if has_failed {
            (self.retry_at, self.backoff) = (Instant::now() + pause, MAX_BACKOFF.min(2 * self.backoff));
        } else {
            self.backoff = SECOND;
        }
        !has_failed
    }

    /// Returns the status and the `Retry-After` of the response, or the text for the log.
    async fn post(
        &mut self,
        (media_type, body): (&'static str, &Value),
        attempt: &AttemptRow,
        queue: DeliveryQueue,
    ) -> Result<(StatusCode, Option<Duration>), String> {
        let Self { service, row, connection, .. } = self;
        let (client, target) = match connection {
            Some(connection) => connection,
            None => connection.insert(connect(service, row)?),
        };
        let mut request = target
            .request((&attempt.event, service.state.reader.wall_ms() / 1_000), media_type, body.to_string())
            .map_err(|error| error.to_string())?;
        if matches!(queue, DeliveryQueue::Redelivery(_)) {
            request.headers_mut().insert(REDELIVERY, HeaderValue::from_static("true"));
        }
        let response = client.open(request, RESPONSE_TIMEOUT).await;
        let (head, mut body) = response.map_err(|error| describe_failure(service, target, &error))?.into_parts();
        let _ = timeout(BODY_TIMEOUT, async { while let Some(Ok(_)) = body.next().await {} }).await;
        Ok((
            head.status,
            head.headers
                .get(RETRY_AFTER)
                .and_then(|value| retry_after(value.to_str().ok()?, self.service.state.reader.wall_ms())),
        ))
    }
}

fn connect(service: &EventService, row: &WebhookRow) -> Result<(HttpsClient, WebhookTarget), String> {
    let state = service.state.reader.local();
    let target =
        state.read(|view| WebhookTarget::read(&service.credentials, view, row)).map_err(|error| error.to_string())?;
    // The permission of an admin must not reach a URL that somebody else has set meanwhile.
    if !state.read(|view| webhook::webhook(view, &row.name)).is_ok_and(|now| now.as_ref() == Some(row)) {
        return Err("the webhook has been changed meanwhile".to_owned());
    }
    let url = Url::parse(&target.url).map_err(|error| error.to_string())?;
    let client = HttpsClient::guarded(row.ca.as_deref(), service.allowed.reach(row, &url));
    Ok((client.map_err(|error| error.to_string())?, target))
}

fn describe_failure(service: &EventService, target: &WebhookTarget, error: &SendError) -> String {
    let cause = error.root_cause();
    match (error, cause.downcast_ref::<RefusedAddress>(), Url::parse(&target.url)) {
        (SendError::Timeout(_), ..) => error.to_string(),
        (_, Some(refusal), Ok(url)) => format!("{error}: {}", service.allowed.explain(refusal, &url)),
        _ => format!("{error}: {cause}"),
    }
}

fn retry_after(text: &str, now_ms: u64) -> Option<Duration> {
    let until_date =
        || httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH + Duration::from_millis(now_ms)).ok();
    text.parse().ok().map(Duration::from_secs).or_else(until_date)
}
