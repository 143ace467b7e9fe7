//! Splits a blob into tokens and framing. It undoes the Huffman coding, but never expands a match.
//!
//! Both sides must derive the same tokens from a base, so the ends of the pieces are part of the format.

use crate::bits::BitReader;
use crate::error::DeltaError;
use crate::huffman::{BlockCodes, END_OF_BLOCK, HuffmanTable, LONGEST_MATCH, SHORTEST_MATCH, SymbolReader};
use crate::piece::{BlobPiece, FramingKind, MAX_GZIP_HEADER_BYTES, MAX_PIECE_BYTES, PIECE_BYTES, RunWriter};
use std::io::Read;

const GZIP_SIGNATURE: [u8; 3] = [0x1f, 0x8b, 8];

/// The next element of the blob.
#[derive(Clone, Copy, Default, PartialEq)]
enum GzipElement {
    #[default]
    Member,
    BlockHeader,
    Symbols,
    Stored {
        remaining: usize,
    },
    Trailer,
    /// The rest of the blob is not gzip.
    Plain,
    Invalid,
}

struct BlockTables {
    literals_and_lengths: HuffmanTable,
    distances: HuffmanTable,
    is_fixed: bool,
    /// The item of the framing with which a later piece continues the block.
    earlier_header: Vec<u8>,
}

/// The state that lasts from one piece to the next.
#[derive(Default)]
struct GzipState {
    next: GzipElement,
    is_final_block: bool,
    tables: Option<BlockTables>,
}

pub(crate) struct BlobTokenizer<R = Box<dyn Read + Send>> {
    source: R,
    is_source_drained: bool,
    input: Vec<u8>,
    consumed_bits: usize,
    state: GzipState,
    tokens: Vec<u8>,
    framing: Vec<u8>,
}

impl<R: Read> BlobTokenizer<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            is_source_drained: false,
            input: Vec::new(),
            consumed_bits: 0,
            state: GzipState::default(),
            tokens: Vec::new(),
            framing: Vec::new(),
        }
    }

    pub(crate) fn next_tokens(&mut self) -> Result<Option<&[u8]>, DeltaError> {
        Ok(self.next_piece(PIECE_BYTES)?.map(|piece| piece.tokens))
    }

    /// `limit` is at most [`PIECE_BYTES`].
    pub(crate) fn next_piece(&mut self, limit: usize) -> Result<Option<BlobPiece<'_>>, DeltaError> {
        if self.state.next == GzipElement::Invalid {
            return Ok(None);
        }
        self.refill()?;
        if self.input.is_empty() {
            return Ok(None);
        }
        // A match has at least two bits, and four bytes as a token.
        self.tokens.resize(MAX_PIECE_BYTES.min(16 * self.input.len() + 16), 0);
        self.framing.clear();
        let mut parser = PieceParser {
            reader: BitReader { bytes: &self.input, position: self.consumed_bits },
            state: &mut self.state,
            tokens: RunWriter::new(&mut self.tokens),
            framing: &mut self.framing,
            limit,
        };
        let is_reproducible = parser.parse().is_some();
        self.consumed_bits = parser.reader.position.min(self.input.len() * 8);
        let tokens = parser.tokens.finish();
        if !is_reproducible {
            self.state.next = GzipElement::Invalid;
        }
        Ok(Some(BlobPiece {
            bytes: &self.input[..self.consumed_bits / 8],
            tokens,
            framing: &self.framing,
            is_reproducible,
        }))
    }

    /// Reads more than any piece needs, so that the end of the input is the end of the blob for the parser.
    fn refill(&mut self) -> Result<(), DeltaError> {
        self.input.drain(..self.consumed_bits / 8);
        self.consumed_bits %= 8;
        if !self.is_source_drained {
            let missing = MAX_PIECE_BYTES - self.input.len();
            self.input.reserve_exact(missing);
            let mut source = self.source.by_ref().take(missing as u64);
            self.is_source_drained = source.read_to_end(&mut self.input).map_err(DeltaError::Read)? < missing;
        }
        Ok(())
    }
}

/// Its methods return the next element, or `None` for data that is invalid or cannot be reproduced.
struct PieceParser<'a, 'tokens> {
    reader: BitReader<'a>,
    state: &'a mut GzipState,
    tokens: RunWriter<'tokens>,
    framing: &'a mut Vec<u8>,
    limit: usize,
}

impl PieceParser<'_, '_> {
    fn parse(&mut self) -> Option<()> {
        FramingKind::Bits.write_bits(self.framing, BitReader::new(self.reader.bytes), self.reader.position);
        if self.state.next == GzipElement::Symbols {
            self.framing.extend(&self.state.tables.as_ref()?.earlier_header);
        } else {
            // The framing of this piece must not rely on the codes of an earlier one.
            self.state.tables = None;
        }
        while !self.reader.rest().is_empty() {
            let bytes = self.reader.position / 8;
            if bytes > 0 && bytes.max(self.tokens.len()).max(self.framing.len()) >= self.limit {
                return Some(());
            }
            self.state.next = match self.state.next {
                GzipElement::Member => self.parse_member_header()?,
                GzipElement::BlockHeader => self.parse_block_header()?,
                GzipElement::Symbols => self.parse_symbols()?,
                GzipElement::Stored { remaining: 0 } => self.after_block(),
                GzipElement::Stored { remaining } => {
                    GzipElement::Stored { remaining: remaining - self.copy_literals(remaining) }
                }
                GzipElement::Trailer => {
                    self.copy_bits(self.reader.position.next_multiple_of(8) + 64)?;
                    GzipElement::Member
                }
                GzipElement::Plain => {
                    self.copy_literals(usize::MAX);
                    GzipElement::Plain
                }
                GzipElement::Invalid => return None,
            };
        }
        matches!(self.state.next, GzipElement::Member | GzipElement::Plain).then_some(())
    }

