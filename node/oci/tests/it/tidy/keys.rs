//! Keeps the rows of the column family `sys` apart. Queries list all rows below a key, and a restore deletes them, so
//! a key that begins with another one would be read or lost as a row of that kind.

use super::tokens::reads;
use super::tree::{Tree, Violation};

/// The only key that is meant to cover others: it stands for all rows of access control.
const GROUP: &str = "meta.access.";

/// Finds keys `meta.…` in the production code of `meta` that begin with another one.
pub(crate) fn overlapping_keys(tree: &Tree) -> Vec<Violation> {
    let is_product = |path: &str| path.starts_with("node/meta/") && !path.contains("/tests");
    let mut keys = Vec::new();
    for (path, source) in tree.rust().filter(|(path, _)| is_product(path)) {
        let tokens = &source.tokens;
        let end = (0..tokens.len()).find(|at| reads(tokens, *at, &["mod", "tests", "{"])).unwrap_or(tokens.len());
        keys.extend(tokens[..end].iter().filter_map(|token| Some((key_in(&token.text)?, path, token.line))));
    }
    let mut violations = Vec::new();
    for (position, (key, path, line)) in keys.iter().enumerate() {
        let others = keys.iter().enumerate().filter(|(other, _)| *other != position).map(|(_, other)| other);
        for (prefix, defined_in, _) in others.filter(|(other, ..)| *other != GROUP && key.starts_with(other)) {
            let message = format!("{key} begins with {prefix} of {defined_in}; choose another name for the new key");
            violations.push(Violation { path: (*path).to_owned(), line: *line, message });
        }
    }
    violations
}

/// The fixed beginning of a key in a byte string, or in the text of `format!`.
fn key_in(literal: &str) -> Option<&str> {
    let text = literal.trim_start_matches('b').strip_prefix('"')?;
    text.split(['"', '{']).next().filter(|key| key.starts_with("meta."))
}

#[cfg(test)]
mod tests {
    use super::{Tree, overlapping_keys};

    #[test]
    fn a_key_that_begins_with_another_one_is_reported() {
        let known = r#"const KEYS: &[u8] = b"meta.key"; const ACCESS: &[u8] = b"meta.access.";"#;
        for (new, expected) in [
            (r#"const NEW: &[u8] = b"meta.encryption";"#, 0),
            (r#"const NEW: &[u8] = b"meta.keyring";"#, 1),
            (r#"const NEW: &[u8] = b"meta.k";"#, 1),
            (r#"const NEW: &[u8] = b"meta.key";"#, 2),
            (r#"fn new(id: u8) -> String { format!("meta.keyring{id}") }"#, 1),
            (r#"const NEW: &[u8] = b"meta.access.grant";"#, 0),
            (r#"mod tests { const NEW: &[u8] = b"meta.keyring"; }"#, 0),
        ] {
            let tree = Tree::of(&[("node/meta/src/key.rs", known), ("node/meta/apply/src/new.rs", new)]);
            assert_eq!(overlapping_keys(&tree).len(), expected, "{new}");
        }
    }
}
