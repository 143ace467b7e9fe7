//! Errors of this crate. Each variant tells the caller what it can do.

use portolan_meta::id::NodeId;
use portolan_store::StoreError;
use serde::{Deserialize, Serialize};

/// Why the Raft group could not be started, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The static member list is invalid.
    #[error("invalid member list: {0}")]
    Members(MembersError),
    /// openraft rejected the settings.
    #[error("invalid Raft settings: {0}")]
    Settings(String),
    /// The log or the state cannot be read, written or decoded.
    #[error("cannot access the metadata: {0}")]
    Store(#[from] std::io::Error),
    /// Raft stopped. The node must be restarted; its log shows the cause.
    #[error("Raft stopped: {0}")]
    Raft(String),
}

/// Why a member list is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The list is empty.
    #[error("the list is empty")]
    Empty,
    /// No member votes.
    #[error("the list has no voter")]
    NoVoter,
    /// This node is not in the list.
    #[error("this node, {0}, is not in the list")]
    SelfMissing(u64),
    /// An id is listed twice.
    #[error("node {0} is in the list twice")]
    Duplicate(u64),
}

/// Why a proposal has no outcome.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// No leader accepted the command before the deadline. It was not committed.
    #[error("the cluster has no leader")]
    NoLeader,
    /// The deadline passed after the command was sent to a leader. It may have been committed, or may still be.
    #[error("no outcome within the deadline; the command may have been applied")]
    Deadline,
    /// The command exceeds the size limit of a log entry.
    #[error("the command has {bytes} bytes; the limit is {limit}")]
    TooLarge {
        /// Size of the command in bytes.
        bytes: usize,
        /// Limit in bytes.
        limit: usize,
    },
    /// This node is stopping. The outcome is unknown.
    #[error("this node is stopping")]
    Stopped,
}

/// Why the state could not be hashed.
#[derive(Debug, thiserror::Error)]
pub enum StateHashError {
    /// Another hash is being computed. Only one runs at a time, because each reads the whole state.
    #[error("another hash of the state is being computed; retry later")]
    Busy,
    /// This node is stopping.
    #[error("this node is stopping")]
    Stopped,
    /// The state cannot be read.
    #[error("cannot access the metadata: {0}")]
    Store(#[from] std::io::Error),
}

/// Why a leadership transfer failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeadershipTransferError {
    /// No leader answered before the deadline. Nothing was changed.
    #[error("the cluster has no leader")]
    NoLeader,
    /// The named node cannot become the leader now. Nothing was changed.
    #[error("node {node} cannot become the leader: {why}")]
    Ineligible {
        /// The named node.
        node: NodeId,
        /// The reason.
        why: IneligibleReason,
    },
    /// No other voter can become the leader now. Nothing was changed.
    #[error("no other voter is reachable and up to date")]
    NoCandidate,
    /// The transfer was requested but not confirmed. Another node may lead, or an election may be running.
    #[error("no other node became the leader in time")]
    Unconfirmed,
    /// The leader runs an older version, which does not support leadership transfers. Nothing was changed.
    #[error("the version of the leader, node {node}, does not support leadership transfer; upgrade that node")]
    Unsupported {
        /// The leader.
        node: NodeId,
    },
    /// This node is stopping.
    #[error("this node is stopping")]
    Stopped,
}

/// Why a node cannot become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum IneligibleReason {
    /// It is not a voter.
    #[error("it has no vote")]
    NoVote,
    /// It does not answer the leader.
    #[error("it does not answer the leader")]
    Silent,
    /// Its log is too far behind.
    #[error("its log is {entries} entries behind that of the leader")]
    Behind {
        /// Log entries that it lacks.
        entries: u64,
    },
    /// It may be unable to store its vote or the next log entries.
    #[error("its disk is stalled, or has almost no space or inodes left")]
    CannotWrite,
}

/// Why the state of another node cannot be stored on this one.
#[derive(Debug, thiserror::Error)]
pub enum PreloadError {
    /// The files do not fit on the disk. Those that have arrived are kept for the next start.
    #[error(
        "the disk lacks {lacking_bytes} bytes: {missing_bytes} bytes of metadata are still to be loaded, \
         {reserve_bytes} have to stay free (storage.reserve_bytes), and only {free_bytes} are free. Free space, then \
         start the node again; it continues with the files that it has"
    )]
    DiskFull {
        /// Bytes that have to be freed.
        lacking_bytes: u64,
        /// Bytes of the state that have not arrived yet.
        missing_bytes: u64,
        /// See [`portolan_store::StoreConfig::reserve_bytes`].
        reserve_bytes: u64,
        /// Free bytes of the disk.
        free_bytes: u64,
    },
    /// The data folder cannot be read or written.
    #[error("cannot store the metadata of another node: {0}")]
    Store(#[from] StoreError),
}

/// Why a view is not available.
#[derive(Debug, thiserror::Error)]
pub enum ReadBarrierError {
    /// No leader confirmed a read index before the deadline, or this node did not apply that index in time.
    #[error("no leader confirmed the current state within the deadline")]
    Unavailable,
    /// The limit of waiting reads is reached; see [`crate::ConsensusConfig::max_waiting_reads`].
    #[error("too many reads are waiting for the leader")]
    Busy,
    /// This node is stopping.
    #[error("this node is stopping")]
    Stopped,
}
