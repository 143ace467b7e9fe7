//! Merges equal work, and remembers its results for a while.

use futures::FutureExt;
use futures::future::BoxFuture;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::tasks::RequestTasks;
use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const MAX_FLIGHTS: usize = 1_024;

type FlightResult<T> = Option<Result<T, UpstreamError>>;

/// Work in progress, by name. It continues if its callers leave.
pub(crate) struct Flights<T>(Arc<Mutex<HashMap<String, watch::Receiver<FlightResult<T>>>>>);

impl<T> Default for Flights<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + Sync + 'static> Flights<T> {
    /// Starts the work immediately, unless work of this name is running, and returns the result of that one.
    pub(crate) fn join(
        &self,
        tasks: &RequestTasks,
        name: String,
        work: BoxFuture<'static, Result<T, RegistryError>>,
    ) -> BoxFuture<'static, Result<T, UpstreamError>> {
        let mut running = self.0.lock();
        // Work that has panicked leaves a closed channel.
        let known = running.get(&name).filter(|result| result.has_changed().is_ok()).cloned();
        if known.is_none() && running.len() >= MAX_FLIGHTS {
            return std::future::ready(Err(RegistryError::Busy("fetches").into())).boxed();
        }
        let mut result = known.unwrap_or_else(|| {
            let ((sender, result), all) = (watch::channel(None), Arc::clone(&self.0));
            running.insert(name.clone(), result.clone());
            tasks.spawn(async move {
                let result = work.await;
                all.lock().remove(&name);
                sender.send_replace(Some(result.map_err(UpstreamError::from)));
            });
            result
        });
        Box::pin(async move {
            let ended = result.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
            ended.unwrap_or_else(|| Err(RegistryError::Stopping.into()))
        })
    }
}

/// Values with an end of their validity. The least recently used ones make room.
pub(crate) struct Remembered<T, K = String>(Mutex<LruCache<K, (T, Instant)>>);

impl<T: Clone, K: Hash + Eq> Remembered<T, K> {
    pub(crate) fn new(limit: usize) -> Self {
        Self(Mutex::new(LruCache::sparse(NonZeroUsize::new(limit).unwrap_or(NonZeroUsize::MIN))))
    }

    /// Returns a valid value, with its remaining time.
    pub(crate) fn get(&self, name: &K) -> Option<(T, Duration)> {
        self.0
            .lock()
            .get(name)
            .and_then(|(value, until)| Some((value.clone(), until.checked_duration_since(Instant::now())?)))
    }

    /// Returns for how long a value has been invalid.
    pub(crate) fn overdue(&self, name: &K) -> Option<Duration> {
        self.0.lock().peek(name).map(|(_, until)| until.elapsed())
    }

    pub(crate) fn put(&self, name: K, value: T, valid: Duration) {
        self.0.lock().put(name, (value, Instant::now() + valid));
    }
}
