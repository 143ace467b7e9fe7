//! Bits in the order of deflate: the lowest bit of each byte comes first.

/// Reads zeros behind the end, so that callers check the position once instead of for each symbol.
#[derive(Clone, Copy)]
pub(crate) struct BitReader<'a> {
    pub(crate) bytes: &'a [u8],
    /// In bits.
    pub(crate) position: usize,
}

impl<'a> BitReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// Returns at least 57 bits.
    #[inline]
    pub(crate) fn peek(&self) -> u64 {
        word_at(self.bytes, self.position / 8) >> (self.position % 8)
    }

    pub(crate) fn read(&mut self, count: usize) -> usize {
        let value = self.peek() & ((1 << count) - 1);
        self.position += count;
        value as usize
    }

    /// The bytes from the current one on.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.position / 8..).unwrap_or_default()
    }
}

/// Eight bytes in little-endian order, with zeros behind the end.
#[inline]
pub(crate) fn word_at(bytes: &[u8], at: usize) -> u64 {
    match bytes.get(at..at.wrapping_add(8)).and_then(<[u8]>::first_chunk) {
        Some(word) => u64::from_le_bytes(*word),
        None => partial_word_at(bytes, at),
    }
}

#[cold]
fn partial_word_at(bytes: &[u8], at: usize) -> u64 {
    bytes.iter().skip(at).rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Writes into a buffer, and returns `None` when less than eight bytes of it are free.
pub(crate) struct BitWriter<'a> {
    buffer: &'a mut [u8],
    /// In bits.
    position: usize,
    /// The bits of the incomplete byte.
    pending: u64,
}

impl<'a> BitWriter<'a> {
    pub(crate) fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, position: 0, pending: 0 }
    }

    /// Writes up to 56 bits. It always stores a whole word, which avoids an unpredictable branch.
    #[inline]
    pub(crate) fn write(&mut self, value: u64, count: usize) -> Option<()> {
        let (at, used) = (self.position / 8, self.position % 8);
        let word = self.pending | value << used;
        self.buffer.get_mut(at..at + 8)?.copy_from_slice(&word.to_le_bytes());
        self.pending = word >> ((used + count) & 56);
        self.position += count;
        Some(())
    }

    /// Writes the first `count` bits of `bytes`.
    pub(crate) fn copy(&mut self, bytes: &[u8], count: usize) -> Option<()> {
        let mut reader = BitReader::new(bytes);
        if self.position.is_multiple_of(8) {
            self.buffer.get_mut(self.position / 8..)?.get_mut(..count / 8)?.copy_from_slice(bytes.get(..count / 8)?);
            reader.position = count - count % 8;
            self.position += reader.position;
        }
        while reader.position < count {
            let step = (count - reader.position).min(56);
            self.write(reader.read(step) as u64, step)?;
        }
        Some(())
    }

    pub(crate) fn complete_bytes(&self) -> usize {
        self.position / 8
    }
}
