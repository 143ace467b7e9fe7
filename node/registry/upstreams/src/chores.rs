//! Runs the background work of an upstream under the supervisor, each kind at most once at a time.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::tasks::{RequestTasks, unless_leaderless};
use portolan_workers::WorkerSet;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause before failed work is tried again.
pub(crate) const CHORE_PAUSE: Duration = Duration::from_secs(20);
/// Time for which the error of a chore counts as current.
const ERROR_SHOWN: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Chores {
    running: Mutex<BTreeSet<&'static str>>,
    last_error: Mutex<Option<(String, Instant)>>,
}

impl Chores {
    /// Starts work unless it runs. `name` is that of its worker in the metrics, and `prefix` that of the upstream.
    pub(crate) fn start(
        self: &Arc<Self>,
        (workers, tasks): (&WorkerSet, &RequestTasks),
        (name, prefix): (&'static str, &str),
        work: BoxFuture<'static, Result<(), RegistryError>>,
    ) {
        if !self.running.lock().insert(name) {
            return;
        }

        let own = Arc::clone(self);
        let workers = workers.clone();
        let span = tracing::warn_span!("upstream", prefix);
        let judged = async move {
            match unless_leaderless(work.await) {
                // An operator has changed the upstream meanwhile, or reports occupy the node.
                Err(RegistryError::Upstream(UpstreamError::Conflict(_)) | RegistryError::Busy(_)) => Ok(()),
                result => result,
            }
        };
        tasks.spawn(async move {
            if let Err(error) = tracing::Instrument::instrument(workers.watch(name, judged), span).await {
                *own.last_error.lock() = Some((error, Instant::now()));
                sleep(CHORE_PAUSE).await;
            }
            own.running.lock().remove(name);
        });
    }

    pub(crate) fn recent_error(&self) -> Option<String> {
        self.last_error.lock().clone().filter(|(_, at)| at.elapsed() < ERROR_SHOWN).map(|(error, _)| error)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Chores, Duration, RegistryError, RequestTasks, WorkerSet};
    use futures::FutureExt;
    use tokio::task::yield_now;
    use tokio::time::timeout;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    #[tokio::test]
    async fn a_chore_that_panics_is_a_failing_worker_and_an_error_concerns_only_its_upstream() {
        let stop = CancellationToken::new();
        let workers = WorkerSet::new(&stop);
        let tasks = RequestTasks::new(TaskTracker::new(), stop);
        let chores = Arc::new(Chores::default());

        chores.start((&workers, &tasks), ("upstream_quota", "prod"), async { Err(RegistryError::StorageFull) }.boxed());
        while chores.recent_error().is_none() {
            yield_now().await;
        }
        assert_eq!(chores.recent_error().as_deref(), Some("the disk is full"));
        assert!(workers.failures().is_empty());

        chores.start((&workers, &tasks), ("upstream_follow", "prod"), async { panic!("bad row") }.boxed());
        let failed = timeout(Duration::from_secs(60), workers.failed()).await;
        assert_eq!(failed, Ok(("upstream_follow", "panic: bad row".to_owned())));
    }
}
