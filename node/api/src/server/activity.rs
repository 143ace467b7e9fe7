//! Tracks whether the client of a connection sends requests and reads the responses.
//!
//! The timers of hyper do not fit: an idle connection gets no more time than the head of a request, and no timer runs
//! before the protocol is known. Over HTTP/2, there is none for a connection without requests, nor for a response whose
//! client opens no window.

use crate::server::connection_traffic::ConnectionTraffic;
use bytes::Bytes;
use http::{Response, Version};
use http_body::{Body, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

/// Factor by which the idle and stall timeouts grow while data moves. Over a slow link, the end of a response takes
/// long, and so does each of many concurrent responses.
const SLOW_FACTOR: u32 = 10;
/// Time in which the client of an evicted connection has to close it.
const EVICTION: Duration = Duration::from_millis(250);
/// Data between two checks, in bytes, above which a connection makes progress. Pings are smaller.
const MOVED_BYTES: u64 = 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionTimeouts {
    pub(crate) idle: Duration,
    /// Time for the rest of a request's head once it has begun.
    pub(crate) head: Duration,
    /// Time for which the client may leave data of a response unread.
    pub(crate) stall: Duration,
}

impl ConnectionTimeouts {
    /// Timeouts during a graceful shutdown, in which the server only waits for the client to close the connection.
    fn with_end(self, evicted: bool) -> Self {
        let idle = self.idle.min(self.head);
        Self { idle: if evicted { idle.min(EVICTION) } else { idle }, ..self }
    }

    /// Shortest interval between two checks, long enough to see whether data moves.
    fn check_interval(self) -> Duration {
        self.idle.min(self.head).min(self.stall) / 4
    }
}

/// Reason for which a connection should end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutReason {
    Idle,
    /// The client has begun the head of a request and does not finish it.
    Head,
    /// The client does not read a response.
    Stalled,
}

/// The requests of one connection.
pub(crate) struct ConnectionActivity {
    opened_at: Instant,
    requests: Mutex<ActivityState>,
    traffic: Arc<ConnectionTraffic>,
    /// Notified by the first request.
    first: Notify,
    /// Notified when the connection should end after the requests in progress.
    dismissal: Notify,
}

struct ActivityState {
    evicted: bool,
    /// Whether a request has ever arrived.
    seen: bool,
    active: usize,
    idle_since: Instant,
    /// Bytes received by the end of the last request. On HTTP/1, later bytes belong to the head of the next one.
    received_before: u64,
    /// Time at which a check first saw such a head.
    head_since: Option<Instant>,
    /// Responses with data that the client has not accepted yet, each with the start of the wait.
    unread: HashMap<u64, Instant>,
    next_number: u64,
    moved_at: Option<Instant>,
    progress: Option<TrafficSample>,
}

#[derive(Clone, Copy)]
struct TrafficSample {
    moved: u64,
    at: Instant,
}

impl ActivityState {
    fn new() -> Self {
        Self {
            evicted: false,
            seen: false,
            active: 0,
            idle_since: Instant::now(),
            received_before: 0,
            head_since: None,
            unread: HashMap::new(),
            next_number: 0,
            moved_at: None,
            progress: None,
        }
    }

    fn be_idle(&mut self, traffic: &ConnectionTraffic) {
        self.idle_since = Instant::now();
        self.received_before = traffic.received();
        self.head_since = None;
    }

    /// The timeout that runs while no request is in progress, and its start.
    fn current_wait(&mut self, traffic: &ConnectionTraffic, now: Instant) -> Option<(TimeoutReason, Instant)> {
        if self.active > 0 {
            None
        } else if traffic.is_unsent() {
            // The idle time starts with the last byte of the response. `WriteDeadline` limits the wait until then.
            self.idle_since = now;
            None
        } else if traffic.is_http2() || traffic.received() == self.received_before {
            Some((TimeoutReason::Idle, self.idle_since))
        } else {
            Some((TimeoutReason::Head, *self.head_since.get_or_insert(now)))
        }
    }

    /// Records whether data moved since the last check, then applies the timeouts. Progress counts for
    /// `timeouts.stall`, because a slow client may read in rare, large steps.
    fn check(
        &mut self,
        timeouts: ConnectionTimeouts,
        traffic: &ConnectionTraffic,
        moved: bool,
        now: Instant,
    ) -> Result<TimeoutReason, Instant> {
        if moved {
            self.moved_at = Some(now);
        }
        let is_moving = self.moved_at.is_some_and(|at| now.duration_since(at) < timeouts.stall);
        self.evaluate(timeouts, traffic, is_moving, now)
    }

