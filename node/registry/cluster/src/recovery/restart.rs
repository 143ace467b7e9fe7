//! Restarts of this node that a use case requires.

use std::time::Duration;
use tokio::sync::watch;

/// How this node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRestart {
    /// Whether the process ends immediately, as in a failure, instead of an orderly stop.
    pub is_abrupt: bool,
    /// How long the node is silent before it starts again.
    pub silence: Duration,
}

/// The request to restart this node.
pub struct RestartRequests(watch::Sender<Option<NodeRestart>>);

impl RestartRequests {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(crate) fn request(&self, restart: NodeRestart) {
        self.0.send_replace(Some(restart));
    }

    /// Returns once this node has to restart.
    pub async fn requested(&self) -> NodeRestart {
        let mut requests = self.0.subscribe();
        match requests.wait_for(Option::is_some).await.map(|restart| *restart) {
            Ok(Some(restart)) => restart,
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }
}
