//! Identities as gRPC metadata: `portolan-*` keys with ASCII values, in requests and in answers.

use crate::guard::check_history;
use crate::identity::{
    AcknowledgedPosition, ExpectedIdentity, FolderHistory, LogPosition, PROTOCOL_VERSION, PeerIdentity,
};
use crate::rejection::{Rejection, RejectionKind};
use http::{HeaderMap, HeaderValue};
use portolan_meta::id::NodeId;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::str::FromStr;

/// The oldest protocol version that the sender accepts. The first release refuses any version but its own.
const PROTOCOL: &str = "portolan-protocol";
/// The newest protocol version that the sender supports. The first release neither sends nor reads it.
const NEWEST_PROTOCOL: &str = "portolan-protocol-newest";
const CLUSTER: &str = "portolan-cluster";
const EPOCH: &str = "portolan-epoch";
const NODE: &str = "portolan-node";
const STORAGE: &str = "portolan-storage";
const INCARNATION: &str = "portolan-incarnation";
const BOOT: &str = "portolan-boot";
/// The newest starts before this one: `6=NAME,5=NAME`.
const STARTS: &str = "portolan-starts";
/// Log position at the beginning of this start: `INDEX/TERM`.
const HELD: &str = "portolan-held";
/// Present if the sender has a leader, although it knows a later epoch.
pub(crate) const SPLIT: &str = "portolan-split";
const TO_NODE: &str = "portolan-to-node";
const TO_STORAGE: &str = "portolan-to-storage";
const TO_INCARNATION: &str = "portolan-to-incarnation";
const TO_START: &str = "portolan-to-start";
/// Log position that the called node has acknowledged, and in which start: `INDEX/TERM@INCARNATION`.
const TO_KEPT: &str = "portolan-to-kept";

/// Earlier starts in each message. Peers have rarely missed more, and a called node knows all of its own.
const STARTS_SENT: usize = 4;

/// Writes the identity of the sender, and its protocol versions from `oldest` on.
///
/// # Errors
/// A value of the identity is not valid in a header.
pub(crate) fn write_identity(headers: &mut HeaderMap, identity: &PeerIdentity, oldest: u32) -> Result<(), Rejection> {
    headers.insert(PROTOCOL, HeaderValue::from(oldest));
    headers.insert(NEWEST_PROTOCOL, HeaderValue::from(PROTOCOL_VERSION));
    headers.insert(CLUSTER, text("cluster id", &identity.cluster_id)?);
    headers.insert(EPOCH, HeaderValue::from(identity.epoch));
    headers.insert(NODE, HeaderValue::from(identity.node.0));
    headers.insert(STORAGE, text("storage uuid", &identity.storage_uuid)?);
    headers.insert(INCARNATION, HeaderValue::from(identity.incarnation));
    headers.insert(BOOT, text("boot id", &identity.boot)?);
    if let Some(position) = identity.past.log_position {
        headers.insert(HELD, text("log position", &position_to_text(position))?);
    }
    if !identity.past.starts.is_empty() {
        headers.insert(STARTS, text("list of starts", &starts_to_text(&identity.past.starts))?);
    }
    Ok(())
}

fn starts_to_text(starts: &BTreeMap<u64, String>) -> String {
    let mut list = String::new();
    for (incarnation, start) in starts.iter().rev().take(STARTS_SENT) {
        let comma = if list.is_empty() { "" } else { "," };
        // Writing to a string does not fail.
        let _ = write!(list, "{comma}{incarnation}={start}");
    }
    list
}

fn starts_from_text(list: &str) -> Option<BTreeMap<u64, String>> {
    let start = |item: &str| item.split_once('=').and_then(|(at, name)| Some((at.parse().ok()?, name.to_owned())));
    list.split(',').map(start).collect()
}

fn position_to_text(position: LogPosition) -> String {
    format!("{}/{}", position.index, position.term)
}

fn position_from_text(text: &str) -> Option<LogPosition> {
    let (index, term) = text.split_once('/')?;
    Some(LogPosition { index: index.parse().ok()?, term: term.parse().ok()? })
}

/// Whether a message contains an identity.
pub(crate) fn has_identity(headers: &HeaderMap) -> bool {
    headers.contains_key(NODE)
}

/// Returns the node id of the sender for the log, even if the rest of the identity is invalid.
pub(crate) fn sender_node(headers: &HeaderMap) -> Option<NodeId> {
    number(headers, NODE).ok().map(NodeId)
}

/// Reads the identity of the sender. Protocol versions are compared first, because another version may use other
/// headers. `oldest` is the oldest version that this node accepts.
///
/// # Errors
/// A header is missing or invalid, or the two nodes have no protocol version in common.
pub(crate) fn read_identity(headers: &HeaderMap, oldest: u32) -> Result<PeerIdentity, Rejection> {
    check_protocol(headers, oldest)?;
    Ok(PeerIdentity {
        cluster_id: string(headers, CLUSTER)?.to_owned(),
        epoch: number(headers, EPOCH)?,
        node: NodeId(number(headers, NODE)?),
        storage_uuid: string(headers, STORAGE)?.to_owned(),
        incarnation: number(headers, INCARNATION)?,
        boot: string(headers, BOOT)?.to_owned(),
        past: FolderHistory {
            starts: optional(headers, STARTS, starts_from_text)?.unwrap_or_default(),
            log_position: optional(headers, HELD, position_from_text)?,
        },
    })
}