    /// Returns the reason to end the connection, or the time of the next check. Polling is cheaper than frequent
    /// wake-ups.
    fn evaluate(
        &mut self,
        timeouts: ConnectionTimeouts,
        traffic: &ConnectionTraffic,
        is_moving: bool,
        now: Instant,
    ) -> Result<TimeoutReason, Instant> {
        let factor = if is_moving { SLOW_FACTOR } else { 1 };
        let end = match self.current_wait(traffic, now) {
            Some((TimeoutReason::Head, since)) => Some((TimeoutReason::Head, since + timeouts.head)),
            Some((reason, since)) => Some((reason, since + timeouts.idle * factor)),
            None => self.unread.values().min().map(|since| (TimeoutReason::Stalled, *since + timeouts.stall * factor)),
        };
        match end {
            Some((reason, end)) if end <= now => Ok(reason),
            _ => Err(now + timeouts.check_interval()),
        }
    }
}

impl ConnectionActivity {
    pub(crate) fn new(traffic: Arc<ConnectionTraffic>) -> Arc<Self> {
        let requests = Mutex::new(ActivityState::new());
        Arc::new(Self { opened_at: Instant::now(), requests, traffic, first: Notify::new(), dismissal: Notify::new() })
    }

    /// Time since the client connected.
    pub(crate) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Registers a request, which is in progress until the returned value is dropped.
    pub(crate) fn begin(self: &Arc<Self>, version: Version) -> ActiveRequest {
        let mut requests = self.lock();
        if !requests.seen {
            self.first.notify_one();
        }
        requests.seen = true;
        requests.active += 1;
        requests.next_number += 1;
        // HTTP/1 has no windows. There, `WriteDeadline` detects a client that does not read.
        let number = (version == Version::HTTP_2).then_some(requests.next_number);
        ActiveRequest { activity: Arc::clone(self), number }
    }

    /// Restarts the timers for a graceful shutdown, and returns the timeouts that apply to it.
    pub(crate) fn end(&self, timeouts: ConnectionTimeouts) -> ConnectionTimeouts {
        let mut requests = self.lock();
        requests.be_idle(&self.traffic);
        requests.unread.values_mut().for_each(|since| *since = Instant::now());
        timeouts.with_end(requests.evicted)
    }

    pub(crate) async fn overdue(&self, timeouts: ConnectionTimeouts) -> TimeoutReason {
        let mut next_check = Instant::now() + timeouts.check_interval();
        loop {
            let before = self.traffic.moved();
            sleep_until(next_check).await;
            let moved = self.traffic.moved().saturating_sub(before) > MOVED_BYTES;
            match self.lock().check(timeouts, &self.traffic, moved, Instant::now()) {
                Ok(reason) => return reason,
                Err(next) => next_check = next,
            }
        }
    }

