//! Reads texts that people have written or copied. Some programs mark the encoding at the beginning.

use crate::config::decode;
use std::io;
use std::path::Path;

/// Reads a text in UTF-8, or in UTF-16 with a byte-order mark. The mark is not a part of the text.
///
/// # Errors
/// Fails if the file cannot be read, or has another encoding.
pub fn read_text(path: &Path) -> io::Result<String> {
    read_text_from(std::fs::File::open(path)?)
}

/// The same for a stream, such as standard input.
pub fn read_text_from(mut source: impl io::Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.read_to_end(&mut bytes)?;
    decode(bytes).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::read_text;

    #[test]
    fn a_text_is_read_without_its_mark_and_only_in_a_known_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16: Vec<u8> = "\u{feff}s3cret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, expected) in [
            (&b"s3cret\r\n"[..], true),
            (b"\xef\xbb\xbfs3cret\r\n", true),
            (utf16.as_slice(), true),
            (b"s\xfccret\r\n", false),
        ] {
            std::fs::write(file.path(), bytes).unwrap();
            let found = read_text(file.path()).map_err(|error| error.to_string());
            let wanted = if expected { Ok("s3cret\r\n".to_owned()) } else { Err("save the file as UTF-8".to_owned()) };
            assert_eq!(found, wanted, "{}", bytes.escape_ascii());
        }
    }
}
