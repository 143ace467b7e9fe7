//! The records of Raft's requests and answers.

use super::stored::{LogEntryRecord, StoredMembershipRecord};
use crate::encoding::types::{
    AppendRequest, LogEntry, LogId, RaftTypes, SnapshotMeta, StoredMembership, Vote, VoteRequest, VoteResponse,
};
use crate::encoding::{self, Encoding, own_records};
use openraft::raft::{AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct AppendRecord {
    #[serde(with = "encoding")]
    vote: Vote,
    #[serde(with = "encoding")]
    prev_log_id: Option<LogId>,
    entries: Vec<LogEntryRecord>,
    #[serde(with = "encoding")]
    leader_commit: Option<LogId>,
}

impl Encoding for AppendRequest {
    type Record = AppendRecord;

    fn to_record(&self) -> AppendRecord {
        let entries = self.entries.iter().map(LogEntry::to_record).collect();
        AppendRecord { vote: self.vote, prev_log_id: self.prev_log_id, entries, leader_commit: self.leader_commit }
    }

    fn from_record(record: AppendRecord) -> Self {
        let entries = record.entries.into_iter().map(LogEntry::from_record).collect();
        Self { vote: record.vote, prev_log_id: record.prev_log_id, entries, leader_commit: record.leader_commit }
    }
}

/// A conflict has no hint, because released nodes could not decode it. The leader then searches by bisection.
#[derive(Serialize, Deserialize)]
pub(crate) enum AppendErrorRecord {
    Conflict(#[serde(with = "encoding")] LogId),
    HigherVote(#[serde(with = "encoding")] Vote),
}

impl Encoding for AppendError<RaftTypes> {
    type Record = AppendErrorRecord;

    fn to_record(&self) -> AppendErrorRecord {
        match *self {
            Self::Conflict { log_id, hint: _ } => AppendErrorRecord::Conflict(log_id),
            Self::HigherVote(vote) => AppendErrorRecord::HigherVote(vote),
        }
    }

    fn from_record(record: AppendErrorRecord) -> Self {
        match record {
            AppendErrorRecord::Conflict(log_id) => Self::Conflict { log_id, hint: None },
            AppendErrorRecord::HigherVote(vote) => Self::HigherVote(vote),
        }
    }
}

/// A request for a vote or a pre-vote.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    #[serde(with = "encoding")]
    pub(crate) vote: Vote,
    #[serde(with = "encoding")]
    pub(crate) last_log_id: Option<LogId>,
    /// Whether the candidate takes over from a leader, whose lease then does not count.
    #[serde(default)]
    pub(crate) is_transfer: bool,
}

own_records!(VoteCall);

impl From<VoteRequest> for VoteCall {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest) -> Self {
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteCall {
    /// Converts the call for a voter with the vote `own`. openraft needs the leader of a transfer, which the call does
    /// not name: it is that of the term before. A mistake could only cost an election, because no read relies on the
    /// lease of a leader.
    pub(crate) fn into_request(self, own: Vote) -> VoteRequest {
        let is_successor = self.is_transfer && own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let leadership_transfer_from = is_successor.then_some(own);
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteAnswerRecord {
    #[serde(with = "encoding")]
    vote: Vote,
    vote_granted: bool,
    #[serde(with = "encoding")]
    last_log_id: Option<LogId>,
}

impl Encoding for VoteResponse {
    type Record = VoteAnswerRecord;

    fn to_record(&self) -> VoteAnswerRecord {
        VoteAnswerRecord { vote: self.vote, vote_granted: self.vote_granted, last_log_id: self.last_log_id }
    }

    fn from_record(record: VoteAnswerRecord) -> Self {
        Self { vote: record.vote, vote_granted: record.vote_granted, last_log_id: record.last_log_id }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TransferRecord {
    #[serde(with = "encoding")]
    from: Vote,
    to: u64,
    #[serde(with = "encoding")]
    last_log_id: Option<LogId>,
}

impl Encoding for TransferLeaderRequest<RaftTypes> {
    type Record = TransferRecord;

    fn to_record(&self) -> TransferRecord {
        TransferRecord { from: *self.from_leader(), to: *self.to_node_id(), last_log_id: self.last_log_id().copied() }
    }

    fn from_record(record: TransferRecord) -> Self {
        Self::new(record.from, record.to, record.last_log_id)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum TransferErrorRecord {
    VoteChanged {
        #[serde(with = "encoding")]
        expected: Vote,
        #[serde(with = "encoding")]
        actual: Vote,
    },
    LogNotFlushed {
        #[serde(with = "encoding")]
        expected: Option<LogId>,
        #[serde(with = "encoding")]
        actual: Option<LogId>,
    },
}

impl Encoding for TransferLeaderError<RaftTypes> {
    type Record = TransferErrorRecord;

    fn to_record(&self) -> TransferErrorRecord {
        match *self {
            Self::VoteChanged { expected, actual } => TransferErrorRecord::VoteChanged { expected, actual },
            Self::LogNotFlushed { expected, actual } => TransferErrorRecord::LogNotFlushed { expected, actual },
        }
    }

    fn from_record(record: TransferErrorRecord) -> Self {
        match record {
            TransferErrorRecord::VoteChanged { expected, actual } => Self::VoteChanged { expected, actual },
            TransferErrorRecord::LogNotFlushed { expected, actual } => Self::LogNotFlushed { expected, actual },
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotRecord {
    #[serde(with = "encoding")]
    last_log_id: Option<LogId>,
    membership: StoredMembershipRecord,
    /// Always empty.
    #[serde(default)]
    id: String,
}

impl Encoding for SnapshotMeta {
    type Record = SnapshotRecord;

    fn to_record(&self) -> SnapshotRecord {
        let membership = self.last_membership.to_record();
        SnapshotRecord { last_log_id: self.last_log_id, membership, id: String::new() }
    }

    fn from_record(record: SnapshotRecord) -> Self {
        Self { last_log_id: record.last_log_id, last_membership: StoredMembership::from_record(record.membership) }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SnapshotAnswerRecord {
    #[serde(with = "encoding")]
    vote: Vote,
}

impl Encoding for SnapshotResponse<RaftTypes> {
    type Record = SnapshotAnswerRecord;

    fn to_record(&self) -> SnapshotAnswerRecord {
        SnapshotAnswerRecord { vote: self.vote }
    }

    fn from_record(record: SnapshotAnswerRecord) -> Self {
        Self { vote: record.vote }
    }
}
