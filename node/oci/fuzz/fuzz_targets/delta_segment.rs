//! Fuzz target for the decoder of segments in deltas.
#![no_main]

#[path = "../properties/delta_segment.rs"]
mod delta_segment;

libfuzzer_sys::fuzz_target!(|input: &[u8]| delta_segment::check(input));
