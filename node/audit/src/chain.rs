//! Numbers and hashes of lines.

use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::time::UNIX_EPOCH;

/// A line, as the next one refers to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChainHead {
    /// Number of the line, from 1; 0 if there is none.
    pub sequence: u64,
    /// SHA-256 of the line without its line feed.
    pub hash: [u8; 32],
}

/// The fields of a line that this crate reads.
#[derive(Debug, Deserialize)]
pub(crate) struct LineFields {
    pub(crate) seq: u64,
    pub(crate) prev: String,
    #[serde(default)]
    pub(crate) time: String,
    pub(crate) principal: Option<String>,
    pub(crate) decision: Option<String>,
    /// See [`crate::AuditLog::has_lost_lines`].
    #[serde(default)]
    pub(crate) lines_lost: bool,
    /// The first line that the files had then, and the first one after a removal of old files.
    pub(crate) first: Option<u64>,
    pub(crate) kept: Option<u64>,
}

impl LineFields {
    /// The time of the line, in milliseconds since the Unix epoch.
    pub(crate) fn time_ms(&self) -> Option<u64> {
        let time = humantime::parse_rfc3339(&self.time).ok()?;
        u64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
    }
}

/// Appends the line after `head` to `text`, with these fields, and returns its own head.
pub(crate) fn append(text: &mut Vec<u8>, head: ChainHead, fields: &impl Serialize) -> io::Result<ChainHead> {
    let (begin, sequence) = (text.len(), head.sequence + 1);
    write!(text, "{{\"seq\":{sequence},\"prev\":\"{}\"", HEXLOWER.encode_mut_str(&head.hash, &mut [0; 64]))?;
    let brace = text.len();
    if let Err(error) = serde_json::to_writer(&mut *text, fields) {
        text.truncate(begin);
        return Err(error.into());
    }
    // The fields continue the object. An empty one, or another value, would not be valid there.
    if !text[brace..].starts_with(b"{\"") {
        text.truncate(begin);
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "a line of the audit log needs named fields"));
    }
    text[brace] = b',';
    let hash = hash(&text[begin..]);
    text.push(b'\n');
    Ok(ChainHead { sequence, hash })
}

/// The hash of a line without its line feed.
pub(crate) fn hash(line: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, line).as_ref());
    hash
}

/// The number at the beginning of a line.
pub(crate) fn sequence(line: &[u8]) -> Option<u64> {
    let rest = line.strip_prefix(b"{\"seq\":")?;
    let end = rest.iter().position(|byte| *byte == b',')?;
    std::str::from_utf8(&rest[..end]).ok()?.parse().ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ChainHead, append, hash, sequence};
    use serde_json::{Value, json};

    #[test]
    fn a_line_has_its_number_and_the_hash_of_the_previous_one() {
        let mut text = Vec::new();
        let first = append(&mut text, ChainHead::default(), &json!({"action": "a"})).unwrap();
        let second = append(&mut text, first, &json!({"action": "b\n"})).unwrap();
        let text = String::from_utf8(text).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert!(lines[0].starts_with(&format!("{{\"seq\":1,\"prev\":\"{}\",\"action\":\"a\"}}", "0".repeat(64))));
        for (line, head) in lines.iter().zip([first, second]) {
            assert_eq!((sequence(line.as_bytes()), hash(line.as_bytes())), (Some(head.sequence), head.hash));
        }
        let parsed: Value = serde_json::from_str(lines[1]).unwrap();
        assert_eq!(parsed["prev"], data_encoding::HEXLOWER.encode(&first.hash));
        assert_eq!(parsed["action"], "b\n");
    }

    #[test]
    fn a_value_without_named_fields_is_no_line() {
        let mut text = b"kept".to_vec();
        for value in [json!({}), json!([1]), json!(null), json!("{\"")] {
            assert!(append(&mut text, ChainHead::default(), &value).is_err(), "{value}");
        }
        assert_eq!(text, b"kept");
    }
}
