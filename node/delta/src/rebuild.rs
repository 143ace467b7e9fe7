//! Rebuilds the bytes of a piece from its tokens and framing. Both are untrusted: `None` means that they are invalid.

use crate::bits::{BitReader, BitWriter};
use crate::huffman::{BlockCodes, END_OF_BLOCK, HuffmanCode, LONGEST_MATCH, SHORTEST_MATCH};
use crate::piece::FramingKind;
use crate::varint;

/// Returns exactly `length` bytes. The next piece repeats the bits of an incomplete last byte.
pub(crate) fn rebuild(mut tokens: &[u8], mut framing: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length + 8];
    let mut writer = BitWriter::new(&mut bytes);
    let mut runs = RunReader { literals: varint::read(&mut tokens)?, tokens };
    let mut encoder = None;
    while !framing.is_empty() {
        let (kind, count) = FramingKind::read(&mut framing)?;
        match kind {
            FramingKind::Bits => writer.copy(framing.split_off(..count.div_ceil(8))?, count)?,
            FramingKind::BlockHeader => {
                let header = framing.split_off(..count.div_ceil(8))?;
                encoder = Some(SymbolEncoder::new(header)?);
                writer.copy(header, count)?;
            }
            FramingKind::EarlierHeader => encoder = Some(SymbolEncoder::new(framing.split_off(..count.div_ceil(8))?)?),
            FramingKind::Symbols => encoder.as_ref()?.write_symbols(&mut writer, &mut runs, count)?,
            FramingKind::LastSymbols => {
                let encoder = encoder.as_ref()?;
                encoder.write_symbols(&mut writer, &mut runs, count)?;
                encoder.values[END_OF_BLOCK].write(&mut writer)?;
            }
            FramingKind::Stored => writer.copy(runs.take_literals(count)?, 8 * count)?,
        }
    }
    let is_complete = writer.complete_bytes() == length && runs.tokens.is_empty();
    bytes.truncate(length);
    is_complete.then_some(bytes)
}

struct RunReader<'a> {
    tokens: &'a [u8],
    /// The rest of the current run.
    literals: usize,
}

impl<'a> RunReader<'a> {
    #[inline]
    fn take_literals(&mut self, count: usize) -> Option<&'a [u8]> {
        self.literals = self.literals.checked_sub(count)?;
        self.tokens.split_off(..count)
    }

    /// Returns the length minus 3 and the distance, and begins the next run.
    #[inline]
    fn take_match(&mut self) -> Option<(u8, u16)> {
        let (&[length, low, high], rest) = self.tokens.split_first_chunk()?;
        self.tokens = rest;
        self.literals = varint::read(&mut self.tokens)?;
        Some((length, u16::from_le_bytes([low, high])))
    }
}

/// A code with its extra bits.
#[derive(Clone, Copy, Default)]
struct EncodedSymbol {
    bits: u32,
    count: u8,
}

impl EncodedSymbol {
    #[inline]
    fn new(code: HuffmanCode, value: u16) -> Self {
        let extra = u32::from(value - code.range.first);
        Self { bits: u32::from(code.bits) | extra << code.length, count: code.length + code.range.extra_bits }
    }

    #[inline]
    fn write(self, writer: &mut BitWriter) -> Option<()> {
        writer.write(self.bits.into(), self.count.into())
    }
}

struct SymbolEncoder {
    /// Literals, the end of the block, and lengths. One without a code yields no bits, which the checksum reveals.
    values: [EncodedSymbol; LONGEST_MATCH as usize + 1],
    distances: [Option<HuffmanCode>; 32],
}

impl SymbolEncoder {
    fn new(header: &[u8]) -> Option<Self> {
        let codes = BlockCodes::read(&mut BitReader::new(header))?;
        let mut encoder = Self { values: [EncodedSymbol::default(); _], distances: [None; _] };
        for code in codes.literals_and_lengths {
            for value in code.range.first..code.range.first + (1 << code.range.extra_bits) {
                encoder.values[usize::from(value)] = EncodedSymbol::new(code, value);
            }
        }
        for code in codes.distances {
            encoder.distances[distance_symbol(code.range.first)] = Some(code);
        }
        Some(encoder)
    }

    fn write_symbols(&self, writer: &mut BitWriter, runs: &mut RunReader, mut count: usize) -> Option<()> {
        loop {
            let literals = runs.take_literals(runs.literals.min(count))?;
            for literal in literals {
                self.values[usize::from(*literal)].write(writer)?;
            }
            if count == literals.len() {
                return Some(());
            }
            count -= literals.len() + 1;
            let (length, distance) = runs.take_match()?;
            let length = self.values[usize::from(SHORTEST_MATCH) + usize::from(length)];
            let distance = EncodedSymbol::new(self.distances[distance_symbol(distance)]?, distance);
            let bits = u64::from(length.bits) | u64::from(distance.bits) << length.count;
            writer.write(bits, usize::from(length.count) + usize::from(distance.count))?;
        }
    }
}

/// Invalid distances yield 30 or 31, which never have a code.
#[inline]
fn distance_symbol(distance: u16) -> usize {
    let value = u32::from(distance.wrapping_sub(1));
    let extra_bits = (value | 2).ilog2() - 1;
    (2 * extra_bits + (value >> extra_bits)) as usize
}
