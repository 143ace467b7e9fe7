//! Read barriers: all reads that wait at the same time share one read-index request to the leader.
//!
//! A read that arrives during a request waits for the next one, because the index in the answer may be older than the
//! read. The next request serves all reads that arrived meanwhile. It does not wait for the answer to the previous one:
//! with a distant leader, a read that arrives a moment too late would take twice as long.
//!
//! The reading node collects a majority of the votes (`read_quorum`). Below level 3 the leader does, unless the request
//! of the follower makes this unnecessary (`read_vote`). A single node has nobody to ask (`sole_replica`).

use crate::error::ReadBarrierError;
use crate::group::RaftGroup;
use crate::metrics;
use crate::quorum::early_commit::read_index;
use crate::quorum::read_vote::LeaderPosition;
use crate::requests::vote_survey;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::LinearizerOption;
use openraft::ReadPolicy;
use portolan_meta::id::NodeId;
use portolan_peer::ReadVote;
use portolan_sabotage::Sabotage;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

pub(crate) struct WaitingRead {
    deadline: Instant,
    answer: oneshot::Sender<u64>,
}

/// Interval between two requests if the first is still unanswered. It lets reads gather.
const SPACING: Duration = Duration::from_millis(5);

/// Longest wait for the vote of this node. If Raft is busy for longer, the request has no vote.
const VOTE_WITHIN: Duration = Duration::from_millis(5);

/// Queue of the waiting reads.
pub(crate) struct ReadBarrier {
    queue: mpsc::Sender<WaitingRead>,
    /// One permit for each waiting read, in the queue or in a request.
    permits: Semaphore,
}

impl ReadBarrier {
    /// `limit`: see [`crate::ConsensusConfig::max_waiting_reads`]. The receiver is for [`serve`].
    pub(crate) fn new(limit: usize) -> (Self, mpsc::Receiver<WaitingRead>) {
        let (queue, waiting) = mpsc::channel(limit);
        (Self { queue, permits: Semaphore::new(limit) }, waiting)
    }

    /// Returns the index that this node must apply before it reads, and that a quorum has confirmed since this call
    /// began.
    pub(crate) async fn pass(&self, deadline: Instant) -> Result<u64, ReadBarrierError> {
        // Sabotaged: read the state that this node has applied.
        if portolan_sabotage::is(Sabotage::TagReadWithoutBarrier) {
            return Ok(0);
        }
        let _permit = self.permits.try_acquire().map_err(|_| ReadBarrierError::Busy)?;
        let (answer, answered) = oneshot::channel();
        self.queue.try_send(WaitingRead { deadline, answer }).map_err(|error| match error {
            TrySendError::Full(_) => ReadBarrierError::Busy,
            TrySendError::Closed(_) => ReadBarrierError::Stopped,
        })?;
        match timeout_at(deadline, answered).await {
            Ok(Ok(index)) => Ok(index),
            Ok(Err(_)) | Err(_) => Err(ReadBarrierError::Unavailable),
        }
    }
}

/// Serves the queue until its senders are gone, with at most `max_rounds` concurrent requests. `ask` gets the latest
/// deadline of the reads in the request.
pub(crate) async fn serve<A, F>(mut waiting: mpsc::Receiver<WaitingRead>, max_rounds: usize, ask: A)
where
    A: Fn(Instant) -> F,
    F: Future<Output = Option<u64>>,
{
    let mut rounds = FuturesUnordered::new();
    let mut due = Instant::now();
    loop {
        let room = rounds.len() < max_rounds.max(1);
        let may_begin = rounds.is_empty() || (room && Instant::now() >= due);
        tokio::select! {
            biased;
            Some((batch, index)) = rounds.next(), if !rounds.is_empty() => answer_all(batch, index),
            first = waiting.recv(), if may_begin => match first {
                Some(first) => {
                    let (batch, until) = gather(first, &mut waiting);
                    let request = ask(until);
                    rounds.push(async move { (batch, request.await) });
                    due = Instant::now() + SPACING;
                }
                None => break,
            },
            () = sleep_until(due), if room && !may_begin => {}
        }
    }
    while let Some((batch, index)) = rounds.next().await {
        answer_all(batch, index);
    }
}

