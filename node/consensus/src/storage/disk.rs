//! Disk access from async tasks.

use std::io;

/// Runs disk work on the blocking thread pool, so that it does not delay async tasks.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
