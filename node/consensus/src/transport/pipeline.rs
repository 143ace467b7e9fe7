//! Flow control of append streams: a limit of unanswered requests, and a timeout on progress instead of one per
//! request.

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use portolan_peer::PeerError;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Connects the two directions of an append stream. Answers arrive in the order of the requests.
///
/// The requests end when the pipeline is dropped, alone or with its answers. The connection owns them, and would
/// otherwise wait forever for a free slot. Meanwhile they may hold a lock that openraft needs for its next stream to
/// this follower, which would never get entries again.
pub(crate) struct AppendPipeline {
    shared: Arc<PipelineState>,
    ended: CancellationToken,
}

impl Drop for AppendPipeline {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

struct PipelineState {
    silence: Duration,
    permits: Semaphore,
    pending: Mutex<PendingAppends>,
    /// Notified when a request is sent and no earlier one is unanswered.
    sent: Notify,
}

#[derive(Default)]
struct PendingAppends {
    count: u64,
    /// Time of the last answer, or of the first request if there was none since; `None` if no request is unanswered.
    since: Option<Instant>,
}

impl AppendPipeline {
    /// Allows `in_flight` unanswered requests, and `silence` until the next answer, counted from the last answer or
    /// from the first request after an idle time.
    pub(crate) fn new(in_flight: usize, silence: Duration) -> Self {
        let shared = PipelineState {
            silence,
            permits: Semaphore::new(in_flight.max(1)),
            pending: Mutex::default(),
            sent: Notify::new(),
        };
        Self { shared: Arc::new(shared), ended: CancellationToken::new() }
    }

    /// Passes on the requests, each as soon as the limit allows it. A request that cannot be encoded ends the stream.
    pub(crate) fn requests<S, T>(&self, input: S) -> impl Stream<Item = T> + Send + use<S, T>
    where
        S: Stream<Item = io::Result<T>> + Send + Unpin,
        T: Send,
    {
        let requests = stream::unfold((Arc::clone(&self.shared), input), |(shared, mut input)| async move {
            shared.permits.acquire().await.ok()?.forget();
            match input.next().await? {
                Ok(request) => {
                    shared.record_request();
                    Some((request, (shared, input)))
                }
                Err(error) => {
                    tracing::error!(%error, "cannot encode an append request");
                    None
                }
            }
        });
        requests.take_until(self.ended.clone().cancelled_owned())
    }

    /// Passes on the answers. If the next one is overdue, the last item is [`PeerError::Deadline`].
    pub(crate) fn answers<S>(self, input: S) -> impl Stream<Item = Result<Bytes, PeerError>> + Send + use<S>
    where
        S: Stream<Item = Result<Bytes, PeerError>> + Send + Unpin,
    {
        stream::unfold(Some((self, input)), |state| async move {
            let (pipeline, mut input) = state?;
            let item = tokio::select! {
                biased;
                item = input.next() => item?,
                () = pipeline.shared.overdue() => return Some((Err(PeerError::Deadline), None)),
            };
            pipeline.shared.record_answer();
            Some((item, Some((pipeline, input))))
        })
    }
}

impl PipelineState {
    fn record_request(&self) {
        let mut pending = self.pending.lock();
        pending.count += 1;
        if pending.since.is_none() {
            pending.since = Some(Instant::now());
            self.sent.notify_one();
        }
    }

    fn record_answer(&self) {
        let mut pending = self.pending.lock();
        pending.count = pending.count.saturating_sub(1);
        pending.since = (pending.count > 0).then(Instant::now);
        self.permits.add_permits(1);
    }

    /// Returns once an answer is overdue.
    async fn overdue(&self) {
        loop {
            let since = self.pending.lock().since;
            match since {
                None => self.sent.notified().await,
                Some(since) => {
                    sleep_until(since + self.silence).await;
                    // An answer may have arrived in the meantime.
                    if self.pending.lock().since == Some(since) {
                        return;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AppendPipeline, Bytes, Duration, Instant, PeerError, io};
    use futures::{FutureExt, StreamExt, stream};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    fn endless() -> stream::BoxStream<'static, io::Result<Vec<u8>>> {
        stream::repeat_with(|| Ok(vec![1])).boxed()
    }

    #[tokio::test]
    async fn unanswered_requests_are_limited_and_each_answer_frees_a_slot() {
        let pipeline = AppendPipeline::new(3, Duration::from_secs(1));
        let mut requests = Box::pin(pipeline.requests(endless()));
        let (answer, answers) = mpsc::channel(8);
        let mut answers = Box::pin(pipeline.answers(ReceiverStream::new(answers)));
        for _ in 0..3 {
            assert!(requests.next().await.is_some());
        }
        let blocked = tokio::time::timeout(Duration::from_millis(50), requests.next()).await;
        assert!(blocked.is_err(), "the fourth request must wait");
        answer.send(Ok(Bytes::new())).await.expect("the answer channel is closed");
        assert_eq!(answers.next().await, Some(Ok(Bytes::new())));
        assert!(requests.next().await.is_some());
    }

    #[tokio::test]
    async fn requests_that_wait_for_a_slot_end_with_the_answers() {
        let pipeline = AppendPipeline::new(1, Duration::from_secs(1));
        let mut requests = Box::pin(pipeline.requests(endless()));
        let answers = pipeline.answers(stream::pending());
        assert!(requests.next().await.is_some());
        assert_eq!(requests.next().now_or_never(), None);
        drop(answers);
        assert_eq!(requests.next().now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn the_timeout_runs_only_while_a_request_is_unanswered() {
        let silence = Duration::from_millis(100);
        let pipeline = AppendPipeline::new(3, silence);
        let mut requests = Box::pin(pipeline.requests(endless()));
        let (answer, answers) = mpsc::channel(8);
        let mut answers = Box::pin(pipeline.answers(ReceiverStream::new(answers)));
        let idle = tokio::time::timeout(2 * silence, answers.next()).await;
        assert!(idle.is_err(), "a stream without pending requests must not time out");
        requests.next().await;
        requests.next().await;
        answer.send(Ok(Bytes::new())).await.expect("the answer channel is closed");
        assert_eq!(answers.next().await, Some(Ok(Bytes::new())));
        let progress = Instant::now();
        assert_eq!(
            answers.next().await,
            Some(Err(PeerError::Deadline)),
            "the stream must time out while a request is pending"
        );
        // The timeout began slightly before `progress`, when the stream received the answer.
        assert!(progress.elapsed() > silence / 2, "the timeout must be counted from the last response");
        assert_eq!(answers.next().await, None);
    }
}
