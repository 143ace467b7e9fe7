//! A piece of a blob as tokens and framing. Each piece can be rebuilt without the others.

use crate::bits::BitReader;
use crate::varint;

/// A piece ends when its tokens, its framing or its bytes of the blob reach this size.
pub(crate) const PIECE_BYTES: usize = 1 << 20;
pub(crate) const MAX_GZIP_HEADER_BYTES: usize = 127 << 10;
/// The limit for each of the three. A piece never ends within a header.
pub(crate) const MAX_PIECE_BYTES: usize = PIECE_BYTES + MAX_GZIP_HEADER_BYTES + 1024;

/// The kinds of items in the framing. Each item has a count.
#[derive(Clone, Copy)]
pub(crate) enum FramingKind {
    /// Bits of the blob, which follow in the framing.
    Bits = 0,
    /// The same for the header of a compressed block, which also sets the codes.
    BlockHeader = 1,
    /// The header of a block that has begun in an earlier piece. It only sets the codes.
    EarlierHeader = 2,
    /// Literals and matches of the tokens, in the current codes.
    Symbols = 3,
    /// The same, and then the end of the block.
    LastSymbols = 4,
    /// Literals of the tokens, as they are.
    Stored = 5,
}

impl FramingKind {
    /// Reads a kind and its count.
    pub(crate) fn read(framing: &mut &[u8]) -> Option<(Self, usize)> {
        let all = [Self::Bits, Self::BlockHeader, Self::EarlierHeader, Self::Symbols, Self::LastSymbols, Self::Stored];
        let item = varint::read(framing)?;
        Some((*all.get(item % 8)?, item / 8))
    }

    pub(crate) fn write(self, framing: &mut Vec<u8>, count: usize) {
        varint::write(framing, count * 8 + self as usize);
    }

    /// Writes an item with the bits from the position of `reader` to `end`.
    pub(crate) fn write_bits(self, framing: &mut Vec<u8>, mut reader: BitReader, end: usize) {
        self.write(framing, end - reader.position);
        while reader.position < end {
            framing.push(reader.read((end - reader.position).min(8)) as u8);
        }
    }
}

pub(crate) struct BlobPiece<'a> {
    /// The bytes of the blob that the piece completes.
    pub(crate) bytes: &'a [u8],
    pub(crate) tokens: &'a [u8],
    pub(crate) framing: &'a [u8],
    /// If not, the piece is the last one, and its tokens only serve as a base.
    pub(crate) is_reproducible: bool,
}

/// Writes tokens: the length of a run of literals, the literals, and a match. The caller keeps within the buffer.
#[derive(Default)]
pub(crate) struct RunWriter<'a> {
    buffer: &'a mut [u8],
    /// The byte that is reserved for the length of the open run.
    run_start: usize,
    length: usize,
}

impl<'a> RunWriter<'a> {
    pub(crate) fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, run_start: 0, length: 1 }
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    #[inline(always)]
    pub(crate) fn push_literal(&mut self, literal: u8) {
        self.buffer[self.length] = literal;
        self.length += 1;
    }

    pub(crate) fn push_literals(&mut self, literals: &[u8]) {
        self.buffer[self.length..][..literals.len()].copy_from_slice(literals);
        self.length += literals.len();
    }

    /// `length` is that of the match minus 3.
    #[inline(always)]
    pub(crate) fn push_match(&mut self, length: u8, distance: u16) {
        let run = self.length - self.run_start - 1;
        if run < 0x80 {
            self.buffer[self.run_start] = run as u8;
        } else {
            self.length += prefix_long_run(&mut self.buffer[self.run_start..], run);
        }
        let [low, high] = distance.to_le_bytes();
        self.buffer[self.length..self.length + 3].copy_from_slice(&[length, low, high]);
        self.run_start = self.length + 3;
        self.length += 4;
    }

    /// Closes the last run, which has no match.
    pub(crate) fn finish(mut self) -> &'a [u8] {
        self.push_match(0, 0);
        &self.buffer[..self.length - 4]
    }
}

/// Moves the literals to make room for their length, and returns by how many bytes.
#[cold]
fn prefix_long_run(buffer: &mut [u8], run: usize) -> usize {
    let mut prefix = Vec::new();
    varint::write(&mut prefix, run);
    buffer.copy_within(1..=run, prefix.len());
    buffer[..prefix.len()].copy_from_slice(&prefix);
    prefix.len() - 1
}
