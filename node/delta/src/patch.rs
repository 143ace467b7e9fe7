//! The tokens of a piece as changes to the window, in four streams that each compress well.

use crate::matcher::{WindowCopy, common_prefix};
use crate::piece::MAX_PIECE_BYTES;
use crate::varint;

#[derive(Default)]
pub(crate) struct WindowPatch {
    /// For each copy: the number of new bytes before it, its length, and the change of the offset.
    pub(crate) instructions: Vec<u8>,
    /// For each differing byte of the copies: the number of copied bytes since the last one.
    pub(crate) gaps: Vec<u8>,
    /// For each of those bytes: its value minus that of the window.
    pub(crate) differences: Vec<u8>,
    /// All bytes outside of copies.
    pub(crate) new_bytes: Vec<u8>,
}

impl WindowPatch {
    pub(crate) fn new(tokens: &[u8], window: &[u8], copies: &[WindowCopy]) -> Self {
        let mut patch = Self::default();
        let mut previous = WindowCopy::default();
        let mut gap = 0;
        for copy in copies {
            patch.new_bytes.extend_from_slice(&tokens[previous.end..copy.start]);
            varint::write(&mut patch.instructions, copy.start - previous.end);
            varint::write(&mut patch.instructions, copy.end - copy.start);
            varint::write_signed(&mut patch.instructions, copy.offset - previous.offset);
            let mut target = &tokens[copy.start..copy.end];
            let mut source = &window[copy.start.wrapping_add_signed(copy.offset)..];
            loop {
                let equal = common_prefix(target, source);
                gap += equal;
                let Some(byte) = target.get(equal) else { break };
                varint::write(&mut patch.gaps, std::mem::take(&mut gap));
                patch.differences.push(byte.wrapping_sub(source[equal]));
                (target, source) = (&target[equal + 1..], &source[equal + 1..]);
            }
            previous = *copy;
        }
        patch.new_bytes.extend_from_slice(&tokens[previous.end..]);
        patch
    }

    /// Returns the tokens, or `None` if the patch is invalid.
    pub(crate) fn apply(&self, window: &[u8]) -> Option<Vec<u8>> {
        let (mut instructions, mut new_bytes) = (self.instructions.as_slice(), self.new_bytes.as_slice());
        let (mut gaps, mut differences) = (self.gaps.as_slice(), self.differences.iter());
        let mut next_gap = || varint::read(&mut gaps).unwrap_or(usize::MAX);
        let mut tokens = Vec::with_capacity(MAX_PIECE_BYTES);
        let mut gap = next_gap();
        let mut offset = 0;
        while !instructions.is_empty() {
            tokens.extend_from_slice(new_bytes.split_off(..varint::read(&mut instructions)?)?);
            let length = varint::read(&mut instructions)?;
            offset += varint::read_signed(&mut instructions)?;
            let mut at = tokens.len();
            if at + length + new_bytes.len() > MAX_PIECE_BYTES {
                return None;
            }
            tokens.extend_from_slice(window.get(at.checked_add_signed(offset)?..)?.get(..length)?);
            while let Some(byte) = tokens[at..].get_mut(gap) {
                *byte = byte.wrapping_add(*differences.next()?);
                at += gap + 1;
                gap = next_gap();
            }
            gap -= tokens.len() - at;
        }
        tokens.extend_from_slice(new_bytes);
        differences.next().is_none().then_some(tokens)
    }
}
