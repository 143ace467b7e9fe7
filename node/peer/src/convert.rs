//! Converts between the wire types and the types that other crates use.

use crate::error::PeerError;
use crate::identity::{AcknowledgedPosition, ExpectedIdentity, LogPosition};
use crate::message::{
    AppendCall, CertificateDates, HelloCall, HelloReply, NodeLoad, PeerClock, PeerLevels, PeerTrust, PingCall,
    PingReply, ProposeReply, ReadBlobCall, ReadVote, RelayMode, ReplicaDigest, SnapshotChunk, SnapshotFile,
    SnapshotFrame, SnapshotHeader, StateLoadProgress,
};
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_proto::Message;
use portolan_proto::v1;
use portolan_trace::{EncodedTraceContext, TraceContext};
use portolan_trust::KeyFingerprint;
use std::time::Duration;

pub(crate) fn append_to_wire(append: AppendCall) -> v1::AppendRequest {
    let traces = append.traces.iter().filter_map(|(index, context)| {
        let EncodedTraceContext { traceparent, tracestate } = context.to_wire()?;
        Some(v1::EntryTrace { index: *index, traceparent, tracestate })
    });
    v1::AppendRequest { traces: traces.collect(), payload: append.payload, synced: append.synced }
}

/// Omits trace contexts that cannot be parsed, because the entries matter and the spans do not.
pub(crate) fn append_from_wire(append: v1::AppendRequest) -> AppendCall {
    let traces = append.traces.into_iter().filter_map(|trace| {
        let wire = EncodedTraceContext { traceparent: trace.traceparent, tracestate: trace.tracestate };
        Some((trace.index, TraceContext::from_wire(wire)?))
    });
    AppendCall { traces: traces.collect(), payload: append.payload, synced: append.synced }
}

pub(crate) fn digest_from_wire(text: &str) -> Result<Digest, PeerError> {
    text.parse().map_err(|_| PeerError::Malformed(format!("invalid digest {text:?}")))
}

pub(crate) fn read_to_wire(read: &ReadBlobCall) -> v1::ReadBlobRequest {
    v1::ReadBlobRequest {
        digest: read.digest.to_string(),
        offset: read.offset,
        limit: read.limit,
        relay: read.relay == RelayMode::Whole,
        relay_range: read.relay == RelayMode::Range,
        accepts_waiting: read.relay != RelayMode::Never,
    }
}

pub(crate) fn read_from_wire(read: &v1::ReadBlobRequest) -> Result<ReadBlobCall, PeerError> {
    let relay = match (read.relay_range, read.relay) {
        (true, _) => RelayMode::Range,
        (false, true) => RelayMode::Whole,
        (false, false) => RelayMode::Never,
    };
    Ok(ReadBlobCall { digest: digest_from_wire(&read.digest)?, offset: read.offset, limit: read.limit, relay })
}

pub(crate) fn hello_to_wire(call: HelloCall) -> v1::HelloRequest {
    v1::HelloRequest { name: call.name, storage_uuid: call.storage_uuid }
}

pub(crate) fn hello_from_wire(call: v1::HelloRequest) -> HelloCall {
    HelloCall { name: call.name, storage_uuid: call.storage_uuid }
}

pub(crate) fn hello_reply_to_wire(reply: HelloReply) -> v1::HelloReply {
    v1::HelloReply {
        name: reply.name,
        cluster_id: reply.cluster_id,
        epoch: reply.epoch,
        known_storage_uuid: reply.known_storage_uuid,
        known_node: reply.known_node.map(|node| node.0),
        members: reply.members,
        known_start: reply.known.map(known_to_wire),
        newest_level: reply.newest_level,
        node: reply.node.map(|node| node.0),
        master_key: reply.master_key,
    }
}

fn known_to_wire(known: ExpectedIdentity) -> v1::KnownStart {
    let position = known.kept.map_or_else(LogPosition::default, |kept| kept.position);
    v1::KnownStart {
        incarnation: known.incarnation,
        start: known.start,
        kept_by: known.kept.map(|kept| kept.incarnation),
        kept_index: position.index,
        kept_term: position.term,
    }
}

fn known_from_wire(storage_uuid: &str, known: v1::KnownStart) -> ExpectedIdentity {
    let position = LogPosition { index: known.kept_index, term: known.kept_term };
    ExpectedIdentity {
        storage_uuid: storage_uuid.to_owned(),
        incarnation: known.incarnation,
        start: known.start,
        kept: known.kept_by.map(|incarnation| AcknowledgedPosition { incarnation, position }),
    }
}

