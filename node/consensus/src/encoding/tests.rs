use super::messages::VoteCall;
use super::{Encoding, decode, encode};
use crate::encoding::types::{
    AppendRequest, AppendResult, EncodedProposal, LogEntry, LogId, RaftTypes, SnapshotMeta, StoredMembership, Vote,
    VoteRequest, VoteResponse,
};
use crate::quorum::early_commit::SharedEntry;
use bytes::Bytes;
use openraft::raft::{
    AppendError, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::vote::{RaftLeaderId, leader_id_adv};
use openraft::{EntryPayload, Membership};
use std::collections::BTreeSet;

const LOG_ID: &[u8] = b"\x92\x92\x03\x02\x09";
/// The vote of a leader.
const VOTE: &[u8] = b"\x92\x92\x03\x02\xc3";
/// The vote of a candidate.
const CANDIDATE: &[u8] = b"\x92\x92\x03\x02\xc2";
/// Voters 1 and 2, and learner 4.
const MEMBERSHIP: &[u8] = b"\x92\x91\x92\x01\x02\x83\x01\x90\x02\x90\x04\x90";

fn log_id() -> LogId {
    LogId::new(leader_id_adv::LeaderId::new(3_u64, 2_u64).to_committed(), 9)
}

fn snapshot_meta() -> SnapshotMeta {
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([1, 2])], [4]);
    SnapshotMeta { last_log_id: Some(log_id()), last_membership: StoredMembership::new(Some(log_id()), membership) }
}

/// Data folders and nodes of released versions contain and expect these bytes. If openraft changes a type, convert
/// it; do not adapt the bytes.
fn check<T: Encoding>(value: &T, parts: &[&[u8]]) {
    let (expected, name) = (parts.concat(), std::any::type_name::<T>());
    assert_eq!(encode(value).expect("encoding failed"), expected, "{name}");
    let decoded: T = decode(&expected).expect(name);
    assert_eq!(encode(&decoded).expect("encoding failed"), expected, "{name}");
}

#[test]
fn stored_values_keep_their_encoding() {
    let entry = |payload| LogEntry { log_id: log_id(), payload };
    let proposal = EncodedProposal { bytes: Bytes::from_static(b"\xa5\x5a"), trace: None };
    let SnapshotMeta { last_membership, .. } = snapshot_meta();
    check(&log_id(), &[LOG_ID]);
    check(&Vote::new_committed(3, 2), &[VOTE]);
    check(&Vote::new(3, 2), &[CANDIDATE]);
    check(&entry(EntryPayload::Blank), &[b"\x92", LOG_ID, b"\xa5Blank"]);
    check(&entry(EntryPayload::Normal(proposal)), &[b"\x92", LOG_ID, b"\x81\xa6Normal\xc4\x02\xa5\x5a"]);
    check(
        &entry(EntryPayload::Membership(last_membership.membership().clone())),
        &[b"\x92", LOG_ID, b"\x81\xaaMembership", MEMBERSHIP],
    );
    check(&last_membership, &[b"\x92", LOG_ID, MEMBERSHIP]);
}

#[test]
fn sent_messages_keep_their_encoding() {
    let (vote, last_log_id) = (Vote::new_committed(3, 2), Some(log_id()));
    let entries = vec![LogEntry { log_id: log_id(), payload: EntryPayload::Blank }];
    check(
        &AppendRequest { vote, prev_log_id: None, entries, leader_commit: last_log_id },
        &[b"\x94", VOTE, b"\xc0\x91\x92", LOG_ID, b"\xa5Blank", LOG_ID],
    );
    check::<AppendResult>(&Ok(last_log_id), &[b"\x81\xa2Ok", LOG_ID]);
    let conflict = AppendError::Conflict { log_id: log_id(), hint: None };
    check::<AppendResult>(&Err(conflict), &[b"\x81\xa3Err\x81\xa8Conflict", LOG_ID]);
    check::<AppendResult>(&Err(AppendError::HigherVote(vote)), &[b"\x81\xa3Err\x81\xaaHigherVote", VOTE]);
    for (leadership_transfer_from, flag) in [(None, b"\xc2"), (Some(vote), b"\xc3")] {
        let request = VoteRequest { vote: Vote::new(3, 2), last_log_id, leadership_transfer_from };
        check(&VoteCall::from(request), &[b"\x93", CANDIDATE, LOG_ID, flag]);
    }
    check(&VoteResponse { vote, vote_granted: true, last_log_id }, &[b"\x93", VOTE, b"\xc3", LOG_ID]);
    check(&TransferLeaderRequest::<RaftTypes>::new(vote, 4, last_log_id), &[b"\x93", VOTE, b"\x04", LOG_ID]);
    check::<TransferLeaderResponse<RaftTypes>>(&Ok(()), &[b"\x81\xa2Ok\xc0"]);
    check::<TransferLeaderResponse<RaftTypes>>(
        &Err(TransferLeaderError::LogNotFlushed { expected: last_log_id, actual: None }),
        &[b"\x81\xa3Err\x81\xadLogNotFlushed\x92", LOG_ID, b"\xc0"],
    );
    check::<TransferLeaderResponse<RaftTypes>>(
        &Err(TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(3, 2) }),
        &[b"\x81\xa3Err\x81\xabVoteChanged\x92", VOTE, CANDIDATE],
    );
    check(&(vote, snapshot_meta()), &[b"\x92", VOTE, b"\x93", LOG_ID, b"\x92", LOG_ID, MEMBERSHIP, b"\xa0"]);
    check(&SnapshotResponse::<RaftTypes> { vote }, &[b"\x91", VOTE]);
}

#[test]
fn an_append_request_round_trips_in_a_compact_encoding() {
    let log_id = log_id();
    let payload = EntryPayload::Normal(EncodedProposal { bytes: Bytes::from(vec![0xa5; 1_000]), trace: None });
    let request = AppendRequest {
        vote: Vote::new_committed(3, 2),
        prev_log_id: None,
        leader_commit: Some(log_id),
        entries: vec![LogEntry { log_id, payload }],
    };
    let bytes = encode(&request).expect("encoding failed");
    assert!(bytes.len() < 1_100, "{} bytes", bytes.len());
    let decoded: AppendRequest = decode(&bytes).expect("decoding failed");
    assert_eq!(decoded.entries, request.entries);
    assert_eq!((decoded.vote, decoded.leader_commit), (request.vote, request.leader_commit));
}

#[test]
fn a_passed_commit_keeps_the_names_of_its_fields() {
    let leader: &[u8] = b"\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x02";
    let expected = [b"\x82\xa6leader", leader, b"\xa9committed\xc3\xa5entry", leader, b"\xa5index\x09"].concat();
    let shared = SharedEntry { leader: Vote::new_committed(3, 2), entry: log_id() };
    assert_eq!(portolan_meta::codec::encode(&shared), expected);
    assert_eq!(rmp_serde::from_slice::<SharedEntry>(&expected).expect("decoding failed"), shared);
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_term_before_it() {
    for (is_transfer, own_term, expected) in [(true, 2, true), (true, 3, false), (true, 1, false), (false, 2, false)] {
        let call = VoteCall { vote: Vote::new(3, 2), last_log_id: None, is_transfer };
        let own = Vote::new_committed(own_term, 1);
        assert_eq!(call.into_request(own).leadership_transfer_from, expected.then_some(own), "{own}");
    }
}
