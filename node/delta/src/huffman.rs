//! The Huffman codes of deflate (RFC 1951, 3.2). Functions return `None` for invalid data.

use crate::bits::BitReader;

pub(crate) const END_OF_BLOCK: usize = 256;
/// The values of the lengths 3 and 258, which follow those of the literals.
pub(crate) const SHORTEST_MATCH: u16 = 257;
pub(crate) const LONGEST_MATCH: u16 = 512;
const MAX_CODE_BITS: usize = 15;
const TABLE_BITS: usize = 11;

/// The values that a symbol stands for: `first` plus the extra bits behind its code.
#[derive(Clone, Copy)]
pub(crate) struct SymbolRange {
    pub(crate) first: u16,
    pub(crate) extra_bits: u8,
}

impl SymbolRange {
    fn single(symbol: usize) -> Option<Self> {
        Some(Self { first: symbol as u16, extra_bits: 0 })
    }

    /// Literals and the end of a block stand for themselves, and the lengths 3 to 258 are the values 257 to 512.
    fn literal_or_length(symbol: usize) -> Option<Self> {
        match symbol {
            0..265 => Self::single(symbol),
            265..285 => {
                let extra_bits = (symbol - 261) / 4;
                let first = 257 + ((4 + (symbol - 261) % 4) << extra_bits);
                Some(Self { first: first as u16, extra_bits: extra_bits as u8 })
            }
            285 => Self::single(512),
            _ => None,
        }
    }

    fn distance(symbol: usize) -> Option<Self> {
        match symbol {
            0..4 => Self::single(symbol + 1),
            4..30 => {
                let extra_bits = symbol / 2 - 1;
                let first = 1 + ((2 + symbol % 2) << extra_bits);
                Some(Self { first: first as u16, extra_bits: extra_bits as u8 })
            }
            _ => None,
        }
    }
}

/// The code of one symbol.
#[derive(Clone, Copy)]
pub(crate) struct HuffmanCode {
    /// In the order of the stream.
    pub(crate) bits: u16,
    pub(crate) length: u8,
    pub(crate) range: SymbolRange,
}

/// Assigns the canonical codes, in the order of the symbols. Encoders write incomplete codes, so those are valid.
fn assign_codes(lengths: &[u8], range: fn(usize) -> Option<SymbolRange>) -> Option<Vec<HuffmanCode>> {
    let mut counts = [0_u32; MAX_CODE_BITS + 1];
    for length in lengths {
        counts[usize::from(*length)] += 1;
    }
    let mut next = [0; MAX_CODE_BITS + 1];
    for length in 2..=MAX_CODE_BITS {
        next[length] = (next[length - 1] + counts[length - 1]) << 1;
    }
    if next[MAX_CODE_BITS] + counts[MAX_CODE_BITS] > 1 << MAX_CODE_BITS {
        return None;
    }
    let mut codes = Vec::with_capacity(lengths.len());
    for (symbol, &length) in lengths.iter().enumerate().filter(|(_, length)| **length > 0) {
        let bits = (next[usize::from(length)] as u16).reverse_bits() >> (16 - length);
        next[usize::from(length)] += 1;
        codes.extend(range(symbol).map(|range| HuffmanCode { bits, length, range }));
    }
    Some(codes)
}

/// An entry without bits has the start of a secondary table in `first`.
#[derive(Clone, Copy, Default)]
#[repr(align(4))]
struct HuffmanEntry {
    first: u16,
    code_bits: u8,
    /// With the extra bits.
    total_bits: u8,
}

/// Decodes short codes with one lookup, and long ones with two.
pub(crate) struct HuffmanTable {
    primary: Box<[HuffmanEntry; 1 << TABLE_BITS]>,
    /// The first of these tables stays empty, for unassigned codes.
    secondary: Vec<HuffmanEntry>,
}

impl HuffmanTable {
    pub(crate) fn new(codes: &[HuffmanCode]) -> Self {
        const EMPTY: [HuffmanEntry; 1 << (MAX_CODE_BITS - TABLE_BITS)] =
            [HuffmanEntry { first: 0, code_bits: 0, total_bits: 0 }; _];
        let mut primary = Box::new([HuffmanEntry::default(); _]);
        let mut secondary = EMPTY.to_vec();
        for &HuffmanCode { bits, length, range } in codes {
            let entry = HuffmanEntry { first: range.first, code_bits: length, total_bits: length + range.extra_bits };
            let (bits, length) = (usize::from(bits), usize::from(length));
            if length <= TABLE_BITS {
                fill_slots(&mut *primary, bits, length, entry);
                continue;
            }
            let link = &mut primary[bits % (1 << TABLE_BITS)];
            if link.first == 0 {
                link.first = secondary.len() as u16;
                secondary.extend(EMPTY);
            }
            let slots = &mut secondary[usize::from(link.first)..][..EMPTY.len()];
            fill_slots(slots, bits >> TABLE_BITS, length - TABLE_BITS, entry);
        }
        Self { primary, secondary }
    }