pub(crate) fn hello_reply_from_wire(reply: v1::HelloReply) -> HelloReply {
    let storage = reply.known_storage_uuid.as_deref().unwrap_or_default();
    HelloReply {
        known: reply.known_start.map(|known| known_from_wire(storage, known)),
        newest_level: reply.newest_level,
        name: reply.name,
        cluster_id: reply.cluster_id,
        node: reply.node.map(NodeId),
        master_key: reply.master_key,
        epoch: reply.epoch,
        known_storage_uuid: reply.known_storage_uuid,
        known_node: reply.known_node.map(NodeId),
        members: reply.members,
    }
}

pub(crate) fn ping_to_wire(reply: PingReply) -> v1::PingReply {
    v1::PingReply {
        applied: reply.applied,
        term: reply.term,
        leader: reply.leader.map_or(0, |node| node.0),
        writable: reply.writable,
        ready: reply.ready,
        version: reply.version,
        load: reply.load.map(load_to_wire),
        round_trips: reply.round_trips.into_iter().map(round_trip_to_wire).collect(),
        quorum: reply.quorum,
        disk_reserve_bytes: reply.disk_reserve_bytes,
        failures: reply.failures.into_iter().collect(),
        certificates: reply.certificates.into_iter().map(certificate_to_wire).collect(),
        wall_ms: reply.clock.map(|clock| clock.wall_ms),
        time_ms: reply.clock.and_then(|clock| clock.time_ms),
        kept_index: reply.durable_position.map(|position| position.index),
        kept_term: reply.durable_position.map(|position| position.term),
        level: reply.levels.map(|levels| levels.applied),
        newest_level: reply.levels.map(|levels| levels.newest),
        replica: reply.replica.map(replica_to_wire),
        registry: reply.registry,
        state_loads: reply.state_loads.into_iter().map(state_load_to_wire).collect(),
        trust: reply.trust.map(|trust| trust_to_wire(&trust)),
        profile: reply.profile,
    }
}

fn state_load_to_wire((node, progress): (NodeId, StateLoadProgress)) -> v1::StateLoad {
    let StateLoadProgress { loaded_bytes, total_bytes, bytes_per_second } = progress;
    v1::StateLoad { node: node.0, loaded_bytes, total_bytes, bytes_per_second }
}

fn state_load_from_wire(load: &v1::StateLoad) -> (NodeId, StateLoadProgress) {
    let v1::StateLoad { node, loaded_bytes, total_bytes, bytes_per_second } = *load;
    (NodeId(node), StateLoadProgress { loaded_bytes, total_bytes, bytes_per_second })
}

fn trust_to_wire(trust: &PeerTrust) -> v1::TrustState {
    let keys = |keys: &[KeyFingerprint]| keys.iter().map(fingerprint_to_wire).collect();
    v1::TrustState {
        roots: keys(&trust.roots),
        issuer: trust.issuer.as_ref().map(fingerprint_to_wire).unwrap_or_default(),
        signers: keys(&trust.signers),
    }
}

fn trust_from_wire(trust: &v1::TrustState) -> PeerTrust {
    let keys = |keys: &[Bytes]| keys.iter().filter_map(fingerprint_from_wire).collect();
    PeerTrust { roots: keys(&trust.roots), issuer: fingerprint_from_wire(&trust.issuer), signers: keys(&trust.signers) }
}

pub(crate) fn fingerprint_to_wire(key: &KeyFingerprint) -> Bytes {
    Bytes::copy_from_slice(&key.0)
}

/// Returns `None` unless the bytes are a SHA-256 hash.
pub(crate) fn fingerprint_from_wire(bytes: &Bytes) -> Option<KeyFingerprint> {
    <[u8; 32]>::try_from(&bytes[..]).ok().map(KeyFingerprint)
}

fn certificate_to_wire(dates: CertificateDates) -> v1::Certificate {
    v1::Certificate { purpose: dates.purpose, begins: dates.begins, ends: dates.ends }
}

fn certificate_from_wire(dates: v1::Certificate) -> CertificateDates {
    CertificateDates { purpose: dates.purpose, begins: dates.begins, ends: dates.ends }
}

pub(crate) fn ping_call_to_wire(call: PingCall) -> v1::PingRequest {
    v1::PingRequest { name: call.name, address: call.address }
}

