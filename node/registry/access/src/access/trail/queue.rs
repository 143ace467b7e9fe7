//! Events between the requests and the writer of the log.

use crate::access::event::{AuditEvent, DecisionKind};
use crate::access::late::LateFinding;
use metrics::{counter, describe_counter};
use parking_lot::Mutex;
use portolan_auth::Access;
use portolan_meta::automatic::AutomaticChange;
use std::io;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

/// Number of events that may wait for the writer. Further ones are counted and lost.
const CAPACITY: usize = 10_240;
/// Number of waiting events from which on refusals are lost, so that nobody can hide a change behind many of them.
const REFUSALS_UNTIL: usize = 9_216;
/// Number of waiting events from which on permitted reads are lost. They also wait while the writer syncs, and two
/// cores serve 4,000 reads in a tenth of a second.
const READS_UNTIL: usize = 8_192;
/// Number of waiting events at which the writer starts early.
const WRITE_AT: usize = 1_024;
/// Interval at which the writer takes the events.
const WRITE_EVERY: Duration = Duration::from_millis(200);

const LOST: &str = "portolan_audit_lost_events_total";

/// Describes the metric of this file, and starts it at zero.
pub(super) fn describe() {
    describe_counter!(
        LOST,
        "Number of requests that the audit log lacks, because it could not be written fast enough."
    );
    counter!(LOST).increment(0);
}

/// A request, with the circumstances of its decision.
pub(super) struct QueuedEvent {
    pub(super) event: AuditEvent,
    pub(super) at: Instant,
    /// The newest log entry that this node had applied.
    pub(super) index: u64,
}

/// Everything that the writer has to write next.
#[derive(Default)]
pub(super) struct QueuedBatch {
    pub(super) events: Vec<QueuedEvent>,
    /// Number of lost events.
    pub(super) lost: u64,
    pub(super) findings: Vec<LateFinding>,
    /// Changes that no client has requested.
    pub(super) changes: Vec<AutomaticChange>,
    /// Gets the number of the last line, once all of these are on the disk.
    pub(super) done: Option<oneshot::Sender<u64>>,
}

impl QueuedBatch {
    pub(super) const fn is_empty(&self) -> bool {
        self.events.is_empty() && self.changes.is_empty() && self.lost == 0 && self.done.is_none()
    }
}

#[derive(Default)]
pub(super) struct EventQueue {
    waiting: Mutex<QueuedBatch>,
    /// There is something to write.
    begun: Notify,
    /// The writer should not wait for more.
    urgent: Notify,
}

impl EventQueue {
    /// Adds an event. `index` is the newest log entry that this node has applied.
    pub(super) fn push(&self, event: AuditEvent, index: u64) {
        let length = {
            let mut waiting = self.waiting.lock();
            if waiting.events.len() >= capacity_for(&event) {
                waiting.lost += 1;
                counter!(LOST).increment(1);
                return;
            }
            waiting.events.push(QueuedEvent { event, at: Instant::now(), index });
            waiting.events.len()
        };
        // Waking the writer for each event would cost more than the event.
        match length {
            1 => self.begun.notify_one(),
            WRITE_AT => self.urgent.notify_one(),
            _ => {}
        }
    }

    /// Adds changes. No client waits for them, so they wait until the log has room, and are not lost.
    pub(super) async fn push_changes(&self, changes: &[AutomaticChange]) {
        while self.waiting_changes() >= CAPACITY {
            sleep(WRITE_EVERY).await;
        }
        self.waiting.lock().changes.extend_from_slice(changes);
        self.begun.notify_one();
    }

    fn waiting_changes(&self) -> usize {
        self.waiting.lock().changes.len()
    }

    /// Records that at least so many changes are missing.
    pub(super) fn lose(&self, changes: u64) {
        self.waiting.lock().lost += changes;
        counter!(LOST).increment(changes);
        self.begun.notify_one();
    }

    /// Adds findings, of which only one caller submits some at a time. Returns the number of the last line, once they
    /// and all earlier events are on the disk.
    pub(super) async fn submit(&self, findings: Vec<LateFinding>) -> io::Result<u64> {
        let (done, written) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.findings = findings;
            waiting.done = Some(done);
        }
        self.begun.notify_one();
        self.urgent.notify_one();
        written.await.map_err(|_| io::Error::other("the audit log was not written"))
    }

    /// Waits until the writer should take the next batch. After an idle writer has nothing left to do, it waits for the
    /// next event.
    pub(super) async fn wait(&self, is_idle: bool) {
        if is_idle {
            self.begun.notified().await;
        }
        // Both outcomes mean the same.
        let _ = timeout(WRITE_EVERY, self.urgent.notified()).await;
    }

    pub(super) fn take(&self) -> QueuedBatch {
        let mut waiting = self.waiting.lock();
        // Otherwise requests would copy the next events several times, while others wait for the lock.
        let events = Vec::with_capacity(waiting.events.len().next_power_of_two());
        std::mem::replace(&mut *waiting, QueuedBatch { events, ..QueuedBatch::default() })
    }
}

