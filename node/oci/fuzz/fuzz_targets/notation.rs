//! Fuzz target for the signatures of Notation, and the settings of their signers.
#![no_main]

#[path = "../properties/notation.rs"]
mod notation;
#[path = "../properties/refusal.rs"]
mod refusal;

use portolan_signing as signing;

libfuzzer_sys::fuzz_target!(|input: &[u8]| notation::check(input));
