//! Texts that one person types and another one reads.

/// Whether a terminal would obey a character: it moves the cursor, ends the line, or reorders the text after it.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns a text as one line: line breaks and tabs become spaces, and other control characters U+FFFD.
#[must_use]
pub fn printable(text: &str) -> String {
    text.replace(['\n', '\r', '\t'], " ").replace(is_control, "\u{fffd}")
}

/// Like [`printable`], but keeps the lines.
#[must_use]
pub fn printable_lines(text: &str) -> String {
    text.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// Quotes a text if a shell would change it.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|letter| letter.is_alphanumeric() || "-_.,:/".contains(letter));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
