//! The sender of a delta.

use crate::error::DeltaError;
use crate::index::WindowIndex;
use crate::lookahead::BaseLookahead;
use crate::matcher::find_copies;
use crate::patch::WindowPatch;
use crate::piece::PIECE_BYTES;
use crate::segment::{DeltaSegment, SegmentBody};
use crate::tokenizer::BlobTokenizer;
use crate::window::{BaseWindow, WINDOW_BYTES};
use std::collections::VecDeque;
use std::io::Read;
use zstd_safe::CCtx;

const JUDGED_BYTES: usize = 16 << 20;
const MAX_COST_PERCENT: usize = 85;

/// Encodes a blob as segments. One build of this crate always yields the same segments for the same blob and base.
pub struct DeltaEncoder {
    blob: BlobTokenizer,
    window: BaseWindow,
    lookahead: BaseLookahead,
    index: WindowIndex,
    context: CCtx<'static>,
    checksum: u32,
    costs: RecentCosts,
    gives_up: bool,
    covered_bytes: u64,
}

impl DeltaEncoder {
    /// Reads nothing yet. `base` and `base_ahead` both read the base from its start. The encoder uses `base_ahead` only
    /// if the base has 32 MiB of tokens, which is about 20 MB of gzip.
    pub fn new(blob: Box<dyn Read + Send>, base: Box<dyn Read + Send>, base_ahead: Box<dyn Read + Send>) -> Self {
        Self {
            blob: BlobTokenizer::new(blob),
            window: BaseWindow::new(base),
            lookahead: BaseLookahead::new(base_ahead),
            index: WindowIndex::default(),
            context: CCtx::create(),
            checksum: 0,
            costs: RecentCosts::default(),
            gives_up: true,
            covered_bytes: 0,
        }
    }

    /// Never fails with [`DeltaError::NotWorthwhile`], because known content may follow any amount of new content.
    #[must_use]
    pub fn to_the_end(self) -> Self {
        Self { gives_up: false, ..self }
    }

    /// The bytes of the blob that the returned segments cover.
    #[must_use]
    pub const fn covered_bytes(&self) -> u64 {
        self.covered_bytes
    }

    /// Returns the segment for up to about 1 MiB of the blob, or `None` at its end. The first call takes longest: it
    /// reads up to 32 MiB of `base` and 256 MiB of `base_ahead`.
    ///
    /// Fails with [`DeltaError::Read`], [`DeltaError::Unreproducible`] or [`DeltaError::NotWorthwhile`].
    pub fn next_segment(&mut self) -> Result<Option<Vec<u8>>, DeltaError> {
        self.encode_piece(PIECE_BYTES)
    }

    pub(crate) fn encode_piece(&mut self, limit: usize) -> Result<Option<Vec<u8>>, DeltaError> {
        let Some(piece) = self.blob.next_piece(limit)? else { return Ok(None) };
        if !piece.is_reproducible {
            return Err(DeltaError::Unreproducible);
        }
        if self.gives_up && self.costs.are_too_high() {
            return Err(DeltaError::NotWorthwhile);
        }
        // Only a filled window shows whether the base is long.
        self.window.advance(0)?;
        if self.window.tokens().len() == WINDOW_BYTES {
            self.window.advance(self.lookahead.place_window(piece.tokens, self.window.start())?)?;
        }
        let (window, window_start) = (self.window.tokens(), self.window.start());
        self.index.update(window, window_start);
        let patch = WindowPatch::new(piece.tokens, window, &find_copies(piece.tokens, window, &self.index));

        let blob_bytes = piece.bytes.len();
        self.checksum = crc32c::crc32c_append(self.checksum, piece.bytes);
        let mut write = |body| DeltaSegment { checksum: self.checksum, body }.write(&mut self.context);
        let mut segment =
            write(SegmentBody::Patched { blob_bytes, window_start, framing: piece.framing.to_vec(), patch });
        if segment.len() > blob_bytes {
            segment = write(SegmentBody::Verbatim(piece.bytes));
        }
        self.costs.record(SegmentCost { blob_bytes, sent_bytes: segment.len() });
        self.covered_bytes += blob_bytes as u64;
        Ok(Some(segment))
    }
}

#[derive(Default)]
struct SegmentCost {
    blob_bytes: usize,
    sent_bytes: usize,
}

/// The fewest last segments that cover [`JUDGED_BYTES`] of the blob.
#[derive(Default)]
struct RecentCosts {
    segments: VecDeque<SegmentCost>,
    total: SegmentCost,
}

impl RecentCosts {
    fn record(&mut self, cost: SegmentCost) {
        self.total.blob_bytes += cost.blob_bytes;
        self.total.sent_bytes += cost.sent_bytes;
        self.segments.push_back(cost);
        while let Some(oldest) = self.segments.front()
            && self.total.blob_bytes - oldest.blob_bytes >= JUDGED_BYTES
        {
            self.total.blob_bytes -= oldest.blob_bytes;
            self.total.sent_bytes -= oldest.sent_bytes;
            self.segments.pop_front();
        }
    }

    fn are_too_high(&self) -> bool {
        self.total.blob_bytes >= JUDGED_BYTES && 100 * self.total.sent_bytes > MAX_COST_PERCENT * self.total.blob_bytes
    }
}
