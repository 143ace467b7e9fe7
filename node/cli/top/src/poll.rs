//! Requests samples at an interval.

use super::model::{Model, SampleHistory};
use portolan_cli::client::{ClientError, NodeClient};
use portolan_cli::commands::formatting::now_ms;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// The queried node, and the state that is kept between its samples.
pub(crate) struct ClusterSampler {
    client: NodeClient,
    server: String,
    history: SampleHistory,
}

impl ClusterSampler {
    /// Creates a sampler that has no samples yet.
    pub(crate) fn new(client: NodeClient, server: String) -> Self {
        Self { client, server, history: SampleHistory::default() }
    }

    /// Address of the queried node.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Requests one sample.
    ///
    /// # Errors
    /// Fails if the node does not answer, or the response cannot be parsed.
    pub(crate) async fn sample(&mut self) -> Result<Model, ClientError> {
        let report = self.client.cluster().await?.data;
        Ok(self.history.add_sample(&self.server, now_ms(), report))
    }
}

/// Requests samples in the background, so that a server that hangs does not block the screen.
pub(crate) struct Poller {
    /// The samples in order. While the queue is full, there is no further request.
    pub(crate) samples: mpsc::Receiver<Result<Model, ClientError>>,
    paused: watch::Sender<bool>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Poller {
    /// Starts the requests, one per interval.
    pub(crate) fn start(mut sampler: ClusterSampler, interval: Duration) -> Self {
        let (sender, samples) = mpsc::channel(1);
        let (paused, mut pauses) = watch::channel(false);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let requests = async move {
            let mut ticks = tokio::time::interval(interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks.tick().await;
            loop {
                ticks.tick().await;
                // An error means that the owner of this task is gone.
                if pauses.wait_for(|paused| !paused).await.is_err()
                    || sender.send(sampler.sample().await).await.is_err()
                {
                    return;
                }
            }
        };
        let task = tokio::spawn(async move {
            stopped.run_until_cancelled(requests).await;
        });
        Self { samples, paused, stop, task }
    }

    /// Pauses or resumes the requests.
    pub(crate) fn pause(&self, paused: bool) {
        self.paused.send_replace(paused);
    }

    /// Stops the task, even during a request.
    pub(crate) async fn finish(self) {
        self.stop.cancel();
        // A panic of the task has been printed already.
        let _ = self.task.await;
    }
}
