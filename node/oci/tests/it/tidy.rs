//! Checks the structure of the workspace. Each rule reads the sources and reports violations.
//!
//! A rule is a pure function of a [`tree::Tree`], so that its tests can use small examples.

mod admin_paths;
mod circles;
mod edges;
mod engines;
mod folders;
mod keys;
mod length;
mod modules;
mod names;
mod paths;
mod source;
mod tokens;
mod tree;
mod tuples;
mod unused;
mod words;

use tree::{Tree, Violation};

/// Returns the violations of a rule.
type Rule = fn(&Tree) -> Vec<Violation>;

/// All rules with their titles.
const RULES: [(&str, Rule); 16] = [
    ("crate length", length::long_crates),
    ("file length", length::long_files),
    ("function length", length::long_functions),
    ("packed statements", tuples::packed_statements),
    ("circular imports", circles::circular_imports),
    ("wide folders", folders::wide_folders),
    ("circular imports between folders", folders::circular_folders),
    ("engines outside of their crate", engines::misplaced_engines),
    ("dependencies between crates", edges::forbidden_imports),
    ("unused dependencies", unused::unused_dependencies),
    ("unfinished code", words::unfinished),
    ("ignored tests without a reason", words::ignored_without_reason),
    ("glob imports", words::glob_imports),
    ("shared type names", names::shared_type_names),
    ("overlapping keys", keys::overlapping_keys),
    ("paths of the admin API in its clients", admin_paths::spelled_paths),
];

#[test]
fn the_workspace_is_tidy() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let tree = Tree::read(root.as_ref()).unwrap();
    assert!(tree.files.len() > 50, "only {} files found below {root}", tree.files.len());
    let mut report = String::new();
    for (what, rule) in RULES {
        for violation in rule(&tree) {
            report.push_str(&format!("{what}: {violation}\n"));
        }
    }
    assert!(report.is_empty(), "\n{report}");
}
