//! Fuzz target for the readers of encrypted files.
#![no_main]

#[path = "../properties/cipher.rs"]
mod cipher;

libfuzzer_sys::fuzz_target!(|input: &[u8]| cipher::check(input));
