//! Fuzz target for the output of Trivy, and for the rows that are made from it.
#![no_main]

#[path = "../properties/refusal.rs"]
mod refusal;
#[path = "../properties/scan.rs"]
mod scan;

use portolan_scan as trivy;

libfuzzer_sys::fuzz_target!(|input: &[u8]| scan::check(input));
