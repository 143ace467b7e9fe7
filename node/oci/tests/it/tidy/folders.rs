//! Keeps the widest crates grouped by job: few entries in `src`, and no circular imports between these entries.

use super::circles::cycles;
use super::modules::{Modules, Uses};
use super::tree::{Tree, Violation};
use std::collections::BTreeSet;

const GROUPED: [&str; 3] = ["node/api/src/", "node/consensus/src/", "node/replication/src/"];
const MAX_ENTRIES: usize = 20;

/// Finds source folders with too many files and folders.
pub(crate) fn wide_folders(tree: &Tree) -> Vec<Violation> {
    let check = |sources: &str| {
        let files = tree.files.keys().filter(|path| path.starts_with(sources));
        let entries = files.map(|path| entry_of(sources, path)).collect::<BTreeSet<_>>().len();
        let message =
            format!("{entries} entries; the limit is {MAX_ENTRIES}, so move files into the folder of their job");
        (entries > MAX_ENTRIES).then(|| Violation { path: sources.to_owned(), line: 0, message })
    };
    GROUPED.into_iter().filter_map(check).collect()
}

/// Finds folders that import each other, even if their files form no circle.
pub(crate) fn circular_folders(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for sources in GROUPED {
        let modules = Modules::read(tree, &format!("{sources}lib.rs"));
        let mut uses = Uses::new();
        for (file, imports) in modules.uses() {
            let user = entry_of(sources, file);
            let entries = imports.into_iter().map(|(used, example)| (entry_of(sources, used), example));
            uses.entry(user).or_default().extend(entries.filter(|(used, _)| *used != user));
        }
        violations.extend(cycles(&uses));
    }
    violations
}

/// Returns the path of the file or folder directly below `sources` to which a file belongs.
fn entry_of<'a>(sources: &str, path: &'a str) -> &'a str {
    path[sources.len()..].find('/').map_or(path, |end| &path[..sources.len() + end])
}

#[test]
fn a_folder_counts_as_one_entry() {
    let paths: Vec<String> = (0..MAX_ENTRIES).map(|number| format!("node/api/src/m{number}/a.rs")).collect();
    for (further, expected) in [("node/api/src/m0/b.rs", 0), ("node/api/src/b.rs", 1)] {
        let files: Vec<_> = paths.iter().map(String::as_str).chain([further]).map(|path| (path, "")).collect();
        assert_eq!(wide_folders(&Tree::of(&files)).len(), expected, "{further}");
    }
}

#[test]
fn folders_that_import_each_other_through_different_files_are_reported() {
    for (import, expected) in [("use crate::a::low::Low;", 1), ("", 0)] {
        let tree = Tree::of(&[
            ("node/api/src/lib.rs", "mod a; mod b;"),
            ("node/api/src/a/mod.rs", "mod high; mod low;"),
            ("node/api/src/a/high.rs", "use crate::b::B; use super::low::Low;"),
            ("node/api/src/a/low.rs", ""),
            ("node/api/src/b/mod.rs", import),
        ]);
        assert_eq!(circular_folders(&tree).len(), expected, "{import}");
    }
}
