//! Prepares free memory for a measurement.
//!
//! A virtual machine gets memory from its host when a program first writes to it, which takes longer than a copy of the
//! data, and would count as CPU time of the server. Some hosts take the memory back once it has been free for two
//! seconds.

use memmap2::{Advice, MmapMut};
use portolan_test_kit::Result;
use std::io;
use tokio::task::spawn_blocking;

/// Size of the smallest page of memory on any machine.
const SMALL_PAGE_BYTES: usize = 4 << 10;
/// Unit in which a [`MemoryReserve`] is freed.
const PIECE_BYTES: usize = 16 << 20;

/// Writes to this much free memory and frees it again, for a measurement of a few seconds.
///
/// The kernel takes small and large pages from different lists, and the page cache uses both.
///
/// # Errors
/// There is not enough memory, or the runtime is stopping.
pub async fn touch_memory(bytes: usize) -> Result<()> {
    let touch = move |pages| touched(bytes, pages).map(drop);
    Ok(spawn_blocking(move || touch(Advice::NoHugePage).and_then(|()| touch(Advice::HugePage))).await??)
}

/// Memory that a longer measurement frees step by step, shortly before the servers need it.
pub struct MemoryReserve {
    pieces: Vec<MmapMut>,
    freed_bytes: usize,
}

impl MemoryReserve {
    /// Writes to this much memory and keeps it.
    ///
    /// # Errors
    /// There is not enough memory, or the runtime is stopping.
    pub async fn take(bytes: usize) -> Result<Self> {
        let pieces = (0..bytes.div_ceil(PIECE_BYTES)).map(|_| touched(PIECE_BYTES, Advice::HugePage));
        Ok(Self { pieces: spawn_blocking(move || pieces.collect::<io::Result<_>>()).await??, freed_bytes: 0 })
    }

    /// Frees memory until this much is free in total, or nothing is left.
    pub fn free_up_to(&mut self, bytes: usize) {
        while self.freed_bytes < bytes && self.pieces.pop().is_some() {
            self.freed_bytes += PIECE_BYTES;
        }
    }
}

fn touched(bytes: usize, pages: Advice) -> io::Result<MmapMut> {
    let mut memory = MmapMut::map_anon(bytes)?;
    // Fails if the kernel has only small pages.
    let _ = memory.advise(pages);
    memory.iter_mut().step_by(SMALL_PAGE_BYTES).for_each(|byte| *byte = 1);
    Ok(memory)
}

#[cfg(test)]
mod tests {
    use super::{MemoryReserve, PIECE_BYTES};

    #[tokio::test]
    async fn a_reserve_keeps_the_memory_that_is_not_needed_yet() {
        let mut reserve = MemoryReserve::take(2 * PIECE_BYTES + 1).await.expect("there is enough memory");
        for (needed, kept) in [(0, 3), (1, 2), (PIECE_BYTES, 2), (PIECE_BYTES + 1, 1), (0, 1), (usize::MAX, 0)] {
            reserve.free_up_to(needed);
            assert_eq!(reserve.pieces.len(), kept, "{needed} bytes are needed");
        }
    }
}
