//! Limits the length of crates, files and functions. Files should have at most 300 lines.
//!
//! Only lines of code count, so that comments and blank lines cost nothing.

use super::tokens::Token;
use super::tree::{Tree, Violation};

const CRATE_LINES: usize = 20_000;
const FILE_LINES: usize = 600;
const FUNCTION_LINES: usize = 70;

/// Counts those of a file's lines that are neither blank nor only a comment.
fn code_lines<'a>(path: &str, lines: impl Iterator<Item = &'a str>) -> usize {
    let comment = if path.ends_with(".sh") { "#" } else { "//" };
    lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with(comment)).count()
}

/// Finds crates that are too long without their tests.
pub(crate) fn long_crates(tree: &Tree) -> Vec<Violation> {
    let check = |folder: &str| {
        let sources = format!("{folder}/src/");
        let product = tree.files.iter().filter(|(path, _)| path.starts_with(&sources) && !path.contains("/tests"));
        let lines: usize =
            product.map(|(path, text)| code_lines(path, text.lines().take_while(|line| *line != "mod tests {"))).sum();
        let message = format!("{lines} lines of code without tests; the limit is {CRATE_LINES}");
        (lines > CRATE_LINES).then_some(Violation { path: sources, line: 0, message })
    };
    tree.crates().filter_map(|(folder, _)| check(folder)).collect()
}

/// Finds files that are too long. Cargo manifests have no limit.
pub(crate) fn long_files(tree: &Tree) -> Vec<Violation> {
    let sources = tree.files.iter().filter(|(path, _)| !path.ends_with(".toml"));
    sources
        .filter_map(|(path, text)| {
            let lines = code_lines(path, text.lines());
            let message = format!("{lines} lines of code; the limit is {FILE_LINES}");
            (lines > FILE_LINES).then(|| Violation { path: path.clone(), line: 0, message })
        })
        .collect()
}

/// Finds functions that are too long, from `fn` to the closing brace, including those in macros.
pub(crate) fn long_functions(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (path, source) in tree.rust() {
        let text: Vec<&str> = tree.files[path].lines().collect();
        for function in functions(&source.tokens) {
            let lines = code_lines(path, text[function.first - 1..function.last].iter().copied());
            if lines > FUNCTION_LINES {
                let message = format!("fn {} has {lines} lines of code; the limit is {FUNCTION_LINES}", function.name);
                violations.push(Violation { path: path.to_owned(), line: function.first, message });
            }
        }
    }
    violations
}

struct Function {
    name: String,
    first: usize,
    last: usize,
}

fn functions(tokens: &[Token]) -> Vec<Function> {
    let mut found = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        // `fn(u8)` is a type.
        if pair[0].text == "fn"
            && pair[1].text != "("
            && let Some(last) = end_of_body(&tokens[at..])
        {
            found.push(Function { name: pair[1].text.clone(), first: pair[0].line, last });
        }
    }
    found
}

/// Returns the line of the brace that closes the body, or `None` for a declaration.
fn end_of_body(tokens: &[Token]) -> Option<usize> {
    let (mut depth, mut in_body) = (0usize, false);
    for token in tokens {
        match token.text.as_str() {
            "{" if depth == 0 => {
                in_body = true;
                depth = 1;
            }
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => {
                depth = depth.checked_sub(1)?;
                if depth == 0 && in_body {
                    return Some(token.line);
                }
            }
            ";" if depth == 0 => return None,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{CRATE_LINES, FILE_LINES, FUNCTION_LINES, long_crates, long_files, long_functions};
    use crate::tidy::tree::Tree;

    #[test]
    fn a_file_of_601_lines_is_too_long() {
        let short = "code // why\n".repeat(FILE_LINES);
        let long = short.clone() + "#[test]\n";
        let tree = Tree::of(&[("a.rs", &short), ("b.rs", &long), ("c.proto", &long), ("Cargo.toml", &long)]);
        let paths: Vec<_> = long_files(&tree).into_iter().map(|violation| violation.path).collect();
        assert_eq!(paths, ["b.rs", "c.proto"]);
    }

    #[test]
    fn comments_and_blank_lines_do_not_count() {
        let function = format!("fn f() {{\n{}}}\n", "    // why\n    \n".repeat(FILE_LINES));
        let script = "# why\n\ntrue\n".repeat(FILE_LINES);
        let tree = Tree::of(&[("a.rs", &function), ("b.sh", &script)]);

        assert_eq!(long_files(&tree), []);
        assert_eq!(long_functions(&tree), []);
    }

    #[test]
    fn a_function_of_71_lines_is_too_long() {
        let body = |lines: usize| "let _ = [1; 2];\n".repeat(lines - 2);
        let cases = [
            ("fn f() {\n$}\n", 0),
            ("/// Docs\n#[test]\npub(crate) const fn f<T>(t: fn(T) -> [T; 2]) -> (T, T)\nwhere T: Copy {\n$}\n", 2),
            ("impl A { fn f(&self) {\n$} }\n", 0),
            ("trait A { fn g(); fn f() {\n$} }\n", 0),
            ("proptest! { fn f(a in 0..9) {\n$} }\n", 0),
            ("mod tests { fn f() {\n$} }\n", 0),
        ];
        for (source, header) in cases {
            for lines in [FUNCTION_LINES, FUNCTION_LINES + 1] {
                let source = source.replace('$', &body(lines - header.min(1)));
                let found = long_functions(&Tree::of(&[("a.rs", &source)]));
                assert_eq!(found.len(), lines - FUNCTION_LINES, "{source}: {found:?}");
            }
        }
        let two_short = format!("fn f() {{\n{0}}}\nfn g() {{\n{0}}}\n", body(FUNCTION_LINES));
        assert_eq!(long_functions(&Tree::of(&[("a.rs", &two_short)])), []);
    }

    #[test]
    fn a_crate_is_measured_without_its_tests_and_its_nested_crates() {
        let full = "code\n\n// why\n".repeat(CRATE_LINES) + "mod tests {\n}\n";
        for (further, expected) in [("a/src/b.rs", 1), ("a/src/b/tests.rs", 0), ("a/b/src/lib.rs", 0)] {
            let tree = Tree::of(&[("a/Cargo.toml", ""), ("a/src/lib.rs", &full), (further, "code\n")]);
            assert_eq!(long_crates(&tree).len(), expected, "{further}");
        }
    }
}
