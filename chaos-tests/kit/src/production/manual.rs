//! The examples of the manual, from which the set-up is built.

use crate::Result;
use std::path::{Path, PathBuf};

pub(super) fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The first code block of a page in this language that contains `word`.
///
/// # Errors
/// When the page has none.
pub fn example(page: &str, language: &str, word: &str) -> Result<String> {
    let text = std::fs::read_to_string(checkout().join(page)).map_err(|error| format!("{page}: {error}"))?;
    let mut blocks = text.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    let found = blocks.find(|(kind, code)| *kind == language && code.contains(word));
    let (_, code) = found.ok_or_else(|| format!("{page} has no block of {language} with {word:?}"))?;
    Ok(format!("{code}\n"))
}
