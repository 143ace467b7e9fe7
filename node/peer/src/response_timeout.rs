//! Timeouts of responses that share a link with other blobs.
//!
//! On a slow link, a response waits behind the data of other reads. A caller that gave up would only queue again, and
//! waste the bytes that are on their way. So the time in which a peer sends other blobs does not count.

use crate::error::PeerError;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// Interval at which a waiting caller checks the link.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A link that delivers fewer bytes between two checks carries only pings and headers.
const BUSY_BYTES: u64 = 4 << 10;
/// Bytes that can be ahead of a response: the largest default send buffers of Linux on four connections. A response that
/// more bytes have overtaken is late for another reason, such as a hanging disk.
const MAX_QUEUED_BYTES: u64 = 16 << 20;
/// Time after which a response no longer counts as queued.
const MAX_QUEUE_TIME: Duration = Duration::from_secs(120);

/// The bytes that the connections for blobs have received from one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedBytes(Arc<AtomicU64>);

impl ReceivedBytes {
    pub(crate) fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A time limit for a response. One that is made from a [`Duration`] is never extended.
#[derive(Clone, Debug)]
pub struct ResponseTimeout {
    limit: Duration,
    link: Option<ReceivedBytes>,
}

impl From<Duration> for ResponseTimeout {
    fn from(limit: Duration) -> Self {
        Self { limit, link: None }
    }
}

impl ResponseTimeout {
    pub(crate) const fn new(limit: Duration, link: Option<ReceivedBytes>) -> Self {
        Self { limit, link }
    }

    /// Waits for a response.
    ///
    /// # Errors
    /// [`PeerError::Deadline`] after the time limit.
    pub async fn wait_for<T>(&self, response: impl Future<Output = T>) -> Result<T, PeerError> {
        let Some(link) = &self.link else {
            return timeout(self.limit, response).await.map_err(|_| PeerError::Deadline);
        };

        let mut response = pin!(response);
        let mut wait = PendingResponse::new(self.limit);
        loop {
            let bytes_before = link.total();
            if let Ok(result) = timeout(wait.next_interval(), response.as_mut()).await {
                return Ok(result);
            }

            wait.end_interval(link.total() - bytes_before);
            if wait.is_late() {
                return Err(PeerError::Deadline);
            }
        }
    }
}

/// What has happened since a caller began to wait.
#[derive(Default)]
struct PendingResponse {
    limit: Duration,
    waited: Duration,
    /// The part of that time in which the link carried no blobs.
    idle: Duration,
    other_bytes: u64,
}

impl PendingResponse {
    fn new(limit: Duration) -> Self {
        Self { limit, ..Self::default() }
    }

    fn next_interval(&self) -> Duration {
        self.limit.saturating_sub(self.idle).min(CHECK_INTERVAL)
    }

    fn end_interval(&mut self, received_bytes: u64) {
        let interval = self.next_interval();
        self.waited += interval;
        self.other_bytes += received_bytes;
        if received_bytes < BUSY_BYTES {
            self.idle += interval;
        }
    }

    fn is_late(&self) -> bool {
        let may_be_queued = self.other_bytes <= MAX_QUEUED_BYTES && self.waited < MAX_QUEUE_TIME;
        let counted = if may_be_queued { self.idle } else { self.waited };
        counted >= self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, PendingResponse};

    /// Returns the seconds until a timeout of 5 s ends, while other reads receive bytes for some seconds.
    fn seconds_until_timeout(bytes_per_second: u64, busy_seconds: u64) -> u64 {
        let mut wait = PendingResponse::new(Duration::from_secs(5));
        while !wait.is_late() {
            wait.end_interval(if wait.waited.as_secs() < busy_seconds { bytes_per_second } else { 0 });
        }
        wait.waited.as_secs()
    }

    #[test]
    fn the_time_in_which_a_slow_link_carries_other_blobs_does_not_count() {
        assert_eq!(seconds_until_timeout(250_000, 20), 25);
    }

    #[test]
    fn an_idle_link_and_a_fast_one_extend_no_timeout() {
        assert_eq!(seconds_until_timeout(0, 0), 5);
        assert_eq!(seconds_until_timeout(100, 1_000), 5);
        assert_eq!(seconds_until_timeout(100 << 20, 1_000), 5);
    }

    #[test]
    fn a_link_that_stays_full_extends_a_timeout_by_a_limited_time() {
        assert_eq!(seconds_until_timeout(1 << 20, 1_000), 17);
        assert_eq!(seconds_until_timeout(10_000, 1_000), 120);
    }
}