fn check_protocol(headers: &HeaderMap, oldest: u32) -> Result<(), Rejection> {
    let their_oldest: u32 = number(headers, PROTOCOL)?;
    let their_newest = optional(headers, NEWEST_PROTOCOL, |text| text.parse().ok())?.unwrap_or(their_oldest);
    let reason = if their_newest < oldest {
        format!(
            "protocol version {their_newest} is too old: this cluster requires {oldest} or newer since its upgrade; \
             install portolan {} or newer on the older node",
            env!("CARGO_PKG_VERSION")
        )
    } else if their_oldest > PROTOCOL_VERSION {
        format!(
            "this cluster requires protocol version {their_oldest} or newer since its upgrade, but one of the two \
             nodes supports at most {PROTOCOL_VERSION}; install the version of the other nodes on it"
        )
    } else {
        return Ok(());
    };
    Err(Rejection::new(RejectionKind::Protocol, reason))
}

/// Writes the receiver of a call, and what the caller knows about it.
///
/// # Errors
/// A value is not valid in a header.
pub(crate) fn write_addressee(
    headers: &mut HeaderMap,
    node: NodeId,
    expected: Option<&ExpectedIdentity>,
) -> Result<(), Rejection> {
    headers.insert(TO_NODE, HeaderValue::from(node.0));
    if let Some(expected) = expected {
        headers.insert(TO_STORAGE, text("storage uuid", &expected.storage_uuid)?);
        headers.insert(TO_INCARNATION, HeaderValue::from(expected.incarnation));
        if let Some(start) = &expected.start {
            headers.insert(TO_START, text("start", start)?);
        }
        if let Some(AcknowledgedPosition { incarnation, position }) = expected.kept {
            let kept = format!("{}@{incarnation}", position_to_text(position));
            headers.insert(TO_KEPT, text("log position", &kept)?);
        }
    }
    Ok(())
}

/// Checks that a call is for this node in its current state. The caller may know it with another data folder, or know a
/// newer past than its folder contains.
///
/// # Errors
/// The call is for another node, or for another state of the data folder.
pub(crate) fn check_addressee(headers: &HeaderMap, local: &PeerIdentity) -> Result<(), Rejection> {
    check_node(NodeId(number(headers, TO_NODE)?), local.node)?;
    if !headers.contains_key(TO_STORAGE) {
        return Ok(());
    }
    let known = ExpectedIdentity {
        storage_uuid: string(headers, TO_STORAGE)?.to_owned(),
        incarnation: number(headers, TO_INCARNATION)?,
        start: optional(headers, TO_START, |start| Some(start.to_owned()))?,
        kept: optional(headers, TO_KEPT, |text| {
            let (position, incarnation) = text.split_once('@')?;
            Some(AcknowledgedPosition {
                incarnation: incarnation.parse().ok()?,
                position: position_from_text(position)?,
            })
        })?,
    };
    check_history(&known, local)
}

/// Checks that the intended node was reached.
///
/// # Errors
/// Another node was reached.
pub(crate) fn check_node(expected: NodeId, actual: NodeId) -> Result<(), Rejection> {
    if expected == actual {
        return Ok(());
    }
    let reason = format!("node {actual} responds at the address of node {expected}");
    Err(Rejection::new(RejectionKind::Node, reason))
}

fn text(what: &str, value: &str) -> Result<HeaderValue, Rejection> {
    HeaderValue::from_str(value)
        .map_err(|_| Rejection::new(RejectionKind::Missing, format!("cannot send the {what} {value:?} in a header")))
}

fn string<'a>(headers: &'a HeaderMap, key: &str) -> Result<&'a str, Rejection> {
    headers
        .get(key)
        .and_then(|value| value.to_str().ok())
        .ok_or_else(|| Rejection::new(RejectionKind::Missing, format!("the header {key} is missing or invalid")))
}

