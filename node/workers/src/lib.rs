//! Supervision of background work. A worker that panics or keeps failing shows in the metrics and in
//! [`WorkerSet::failures`], which the status of the cluster reports.

use futures::FutureExt;
use metrics::{counter, describe_counter, describe_gauge, gauge};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const FAILURES: &str = "portolan_worker_failures_total";
const FAILING: &str = "portolan_worker_failing";

/// The times of a controller whose steps fail.
#[derive(Clone, Copy)]
struct RetryTimes {
    first_backoff: Duration,
    max_backoff: Duration,
    /// Time without a successful step after which it counts as failing.
    tolerated: Duration,
    /// Time for which a panic of watched work counts. Work that panics again within it stays failing.
    panic_shown: Duration,
}

const RETRIES: RetryTimes = RetryTimes {
    first_backoff: Duration::from_secs(1),
    max_backoff: Duration::from_secs(5 * 60),
    tolerated: Duration::from_secs(10 * 60),
    panic_shown: Duration::from_secs(60),
};

/// Pings carry the reasons.
const REASON_CHARS: usize = 300;

/// The workers of one layer. Clones share them.
#[derive(Clone)]
pub struct WorkerSet {
    tasks: TaskTracker,
    stop: CancellationToken,
    retries: RetryTimes,
    failures: watch::Sender<BTreeMap<&'static str, String>>,
    /// The number of panics of each kind of watched work.
    panics: watch::Sender<BTreeMap<&'static str, u64>>,
}

impl WorkerSet {
    /// Creates a set whose controllers end with `stop`.
    #[must_use]
    pub fn new(stop: &CancellationToken) -> Self {
        describe_counter!(FAILURES, "Number of failed steps and panics of a background worker.");
        describe_gauge!(FAILING, "1 if a background worker has panicked, or has failed for ten minutes; else 0.");
        Self {
            tasks: TaskTracker::new(),
            stop: stop.clone(),
            retries: RETRIES,
            failures: watch::Sender::default(),
            panics: watch::Sender::default(),
        }
    }

    /// Runs a loop that handles its own errors and its own stop. After a panic it stays failed, because its memory may
    /// be inconsistent.
    pub fn spawn(&self, name: &'static str, worker: impl Future<Output = ()> + Send + 'static) {
        counter!(FAILURES, "worker" => name).increment(0);
        gauge!(FAILING, "worker" => name).increment(0);
        let (set, worker) = (self.clone(), worker.boxed());
        self.tasks.spawn(async move {
            if let Err(panic) = AssertUnwindSafe(worker).catch_unwind().await {
                set.record_failure(name, &panic_text(&*panic), true);
            }
        });
    }

    /// Runs steps, the first one after `pause`. Each returns the pause until the next one, which the returned handle
    /// can end early. A step reads its work from the state, so it may be cancelled at any point.
    ///
    /// After an error or a panic the next step follows with a backoff. The node continues, because one bad row would
    /// otherwise stop every node.
    pub fn controller<F, E>(
        &self,
        name: &'static str,
        mut pause: Duration,
        mut step: impl FnMut() -> F + Send + 'static,
    ) -> Arc<Notify>
    where
        F: Future<Output = Result<Duration, E>> + Send,
        E: Display,
    {
        let RetryTimes { first_backoff, max_backoff, tolerated, .. } = self.retries;
        let wake = Arc::new(Notify::new());
        let (set, woken) = (self.clone(), Arc::clone(&wake));
        let steps = async move {
            loop {
                // Both outcomes mean the same.
                let _ = timeout(pause, woken.notified()).await;
                let (began, mut backoff) = (Instant::now(), first_backoff);
                pause = loop {
                    match AssertUnwindSafe(async { step().await }).catch_unwind().await {
                        Ok(Ok(pause)) => break pause,
                        Ok(Err(error)) => set.record_failure(name, &error.to_string(), began.elapsed() >= tolerated),
                        Err(panic) => set.record_failure(name, &panic_text(&*panic), true),
                    }
                    sleep(backoff).await;
                    backoff = max_backoff.min(2 * backoff);
                };
                set.record_recovery(name);
            }
        };
        self.spawn(name, self.stop.clone().run_until_cancelled_owned(steps).map(|_: Option<()>| ()));
        wake
    }

    /// A [`Self::controller`] that begins immediately, and passes `owner` to each step.
    pub fn controller_of<T, F, E>(
        &self,
        name: &'static str,
        owner: &Arc<T>,
        step: impl Fn(Arc<T>) -> F + Send + 'static,
    ) -> Arc<Notify>
    where
        T: Send + Sync + 'static,
        F: Future<Output = Result<Duration, E>> + Send,
        E: Display,
    {
        let owner = Arc::clone(owner);
        self.controller(name, Duration::ZERO, move || step(Arc::clone(&owner)))
    }

    /// Runs work that its owner starts again and again, perhaps several at a time. Counts its error or its panic, and
    /// returns the text. The owner decides what an error means. After a panic, the name is failing for a minute.
    pub async fn watch<E: Display>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<(), E>>,
    ) -> Result<(), String> {
        counter!(FAILURES, "worker" => name).increment(0);
        gauge!(FAILING, "worker" => name).increment(0);

        let (reason, is_panic) = match AssertUnwindSafe(work).catch_unwind().await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => (error.to_string(), false),
            Err(panic) => (panic_text(&*panic), true),
        };
        self.record_failure(name, &reason, is_panic);
        if is_panic {
            self.recover_later(name);
        }
        Err(reason)
    }

    fn recover_later(&self, name: &'static str) {
        self.panics.send_modify(|panics| *panics.entry(name).or_default() += 1);
        let count = move |set: &Self| set.panics.borrow().get(name).copied();

        let set = self.clone();
        let before = count(self);
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            sleep(set.retries.panic_shown).await;
            if count(&set) == before {
                set.record_recovery(name);
            }
        }));
    }

    fn record_recovery(&self, name: &'static str) {
        if self.failures.send_if_modified(|failures| failures.remove(name).is_some()) {
            gauge!(FAILING, "worker" => name).set(0);
            tracing::info!(worker = name, "a background worker has recovered");
        }
    }

    fn record_failure(&self, name: &'static str, reason: &str, is_failing: bool) {
        counter!(FAILURES, "worker" => name).increment(1);
        if is_failing {
            gauge!(FAILING, "worker" => name).set(1);
            self.failures
                .send_modify(|failures| drop(failures.insert(name, reason.chars().take(REASON_CHARS).collect())));
            tracing::error!(worker = name, error = reason, "a background worker is failing");
        } else {
            tracing::warn!(worker = name, error = reason, "a background worker failed; it will retry");
        }
    }

    /// The failing workers, each with its last error.
    #[must_use]
    pub fn failures(&self) -> BTreeMap<&'static str, String> {
        self.failures.borrow().clone()
    }

    /// Waits until a worker is failing, and returns its name and its error.
    pub async fn failed(&self) -> (&'static str, String) {
        let mut changes = self.failures.subscribe();
        loop {
            if let Some(failure) = self.failures().pop_first() {
                return failure;
            }
            // This set has a sender, so the channel stays open.
            let _ = changes.changed().await;
        }
    }

    /// Cancelled when the workers have to stop.
    #[must_use]
    pub const fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// Requests the stop, and waits until all workers have ended.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    format!("panic: {}", text.unwrap_or("no message"))
}

#[cfg(test)]
mod tests;
