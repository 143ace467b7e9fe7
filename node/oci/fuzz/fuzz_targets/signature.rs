//! Fuzz target for signatures in both formats, their manifests, public keys and trusted roots.
#![no_main]

#[path = "../properties/refusal.rs"]
mod refusal;
#[path = "../properties/signature.rs"]
mod signature;

use portolan_signing as signing;

libfuzzer_sys::fuzz_target!(|input: &[u8]| signature::check(input));
