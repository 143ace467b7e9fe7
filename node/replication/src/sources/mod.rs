//! Reads the bytes of a blob from other nodes or from a bucket. If a source fails, the next one continues at the same
//! offset. The caller decides whether the bytes are stored.
//!
//! - `source`: one read over as many sources as it needs.
//! - `relay_gate`: prevents that two nodes read through each other.
//! - `chunk_sums`: loads the checksums that verify each chunk on arrival.
//! - `bandwidth`: limits the bytes from other regions.
//! - `rates`: the measured speed of the links from there.

pub(crate) mod bandwidth;
pub(crate) mod chunk_sums;
pub(crate) mod rates;
pub(crate) mod relay_gate;
pub(crate) mod source;
