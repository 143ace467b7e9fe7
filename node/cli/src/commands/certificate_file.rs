//! Reads the certificates of a signer from a file.

use portolan_config::text_file::read_text;
use portolan_process::error::CommandError;
use portolan_registry::gates::certificates_pem;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const MAX_CERTIFICATE_BYTES: u64 = 1 << 20;

/// The file may be in DER, which is no text.
pub(super) fn read_certificates(path: &Path) -> Result<String, CommandError> {
    let read = || {
        let mut bytes = Vec::new();
        if File::open(path)?.take(MAX_CERTIFICATE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_CERTIFICATE_BYTES {
            return Err(io::Error::other("it has more than 1 MiB; give only the certificates that are needed"));
        }
        // The byte-order marks of UTF-16.
        if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            bytes = read_text(path)?.into();
        }
        certificates_pem(&bytes).map_err(io::Error::other)
    };
    read().map_err(CommandError::file(path))
}