/// Returns all reads that wait now, and their latest deadline.
fn gather(first: WaitingRead, waiting: &mut mpsc::Receiver<WaitingRead>) -> (Vec<WaitingRead>, Instant) {
    let mut until = first.deadline;
    let mut batch = vec![first];
    while let Ok(waiter) = waiting.try_recv() {
        until = until.max(waiter.deadline);
        batch.push(waiter);
    }
    (batch, until)
}

/// Without an index the waiters are dropped, and their reads fail as unavailable.
fn answer_all(batch: Vec<WaitingRead>, index: Option<u64>) {
    let Some(index) = index else { return };
    for waiter in batch {
        // A read whose deadline has passed no longer waits.
        let _ = waiter.answer.send(index);
    }
}

/// Asks the leader, or its successors, until one of them confirms an index or the deadline passes.
pub(crate) async fn ask(group: Arc<RaftGroup>, deadline: Instant) -> Option<u64> {
    loop {
        let leader = group.wait_leader(deadline).await?;
        let round = Duration::from_millis(group.config.read_round_ms);
        let round = round.min(deadline.saturating_duration_since(Instant::now()));
        metrics::read_round();
        let start = Instant::now();
        let index = tokio::select! {
            index = ask_leader(&group, leader, round) => index,
            () = group.wait_leader_gone(leader) => None,
        };
        if let Some(index) = index {
            if leader == group.node {
                group.sole_replica.record_confirmed(index);
            }
            metrics::read_confirmed(start.elapsed());
            return Some(index);
        }
        let pause = Duration::from_millis(group.config.retry_pause_ms);
        if Instant::now() + pause >= deadline {
            return None;
        }
        sleep(pause).await;
    }
}

async fn ask_leader(group: &Arc<RaftGroup>, leader: NodeId, round: Duration) -> Option<u64> {
    if group.has_geo_reads() {
        return timeout(round, vote_survey::confirm(group, leader, round)).await.ok().flatten();
    }
    if leader == group.node {
        return confirm(group, round).await;
    }
    // `read_vote` requires the vote at a time when all reads of this request have begun.
    let vote = group.newest_vote(VOTE_WITHIN).await;
    match group.peers.read_index(leader, vote, round).await {
        Ok(index) => Some(index),
        Err(error) => {
            tracing::debug!(%error, peer = %leader, "the leader did not return a read index");
            None
        }
    }
}

/// On the leader, returns a read index for the node `asker`, which has sent its newest vote unless it runs an old
/// version.
pub(crate) async fn confirm_for(
    group: &RaftGroup,
    asker: NodeId,
    vote: Option<ReadVote>,
    round: Duration,
) -> Option<u64> {
    if let Some(vote) = vote {
        let (node, announced) = (group.node, group.synced.announced());
        let confirmed = group
            .raft
            .with_raft_state(move |state| LeaderPosition::new(node, state, announced).index_confirmed_by(asker, vote));
        if let Ok(Some(index)) = confirmed.await {
            return Some(index);
        }
    }
    confirm(group, round).await
}

