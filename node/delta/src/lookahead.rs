//! Places the window in a base that is longer than it.

use crate::error::DeltaError;
use crate::fingerprint::{ContentFingerprint, fingerprints};
use crate::tokenizer::BlobTokenizer;
use crate::window::WINDOW_BYTES;
use std::collections::BTreeSet;
use std::io::Read;

const AHEAD_BYTES: usize = 256 << 20;
const SPACING_BYTES: usize = 16 << 10;
const MIN_SHARED: usize = 4;

/// Fingerprints of the base, from the start of the window on.
pub(crate) struct BaseLookahead {
    tokenizer: BlobTokenizer,
    known: BTreeSet<ContentFingerprint>,
    /// The position behind the last token that was read.
    end: usize,
    /// The position of the last piece that was found in the base.
    centre: usize,
}

impl BaseLookahead {
    pub(crate) fn new(base: Box<dyn Read + Send>) -> Self {
        Self { tokenizer: BlobTokenizer::new(base), known: BTreeSet::new(), end: 0, centre: 0 }
    }

    /// Returns the best start of the window for these tokens of the blob.
    pub(crate) fn place_window(&mut self, tokens: &[u8], start: usize) -> Result<usize, DeltaError> {
        self.known.retain(|fingerprint| fingerprint.position >= start);
        while self.end < start + AHEAD_BYTES {
            let Some(base) = self.tokenizer.next_tokens()? else { break };
            for ContentFingerprint { hash, position } in fingerprints(base, SPACING_BYTES) {
                self.known.insert(ContentFingerprint { hash, position: self.end + position });
            }
            self.end += base.len();
        }
        let wanted = fingerprints(tokens, SPACING_BYTES);
        let expected = self.centre + tokens.len();
        let mut positions: Vec<_> = wanted.iter().filter_map(|wanted| self.nearest(wanted.hash, expected)).collect();
        if positions.len() >= MIN_SHARED {
            positions.sort_unstable();
            self.centre = positions[positions.len() / 2];
        }
        Ok((self.centre + WINDOW_BYTES / 2).min(self.end).saturating_sub(WINDOW_BYTES))
    }

    /// The window cannot return, so a later duplicate of a file must not attract it.
    fn nearest(&self, hash: u64, expected: usize) -> Option<usize> {
        let at = |position| ContentFingerprint { hash, position };
        let positions = self.known.range(at(0)..at(usize::MAX)).map(|fingerprint| fingerprint.position);
        positions.min_by_key(|position| position.abs_diff(expected))
    }
}
