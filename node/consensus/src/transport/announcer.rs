//! Announcements of a leader to a follower: what the leader has fsynced (`early_commit`).
//!
//! openraft sends an entry while the leader still fsyncs it. So the index travels with the next request. If there is
//! none when the fsync ends, it gets a request of its own, without entries.

use crate::encoding::types::{AppendRequest, LogId, Vote};
use crate::quorum::early_commit::SyncedLog;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, future, stream};
use openraft::entry::RaftEntry;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::watch;

/// An append request, with the index for [`portolan_peer::AppendCall::synced`].
pub(crate) struct AnnouncingAppend {
    pub(crate) request: AppendRequest,
    pub(crate) synced: u64,
    /// Whether the request is from openraft, which awaits an answer to it.
    pub(crate) is_awaited: bool,
}

/// For each unanswered request of one stream, in order, whether openraft awaits the answer. Clones share the data.
#[derive(Clone, Default)]
pub(crate) struct AwaitedAnswers(Arc<Mutex<VecDeque<bool>>>);

impl AwaitedAnswers {
    pub(crate) fn record_request(&self, is_awaited: bool) {
        self.0.lock().push_back(is_awaited);
    }

    /// Records the next answer. Returns whether openraft has to get it: always if the follower refused the request.
    pub(crate) fn record_answer(&self, is_accepted: bool) -> bool {
        self.0.lock().pop_front().unwrap_or(true) || !is_accepted
    }
}

struct Announcer<S, F> {
    requests: S,
    log: SyncedLog,
    fsyncs: watch::Receiver<Option<LogId>>,
    is_useful: F,
    /// The request that announces the end of the previous one.
    pending: Option<AppendRequest>,
}

/// Adds the announcements to the requests for a follower. `is_useful` gets the vote of the leader, and returns whether
/// the follower can use them now.
pub(crate) fn announce<S, F>(requests: S, log: SyncedLog, is_useful: F) -> BoxStream<'static, AnnouncingAppend>
where
    S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    F: Fn(&Vote) -> bool + Send + 'static,
{
    let fsyncs = log.subscribe();
    stream::unfold(Announcer { requests, log, fsyncs, is_useful, pending: None }, Announcer::next).boxed()
}

impl<S, F> Announcer<S, F>
where
    S: Stream<Item = AppendRequest> + Unpin,
    F: Fn(&Vote) -> bool,
{
    async fn next(mut self) -> Option<(AnnouncingAppend, Self)> {
        let (request, is_awaited) = tokio::select! {
            biased;
            request = self.requests.next() => (request?, true),
            request = until_synced(&mut self.fsyncs, &mut self.pending) => (request, false),
        };
        let end = request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id);
        let end = end.filter(|end| end.leader_id == request.vote.leader_id && (self.is_useful)(&request.vote));
        let synced = end.map_or(0, |end| self.log.announce(end));
        self.pending = end.filter(|end| end.index > synced).map(|end| AppendRequest {
            vote: request.vote,
            prev_log_id: Some(end),
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        });
        Some((AnnouncingAppend { request, synced, is_awaited }, self))
    }
}

/// Returns the pending request once the leader has fsynced all entries before it. Waits forever if there is none.
async fn until_synced(
    fsyncs: &mut watch::Receiver<Option<LogId>>,
    pending: &mut Option<AppendRequest>,
) -> AppendRequest {
    if let Some(end) = pending.as_ref().and_then(|request| request.prev_log_id) {
        let is_synced = |synced: LogId| synced.leader_id == end.leader_id && synced.index >= end.index;
        let found = fsyncs.wait_for(|synced| synced.is_some_and(is_synced)).await.is_ok();
        if let Some(request) = pending.take_if(|_| found) {
            return request;
        }
    }
    future::pending().await
}

#[cfg(test)]
mod tests {
    use super::{AnnouncingAppend, AppendRequest, LogId, StreamExt, SyncedLog, Vote, announce};
    use crate::encoding::types::LogEntry;
    use openraft::EntryPayload;
    use openraft::vote::leader_id_adv::LeaderId;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    fn entry(index: u64) -> LogId {
        LogId::new(LeaderId { term: 5, node_id: 2 }, index)
    }

    /// A request with the entries after `before`, up to and including `last`.
    fn append(before: u64, last: u64) -> AppendRequest {
        let entries = (before + 1..=last).map(|index| LogEntry { log_id: entry(index), payload: EntryPayload::Blank });
        AppendRequest {
            vote: Vote::new_committed(5, 2),
            prev_log_id: Some(entry(before)),
            entries: entries.collect(),
            leader_commit: Some(entry(1)),
        }
    }

    /// The last index before the request, the number of its entries, the announced index, and whether openraft awaits
    /// an answer.
    fn summary(append: Option<AnnouncingAppend>) -> Option<(u64, usize, u64, bool)> {
        let AnnouncingAppend { request, synced, is_awaited } = append?;
        Some((request.prev_log_id?.index, request.entries.len(), synced, is_awaited))
    }

    #[test]
    fn raft_gets_the_answer_to_an_announcement_only_if_it_is_a_refusal() {
        let appends = super::AwaitedAnswers::default();
        for is_awaited in [true, false, false] {
            appends.record_request(is_awaited);
        }
        assert_eq!([true, true, false].map(|is_accepted| appends.record_answer(is_accepted)), [true, false, true]);
    }

    #[tokio::test]
    async fn an_fsync_is_announced_with_the_next_request_or_without_one() {
        let (log, (requests, received)) = (SyncedLog::default(), mpsc::channel(8));
        let mut appends = announce(ReceiverStream::new(received), log.clone(), |_| true);
        requests.send(append(6, 8)).await.expect("the stream has ended");
        assert_eq!(summary(appends.next().await), Some((6, 2, 0, true)));
        log.record(entry(8));
        assert_eq!(summary(appends.next().await), Some((8, 0, 8, false)));
        requests.send(append(8, 9)).await.expect("the stream has ended");
        requests.send(append(9, 11)).await.expect("the stream has ended");
        assert_eq!(summary(appends.next().await), Some((8, 1, 8, true)));
        log.record(entry(9));
        assert_eq!(summary(appends.next().await), Some((9, 2, 9, true)));
        log.record(entry(12));
        assert_eq!(summary(appends.next().await), Some((11, 0, 11, false)));
        drop(requests);
        assert!(appends.next().await.is_none(), "nothing is left to announce");
    }

    #[tokio::test]
    async fn a_follower_that_cannot_use_them_gets_no_announcements() {
        let (log, (requests, received)) = (SyncedLog::default(), mpsc::channel(8));
        log.record(entry(9));
        let mut appends = announce(ReceiverStream::new(received), log.clone(), |_| false);
        requests.send(append(6, 8)).await.expect("the stream has ended");
        drop(requests);
        assert_eq!(summary(appends.next().await), Some((6, 2, 0, true)));
        assert!(appends.next().await.is_none());
        assert_eq!(log.announced(), None, "reads must not wait");
    }
}
