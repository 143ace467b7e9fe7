//! Encoding of proposals, outcomes and rows: MessagePack with field names, so that older versions skip the fields that
//! newer versions add.

use crate::command::Proposal;
use crate::family::Family;
use crate::outcome::Outcome;
use crate::view::{View, ViewError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Write as _;

/// The bytes are damaged or from an unsupported version.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode the {what}: {source}")]
pub struct CodecError {
    /// The expected type.
    what: &'static str,
    /// Error of the decoder.
    source: rmp_serde::decode::Error,
}

/// Encodes a proposal for the log.
#[must_use]
pub fn encode_proposal(proposal: &Proposal) -> Vec<u8> {
    encode(proposal)
}

/// Decodes a proposal from the log.
///
/// # Errors
/// The bytes are no proposal of this or an older version.
pub fn decode_proposal(bytes: &[u8]) -> Result<Proposal, CodecError> {
    rmp_serde::from_slice(bytes).map_err(|source| CodecError { what: "proposal", source })
}

/// Encodes an outcome for peers and the dedupe window.
#[must_use]
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    encode(outcome)
}

/// Decodes an outcome from a peer.
///
/// # Errors
/// The bytes are no outcome of this or an older version.
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, CodecError> {
    rmp_serde::from_slice(bytes).map_err(|source| CodecError { what: "outcome", source })
}

/// Encodes a row.
#[must_use]
pub fn encode<T: Serialize>(row: &T) -> Vec<u8> {
    rmp_serde::to_vec_named(row).expect("plain data without unsized sequences always has a MessagePack form")
}

/// Decodes a row. `family` and `key` are used for the error.
///
/// # Errors
/// [`ViewError::Corrupt`] if the row is invalid.
pub fn decode<T: DeserializeOwned>(family: Family, key: &[u8], bytes: &[u8]) -> Result<T, ViewError> {
    rmp_serde::from_slice(bytes).map_err(|error| corrupt(family, key, &error.to_string()))
}

/// Reads one row.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn read<T: DeserializeOwned>(view: &dyn View, family: Family, key: &[u8]) -> Result<Option<T>, ViewError> {
    view.get(family, key)?.map(|bytes| decode(family, key, &bytes)).transpose()
}

/// Parses the name or tag that follows the first `skip` bytes of a key.
///
/// # Errors
/// [`ViewError::Corrupt`] if the rest of the key is not a valid name.
pub fn decode_name<T: std::str::FromStr>(family: Family, key: &[u8], skip: usize) -> Result<T, ViewError> {
    key.get(skip..)
        .and_then(|rest| std::str::from_utf8(rest).ok()?.parse().ok())
        .ok_or_else(|| corrupt(family, key, "the key does not end in a valid name"))
}

/// The error for an invalid row.
#[must_use]
pub fn corrupt(family: Family, key: &[u8], reason: &str) -> ViewError {
    let mut hex = String::with_capacity(key.len() * 2);
    for byte in key {
        let _ = write!(hex, "{byte:02x}");
    }
    ViewError::Corrupt { family: family.name(), key: hex, reason: reason.to_owned() }
}