/// Reads a header that older software does not send.
fn optional<T>(headers: &HeaderMap, key: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Rejection> {
    if !headers.contains_key(key) {
        return Ok(None);
    }
    let invalid = || Rejection::new(RejectionKind::Missing, format!("the header {key} is missing or invalid"));
    string(headers, key).map(parse)?.map(Some).ok_or_else(invalid)
}

fn number<T: FromStr>(headers: &HeaderMap, key: &str) -> Result<T, Rejection> {
    string(headers, key)?
        .parse()
        .map_err(|_| Rejection::new(RejectionKind::Missing, format!("the header {key} is missing or invalid")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a panic fails the test")]

    use super::{PROTOCOL_VERSION, check_addressee, read_identity, write_addressee, write_identity};
    use crate::identity::{AcknowledgedPosition, ExpectedIdentity, FolderHistory, LogPosition, PeerIdentity};
    use crate::rejection::RejectionKind;
    use http::{HeaderMap, HeaderValue};
    use portolan_meta::id::NodeId;

    fn identity() -> PeerIdentity {
        PeerIdentity {
            cluster_id: "c".to_owned(),
            epoch: 2,
            node: NodeId(3),
            storage_uuid: "s".to_owned(),
            incarnation: 7,
            boot: "b".to_owned(),
            past: FolderHistory {
                starts: (1..7).map(|at| (at, format!("s{at}"))).collect(),
                log_position: Some(LogPosition { index: 80, term: 4 }),
            },
        }
    }

    #[test]
    fn an_identity_round_trips_with_its_newest_starts() {
        let mut headers = HeaderMap::new();
        write_identity(&mut headers, &identity(), 1).unwrap();
        let mut newest = identity();
        newest.past.starts = newest.past.starts.split_off(&3);
        assert_eq!(read_identity(&headers, 1), Ok(newest), "the header must contain the four newest starts");
    }

    #[test]
    fn nodes_need_a_common_protocol_version() {
        // Oldest and newest version in the message (the first release sends one), oldest version accepted here, result.
        let cases = [
            (1, None, 1, true),
            (1, None, 2, false),
            (1, Some(2), 1, true),
            (1, Some(2), 2, true),
            (2, Some(2), 1, true),
            (2, Some(3), 2, true),
            (2, Some(2), 2, true),
            (2, Some(2), 3, false),
            (PROTOCOL_VERSION, Some(PROTOCOL_VERSION + 1), 2, true),
            (PROTOCOL_VERSION + 1, Some(PROTOCOL_VERSION + 2), 2, false),
        ];
        for (oldest, newest, accepted_from, is_accepted) in cases {
            let mut headers = HeaderMap::new();
            write_identity(&mut headers, &identity(), oldest).unwrap();
            headers.remove("portolan-protocol-newest");
            if let Some(newest) = newest {
                headers.insert("portolan-protocol-newest", HeaderValue::from(newest));
            }
            let kind = read_identity(&headers, accepted_from).err().map(|rejection| rejection.kind);
            assert_eq!(
                kind,
                (!is_accepted).then_some(RejectionKind::Protocol),
                "{oldest} to {newest:?}, accepted from {accepted_from}"
            );
        }
    }

    #[test]
    fn a_missing_or_invalid_header_is_refused() {
        let cases = [
            ("portolan-protocol", Some("9"), RejectionKind::Protocol),
            ("portolan-held", Some("80"), RejectionKind::Missing),
            ("portolan-starts", Some("s1"), RejectionKind::Missing),
            ("portolan-protocol", None, RejectionKind::Missing),
            ("portolan-cluster", None, RejectionKind::Missing),
            ("portolan-epoch", Some("x"), RejectionKind::Missing),
            ("portolan-node", Some("-1"), RejectionKind::Missing),
            ("portolan-storage", None, RejectionKind::Missing),
            ("portolan-incarnation", Some(""), RejectionKind::Missing),
            ("portolan-boot", None, RejectionKind::Missing),
        ];
        for (key, value, kind) in cases {
            let mut headers = HeaderMap::new();
            write_identity(&mut headers, &identity(), 1).unwrap();
            headers.remove(key);
            if let Some(value) = value {
                headers.insert(key, HeaderValue::from_static(value));
            }
            assert_eq!(read_identity(&headers, 1).unwrap_err().kind, kind, "{key} {value:?}");
        }
    }

    #[test]
    fn a_call_for_another_node_or_folder_state_is_refused() {
        let expected = |uuid: &str, incarnation| {
            Some(ExpectedIdentity { storage_uuid: uuid.to_owned(), incarnation, ..ExpectedIdentity::default() })
        };
        let started = |incarnation, start: &str| {
            Some(ExpectedIdentity { start: Some(start.to_owned()), ..expected("s", incarnation).unwrap() })
        };
        let kept = |by, index, term| {
            let kept = Some(AcknowledgedPosition { incarnation: by, position: LogPosition { index, term } });
            Some(ExpectedIdentity { kept, ..expected("s", 7).unwrap() })
        };
        let cases = [
            (3, None, None),
            (3, expected("s", 7), None),
            (3, expected("s", 6), None),
            (4, None, Some(RejectionKind::Node)),
            (3, expected("t", 7), Some(RejectionKind::Storage)),
            (3, expected("s", 8), Some(RejectionKind::Incarnation)),
            (3, started(7, "b"), None),
            (3, started(7, "c"), Some(RejectionKind::Incarnation)),
            (3, started(6, "s6"), None),
            (3, started(2, "other"), Some(RejectionKind::Incarnation)),
            (3, kept(6, 80, 4), None),
            (3, kept(6, 81, 4), Some(RejectionKind::Incarnation)),
            (3, kept(5, 80, 5), Some(RejectionKind::Incarnation)),
            (3, kept(7, 900, 9), None),
        ];
        for (node, expected, want) in cases {
            let mut headers = HeaderMap::new();
            write_addressee(&mut headers, NodeId(node), expected.as_ref()).unwrap();
            let got = check_addressee(&headers, &identity()).err().map(|rejection| rejection.kind);
            assert_eq!(got, want, "{node} {expected:?}");
        }
    }
}
