//! Metrics of this crate.

use crate::error::PeerError;
use crate::rejection::{CallSide, RejectionKind};
use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use portolan_meta::id::NodeId;
use std::time::Duration;
use strum::VariantArray;

/// Values of the label `call`.
const CALLS: [&str; 26] = [
    "accuse",
    "append",
    "blob_sums",
    "certify",
    "describe_state",
    "erase",
    "erase_metadata",
    "forward_upload",
    "hand_over",
    "hello",
    "join",
    "open_checkpoint",
    "ping",
    "pre_vote",
    "propose",
    "read_blob",
    "read_checkpoint",
    "read_delta",
    "read_index",
    "read_many",
    "share_authority",
    "snapshot",
    "transfer_leader",
    "transfers",
    "vote",
    "write_mirror",
];

/// Registers the help texts, and creates the metrics whose labels are known. Repeated calls are harmless.
pub(crate) fn describe() {
    describe_counter!("portolan_peer_calls_total", Unit::Count, "Number of calls to other nodes, by outcome.");
    describe_counter!(
        "portolan_peer_refused_total",
        Unit::Count,
        "Number of messages that this node or a peer refused because of the sender's identity."
    );
    describe_histogram!(
        "portolan_peer_round_trip_seconds",
        Unit::Seconds,
        "Round-trip time of successful pings to a peer."
    );
    describe_gauge!("portolan_peer_connections", "Number of open connections that this node has made to other nodes.");
    connections().increment(0);
    for call in CALLS {
        calls(call, None).increment(0);
    }
    for by in [CallSide::ThisNode, CallSide::Peer] {
        for &reason in RejectionKind::VARIANTS {
            refused(by, reason).increment(0);
        }
    }
}

/// Creates the metrics of a peer.
pub(crate) fn describe_peer(peer: NodeId) {
    drop(round_trips(peer));
}

/// Counts calls that ended with this error, or with none.
pub(crate) fn calls(call: &'static str, error: Option<&PeerError>) -> Counter {
    counter!("portolan_peer_calls_total", "call" => call, "outcome" => outcome(error))
}

pub(crate) fn refused(by: CallSide, reason: RejectionKind) -> Counter {
    let by = match by {
        CallSide::ThisNode => "us",
        CallSide::Peer => "peer",
    };
    counter!("portolan_peer_refused_total", "by" => by, "reason" => reason.as_str())
}

pub(crate) fn round_trip(peer: NodeId, took: Duration) {
    round_trips(peer).record(took);
}

fn round_trips(peer: NodeId) -> Histogram {
    histogram!("portolan_peer_round_trip_seconds", "peer" => peer.to_string())
}

fn outcome(error: Option<&PeerError>) -> &'static str {
    let Some(error) = error else { return "ok" };
    match error {
        PeerError::UnknownNode(_) => "unknown_node",
        PeerError::NoIdentity => "no_identity",
        PeerError::Unreachable(_) => "unreachable",
        PeerError::Starting => "starting",
        PeerError::Deadline => "deadline",
        PeerError::Refused { .. } => "refused",
        PeerError::NotLeader { .. } => "not_leader",
        PeerError::NotFound => "not_found",
        PeerError::Busy => "busy",
        PeerError::Corrupt { .. } => "corrupt",
        PeerError::Malformed(_) => "malformed",
        PeerError::Remote(_) => "remote",
        PeerError::Stopped => "stopped",
    }
}

pub(crate) fn connections() -> Gauge {
    gauge!("portolan_peer_connections")
}