/// On the leader, returns a read index that a quorum confirms from now on. A lease is never enough: one that survived a
/// restart by mistake would allow stale reads.
async fn confirm(group: &RaftGroup, round: Duration) -> Option<u64> {
    // No client got the response to a write that is announced later before this read began.
    let announced = group.synced.announced();
    let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(round);
    match timeout(round, group.raft.get_read_linearizer(option)).await.ok()? {
        Ok(linearizer) => Some(read_index(*linearizer.read_log_id().log_id(), announced)),
        Err(error) => {
            tracing::debug!(%error, "no quorum confirmed the read index");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, ReadBarrier, ReadBarrierError, serve};
    use futures::future::join_all;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::Semaphore;

    /// A leader that answers the nth request with n, and needs a permit for each.
    struct Leader {
        requests: AtomicU64,
        permits: Semaphore,
    }

    fn start(limit: usize) -> (Arc<ReadBarrier>, Arc<Leader>, tokio::task::JoinHandle<()>) {
        let (barrier, waiting) = ReadBarrier::new(limit);
        let leader = Arc::new(Leader { requests: AtomicU64::new(0), permits: Semaphore::new(0) });
        let shared_leader = Arc::clone(&leader);
        let worker = tokio::spawn(serve(waiting, 4, move |_| {
            let leader = Arc::clone(&shared_leader);
            async move {
                let number = leader.requests.fetch_add(1, Ordering::SeqCst) + 1;
                leader.permits.acquire().await.ok()?.forget();
                Some(number)
            }
        }));
        (Arc::new(barrier), leader, worker)
    }

    async fn wait_for_requests(leader: &Leader, count: u64) {
        while leader.requests.load(Ordering::SeqCst) < count {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn reads_that_arrive_during_a_request_share_the_next_one() {
        let (barrier, leader, worker) = start(1_000);
        let deadline = Instant::now() + Duration::from_secs(5);
        let first = tokio::spawn({
            let barrier = Arc::clone(&barrier);
            async move { barrier.pass(deadline).await }
        });
        wait_for_requests(&leader, 1).await;
        let later = (0..500).map(|_| barrier.pass(deadline));
        let release = async {
            tokio::task::yield_now().await;
            leader.permits.add_permits(2);
        };
        let (later, ()) = tokio::join!(join_all(later), release);
        assert_eq!(first.await.expect("the task was cancelled").expect("the read failed"), 1);
        for answer in later {
            assert_eq!(answer.expect("the read failed"), 2, "reads must not use the result of an earlier round");
        }
        assert_eq!(leader.requests.load(Ordering::SeqCst), 2, "501 reads must share two requests");
        drop(barrier);
        worker.await.expect("the worker panicked");
    }

    #[tokio::test]
    async fn a_read_neither_awaits_nor_uses_the_answer_to_an_earlier_request() {
        let (barrier, waiting) = ReadBarrier::new(10);
        let requests = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&requests);
        let worker = tokio::spawn(serve(waiting, 3, move |_| {
            let number = count.fetch_add(1, Ordering::SeqCst) + 1;
            async move { if number == 3 { Some(number) } else { std::future::pending().await } }
        }));
        let deadline = Instant::now() + Duration::from_secs(30);
        let pass_after = async |expected: u64| {
            let pass = barrier.pass(deadline);
            let wait_for_requests = async {
                while requests.load(Ordering::SeqCst) < expected {
                    tokio::task::yield_now().await;
                }
            };
            tokio::select! {
                answer = pass => answer.ok(),
                () = wait_for_requests, if expected < 3 => None,
            }
        };
        assert_eq!(pass_after(1).await, None);
        assert_eq!(pass_after(2).await, None);
        assert_eq!(pass_after(3).await, Some(3));
        worker.abort();
    }

    #[tokio::test]
    async fn a_read_fails_at_its_own_deadline_or_if_the_queue_is_full() {
        let (barrier, leader, _worker) = start(2);
        let deadline = Instant::now() + Duration::from_millis(100);
        let waiting = tokio::spawn({
            let barrier = Arc::clone(&barrier);
            async move { barrier.pass(deadline).await }
        });
        wait_for_requests(&leader, 1).await;
        let queued = barrier.pass(deadline);
        let result = async { barrier.pass(deadline).await };
        let (queued, result) = tokio::join!(queued, result);
        assert!(matches!(queued, Err(ReadBarrierError::Unavailable)));
        assert!(matches!(result, Err(ReadBarrierError::Busy)));
        assert!(matches!(waiting.await.expect("the task was cancelled"), Err(ReadBarrierError::Unavailable)));
        assert!(Instant::now() >= deadline, "the read must wait until its deadline");
    }
}
