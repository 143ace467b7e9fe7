//! Fuzz target for the URLs, object keys, credentials and error documents of buckets. It includes the parsers of
//! `node/bucket`, without `object_store`.
#![no_main]
#![allow(dead_code, reason = "the target only parses")]

#[path = "../properties/bucket.rs"]
mod bucket;
#[path = "../../../bucket/src/credentials.rs"]
mod credentials;
#[path = "../../../bucket/src/error.rs"]
mod error;
#[path = "../../../bucket/src/names.rs"]
mod names;

libfuzzer_sys::fuzz_target!(|input: &[u8]| bucket::check(input));
