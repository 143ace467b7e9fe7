//! The tokens of the base that a segment may copy from.

use crate::error::DeltaError;
use crate::piece::MAX_PIECE_BYTES;
use crate::tokenizer::BlobTokenizer;
use std::io::Read;

pub(crate) const WINDOW_BYTES: usize = 32 << 20;
/// Tokens before the window stay up to this size, because removing them moves all others.
const STALE_BYTES: usize = 8 << 20;

/// Moves only forward. Positions count the bytes of all tokens of the base.
pub(crate) struct BaseWindow {
    tokenizer: BlobTokenizer,
    buffer: Vec<u8>,
    buffer_start: usize,
    start: usize,
}

impl BaseWindow {
    pub(crate) fn new(base: Box<dyn Read + Send>) -> Self {
        Self { tokenizer: BlobTokenizer::new(base), buffer: Vec::new(), buffer_start: 0, start: 0 }
    }

    pub(crate) fn start(&self) -> usize {
        self.start
    }

    /// Moves the window to `start`, unless it has passed that, and fills it.
    pub(crate) fn advance(&mut self, start: usize) -> Result<(), DeltaError> {
        self.start = self.start.max(start);
        while self.buffer_start + self.buffer.len() < self.start + WINDOW_BYTES {
            let Some(tokens) = self.tokenizer.next_tokens()? else { break };
            let stale = (self.start - self.buffer_start).min(self.buffer.len());
            if stale >= STALE_BYTES {
                self.buffer.drain(..stale);
                self.buffer_start += stale;
            }
            if !self.buffer.is_empty() {
                // Growing by doubling would exceed the limit on memory.
                self.buffer.reserve_exact(STALE_BYTES + WINDOW_BYTES + MAX_PIECE_BYTES - self.buffer.len());
            }
            self.buffer.extend_from_slice(tokens);
        }
        Ok(())
    }

    /// Fewer than [`WINDOW_BYTES`] at the end of the base.
    pub(crate) fn tokens(&self) -> &[u8] {
        let tokens = self.buffer.get(self.start - self.buffer_start..).unwrap_or_default();
        &tokens[..tokens.len().min(WINDOW_BYTES)]
    }
}
