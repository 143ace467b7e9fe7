//! Long reads of the state. They run outside the async threads, and their number is limited.

use crate::error::RegistryError;
use crate::tasks::outcome;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

pub struct LongReads {
    slots: Arc<Semaphore>,
    tasks: TaskTracker,
}

impl LongReads {
    /// Creates `limit` slots. `tasks` awaits the reads.
    pub fn new(limit: usize, tasks: TaskTracker) -> Self {
        Self { slots: Arc::new(Semaphore::new(limit.clamp(1, Semaphore::MAX_PERMITS))), tasks }
    }

    /// Runs a read once a slot is free. The read keeps its slot until it ends, even if the client has left: otherwise
    /// clients could start any number of reads.
    pub async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, RegistryError> {
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(|_| RegistryError::Stopping)?;
        let task = self.tasks.spawn_blocking(move || {
            let _slot = slot;
            read()
        });
        outcome(task).await
    }
}

/// A result that requests share for a while. Only one read runs at a time.
pub struct CachedResult<T> {
    last: Arc<Mutex<Option<(Instant, T)>>>,
}

impl<T> Default for CachedResult<T> {
    fn default() -> Self {
        Self { last: Arc::default() }
    }
}

impl<T: Clone + Send + 'static> CachedResult<T> {
    /// Returns the last result if it is not older than `max_age`, else a new one. Errors are not shared.
    pub async fn get<E: Send + 'static>(
        &self,
        reads: &LongReads,
        max_age: Duration,
        read: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, RegistryError>
    where
        RegistryError: From<E>,
    {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if let Some((_, outcome)) = last.as_ref().filter(|(at, _)| at.elapsed() <= max_age) {
            return Ok(outcome.clone());
        }
        // The read holds the lock, not the request that waits for it: no second read may start when that request is
        // dropped.
        let outcome = reads.run(move || {
            let outcome = read()?;
            *last = Some((Instant::now(), outcome.clone()));
            Ok::<_, E>(outcome)
        });
        Ok(outcome.await??)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Arc, CachedResult, Duration, Instant, LongReads, RegistryError, TaskTracker};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    const TIMEOUT: Duration = Duration::from_secs(30);
    const LONG: Duration = Duration::from_secs(3_600);

    /// A read that returns the number of reads before it.
    fn counting(count: &Arc<AtomicUsize>) -> impl FnOnce() -> Result<usize, RegistryError> + Send + 'static {
        let count = Arc::clone(count);
        move || Ok(count.fetch_add(1, Ordering::SeqCst))
    }

    #[tokio::test]
    async fn a_result_is_shared_until_it_expires() {
        let (reads, shared) = (LongReads::new(1, TaskTracker::new()), CachedResult::default());
        let count = Arc::new(AtomicUsize::new(0));
        let get_result = |max_age| shared.get(&reads, max_age, counting(&count));
        let (first, second) = tokio::join!(get_result(LONG), get_result(LONG));
        assert_eq!((first.unwrap(), second.unwrap()), (0, 0), "concurrent requests share one read");
        assert_eq!(get_result(LONG).await.unwrap(), 0);
        let deadline = Instant::now() + TIMEOUT;
        while get_result(Duration::from_millis(1)).await.unwrap() == 0 {
            assert!(Instant::now() < deadline, "the shared result never expired");
        }
    }

    #[tokio::test]
    async fn an_error_is_not_shared() {
        let (reads, shared) = (LongReads::new(1, TaskTracker::new()), CachedResult::default());
        let failing = shared.get(&reads, LONG, || Err(RegistryError::NotConfirmed));
        assert!(matches!(failing.await, Err(RegistryError::NotConfirmed)));
        let count = Arc::new(AtomicUsize::new(5));
        assert_eq!(shared.get(&reads, LONG, counting(&count)).await.unwrap(), 5);
    }

    #[tokio::test]
    async fn an_abandoned_read_keeps_its_slot_and_its_result() {
        let tasks = TaskTracker::new();
        let (reads, shared) = (Arc::new(LongReads::new(1, tasks.clone())), Arc::new(CachedResult::default()));
        let (begun, has_begun) = tokio::sync::oneshot::channel();
        let (release, released) = mpsc::channel::<()>();
        let leaving = tokio::spawn({
            let (reads, shared) = (Arc::clone(&reads), Arc::clone(&shared));
            async move {
                let read = move || {
                    begun.send(()).unwrap();
                    released.recv().map_err(|_| RegistryError::Stopping)?;
                    Ok::<_, RegistryError>(7)
                };
                shared.get(&reads, LONG, read).await
            }
        });
        has_begun.await.unwrap();
        leaving.abort();
        assert!(leaving.await.unwrap_err().is_cancelled());
        assert_eq!(reads.slots.available_permits(), 0);
        assert!(shared.last.try_lock().is_err(), "a second read started");
        release.send(()).unwrap();
        let deadline = Instant::now() + TIMEOUT;
        let never = || Ok::<usize, RegistryError>(0);
        let got = tokio::time::timeout_at(deadline, shared.get(&reads, LONG, never)).await.unwrap();
        assert_eq!(got.unwrap(), 7, "the result of the read was lost");
        tasks.close();
        tokio::time::timeout_at(deadline, tasks.wait()).await.unwrap();
        assert_eq!(reads.slots.available_permits(), 1);
    }
}