pub(crate) fn ping_call_from_wire(call: v1::PingRequest) -> PingCall {
    PingCall { name: call.name, address: call.address }
}

fn replica_to_wire(replica: ReplicaDigest) -> v1::Replica {
    v1::Replica { index: replica.index, digest: replica.digest.to_vec().into() }
}

fn replica_from_wire(replica: &v1::Replica) -> Option<ReplicaDigest> {
    let digest = <[u8; 32]>::try_from(&replica.digest[..]).ok()?;
    Some(ReplicaDigest { index: replica.index, digest })
}

fn load_to_wire(load: NodeLoad) -> v1::NodeLoad {
    v1::NodeLoad {
        up_ms: load.up_ms,
        requests: load.requests,
        faults: load.faults,
        received_bytes: load.received_bytes,
        sent_bytes: load.sent_bytes,
        queue: load.queue,
        queue_bytes: load.queue_bytes,
        fetches: load.fetches,
        uploads: load.uploads,
        disk_free_bytes: load.disk_free_bytes,
        delta_saved_bytes: load.delta_saved_bytes,
    }
}

fn load_from_wire(load: v1::NodeLoad) -> NodeLoad {
    NodeLoad {
        up_ms: load.up_ms,
        requests: load.requests,
        faults: load.faults,
        received_bytes: load.received_bytes,
        sent_bytes: load.sent_bytes,
        queue: load.queue,
        queue_bytes: load.queue_bytes,
        fetches: load.fetches,
        uploads: load.uploads,
        disk_free_bytes: load.disk_free_bytes,
        delta_saved_bytes: load.delta_saved_bytes,
    }
}

fn round_trip_to_wire((node, took): (NodeId, Duration)) -> v1::RoundTrip {
    v1::RoundTrip { node: node.0, rtt_us: u64::try_from(took.as_micros()).unwrap_or(u64::MAX) }
}

pub(crate) fn ping_from_wire(reply: v1::PingReply) -> PingReply {
    let round_trips = reply.round_trips.iter().map(|trip| (NodeId(trip.node), Duration::from_micros(trip.rtt_us)));
    PingReply {
        applied: reply.applied,
        term: reply.term,
        leader: (reply.leader != 0).then_some(NodeId(reply.leader)),
        writable: reply.writable,
        ready: reply.ready,
        version: reply.version,
        load: reply.load.map(load_from_wire),
        round_trips: round_trips.collect(),
        quorum: reply.quorum,
        disk_reserve_bytes: reply.disk_reserve_bytes,
        failures: reply.failures.into_iter().collect(),
        certificates: reply.certificates.into_iter().map(certificate_from_wire).collect(),
        clock: reply.wall_ms.map(|wall_ms| PeerClock { wall_ms, time_ms: reply.time_ms }),
        durable_position: reply.kept_index.zip(reply.kept_term).map(|(index, term)| LogPosition { index, term }),
        levels: reply.level.zip(reply.newest_level).map(|(applied, newest)| PeerLevels { applied, newest }),
        replica: reply.replica.as_ref().and_then(replica_from_wire),
        registry: reply.registry,
        state_loads: reply.state_loads.iter().map(state_load_from_wire).collect(),
        trust: reply.trust.as_ref().map(trust_from_wire),
        profile: reply.profile,
    }
}

pub(crate) fn propose_reply_to_wire(reply: ProposeReply) -> v1::ProposeReply {
    v1::ProposeReply { index: reply.index, outcome: reply.outcome }
}

pub(crate) fn propose_reply_from_wire(reply: v1::ProposeReply) -> ProposeReply {
    ProposeReply { index: reply.index, outcome: reply.outcome }
}

pub(crate) fn read_vote_to_wire(vote: ReadVote) -> v1::ReadVote {
    v1::ReadVote { term: vote.term, node: vote.node.0 }
}

pub(crate) fn read_vote_from_wire(vote: v1::ReadVote) -> ReadVote {
    ReadVote { term: vote.term, node: NodeId(vote.node) }
}

pub(crate) fn frame_to_wire(frame: SnapshotFrame) -> v1::SnapshotFrame {
    use v1::snapshot_frame::Frame;
    let frame = match frame {
        SnapshotFrame::Header(header) => {
            let files = header.files.into_iter().map(file_to_wire).collect();
            Frame::Header(v1::SnapshotHeader { meta: header.meta, files })
        }
        SnapshotFrame::Data(data) => {
            Frame::Data(v1::SnapshotData { file: data.file, offset: data.offset, bytes: data.bytes })
        }
    };
    v1::SnapshotFrame { frame: Some(frame) }
}

