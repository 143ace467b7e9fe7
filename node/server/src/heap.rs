//! Lets the allocator keep the memory of transfer buffers.
//!
//! A transfer allocates and frees some megabytes again and again. By default glibc returns them to the kernel each
//! time, which then has to map and clear them again: a seventh of the CPU time of a large push. The price is up to
//! 8 MiB of unused memory in each arena that has served a transfer, which is about one for each core.

use std::hint::black_box;

/// Half of the free memory that each arena of the allocator may keep at its end, in bytes. An upload has up to 6 MiB in
/// memory.
const BLOCK_BYTES: usize = 4 << 20;

/// Raises the thresholds of glibc, which follow the largest block that was freed (see `M_MMAP_THRESHOLD` in
/// mallopt(3)). Unlike `mallopt`, this needs no unsafe code, and has no effect if an operator has set a threshold.
pub fn keep_transfer_buffers() {
    drop(black_box(Vec::<u8>::with_capacity(BLOCK_BYTES)));
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use std::hint::black_box;

    /// The minor page faults of this thread.
    fn page_faults() -> u64 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(7).unwrap().parse().unwrap()
    }

    #[test]
    fn the_buffers_of_an_upload_are_mapped_only_once() {
        super::keep_transfer_buffers();
        let batches = || drop(black_box((0..12).map(|_| vec![1_u8; 512 << 10]).collect::<Vec<_>>()));
        batches();
        let before = page_faults();
        (0..20).for_each(|_| batches());
        let faults = page_faults() - before;
        assert!(faults < 1_000, "{faults} page faults; the buffers have 1,536 pages");
    }
}
