//! Properties of digests and hashers.

use super::refusal::check_message;
use portolan_oci::digest::Algorithm;
use portolan_oci::{Digest, ErrorCode, Hasher};

/// Uses the input as the text of digests, one in each of the first two lines, as content, and as the saved state of a
/// hasher.
pub(crate) fn check(input: &[u8]) {
    let lines = String::from_utf8_lossy(input);
    let digests: Vec<Digest> = lines.split('\n').take(2).filter_map(check_text).collect();
    if let [left, right] = digests[..] {
        assert_eq!(left.cmp(&right), left.to_string().cmp(&right.to_string()), "{left} {right}");
        assert_eq!(left == right, left.to_string() == right.to_string());
    }
    for algorithm in Algorithm::ALL {
        check_hash(algorithm, input);
        check_restore(algorithm, input);
    }
}

fn check_text(text: &str) -> Option<Digest> {
    let result = text.parse::<Digest>();
    assert_eq!(result.is_ok(), is_digest(text), "{text:?}: {result:?}");
    match result {
        Ok(digest) => {
            assert_eq!(digest.to_string(), text);
            assert_eq!(format!("{}:{}", digest.algorithm(), digest.hex()), text);
            assert_eq!(digest.raw().len(), digest.algorithm().bytes());
            check_round_trip(digest);
            Some(digest)
        }
        Err(invalid) => {
            assert_eq!(invalid.code(), ErrorCode::DigestInvalid);
            check_message(&invalid.to_string());
            None
        }
    }
}

fn check_round_trip(digest: Digest) {
    assert_eq!(digest.to_string().parse(), Ok(digest));
    assert_eq!(Digest::from_raw(digest.algorithm(), digest.raw()), Some(digest));
    let json = serde_json::to_string(&digest).expect("cannot serialize a digest");
    assert_eq!(serde_json::from_str::<Digest>(&json).ok(), Some(digest));
}

/// The digest does not depend on how the content is divided, or where the hasher is saved.
fn check_hash(algorithm: Algorithm, input: &[u8]) {
    let whole = Digest::of(algorithm, input);
    check_round_trip(whole);
    let cut = input.first().map_or(0, |byte| usize::from(*byte) % (input.len() + 1));
    let (before, after) = input.split_at(cut);
    let mut hasher = Hasher::restorable(algorithm);
    hasher.update(before);
    let mut hasher = Hasher::restore(algorithm, &hasher.save()).expect("cannot restore a saved state");
    hasher.update(after);
    assert_eq!(hasher.finish(), whole);
}

/// A damaged state must not cause a panic.
fn check_restore(algorithm: Algorithm, input: &[u8]) {
    let length = Hasher::restorable(algorithm).save().len();
    assert!(input.len() == length || Hasher::restore(algorithm, input).is_none(), "a state of {} bytes", input.len());
    let Some(state) = input.get(..length) else { return };
    if let Some(mut hasher) = Hasher::restore(algorithm, state) {
        assert_eq!(hasher.save(), state, "the restored state differs from the saved one");
        hasher.update(&input[length..]);
        hasher.update(&[0; 256]);
        assert_eq!(hasher.finish().algorithm(), algorithm);
    }
}

/// A second implementation of the grammar (image-spec, "Digests": the two registered algorithms).
fn is_digest(text: &str) -> bool {
    let hex = |rest: &str, length: usize| {
        rest.len() == length && rest.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    text.strip_prefix("sha256:").is_some_and(|rest| hex(rest, 64))
        || text.strip_prefix("sha512:").is_some_and(|rest| hex(rest, 128))
}
