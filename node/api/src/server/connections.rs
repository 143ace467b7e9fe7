//! The open connections of one listener: their limit, and the eviction of idle ones.

use crate::server::activity::ConnectionActivity;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// Time for which a new connection waits for evicted ones to close before more are evicted.
const CLOSE_WITHIN: Duration = Duration::from_millis(500);
/// Each search evicts 1/`SHARE` of the connections that the limit allows, which keeps its cost per new connection low.
const SHARE: usize = 64;
/// Interval at which a full listener is logged.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Connections {
    slots: Arc<Semaphore>,
    limit: usize,
    open: Mutex<ConnectionTable>,
}

#[derive(Default)]
struct ConnectionTable {
    connections: HashMap<u64, Arc<ConnectionActivity>>,
    next_number: u64,
    reported_at: Option<Instant>,
}

/// The entry of an open connection, and its slot. Dropping it releases both.
pub(crate) struct OpenConnection {
    connections: Arc<Connections>,
    number: u64,
    _slot: OwnedSemaphorePermit,
}

impl Connections {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        let limit = limit.clamp(1, Semaphore::MAX_PERMITS);
        Arc::new(Self { slots: Arc::new(Semaphore::new(limit)), limit, open: Mutex::default() })
    }

    /// Waits for a slot. While none is free, the longest idle connections are evicted, so that idle clients cannot lock
    /// others out. Connections with requests in progress are not evicted.
    pub(crate) async fn slot(&self) -> OwnedSemaphorePermit {
        loop {
            if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
                return slot;
            }
            self.close_idle();
            if let Ok(Ok(slot)) = timeout(CLOSE_WITHIN, Arc::clone(&self.slots).acquire_owned()).await {
                return slot;
            }
        }
    }

    pub(crate) fn add(
        self: &Arc<Self>,
        activity: Arc<ConnectionActivity>,
        slot: OwnedSemaphorePermit,
    ) -> OpenConnection {
        let mut open = self.lock();
        open.next_number += 1;
        let number = open.next_number;
        open.connections.insert(number, activity);
        OpenConnection { connections: Arc::clone(self), number, _slot: slot }
    }

    /// Returns the time at which a call has last found progress on one of the connections that are still open.
    pub(crate) fn sample_progress(&self) -> Option<Instant> {
        self.lock().connections.values().map(|activity| activity.sample_progress()).max()
    }

    fn close_idle(&self) {
        let mut open = self.lock();
        let mut idle: Vec<(Instant, u64)> =
            open.connections.iter().filter_map(|(number, activity)| Some((activity.idle_since()?, *number))).collect();
        idle.sort_unstable();
        idle.truncate(self.limit.div_ceil(SHARE));
        for (_, number) in &idle {
            if let Some(activity) = open.connections.get(number) {
                activity.evict();
            }
        }
        if open.reported_at.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            open.reported_at = Some(Instant::now());
            tracing::warn!(
                limit = self.limit,
                closed = idle.len(),
                "limit of concurrent connections reached; closing the longest idle ones"
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionTable> {
        self.open.lock()
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.connections.lock().connections.remove(&self.number);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::Connections;
    use crate::server::activity::ConnectionActivity;
    use http::Version;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::timeout;

    const SHORTLY: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_full_listener_evicts_the_longest_idle_connection() {
        let connections = Connections::new(3);
        let mut open = Vec::new();
        for _ in 0..3 {
            let activity = ConnectionActivity::new(Arc::default());
            let slot = connections.slot().await;
            open.push((Arc::clone(&activity), connections.add(activity, slot)));
        }
        let busy = open[0].0.begin(Version::HTTP_11);
        // The second connection has now been idle for less time than the third.
        drop(open[1].0.begin(Version::HTTP_11));
        let waiting = tokio::spawn({
            let connections = Arc::clone(&connections);
            async move { connections.slot().await }
        });
        timeout(Duration::from_secs(10), open[2].0.dismissed()).await.unwrap();
        for spared in [&open[0].0, &open[1].0] {
            assert!(timeout(SHORTLY, spared.dismissed()).await.is_err());
        }
        drop(open.pop());
        drop(waiting.await.unwrap());
        drop(busy);
    }
}