    #[inline(always)]
    fn decode(&self, bits: u64) -> Option<&HuffmanEntry> {
        let entry = &self.primary[bits as usize % (1 << TABLE_BITS)];
        if entry.total_bits > 0 {
            return Some(entry);
        }
        let index = usize::from(entry.first) + ((bits as usize % (1 << MAX_CODE_BITS)) >> TABLE_BITS);
        self.secondary.get(index).filter(|entry| entry.total_bits > 0)
    }
}

/// Sets each slot whose index ends with these `length` bits.
fn fill_slots(slots: &mut [HuffmanEntry], mut bits: usize, length: usize, entry: HuffmanEntry) {
    while let Some(slot) = slots.get_mut(bits) {
        *slot = entry;
        bits += 1 << length;
    }
}

pub(crate) struct DecodedSymbol {
    /// The value without the extra bits.
    pub(crate) first: u16,
    pub(crate) value: u16,
}

pub(crate) struct SymbolReader<'a> {
    pub(crate) reader: BitReader<'a>,
    /// The next 29 bits or more. With them, the lookup of a symbol does not wait for a load from the input.
    ahead: u64,
}

impl<'a> SymbolReader<'a> {
    pub(crate) fn new(reader: BitReader<'a>) -> Self {
        Self { reader, ahead: reader.peek() }
    }

    /// Nothing here can overflow, and checks would cost time for each symbol.
    #[inline(always)]
    pub(crate) fn read(&mut self, table: &HuffmanTable) -> Option<DecodedSymbol> {
        let HuffmanEntry { first, code_bits, total_bits } = *table.decode(self.ahead)?;
        let extra = (self.ahead & !u64::MAX.wrapping_shl(total_bits.into())).wrapping_shr(code_bits.into());
        self.ahead = self.reader.peek().wrapping_shr(total_bits.into());
        self.reader.position = self.reader.position.wrapping_add(total_bits.into());
        Some(DecodedSymbol { first, value: first.wrapping_add(extra as u16) })
    }
}

/// The codes of a compressed block.
pub(crate) struct BlockCodes {
    pub(crate) literals_and_lengths: Vec<HuffmanCode>,
    pub(crate) distances: Vec<HuffmanCode>,
}

impl BlockCodes {
    /// Reads the header of a block from its first bit on.
    pub(crate) fn read(reader: &mut BitReader) -> Option<Self> {
        match reader.read(3) >> 1 {
            1 => Self::new(&[&[8; 144][..], &[9; 112], &[7; 24], &[8; 8]].concat(), &[5; 32]),
            2 => Self::read_dynamic(reader),
            _ => None,
        }
    }

    fn new(literals_and_lengths: &[u8], distances: &[u8]) -> Option<Self> {
        Some(Self {
            literals_and_lengths: assign_codes(literals_and_lengths, SymbolRange::literal_or_length)?,
            distances: assign_codes(distances, SymbolRange::distance)?,
        })
    }

    fn read_dynamic(reader: &mut BitReader) -> Option<Self> {
        const ORDER: [usize; 19] = [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15];
        let literal_count = reader.read(5) + 257;
        let count = literal_count + reader.read(5) + 1;
        let mut header_lengths = [0; 19];
        for symbol in &ORDER[..reader.read(4) + 4] {
            header_lengths[*symbol] = reader.read(3) as u8;
        }
        let table = HuffmanTable::new(&assign_codes(&header_lengths, SymbolRange::single)?);
        let mut lengths = Vec::with_capacity(count);
        while lengths.len() < count {
            let entry = table.decode(reader.peek())?;
            reader.position += usize::from(entry.total_bits);
            let (length, times) = match entry.first {
                16 => (*lengths.last()?, reader.read(2) + 3),
                17 => (0, reader.read(3) + 3),
                18 => (0, reader.read(7) + 11),
                length => (length as u8, 1),
            };
            lengths.resize(lengths.len() + times, length);
        }
        if lengths.len() > count {
            return None;
        }
        Self::new(&lengths[..literal_count], &lengths[literal_count..])
    }
}
