//! Compresses pages and their files.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}
