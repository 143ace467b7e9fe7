//! Decodes the text of a configuration, and explains errors that editors and other programs cause.

use super::problem::{ConfigProblems, SettingSource};

/// Key of problems that concern the text as a whole.
pub(crate) const SYNTAX: &str = "TOML";

/// First character of files of some programs.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Quotation marks that word processors insert instead of plain ones.
const TYPOGRAPHIC: [char; 8] = ['“', '”', '„', '‟', '‘', '’', '«', '»'];

/// Decodes the text of a file: UTF-8, or UTF-16 with a byte-order mark, as Windows editors and PowerShell write it.
///
/// # Errors
/// Fails if the text has another encoding, with the line and the correction.
pub fn decode(bytes: Vec<u8>) -> Result<String, ConfigProblems> {
    let marked = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => Some(decode_utf16(rest, u16::from_le_bytes)),
        [0xfe, 0xff, rest @ ..] => Some(decode_utf16(rest, u16::from_be_bytes)),
        _ => None,
    };
    let (line, reason) = match marked {
        Some(Ok(text)) => return Ok(text),
        Some(Err(reason)) => (1, reason.to_owned()),
        // UTF-16 has a zero byte in every ASCII character.
        None if bytes.contains(&0) => (1, "it is saved as UTF-16 without a byte-order mark".to_owned()),
        None => match String::from_utf8(bytes) {
            Ok(mut text) => {
                if text.starts_with(BYTE_ORDER_MARK) {
                    text.drain(..BYTE_ORDER_MARK.len_utf8());
                }
                return Ok(text);
            }
            Err(error) => {
                let (offset, bytes) = (error.utf8_error().valid_up_to(), error.as_bytes());
                let reason = format!("this line has the byte 0x{:02x}, which is not UTF-8", bytes[offset]);
                (1 + newlines(&bytes[..offset]), reason)
            }
        },
    };
    let mut problems = ConfigProblems::default();
    problems.add(SettingSource::Line(line), SYNTAX, None, format!("save the file as UTF-8: {reason}"));
    Err(problems)
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, &'static str> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    match String::from_utf16(&units) {
        // UTF-32 begins like UTF-16.
        Ok(text) if rest.is_empty() && !text.contains('\0') => Ok(text),
        _ => Err("it begins like UTF-16, but is damaged"),
    }
}

/// Line number of a byte offset, from 1.
pub fn line_of(text: &str, offset: usize) -> usize {
    1 + newlines(&text.as_bytes()[..offset.min(text.len())])
}

fn newlines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count()
}

/// Explains an invalid line that looks like valid TOML; `None` if there is no explanation.
pub(crate) fn explain(text: &str, line: usize) -> Option<&'static str> {
    let line = text.split('\n').nth(line - 1)?;
    if line.trim_end_matches('\r').contains('\r') {
        Some("lines end with a carriage return only: save the file with Unix line endings")
    } else if line.contains(TYPOGRAPHIC) {
        Some("write plain quotation marks (\") instead of typographic ones")
    } else if line.contains(|letter: char| letter.is_whitespace() && !letter.is_ascii()) {
        Some("write plain spaces: this line has a no-break space or another special space")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{decode, explain};

    #[test]
    fn a_file_that_is_not_utf_8_is_refused_with_the_line() {
        let utf16: Vec<u8> = "a = 1\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let (mark, half) = ([0xff, 0xfe], &utf16[..3]);
        let utf32 = [&mark[..], &[0, 0, b'a', 0, 0, 0]].concat();
        for (bytes, line) in
            [([&mark[..], half].concat(), 1), (utf16, 1), (utf32, 1), (b"a = 1\n# gr\xfcn\n".to_vec(), 2)]
        {
            let message = decode(bytes).unwrap_err().to_string();
            assert!(message.contains(&format!("line {line}: TOML: save the file as UTF-8: ")), "{message}");
        }
    }

    #[test]
    fn byte_order_marks_are_not_part_of_the_text() {
        let text = "# grün 🚢\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.into(),
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            assert_eq!(decode(bytes).unwrap(), text);
        }
    }

    #[test]
    fn typographic_quotes_spaces_and_line_endings_are_explained() {
        for (text, expected) in [
            ("a = 1\nb = “x”", Some("plain quotation marks")),
            ("a = 1\nb\u{a0}= 1", Some("plain spaces")),
            ("\r\na = 1\rb = 1\r", Some("Unix line endings")),
            ("a = 1\r\nb = = 1\r\n", None),
        ] {
            let explanation = explain(text, 2);
            assert_eq!(
                explanation.map(|explanation| expected.is_some_and(|expected| explanation.contains(expected))),
                expected.map(|_| true),
                "{text:?}"
            );
        }
    }
}
