//! Passes over the whole state for reports. A request begins one, but gets the previous result if it takes long.

use super::long_reads::LongReads;
use crate::error::RegistryError;
use parking_lot::Mutex;
use portolan_meta::view::ViewError;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a request waits for a pass.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// A pass over fewer rows is cheap enough for each request.
const SHARED_ROWS: u64 = 1_000;
/// A longer pass is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 10;

/// What a pass has found.
#[derive(Clone)]
pub struct PassResult<T> {
    pub value: T,
    /// Cluster time of its beginning, in milliseconds since the Unix epoch.
    pub began_at_ms: u64,
    /// Number of rows that it has read, at least.
    pub rows: u64,
}

struct FinishedPass<T> {
    result: Result<PassResult<T>, ViewError>,
    reused_until: Instant,
}

/// The passes for one report. Only one runs at a time.
pub struct SharedPass<T> {
    /// The pass holds this lock, not the request that has begun it.
    running: Arc<tokio::sync::Mutex<()>>,
    last: Arc<Mutex<Option<FinishedPass<T>>>>,
}

impl<T> Default for SharedPass<T> {
    fn default() -> Self {
        Self { running: Arc::default(), last: Arc::default() }
    }
}

impl<T: Clone + Send + 'static> SharedPass<T> {
    /// Returns the latest result that still `applies`; `None` while the first such pass runs.
    ///
    /// # Errors
    /// That of the last pass, once.
    pub async fn get(
        &self,
        reads: &LongReads,
        applies: impl Fn(&T) -> bool + Sync,
        pass: impl FnOnce() -> Result<PassResult<T>, ViewError> + Send + 'static,
    ) -> Result<Option<PassResult<T>>, RegistryError> {
        let is_current = |last: &FinishedPass<T>| match &last.result {
            Ok(result) => result.rows >= SHARED_ROWS && Instant::now() < last.reused_until && applies(&result.value),
            Err(_) => true,
        };
        let renewal = async {
            let (running, last) = (Arc::clone(&self.running).lock_owned().await, Arc::clone(&self.last));
            if last.lock().as_ref().is_some_and(is_current) {
                return Ok(());
            }
            let run = move || {
                let (began, result) = (Instant::now(), pass());
                *last.lock() =
                    Some(FinishedPass { result, reused_until: Instant::now() + began.elapsed() * REUSE_FACTOR });
                drop(running);
            };
            reads.run(run).await
        };
        tokio::time::timeout(MAX_WAIT, renewal).await.unwrap_or(Ok(()))?;
        let mut last = self.last.lock();
        if let Some(FinishedPass { result: Err(error), .. }) = last.take_if(|last| last.result.is_err()) {
            return Err(error.into());
        }
        Ok(last.as_ref().and_then(|last| last.result.as_ref().ok()).filter(|result| applies(&result.value)).cloned())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LongReads, PassResult, SHARED_ROWS, SharedPass, ViewError};
    use std::sync::mpsc::{Sender, channel};
    use tokio_util::task::TaskTracker;

    type Found = Result<PassResult<u8>, ViewError>;

    /// Requests a value of at least `least`. A pass that this begins ends with what the test sends.
    async fn request(shared: &SharedPass<u8>, least: u8) -> (Option<u8>, Sender<Found>) {
        let (reads, (end, ended)) = (LongReads::new(1, TaskTracker::new()), channel());
        let found = shared.get(&reads, |value| *value >= least, move || ended.recv().unwrap()).await.unwrap();
        (found.map(|result| result.value), end)
    }

    async fn finish(shared: &SharedPass<u8>, pass: &Sender<Found>, value: u8, rows: u64) {
        pass.send(Ok(PassResult { value, began_at_ms: 0, rows })).unwrap();
        drop(shared.running.lock().await);
    }

    fn failure() -> Found {
        Err(ViewError::Read { family: "blobs", source: "broken".into() })
    }

    #[tokio::test]
    async fn no_request_waits_for_the_end_of_a_pass() {
        let shared = SharedPass::default();
        let (found, first) = request(&shared, 0).await;
        assert_eq!(found, None);
        finish(&shared, &first, 1, 0).await;

        let ((found, second), (_, concurrent)) = tokio::join!(request(&shared, 0), request(&shared, 0));
        assert_eq!(found, Some(1), "the previous result is missing");
        assert!(concurrent.send(failure()).is_err(), "two passes run at a time");
        finish(&shared, &second, 2, SHARED_ROWS).await;
        let (found, early) = request(&shared, 0).await;
        assert!(found == Some(2) && early.send(failure()).is_err(), "a long pass was not reused");

        let (found, third) = request(&shared, 3).await;
        assert_eq!(found, None, "a result from before a change applies");
        third.send(failure()).unwrap();
        drop(shared.running.lock().await);
        let reads = LongReads::new(1, TaskTracker::new());
        assert!(shared.get(&reads, |_| true, || unreachable!()).await.is_err(), "a late error is lost");
    }
}
