//! Short reasons of failed pings, for operators.

use portolan_peer::{CallSide, PeerError};

/// Returns the cause of a failed ping, without the address, which is displayed beside it.
pub(crate) fn reason(error: &PeerError, address: &str) -> String {
    match error {
        PeerError::Unreachable(text) => cause(text, address),
        PeerError::Deadline => "no response in time".to_owned(),
        PeerError::Starting => "the node is starting".to_owned(),
        PeerError::Refused { by: CallSide::Peer, rejection } => format!("the node refuses calls: {}", rejection.reason),
        PeerError::Refused { by: CallSide::ThisNode, rejection } => {
            format!("this node refuses its calls: {}", rejection.reason)
        }
        PeerError::UnknownNode(_)
        | PeerError::NoIdentity
        | PeerError::NotLeader { .. }
        | PeerError::NotFound
        | PeerError::Busy
        | PeerError::Corrupt { .. }
        | PeerError::Malformed(_)
        | PeerError::Remote(_)
        | PeerError::Stopped => error.to_string(),
    }
}

/// Returns the last cause of a transport error: `error trying to connect: ADDRESS: Connection refused (os error 111)`
/// becomes `connection refused`.
fn cause(text: &str, address: &str) -> String {
    let start = format!("{address}: ");
    let last = match text.rfind(&start) {
        Some(at) if !address.is_empty() => &text[at + start.len()..],
        _ => text,
    };
    let last = last.split(" (os error ").next().unwrap_or(last);
    let is_sentence = last.chars().nth(1).is_some_and(char::is_lowercase);
    let mut letters = last.chars();
    match letters.next() {
        Some(first) if is_sentence => first.to_lowercase().chain(letters).collect(),
        _ => last.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{PeerError, reason};

    #[test]
    fn a_reason_is_the_last_cause_without_address_and_number() {
        let of = |text: &str| reason(&PeerError::Unreachable(text.to_owned()), "10.0.2.10:7000");
        for (text, expected) in [
            ("transport error: 10.0.2.10:7000: Connection refused (os error 111)", "connection refused"),
            ("10.0.2.10:7000: 10.0.2.10:7000: No route to host (os error 113)", "no route to host"),
            ("10.0.2.10:7000: TLS says no", "TLS says no"),
            ("the connection broke", "the connection broke"),
        ] {
            assert_eq!(of(text), expected);
        }
        assert_eq!(reason(&PeerError::Starting, "a:1"), "the node is starting");
    }
}
