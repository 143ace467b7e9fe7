//! Properties of the decoder of `node/delta`. The input is a segment. Its streams need no compression, so mutations
//! reach the patch, the tokens and the framing.

use portolan_delta::{DeltaDecoder, DeltaError};

const BASE: &[u8] = include_bytes!("../../../delta/tests/format-1/base.gz");
const BLOB_BYTES: usize = 10_000;

/// The decoder does not panic, and an accepted segment yields at least one byte and stays within the blob.
pub(crate) fn check(input: &[u8]) {
    let mut decoder = DeltaDecoder::new(Box::new(BASE), BLOB_BYTES as u64);
    let mut total = 0;
    for _ in 0..2 {
        match decoder.decode(input) {
            Ok(bytes) => {
                total += bytes.len();
                assert!(!bytes.is_empty() && total <= BLOB_BYTES);
                assert_eq!(decoder.is_complete(), total == BLOB_BYTES);
            }
            Err(error) => return assert!(matches!(error, DeltaError::InvalidSegment | DeltaError::WrongChecksum)),
        }
    }
}
