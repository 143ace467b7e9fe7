//! Properties of the encoder of `node/delta`. The input is a blob.

use portolan_delta::{BlobProbe, DeltaDecoder, DeltaEncoder, DeltaError, MAX_SEGMENT_BYTES};
use std::io::Cursor;

/// A blob is rebuilt exactly or refused, also from a base that is invalid gzip.
pub(crate) fn check(input: &[u8]) {
    BlobProbe::read(input).expect("a probe accepts any blob");
    // The zeros make the patch shorter than the blob, so that the encoder does not send the bytes as they are.
    let blob = [input, &[0; 256]].concat();
    let mut changed = blob.clone();
    changed[input.len() / 2] ^= 1;
    check_pair(&blob, &changed);
    check_pair(input, input);
}

fn check_pair(blob: &[u8], base: &[u8]) {
    let open = |bytes: &[u8]| Box::new(Cursor::new(bytes.to_vec()));
    let mut encoder = DeltaEncoder::new(open(blob), open(base), open(base));
    let mut decoder = DeltaDecoder::new(open(base), blob.len() as u64);
    let mut rebuilt = Vec::new();
    while let Some(result) = encoder.next_segment().transpose() {
        if matches!(result, Err(DeltaError::Unreproducible)) {
            return assert!(blob.starts_with(&[0x1f, 0x8b]) && blob.starts_with(&rebuilt));
        }
        let segment = result.expect("no other error applies to a small blob in memory");
        assert!(segment.len() <= MAX_SEGMENT_BYTES);
        rebuilt.extend(decoder.decode(&segment).expect("each segment of the encoder is valid"));
    }
    assert!(rebuilt == blob && decoder.is_complete());
}
