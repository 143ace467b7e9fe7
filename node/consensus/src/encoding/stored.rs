//! The records of the log, the vote and the markers of the state. Messages contain them too.
//!
//! Questions between nodes have field names, so those of votes and log ids must stay as well.

use crate::encoding::types::{EncodedProposal, LeaderId, LogEntry, LogId, StoredMembership, Vote};
use crate::encoding::{self, Encoding};
use bytes::Bytes;
use openraft::{EmptyNode, EntryPayload, Membership};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize, Deserialize)]
pub(crate) struct LeaderRecord {
    term: u64,
    node_id: u64,
}

impl Encoding for LeaderId {
    type Record = LeaderRecord;

    fn to_record(&self) -> LeaderRecord {
        LeaderRecord { term: self.term, node_id: self.node_id }
    }

    fn from_record(record: LeaderRecord) -> Self {
        Self { term: record.term, node_id: record.node_id }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    #[serde(with = "encoding")]
    leader_id: LeaderId,
    committed: bool,
}

impl Encoding for Vote {
    type Record = VoteRecord;

    fn to_record(&self) -> VoteRecord {
        VoteRecord { leader_id: self.leader_id, committed: self.committed }
    }

    fn from_record(record: VoteRecord) -> Self {
        Self { leader_id: record.leader_id, committed: record.committed }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogIdRecord {
    #[serde(with = "encoding")]
    leader_id: LeaderId,
    index: u64,
}

impl Encoding for LogId {
    type Record = LogIdRecord;

    fn to_record(&self) -> LogIdRecord {
        LogIdRecord { leader_id: self.leader_id, index: self.index }
    }

    fn from_record(record: LogIdRecord) -> Self {
        Self { leader_id: record.leader_id, index: record.index }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// Two sets during a change.
    voters: Vec<BTreeSet<u64>>,
    /// Voters and learners, each with an empty array.
    nodes: BTreeMap<u64, [(); 0]>,
}

impl Encoding for Membership<u64, EmptyNode> {
    type Record = MembershipRecord;

    fn to_record(&self) -> MembershipRecord {
        let nodes = self.nodes().map(|(id, _)| (*id, [])).collect();
        MembershipRecord { voters: self.get_joint_config().clone(), nodes }
    }

    fn from_record(record: MembershipRecord) -> Self {
        Self::new_with_defaults(record.voters, record.nodes.into_keys())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredMembershipRecord {
    #[serde(with = "encoding")]
    log_id: Option<LogId>,
    membership: MembershipRecord,
}

impl Encoding for StoredMembership {
    type Record = StoredMembershipRecord;

    fn to_record(&self) -> StoredMembershipRecord {
        StoredMembershipRecord { log_id: *self.log_id(), membership: self.membership().to_record() }
    }

    fn from_record(record: StoredMembershipRecord) -> Self {
        Self::new(record.log_id, Membership::from_record(record.membership))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct LogEntryRecord {
    #[serde(with = "encoding")]
    log_id: LogId,
    payload: PayloadRecord,
}

#[derive(Serialize, Deserialize)]
enum PayloadRecord {
    Blank,
    Normal(Bytes),
    Membership(MembershipRecord),
}

impl Encoding for LogEntry {
    type Record = LogEntryRecord;

    fn to_record(&self) -> LogEntryRecord {
        let payload = match &self.payload {
            EntryPayload::Blank => PayloadRecord::Blank,
            EntryPayload::Normal(proposal) => PayloadRecord::Normal(proposal.bytes.clone()),
            EntryPayload::Membership(membership) => PayloadRecord::Membership(membership.to_record()),
        };
        LogEntryRecord { log_id: self.log_id, payload }
    }

    fn from_record(record: LogEntryRecord) -> Self {
        let payload = match record.payload {
            PayloadRecord::Blank => EntryPayload::Blank,
            PayloadRecord::Normal(bytes) => EntryPayload::Normal(EncodedProposal { bytes, trace: None }),
            PayloadRecord::Membership(membership) => EntryPayload::Membership(Membership::from_record(membership)),
        };
        Self { log_id: record.log_id, payload }
    }
}
