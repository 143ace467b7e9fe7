//! Runs password hashes outside the async threads. Each costs 40 ms of a core and 19 MiB, so few run at the same time.

use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Number of hashes that run at the same time.
const RUNNING: usize = 2;
/// Number of hashes that wait for a free slot.
const WAITING: usize = 64;

pub(crate) struct PasswordHasher {
    slots: Arc<Semaphore>,
    queue: Semaphore,
}

impl PasswordHasher {
    pub(crate) fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(RUNNING)), queue: Semaphore::new(RUNNING + WAITING) }
    }

    /// Computes a hash once a slot is free. It keeps the slot until it ends, even if the client has left.
    ///
    /// # Errors
    /// `Busy` if too many wait; `Stopping`.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        hash: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RegistryError> {
        let _place = self.queue.try_acquire().map_err(|_| RegistryError::Busy("checks of passwords"))?;
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(|_| RegistryError::Stopping)?;
        let task = tokio::task::spawn_blocking(move || {
            let _slot = slot;
            hash()
        });
        outcome(task).await
    }
}