    /// Start of the wait for a request or for the rest of its head. `None` while a request is in progress or its
    /// response is being sent, and after an eviction.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let mut requests = self.lock();
        if requests.evicted {
            None
        } else {
            requests.current_wait(&self.traffic, Instant::now()).map(|(_, since)| since)
        }
    }

    /// Returns the time of the latest call that has found progress. The first call counts as one.
    pub(crate) fn sample_progress(&self) -> Instant {
        let now = TrafficSample { moved: self.traffic.moved(), at: Instant::now() };
        let mut requests = self.lock();
        let last = requests.progress.get_or_insert(now);
        if now.moved > last.moved + MOVED_BYTES {
            *last = now;
        }
        last.at
    }

    /// Asks the connection to end after the requests in progress.
    pub(crate) fn dismiss(&self) {
        self.dismissal.notify_one();
    }

    /// Asks an idle connection to make room for a new one.
    pub(crate) fn evict(&self) {
        self.lock().evicted = true;
        self.dismiss();
    }

    /// Returns once [`ConnectionActivity::dismiss`] or [`ConnectionActivity::evict`] was called.
    pub(crate) async fn dismissed(&self) {
        self.dismissal.notified().await;
    }

    /// Waits for the connection's first request, but no longer than `within`.
    pub(crate) async fn first_request(&self, within: Duration) {
        let seen = self.lock().seen;
        if !seen {
            // The connection may end now, whether or not a request arrived.
            let _ = timeout(within, self.first.notified()).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, ActivityState> {
        self.requests.lock()
    }
}

/// A request from its head to the end of its response.
pub(crate) struct ActiveRequest {
    activity: Arc<ConnectionActivity>,
    /// Key of the response in `unread`. `None` over HTTP/1.
    number: Option<u64>,
}

impl ActiveRequest {
    /// Keeps the request in progress until the body of its response is dropped.
    pub(crate) fn follow<B>(self, response: Response<B>) -> Response<TrackedBody<B>> {
        self.data_offered();
        response.map(|body| TrackedBody { body, active: self })
    }

    fn data_offered(&self) {
        if let Some(number) = self.number {
            self.activity.lock().unread.insert(number, Instant::now());
        }
    }

    fn data_accepted(&self) {
        if let Some(number) = self.number {
            self.activity.lock().unread.remove(&number);
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.data_accepted();
        let mut requests = self.activity.lock();
        requests.active -= 1;
        requests.be_idle(&self.activity.traffic);
    }
}

/// The body of a response. Over HTTP/2, hyper asks for the next frame only when the client's window has room, so the
/// client has accepted the previous one.
pub(crate) struct TrackedBody<B> {
    body: B,
    active: ActiveRequest,
}

impl<B: Body<Data = Bytes> + Unpin> Body for TrackedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        self.active.data_accepted();
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if matches!(polled, Poll::Ready(Some(Ok(_)))) {
            self.active.data_offered();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ConnectionActivity, ConnectionTimeouts, TimeoutReason};
    use crate::server::connection_traffic::ConnectionTraffic;
    use bytes::Bytes;
    use http::{Response, Version};
    use http_body_util::{BodyExt, Full};
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::Instant;

    const TIMEOUTS: ConnectionTimeouts = ConnectionTimeouts {
        idle: Duration::from_secs(100),
        head: Duration::from_secs(10),
        stall: Duration::from_secs(20),
    };

    /// Result of `ActivityState::evaluate` after `seconds`, for a connection whose data moves or does not.
    fn evaluate(activity: &ConnectionActivity, seconds: u64, is_moving: bool) -> Option<TimeoutReason> {
        let now = Instant::now() + Duration::from_secs(seconds);
        activity.lock().evaluate(TIMEOUTS, &activity.traffic, is_moving, now).ok()
    }

    #[tokio::test]
    async fn idle_connections_and_unread_responses_time_out() {
        let activity = ConnectionActivity::new(Arc::default());
        let after = |seconds: u64| evaluate(&activity, seconds, false);
        assert_eq!((after(99), after(101)), (None, Some(TimeoutReason::Idle)));
        // A request that the node still processes has no timeout.
        let active = activity.begin(Version::HTTP_2);
        assert_eq!((after(1000), activity.idle_since()), (None, None));
        // The stall timeout of a response starts with its head.
        let response = active.follow(Response::new(Full::new(Bytes::from_static(b"ab"))));
        assert_eq!((after(19), after(21)), (None, Some(TimeoutReason::Stalled)));
        let mut body = response.into_body();
        body.frame().await.unwrap().unwrap();
        assert_eq!((after(19), after(21)), (None, Some(TimeoutReason::Stalled)));
        // Progress extends the timeout, but not without limit.
        assert_eq!(
            (evaluate(&activity, 199, true), evaluate(&activity, 201, true)),
            (None, Some(TimeoutReason::Stalled))
        );
        assert!(body.frame().await.is_none());
        assert_eq!(after(1000), None);
        drop(body);
        assert_eq!((after(99), after(101)), (None, Some(TimeoutReason::Idle)));
        // Over HTTP/1, `WriteDeadline` watches the response.
        let response = activity.begin(Version::HTTP_11).follow(Response::new(Full::new(Bytes::new())));
        assert_eq!(after(1000), None);
        drop(response);
        assert_eq!(after(101), Some(TimeoutReason::Idle));
    }

    #[tokio::test]
    async fn a_connection_whose_last_response_is_being_sent_is_not_idle() {
        let traffic: Arc<ConnectionTraffic> = Arc::default();
        let activity = ConnectionActivity::new(Arc::clone(&traffic));
        drop(activity.begin(Version::HTTP_11));
        assert!(activity.idle_since().is_some());
        traffic.hold_unsent(true);
        assert_eq!((activity.idle_since(), evaluate(&activity, 1000, false)), (None, None));
        traffic.hold_unsent(false);
        // The idle time starts when the response has been sent, not when it was created.
        assert_eq!(
            (evaluate(&activity, 1099, false), evaluate(&activity, 1101, false)),
            (None, Some(TimeoutReason::Idle))
        );
    }

    #[tokio::test]
    async fn an_incomplete_request_head_times_out_before_an_idle_connection() {
        let http1 = Arc::new(ConnectionTraffic::default());
        let activity = ConnectionActivity::new(Arc::clone(&http1));
        for head in [&b"G"[..], b"GET / HTTP/1.1\r\n"] {
            assert_eq!(evaluate(&activity, 50, false), None, "idle");
            http1.receive(head);
            // The time for a head starts with the check that first sees it.
            assert_eq!(evaluate(&activity, 0, false), None);
            // Progress does not extend the time for a head, because the size of a head is limited.
            assert_eq!(
                (evaluate(&activity, 9, true), evaluate(&activity, 11, true)),
                (None, Some(TimeoutReason::Head))
            );
            // The next byte begins the next request.
            drop(activity.begin(Version::HTTP_11));
        }
        let http2 = Arc::new(ConnectionTraffic::default());
        let activity = ConnectionActivity::new(Arc::clone(&http2));
        http2.receive(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n and settings");
        http2.receive(b"a ping");
        assert_eq!(
            (evaluate(&activity, 99, false), evaluate(&activity, 101, false)),
            (None, Some(TimeoutReason::Idle))
        );
    }
}
