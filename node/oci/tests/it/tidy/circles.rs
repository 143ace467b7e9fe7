//! Forbids circular imports between the files of a crate. Move shared types to a file without such imports, or pass a
//! child module the values that it needs.

use super::modules::{Modules, Uses};
use super::tree::{Tree, Violation};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Finds files that import each other, directly or indirectly.
pub(crate) fn circular_imports(tree: &Tree) -> Vec<Violation> {
    let roots = tree.files.keys().filter(|path| is_root(path));
    roots.flat_map(|root| cycles(&Modules::read(tree, root).uses())).collect()
}

/// Reports each cycle among these imports once.
pub(super) fn cycles(uses: &Uses<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut reported = BTreeSet::new();
    for &file in uses.keys() {
        if reported.contains(file) {
            continue;
        }
        if let Some(cycle) = shortest_cycle(uses, file) {
            reported.extend(cycle.iter().copied());
            let steps = cycle.windows(2).map(|step| format!("→ {} ({})", step[1], uses[step[0]][step[1]]));
            let message = format!("circular import: {file} {}", steps.collect::<Vec<_>>().join(" "));
            violations.push(Violation { path: file.to_owned(), line: 0, message });
        }
    }
    violations
}

/// Whether cargo compiles a crate from this file.
fn is_root(path: &str) -> bool {
    let Some((folder, name)) = path.rsplit_once('/') else {
        return false;
    };
    let parents: Vec<&str> = folder.rsplit('/').take(2).collect();
    match parents[..] {
        _ if name == "build.rs" => true,
        ["src", ..] => matches!(name, "lib.rs" | "main.rs"),
        // Tests beside the code.
        ["tests", ..] | [_, "tests"] if folder.contains("/src/") => false,
        ["tests" | "benches" | "examples", ..] | ["bin", "src"] => name.ends_with(".rs"),
        [_, "tests" | "benches" | "examples"] => name == "main.rs",
        _ => false,
    }
}

/// Returns the shortest import path from a file back to itself, including both ends.
fn shortest_cycle<'a>(uses: &'a Uses<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let mut came_from: BTreeMap<&str, &str> = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(file) = queue.pop_front() {
        for &used in uses.get(file).into_iter().flat_map(BTreeMap::keys) {
            if used == start {
                let mut cycle = vec![start, file];
                while let Some(&before) = came_from.get(cycle[cycle.len() - 1]) {
                    cycle.push(before);
                }
                // `uses` has no imports of a file from itself, so the path has at least two steps.
                cycle.reverse();
                return Some(cycle);
            }
            if !came_from.contains_key(used) {
                came_from.insert(used, file);
                queue.push_back(used);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{Tree, circular_imports};

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<_> = files.iter().map(|(path, text)| (format!("x/{path}"), *text)).collect();
        let files: Vec<_> = files.iter().map(|(path, text)| (path.as_str(), *text)).collect();
        // Removes the text in brackets, the example of an import, which may differ.
        let files_only = |message: String| -> Vec<String> {
            let words = message.split_whitespace().filter(|word| !word.starts_with('('));
            words.map(|word| word.replace("x/src/", "")).collect()
        };
        circular_imports(&Tree::of(&files))
            .into_iter()
            .map(|violation| files_only(violation.message).join(" "))
            .collect()
    }

    const LIB: (&str, &str) = ("src/lib.rs", "mod a; mod b; mod c; pub use a::A; pub use b::B;");

    #[test]
    fn files_that_import_each_other_in_any_form_are_reported() {
        let imports =
            ["use crate::b::B;", "use crate::B;", "use super::b;", "fn f() { crate::b::f() }", "type T = super::B;"];
        let reverse_imports =
            ["use crate::a::A;", "use crate::{A as X};", "fn f() { vec![crate::a::f()]; }", "impl crate::A for B {}"];
        for import in imports {
            for reverse_import in reverse_imports {
                let reported = found(&[LIB, ("src/a.rs", import), ("src/b.rs", reverse_import), ("src/c.rs", "")]);
                assert_eq!(reported, ["circular import: a.rs → b.rs → a.rs"], "{import} {reverse_import}");
            }
        }
    }

    #[test]
    fn a_cycle_is_reported_with_an_example_of_each_import() {
        let (lib, a) = ("mod a; struct Own; fn f() { a::f() }", "pub fn f(_: super::Own) {}");
        let found = circular_imports(&Tree::of(&[("x/src/lib.rs", lib), ("x/src/a.rs", a)]));
        let [violation] = &found[..] else { panic!("{found:?}") };
        assert_eq!(violation.message, "circular import: x/src/a.rs → x/src/lib.rs (super::Own) → x/src/a.rs (a::f)");
    }

    #[test]
    fn a_cycle_of_three_files_is_reported() {
        let files = [
            LIB,
            ("src/a.rs", "use crate::b::B;"),
            ("src/b.rs", "use crate::c::C;"),
            ("src/c.rs", "mod inner { use super::super::a::A; }"),
        ];
        assert_eq!(found(&files), ["circular import: a.rs → b.rs → c.rs → a.rs"]);
    }

    #[test]
    fn a_child_module_that_imports_from_its_parent_is_reported() {
        let parent = ("src/a.rs", "mod child; pub struct A; fn f() { child::f(A) }");
        let files =
            [LIB, parent, ("src/a/child.rs", "use super::A; pub fn f(_: A) {}"), ("src/b.rs", ""), ("src/c.rs", "")];
        assert_eq!(found(&files), ["circular import: a.rs → a/child.rs → a.rs"]);
        let files = [
            LIB,
            parent,
            ("src/a/mod.rs", ""),
            ("src/a/child.rs", "use crate::B;"),
            ("src/b.rs", ""),
            ("src/c.rs", ""),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn a_definition_in_lib_rs_closes_a_cycle_but_a_re_export_does_not() {
        let a = ("src/a.rs", "use crate::Own;");
        assert_eq!(
            found(&[("src/lib.rs", "mod a; use a::A; struct Own;"), a]),
            ["circular import: a.rs → lib.rs → a.rs"]
        );
        assert_eq!(found(&[("src/lib.rs", "mod a; mod b; use a::A; pub use b::Own;"), a, ("src/b.rs", "")]), [""; 0]);
    }

    #[test]
    fn one_way_imports_visibility_and_tests_are_not_reported() {
        let a = "pub(crate) struct A; pub(super) struct X; #[cfg(test)] mod tests { use crate::b::B; }";
        let b = "use crate::a::A; #[cfg(test)] mod tests;";
        let files = [
            LIB,
            ("src/a.rs", a),
            ("src/b.rs", b),
            ("src/b/tests.rs", "mod help; use super::B; use help::f;"),
            ("src/b/tests/help.rs", "use super::C;"),
            ("src/c.rs", "use std::a;"),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn an_integration_test_is_checked_as_its_own_crate() {
        let a = ("tests/it/a.rs", "use crate::b::f; pub fn f() {}");
        let b = ("tests/it/b.rs", "use crate::a::f; pub fn f() {}");
        let reported = found(&[("tests/it/main.rs", "mod a; mod b;"), a, b]);
        assert_eq!(reported, ["circular import: x/tests/it/a.rs → x/tests/it/b.rs → x/tests/it/a.rs"]);
    }
}
