//! Numbers in unsigned LEB128. Readers advance their slice, and return `None` for malformed input.

pub(crate) fn write(output: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        output.push(value as u8 | 0x80);
        value >>= 7;
    }
    output.push(value as u8);
}

/// Reads at most 56 bits, so that sums of a few numbers cannot overflow.
#[inline]
pub(crate) fn read(input: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for index in 0..8 {
        let byte = *input.split_off_first()?;
        value |= usize::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Uses the zigzag encoding, which keeps small negative numbers short.
pub(crate) fn write_signed(output: &mut Vec<u8>, value: isize) {
    write(output, ((value << 1) ^ (value >> 63)).cast_unsigned());
}

pub(crate) fn read_signed(input: &mut &[u8]) -> Option<isize> {
    let value = read(input)?.cast_signed();
    Some((value >> 1) ^ -(value & 1))
}