/// Number of waiting events from which on this one is lost.
fn capacity_for(event: &AuditEvent) -> usize {
    match (event.decision.kind(), event.access) {
        (DecisionKind::Denied, _) => REFUSALS_UNTIL,
        // With wrong credentials, even the pull of a public image is a failed sign-in.
        (_, Access::Read) if event.identity.defect.is_some() => REFUSALS_UNTIL,
        (_, Access::Read) => READS_UNTIL,
        (_, Access::Write | Access::Delete | Access::Administer) => CAPACITY,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AutomaticChange, CAPACITY, EventQueue, READS_UNTIL, REFUSALS_UNTIL, WRITE_AT};
    use crate::access::event::{AuditDecision, AuditEvent};
    use portolan_auth::{Access, AccessDenied, Defect, Identity, Permission};
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::timeout;

    fn event(access: Access, decision: AuditDecision) -> AuditEvent {
        AuditEvent {
            request: String::new(),
            address: None,
            forwarded: None,
            agent: None,
            identity: Identity::anonymous().into(),
            action: "base",
            method: None,
            values: serde_json::Map::new(),
            access,
            repo: None,
            reference: None,
            role: None,
            decision,
            status: 200,
        }
    }

    fn allowed(access: Access) -> AuditEvent {
        event(access, AuditDecision::Allowed(Permission::without_grant()))
    }

    #[test]
    fn under_overload_pulls_are_lost_first_and_changes_last() {
        let queue = EventQueue::default();
        let denied = || event(Access::Administer, AuditDecision::Denied(AccessDenied::Undecided));
        let wrong = Arc::new(Identity { defect: Some(Defect::Wrong), ..Identity::anonymous() });
        let steps: [(&dyn Fn() -> AuditEvent, usize); 4] = [
            (&|| allowed(Access::Read), READS_UNTIL),
            (&|| AuditEvent { identity: Arc::clone(&wrong), ..allowed(Access::Read) }, REFUSALS_UNTIL),
            (&denied, REFUSALS_UNTIL),
            (&|| allowed(Access::Write), CAPACITY),
        ];
        for (event, expected) in steps {
            for index in 0..CAPACITY as u64 {
                queue.push(event(), index);
            }
            assert_eq!(queue.waiting.lock().events.len(), expected);
        }
        let batch = queue.take();
        assert_eq!((batch.events.len(), batch.lost), (CAPACITY, 3 * CAPACITY as u64));
        assert!(queue.take().is_empty());
    }

    #[tokio::test]
    async fn the_writer_waits_for_an_event_but_not_for_more_than_a_full_batch() {
        let queue = EventQueue::default();
        assert!(timeout(Duration::from_millis(1), queue.wait(true)).await.is_err(), "there is no event");
        for index in 0..WRITE_AT as u64 {
            queue.push(allowed(Access::Read), index);
        }
        // Both have been notified, so that this returns at the first poll.
        assert!(timeout(Duration::ZERO, queue.wait(true)).await.is_ok(), "the batch is full");
    }

    #[tokio::test]
    async fn changes_of_nodes_wait_for_room() {
        let (queue, change) = (EventQueue::default(), AutomaticChange::of_account("role.end", "ci".to_owned(), ""));
        queue.push_changes(&vec![change.clone(); CAPACITY]).await;
        let second = queue.push_changes(std::slice::from_ref(&change));
        tokio::pin!(second);
        assert!(timeout(Duration::from_millis(1), &mut second).await.is_err(), "the queue is full");
        assert_eq!(queue.take().changes.len(), CAPACITY);
        second.await;
        assert_eq!(queue.take().changes, std::slice::from_ref(&change));
    }

    #[tokio::test]
    async fn a_submission_fails_if_its_batch_is_dropped() {
        let queue = EventQueue::default();
        let (submitted, ()) = tokio::join!(queue.submit(Vec::new()), async {
            queue.wait(true).await;
            drop(queue.take());
        });
        assert!(submitted.is_err());
    }
}
