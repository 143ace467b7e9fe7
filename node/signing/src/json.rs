//! Estimates the memory for a JSON document before a library parses it into a tree.

use crate::error::SignatureError;

/// An object takes about as much memory as this number of plain values.
const OBJECT_WEIGHT: usize = 10;

/// Fails if a document has more than `limit` values. A few bytes of text can become a hundred times as many in a tree.
pub(crate) fn check_values(json: &[u8], what: &'static str, limit: usize) -> Result<(), SignatureError> {
    let (mut values, mut is_text, mut is_escaped) = (0, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_text = !is_text,
            _ if is_text => {}
            b'{' => values += OBJECT_WEIGHT,
            b'[' => values += 2,
            b',' => values += 1,
            _ => {}
        }
    }
    if values > limit { Err(SignatureError::TooLarge { what, limit }) } else { Ok(()) }
}
