//! Finds the tokens of a piece in the window. As in bsdiff, a copy tolerates differing bytes: an edit changes the
//! distances of many later matches, and the addresses in a program.

use crate::bits::word_at;
use crate::index::{KEY_BYTES, WindowIndex};

/// Two offsets are compared within this length. A longer gap between matches also ends a copy.
const COMPARED_BYTES: usize = 256;
/// A new copy costs an instruction, so its offset must match this many bytes more.
const MIN_GAIN_BYTES: usize = 8;
/// An extension that has fallen this far below its best score rarely recovers.
const MAX_LOSS: i32 = 64;

/// The tokens `start..end` resemble those of the window at `start + offset`.
#[derive(Clone, Copy, Default)]
pub(crate) struct WindowCopy {
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) offset: isize,
}

/// Returns copies in order. They are not empty and do not overlap.
#[inline(never)]
pub(crate) fn find_copies(tokens: &[u8], window: &[u8], index: &WindowIndex) -> Vec<WindowCopy> {
    let mut matcher = CopyMatcher { tokens, window, current: WindowCopy::default(), copies: Vec::new() };
    let mut at = 0;
    let mut prefetched = 0;
    while let Some(key) = tokens.get(at..at + KEY_BYTES) {
        let offset = matcher.current.offset;
        if matcher.source(at, offset).starts_with(key) {
            if at - matcher.current.end > COMPARED_BYTES {
                matcher.begin_copy(at, offset);
            }
        } else if let Some(found) = index.find(key).and_then(|found| matcher.better_offset(at, found)) {
            matcher.begin_copy(at, found);
        } else {
            let unmatched_bytes = at - matcher.current.end;
            let step = step(unmatched_bytes);
            if at >= prefetched && unmatched_bytes >= KEY_BYTES {
                prefetched = at + index.prefetch(&tokens[at..], step);
            }
            at += step;
            continue;
        }
        at += common_prefix(&tokens[at..], matcher.source(at, matcher.current.offset));
        matcher.current.end = at;
    }
    matcher.end_copy(matcher.extended_end(tokens.len()));
    matcher.copies
}

/// Skips positions within new content, because each lookup is a cache miss. An odd step still meets the index, which
/// has every eighth position, and the extension of a copy recovers the skipped bytes.
fn step(unmatched_bytes: usize) -> usize {
    (unmatched_bytes / 128).min(15) | 1
}

struct CopyMatcher<'a> {
    tokens: &'a [u8],
    window: &'a [u8],
    /// It ends with its last exact match.
    current: WindowCopy,
    copies: Vec<WindowCopy>,
}

impl CopyMatcher<'_> {
    /// The window from the counterpart of the token `at` on.
    #[inline]
    fn source(&self, at: usize, offset: isize) -> &[u8] {
        self.window.get(at.wrapping_add_signed(offset)..).unwrap_or_default()
    }

    /// Returns the offset of the position `found` in the window, if it is better than the current one.
    fn better_offset(&self, at: usize, found: usize) -> Option<isize> {
        let compared = &self.tokens[at..self.tokens.len().min(at + COMPARED_BYTES)];
        let length = common_prefix(compared, self.window.get(found..)?);
        let is_better = length >= KEY_BYTES
            && length >= count_equal(&compared[..length], self.source(at, self.current.offset)) + MIN_GAIN_BYTES;
        is_better.then(|| found.cast_signed() - at.cast_signed())
    }

    /// Extends the current copy and the new one into the gap between them.
    fn begin_copy(&mut self, at: usize, offset: isize) {
        let mut end = self.extended_end(at);
        let gap = self.tokens[self.current.end..at].iter().rev();
        let before = self.window[..at.wrapping_add_signed(offset)].iter().rev();
        let mut start = at - best_length(gap.zip(before).map(score));
        if start < end {
            let overlap = &self.tokens[start..end];
            let scores = |offset| overlap.iter().zip(self.source(start, offset)).map(score);
            end = start + best_length(scores(self.current.offset).zip(scores(offset)).map(|(old, new)| old - new));
            start = end;
        }
        self.end_copy(end);
        self.current = WindowCopy { start, end: at, offset };
    }

    fn extended_end(&self, limit: usize) -> usize {
        let WindowCopy { end, offset, .. } = self.current;
        end + best_length(self.tokens[end..limit].iter().zip(self.source(end, offset)).map(score))
    }

    fn end_copy(&mut self, end: usize) {
        if end > self.current.start {
            self.copies.push(WindowCopy { end, ..self.current });
        }
    }
}

/// A copy gains as long as more than half of its bytes match.
fn score((token, source): (&u8, &u8)) -> i32 {
    if token == source { 1 } else { -1 }
}

/// The length of the prefix with the highest sum.
fn best_length(scores: impl Iterator<Item = i32>) -> usize {
    let (mut sum, mut best, mut length) = (0, 0, 0);
    for (index, score) in scores.enumerate() {
        sum += score;
        if sum > best {
            (best, length) = (sum, index + 1);
        } else if sum < best - MAX_LOSS {
            break;
        }
    }
    length
}

fn count_equal(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).filter(|(left, right)| left == right).count()
}

#[inline]
pub(crate) fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let limit = left.len().min(right.len());
    let mut at = 0;
    while at < limit {
        let difference = word_at(left, at) ^ word_at(right, at);
        if difference != 0 {
            return limit.min(at + difference.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    limit
}
