//! Requests to stop: SIGTERM, SIGINT, or the end of a pipe whose other end a parent process holds.

use crate::error::{CommandError, UsageError};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Exit code after a second signal during the stop.
const SECOND_SIGNAL_EXIT_CODE: i32 = 130;

/// Cancels its token when the process has to stop.
pub struct StopSignal {
    request: StopRequest,
    watcher: JoinHandle<()>,
}

/// The signals so far, and the reaction of the node.
#[derive(Clone, Default)]
struct StopRequest {
    token: CancellationToken,
    terminated: Arc<AtomicBool>,
    /// Whether the node still serves, because its stop waits for another node.
    is_waiting: Arc<AtomicBool>,
    /// Cancelled by a second signal during that wait.
    urgent: CancellationToken,
}

impl StopSignal {
    /// Watches for signals, and with `stdin_eof` also for the end of standard input. A second signal ends the process
    /// immediately, or else the wait in [`StopSignal::unless_urgent`].
    ///
    /// # Errors
    /// Fails if signals cannot be watched, or if `stdin_eof` is set and standard input is not a pipe.
    pub fn watch(stdin_eof: bool) -> Result<Self, CommandError> {
        let terminate = signal(SignalKind::terminate()).map_err(CommandError::start("watching signals"))?;
        let interrupt = signal(SignalKind::interrupt()).map_err(CommandError::start("watching signals"))?;
        let parent = if stdin_eof {
            Some(stdin_pipe().map_err(|_| CommandError::Usage(UsageError::StdinNotAPipe))?)
        } else {
            None
        };
        let request = StopRequest::default();
        let watcher = tokio::spawn(watch(terminate, interrupt, parent, request.clone()));
        Ok(Self { request, watcher })
    }

    /// Whether SIGTERM caused the stop. It comes from service managers, whose nodes may be behind load balancers and
    /// start again. A user at a terminal or a parent process waits for the exit instead.
    pub fn is_termination(&self) -> bool {
        self.request.terminated.load(Ordering::Acquire)
    }

    /// The token that is cancelled when the process has to stop.
    pub fn token(&self) -> CancellationToken {
        self.request.token.clone()
    }

    /// Waits before the stop, while the node still serves. Returns `None` if a second signal ends the wait.
    pub async fn unless_urgent<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        self.request.is_waiting.store(true, Ordering::Release);
        let result = self.request.urgent.run_until_cancelled(wait).await;
        self.request.is_waiting.store(false, Ordering::Release);
        result
    }

    /// Stops watching. Call this after everything else has stopped.
    pub async fn finish(self) {
        self.watcher.abort();
        // The task was aborted, so its result has no information.
        let _ = self.watcher.await;
    }
}

async fn watch(mut terminate: Signal, mut interrupt: Signal, parent: Option<pipe::Receiver>, request: StopRequest) {
    let reason = tokio::select! {
        _ = terminate.recv() => {
            request.terminated.store(true, Ordering::Release);
            "SIGTERM"
        }
        _ = interrupt.recv() => "SIGINT",
        () = wait_for_eof(parent) => "the parent process exited",
    };
    tracing::info!(reason, "stopping");
    request.token.cancel();
    next_signal(&mut terminate, &mut interrupt).await;
    if request.is_waiting.load(Ordering::Acquire) {
        tracing::info!("received a second signal; stopping without waiting for another node");
        request.urgent.cancel();
        next_signal(&mut terminate, &mut interrupt).await;
    }
    tracing::warn!("received another signal during the stop; exiting immediately");
    process::exit(SECOND_SIGNAL_EXIT_CODE);
}

async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
}

/// Standard input as an asynchronous pipe: a thread that blocks in a read would delay the exit.
fn stdin_pipe() -> io::Result<pipe::Receiver> {
    let stdin = io::stdin().as_fd().try_clone_to_owned()?;
    pipe::Receiver::from_file(File::from(stdin))
}

/// Returns when the other end of the pipe is closed, and never without a pipe.
async fn wait_for_eof(parent: Option<pipe::Receiver>) {
    let Some(mut parent) = parent else {
        return std::future::pending().await;
    };
    let mut ignored = [0; 64];
    // A failed read also means that the other end is gone.
    while parent.read(&mut ignored).await.is_ok_and(|read| read > 0) {}
}
