//! Groups of tasks that stop together, and the result of each task.

use crate::boot;
use futures::FutureExt;
use portolan_process::error::CommandError;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Name of a part of a running node, and its result.
pub(crate) type TaskResult = (&'static str, Result<(), CommandError>);

/// Tasks that stop together.
pub(crate) struct TaskGroup {
    pub(crate) tasks: JoinSet<TaskResult>,
    pub(crate) stop: CancellationToken,
}

impl TaskGroup {
    /// Creates a group without tasks.
    pub(crate) fn new() -> Self {
        Self { tasks: JoinSet::new(), stop: CancellationToken::new() }
    }

    /// Adds a task. It is boxed, because tokio would compile the functions of a task once more for each type.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = TaskResult> + Send + 'static) {
        self.tasks.spawn(task.boxed());
    }

    /// Stops the tasks and waits until they have ended.
    pub(crate) async fn finish(&mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            match ended {
                Ok((_, Ok(()))) => {}
                Ok((part, Err(error))) => tracing::error!(part, %error, "did not stop cleanly"),
                Err(error) => tracing::error!(%error, "a part of the node panicked"),
            }
        }
    }

    /// Waits for a task that ends without a request to stop.
    ///
    /// # Errors
    /// Always fails, with the error of the task or with its name.
    pub(crate) async fn next_unexpected_end(&mut self) -> Result<(), CommandError> {
        loop {
            match self.tasks.join_next().await {
                None => return std::future::pending().await,
                // The boot proposal ends once it is committed.
                Some(Ok((boot::NAME, Ok(())))) => {}
                Some(Ok((part, Ok(())))) => return Err(CommandError::PartEnded(part)),
                Some(Ok((_, Err(error)))) => return Err(error),
                Some(Err(error)) => {
                    tracing::error!(%error, "a part of the node panicked");
                    return Err(CommandError::PartEnded("a task"));
                }
            }
        }
    }
}