    fn parse_member_header(&mut self) -> Option<GzipElement> {
        let rest = self.reader.rest();
        if !rest.starts_with(&GZIP_SIGNATURE) {
            return Some(GzipElement::Plain);
        }
        let length = gzip_header_length(rest).filter(|length| *length <= MAX_GZIP_HEADER_BYTES)?;
        self.copy_bits(self.reader.position + 8 * length)?;
        Some(GzipElement::BlockHeader)
    }

    fn parse_block_header(&mut self) -> Option<GzipElement> {
        let start = self.reader;
        let mut header = start;
        self.state.is_final_block = header.read(1) == 1;
        let block_type = header.read(2);
        if block_type == 0 {
            header.position = header.position.next_multiple_of(8);
            let (remaining, complement) = (header.read(16), header.read(16));
            self.copy_bits(header.position)?;
            return (remaining ^ complement == 0xffff).then_some(GzipElement::Stored { remaining });
        }
        // A fixed block may have only ten bits, so building its tables each time would be slow.
        let is_fixed = block_type == 1;
        if is_fixed && self.state.tables.as_ref().is_some_and(|tables| tables.is_fixed) {
            self.copy_bits(header.position)?;
            return Some(GzipElement::Symbols);
        }
        let codes = BlockCodes::read(&mut self.reader)?;
        let mut earlier_header = Vec::new();
        FramingKind::EarlierHeader.write_bits(&mut earlier_header, start, self.reader.position);
        FramingKind::BlockHeader.write_bits(self.framing, start, self.reader.position);
        self.state.tables = Some(BlockTables {
            literals_and_lengths: HuffmanTable::new(&codes.literals_and_lengths),
            distances: HuffmanTable::new(&codes.distances),
            is_fixed,
            earlier_header,
        });
        Some(GzipElement::Symbols)
    }

    #[inline(never)]
    fn parse_symbols(&mut self) -> Option<GzipElement> {
        let tables = self.state.tables.as_ref()?;
        let end = 8 * self.limit.min(self.reader.bytes.len());
        // Local copies stay in registers.
        let mut symbols = SymbolReader::new(self.reader);
        let mut tokens = std::mem::take(&mut self.tokens);
        let mut count = 0;
        let kind = loop {
            let Some(symbol) = symbols.read(&tables.literals_and_lengths) else { break None };
            if let Ok(literal) = u8::try_from(symbol.first) {
                tokens.push_literal(literal);
            } else if usize::from(symbol.first) == END_OF_BLOCK {
                break Some(FramingKind::LastSymbols);
            } else if symbol.value == LONGEST_MATCH && symbol.first != LONGEST_MATCH {
                // This length has two encodings, and a token stands for the one without extra bits.
                break None;
            } else {
                let Some(distance) = symbols.read(&tables.distances) else { break None };
                tokens.push_match(symbol.value.wrapping_sub(SHORTEST_MATCH) as u8, distance.value);
            }
            count += 1;
            if symbols.reader.position >= end || tokens.len() >= self.limit {
                break Some(FramingKind::Symbols);
            }
        };
        self.reader = symbols.reader;
        self.tokens = tokens;
        kind?.write(self.framing, count);
        Some(if matches!(kind?, FramingKind::LastSymbols) { self.after_block() } else { GzipElement::Symbols })
    }

    fn after_block(&self) -> GzipElement {
        if self.state.is_final_block { GzipElement::Trailer } else { GzipElement::BlockHeader }
    }

    /// Moves the bits before `end` to the framing.
    fn copy_bits(&mut self, end: usize) -> Option<()> {
        FramingKind::Bits.write_bits(self.framing, self.reader, end);
        self.reader.position = end;
        (end <= 8 * self.reader.bytes.len()).then_some(())
    }

    /// Moves up to `wanted` bytes to the tokens, and returns their number.
    fn copy_literals(&mut self, wanted: usize) -> usize {
        let room = self.limit.saturating_sub(self.tokens.len().max(self.reader.position / 8)).max(1);
        let count = wanted.min(room).min(self.reader.rest().len());
        self.tokens.push_literals(&self.reader.rest()[..count]);
        self.reader.position += 8 * count;
        FramingKind::Stored.write(self.framing, count);
        count
    }
}

/// See RFC 1952, 2.3.
fn gzip_header_length(bytes: &[u8]) -> Option<usize> {
    let flags = *bytes.get(3)?;
    let [has_checksum, has_extra, has_name, has_comment] = [2, 4, 8, 16].map(|flag| flags & flag != 0);
    let mut length = 10;
    if has_extra {
        length += 2 + usize::from(u16::from_le_bytes(*bytes.get(length..)?.first_chunk()?));
    }
    for _ in 0..u8::from(has_name) + u8::from(has_comment) {
        length += 1 + bytes.get(length..)?.iter().position(|byte| *byte == 0)?;
    }
    Some(if has_checksum { length + 2 } else { length })
}
