//! Restricts the top level of the workspace to a list of files and folders.

use super::tree::{Tree, Violation};

const FOLDERS_AND_FILES: [&str; 19] = [
    ".cargo",
    ".ci",
    ".config",
    ".git",
    ".gitignore",
    ".clippy.toml",
    ".rustfmt.toml",
    "CONTRIBUTING.md",
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "SECURITY.md",
    "benches",
    "chaos-tests",
    "deploy",
    "docs",
    "node",
    "proto",
];

/// Finds entries that are not in the list. Entries in `.gitignore` are permitted.
pub(crate) fn unknown_entries(tree: &Tree) -> Vec<Violation> {
    let unknown = tree.top.iter().filter(|name| !FOLDERS_AND_FILES.contains(&name.as_str()));
    unknown
        .map(|name| {
            let message = "unknown entry at the top level; add it to tidy/layout.rs".to_owned();
            Violation { path: name.clone(), line: 0, message }
        })
        .collect()
}

#[test]
fn an_unlisted_top_level_entry_is_reported() {
    let tree = Tree::of(&[("Cargo.toml", ""), ("node/Cargo.toml", ""), ("scripts/x.sh", ""), ("NOTES.toml", "")]);
    let found: Vec<_> = unknown_entries(&tree).into_iter().map(|violation| violation.path).collect();
    assert_eq!(found, ["NOTES.toml", "scripts"]);
}
