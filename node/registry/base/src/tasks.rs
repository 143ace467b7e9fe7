//! Work outside the future of a request: blocking reads, and tasks that continue after the client has disconnected.

use crate::error::RegistryError;
use portolan_store::StoreError;
use std::future::Future;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument;

/// Runs a blocking disk access outside the async threads.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, RegistryError> {
    Ok(outcome(tokio::task::spawn_blocking(work)).await??)
}

/// The result of a task. A panic of the task continues in the caller. Only the shutdown of the runtime cancels a task.
pub async fn outcome<T>(task: JoinHandle<T>) -> Result<T, RegistryError> {
    match task.await {
        Ok(outcome) => Ok(outcome),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(RegistryError::Stopping),
    }
}

/// The result of a step of a controller. A missing leader has its own warning, so the step only counts as idle then.
///
/// # Errors
/// All other errors of the step.
pub fn unless_leaderless<T: Default>(step: Result<T, RegistryError>) -> Result<T, RegistryError> {
    match step {
        Err(RegistryError::NoQuorum | RegistryError::NotConfirmed | RegistryError::Stopping) => Ok(T::default()),
        other => other,
    }
}

/// Tasks that continue after their client has disconnected, until the node stops. Shutdown awaits them.
#[derive(Clone)]
pub struct RequestTasks {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl RequestTasks {
    pub const fn new(tracker: TaskTracker, stop: CancellationToken) -> Self {
        Self { tracker, stop }
    }

    /// Runs a future as a task, and returns its result.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, RegistryError>> + Send + 'static,
    ) -> Result<T, RegistryError> {
        if self.stop.is_cancelled() {
            return Err(RegistryError::Stopping);
        }
        outcome(self.tracker.spawn(work.in_current_span())).await?
    }

    /// Cancelled when the node stops.
    pub const fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// Starts a task that the stop of the node cancels at any point.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.tracker.spawn(self.stop.clone().run_until_cancelled_owned(work));
    }
}
