//! Fuzz target for the decoder of gzip in deltas.
#![no_main]

#[path = "../properties/delta_blob.rs"]
mod delta_blob;

libfuzzer_sys::fuzz_target!(|input: &[u8]| delta_blob::check(input));
