//! Asks the members for the ends of their logs. After the loss of a majority, the survivor whose log ends last has
//! every acknowledged change that any of them has, as Raft's election rule guarantees.

use crate::encoding::messages::VoteCall;
use crate::encoding::types::{LogEntry, LogId, Vote, VoteResponse};
use crate::encoding::{decode, encode};
use crate::group::RaftGroup;
use crate::storage::disk::blocking;
use bytes::Bytes;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use portolan_meta::id::NodeId;
use portolan_store::RaftLog;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The last entry of a log. A log is more advanced if its end is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Term of the entry; 0 if the log is empty.
    pub term: u64,
    /// Index of the entry; 0 if the log is empty.
    pub index: u64,
}

fn end_at(last: Option<LogId>) -> LogEnd {
    last.map_or_else(LogEnd::default, |last| LogEnd { term: last.leader_id.term, index: last.index })
}

/// See [`crate::Consensus::log_ends`].
pub(crate) async fn log_ends(
    group: &RaftGroup,
    log: &Arc<RaftLog>,
    within: Duration,
) -> io::Result<BTreeMap<NodeId, LogEnd>> {
    let log = Arc::clone(log);
    let own = blocking(move || own_end(&log)).await?;
    let vote = {
        let metrics = group.raft.metrics();
        let term = metrics.borrow_watched().vote.leader_id.term;
        Vote::new(term, group.node.0)
    };
    // A question for a pre-vote changes nothing at the member, and its answer has the end of the member's log.
    let question = Bytes::from(encode(&VoteCall { vote, last_log_id: None, is_transfer: false })?);
    let answers = group.peers.members().into_iter().map(|member| {
        let question = question.clone();
        async move {
            let answer = group.peers.pre_vote(member.node, question, within).await.ok()?;
            let answer: VoteResponse = decode(&answer).ok()?;
            Some((member.node, end_at(answer.last_log_id)))
        }
    });
    let mut ends: BTreeMap<NodeId, LogEnd> = join_all(answers).await.into_iter().flatten().collect();
    ends.insert(group.node, own);
    Ok(ends)
}

fn own_end(log: &RaftLog) -> io::Result<LogEnd> {
    if let Some((_, bytes)) = log.last().map_err(io::Error::other)? {
        let entry: LogEntry = decode(&bytes)?;
        return Ok(end_at(Some(entry.log_id)));
    }
    let purged = log.purge_marker().map_err(io::Error::other)?;
    Ok(end_at(purged.map(|marker| decode(&marker)).transpose()?))
}