pub(crate) fn file_to_wire(file: SnapshotFile) -> v1::SnapshotFile {
    v1::SnapshotFile { name: file.name, size: file.size, sha256: file.sha256.to_vec().into() }
}

pub(crate) fn frame_from_wire(frame: v1::SnapshotFrame) -> Result<SnapshotFrame, PeerError> {
    use v1::snapshot_frame::Frame;
    match frame.frame {
        Some(Frame::Header(header)) => {
            let files = header.files.into_iter().map(file_from_wire).collect::<Result<_, _>>()?;
            Ok(SnapshotFrame::Header(SnapshotHeader { meta: header.meta, files }))
        }
        Some(Frame::Data(data)) => {
            Ok(SnapshotFrame::Data(SnapshotChunk { file: data.file, offset: data.offset, bytes: data.bytes }))
        }
        None => Err(PeerError::Malformed("a frame of the snapshot is empty".to_owned())),
    }
}

pub(crate) fn file_from_wire(file: v1::SnapshotFile) -> Result<SnapshotFile, PeerError> {
    // The receiver creates a file with this name, which must not be outside its directory.
    let is_plain_name = !file.name.is_empty() && !file.name.starts_with('.') && !file.name.contains(['/', '\\', '\0']);
    if !is_plain_name {
        return Err(PeerError::Malformed(format!("invalid name of a snapshot file: {:?}", file.name)));
    }
    let sha256 = <[u8; 32]>::try_from(&file.sha256[..])
        .map_err(|_| PeerError::Malformed("a SHA-256 digest does not have 32 bytes".to_owned()))?;
    Ok(SnapshotFile { name: file.name, size: file.size, sha256 })
}

impl PingReply {
    /// Encodes the reply for a node that does not ping its sender.
    #[must_use]
    pub fn encode(self) -> bytes::Bytes {
        ping_to_wire(self).encode_to_vec().into()
    }

