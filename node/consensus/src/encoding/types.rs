//! Type parameters of openraft.

use bytes::Bytes;
use openraft::impls::EmptyNode;
use portolan_meta::outcome::Outcome;
use portolan_trace::TraceContext;
use std::fmt;

openraft::declare_raft_types!(
    pub(crate) RaftTypes:
        D = EncodedProposal,
        R = ApplyReply,
        NodeId = u64,
        Node = EmptyNode,
);

/// An encoded proposal. The leader encodes it once, with its time stamp; log and network copy the bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EncodedProposal {
    pub(crate) bytes: Bytes,
    /// Trace context of the proposal, until the entry is in the log. It is neither stored nor sent as part of the
    /// entry.
    pub(crate) trace: Option<TraceContext>,
}

impl fmt::Debug for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncodedProposal({} bytes)", self.bytes.len())
    }
}

impl fmt::Display for EncodedProposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Result of an apply; `None` for blank and membership entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApplyReply(pub(crate) Option<Outcome>);

pub(crate) type LogEntry = openraft::alias::EntryOf<RaftTypes>;
pub(crate) type LogId = openraft::alias::LogIdOf<RaftTypes>;
pub(crate) type LeaderId = openraft::vote::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Vote = openraft::alias::VoteOf<RaftTypes>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<RaftTypes>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<RaftTypes>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<RaftTypes>;
pub(crate) type AppendResult = openraft::raft::AppendResult<RaftTypes>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<RaftTypes>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<RaftTypes>;

/// Returns the index of a log id, or 0 for `None`.
pub(crate) fn index_of(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}
