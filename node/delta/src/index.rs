//! A hash table of positions in the window.

use crate::bits::word_at;
use crate::fingerprint::HASH_FACTOR;
use crate::window::WINDOW_BYTES;

pub(crate) const KEY_BYTES: usize = 12;
const STRIDE: usize = 8;
const MAX_SLOTS: usize = WINDOW_BYTES / STRIDE;
const POSITION_MASK: u32 = MAX_SLOTS as u32 - 1;

/// A slot has a position modulo the size of the window, and ten more bits of the hash. Those reject most wrong
/// positions without a cache miss in the window. Later positions replace earlier ones.
#[derive(Default)]
pub(crate) struct WindowIndex {
    slots: Vec<u32>,
    window_start: usize,
    /// The next position to add.
    end: usize,
}

impl WindowIndex {
    /// Adds the tokens that have entered the window.
    pub(crate) fn update(&mut self, window: &[u8], start: usize) {
        if self.slots.is_empty() {
            self.slots = vec![0; (2 * window.len() / STRIDE).next_power_of_two().min(MAX_SLOTS)];
        }
        self.window_start = start;
        self.end = self.end.max(start.next_multiple_of(STRIDE));
        for key in window.windows(KEY_BYTES).skip(self.end - start).step_by(STRIDE) {
            let (slot, check) = self.hash(key);
            self.slots[slot] = check | ((self.end / STRIDE) as u32 & POSITION_MASK);
            self.end += STRIDE;
        }
    }

    /// Returns a position within the window that probably has these [`KEY_BYTES`].
    #[inline]
    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        let (slot, check) = self.hash(key);
        let entry = self.slots[slot] ^ check;
        (entry <= POSITION_MASK).then(|| (entry as usize * STRIDE).wrapping_sub(self.window_start) % WINDOW_BYTES)
    }

    /// Loads the slots for the next keys into the cache, and returns how many bytes they cover. In such a short loop,
    /// the processor waits for all cache misses at the same time.
    pub(crate) fn prefetch(&self, tokens: &[u8], step: usize) -> usize {
        let mut slots = [0; 64];
        for (slot, key) in slots.iter_mut().zip(tokens.windows(KEY_BYTES).step_by(step)) {
            *slot = self.hash(key).0;
        }
        std::hint::black_box(slots.iter().fold(0, |sum, slot| sum ^ self.slots[*slot]));
        (slots.len() - 1) * step
    }

    #[inline]
    fn hash(&self, key: &[u8]) -> (usize, u32) {
        let head = word_at(key, 0).wrapping_mul(HASH_FACTOR).rotate_left(32);
        let hash = ((head ^ word_at(key, KEY_BYTES - 8)).wrapping_mul(HASH_FACTOR) >> 32) as u32;
        (hash as usize & (self.slots.len() - 1), hash & !POSITION_MASK)
    }
}