    /// Reads the result of [`Self::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Message::decode(bytes).ok().map(ping_from_wire)
    }
}
#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a panic fails the test")]

    use super::{
        KeyFingerprint, digest_from_wire, file_from_wire, frame_from_wire, frame_to_wire, hello_reply_from_wire,
        hello_reply_to_wire, ping_from_wire, ping_to_wire, read_from_wire, read_to_wire,
    };
    use crate::error::PeerError;
    use crate::identity::{AcknowledgedPosition, ExpectedIdentity, LogPosition};
    use crate::message::{
        CertificateDates, HelloReply, NodeLoad, PeerClock, PeerLevels, PeerTrust, PingReply, ReadBlobCall, RelayMode,
        ReplicaDigest, SnapshotChunk, SnapshotFile, SnapshotFrame, SnapshotHeader, StateLoadProgress,
    };
    use bytes::Bytes;
    use portolan_meta::id::NodeId;
    use portolan_oci::Digest;
    use portolan_proto::v1;
    use std::collections::BTreeMap;
    use std::time::Duration;

    #[test]
    fn snapshot_frames_round_trip() {
        let file = SnapshotFile { name: "000012.sst".to_owned(), size: 9, sha256: [7; 32] };
        let header = SnapshotHeader { meta: Bytes::from_static(b"meta"), files: vec![file] };
        let data = SnapshotChunk { file: 0, offset: 4, bytes: Bytes::from_static(b"bytes") };
        for frame in [SnapshotFrame::Header(header), SnapshotFrame::Data(data)] {
            assert_eq!(frame_from_wire(frame_to_wire(frame.clone())), Ok(frame));
        }
        assert!(frame_from_wire(v1::SnapshotFrame { frame: None }).is_err());
    }

    #[test]
    fn an_older_node_serves_a_relayed_range_only_from_its_disk() {
        let read = |relay| ReadBlobCall { digest: Digest::sha256_of(b""), offset: 7, limit: Some(9), relay };
        // (request, value of the field `relay`, which is all that an older node reads)
        for (relay, older) in [(RelayMode::Never, false), (RelayMode::Whole, true), (RelayMode::Range, false)] {
            let wire = read_to_wire(&read(relay));
            assert_eq!(wire.relay, older, "{relay:?}");
            assert_eq!(read_from_wire(&wire), Ok(read(relay)));
        }
    }

    #[test]
    fn a_file_name_outside_the_folder_is_refused() {
        let file =
            |name: &str, sha: usize| v1::SnapshotFile { name: name.to_owned(), size: 1, sha256: vec![0; sha].into() };
        for name in ["", ".", "..", "../x", "a/b", "a\\b", "/etc", "a\0b"] {
            assert!(matches!(file_from_wire(file(name, 32)), Err(PeerError::Malformed(_))), "{name:?}");
        }
        assert!(file_from_wire(file("MANIFEST-000005", 32)).is_ok());
        assert!(file_from_wire(file("CURRENT", 31)).is_err());
    }

    #[test]
    fn an_unknown_leader_stays_unknown() {
        for leader in [None, Some(NodeId(3))] {
            let reply = PingReply { leader, applied: 5, ..PingReply::default() };
            assert_eq!(ping_from_wire(ping_to_wire(reply.clone())), reply);
        }
    }

    #[test]
    fn optional_fields_of_a_ping_reply_round_trip() {
        let load = NodeLoad {
            delta_saved_bytes: 11,
            up_ms: 1,
            requests: 2,
            faults: 3,
            received_bytes: 4,
            sent_bytes: 5,
            queue: 6,
            queue_bytes: 7,
            fetches: 8,
            uploads: 9,
            disk_free_bytes: Some(10),
        };
        let round_trips = BTreeMap::from([(NodeId(2), Duration::from_micros(101_250))]);
        for load in [None, Some(load), Some(NodeLoad { disk_free_bytes: None, ..load })] {
            let reply = PingReply {
                load,
                round_trips: round_trips.clone(),
                clock: Some(PeerClock { wall_ms: 1, time_ms: Some(2) }),
                durable_position: Some(LogPosition { index: 3, term: 4 }),
                levels: Some(PeerLevels { applied: 1, newest: 2 }),
                replica: Some(ReplicaDigest { index: 5, digest: [6; 32] }),
                trust: Some(PeerTrust {
                    roots: [1, 2].map(|key| KeyFingerprint([key; 32])).to_vec(),
                    issuer: load.map(|_| KeyFingerprint([1; 32])),
                    signers: vec![KeyFingerprint([2; 32])],
                }),
                ..PingReply::default()
            };
            assert_eq!(ping_from_wire(ping_to_wire(reply.clone())), reply);
        }
        let of_an_older_node = v1::PingReply { applied: 5, ..v1::PingReply::default() };
        assert_eq!(ping_from_wire(of_an_older_node), PingReply { applied: 5, ..PingReply::default() });
    }

    #[test]
    fn the_condition_in_a_ping_reply_round_trips() {
        let certificate = CertificateDates { purpose: "peer".to_owned(), begins: -5, ends: 1_893_456_000 };
        for quorum in [None, Some(false), Some(true)] {
            let certificates = vec![certificate.clone()];
            let progress = StateLoadProgress { loaded_bytes: 1, total_bytes: 3, bytes_per_second: 2 };
            let reply = PingReply {
                quorum,
                disk_reserve_bytes: Some(7),
                failures: [("audit_failing".to_owned(), "full".to_owned())].into(),
                certificates,
                registry: "http://10.0.1.10:5000".to_owned(),
                state_loads: vec![(NodeId(4), progress)],
                profile: "wan".to_owned(),
                ..PingReply::default()
            };
            assert_eq!(ping_from_wire(ping_to_wire(reply.clone())), reply);
        }
    }

    #[test]
    fn the_known_start_of_a_hello_reply_round_trips() {
        let kept = AcknowledgedPosition { incarnation: 6, position: LogPosition { index: 812, term: 3 } };
        let known = |start: Option<&str>, kept| ExpectedIdentity {
            storage_uuid: "s".to_owned(),
            incarnation: 7,
            start: start.map(str::to_owned),
            kept,
        };
        for known in [None, Some(known(None, None)), Some(known(Some("x"), Some(kept)))] {
            let reply = HelloReply {
                known_storage_uuid: Some("s".to_owned()),
                known,
                newest_level: Some(2),
                master_key: Some("f".to_owned()),
                node: Some(NodeId(3)),
                ..HelloReply::default()
            };
            assert_eq!(hello_reply_from_wire(hello_reply_to_wire(reply.clone())), reply);
        }
    }

    #[test]
    fn an_invalid_digest_is_malformed() {
        assert!(matches!(digest_from_wire("sha256:xyz"), Err(PeerError::Malformed(_))));
    }
}
