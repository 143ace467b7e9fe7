//! Counts the statements that bind several values through a tuple, as in `let (a, b) = (x, y)`. The count may only fall.

use super::tokens::{Token, reads};
use super::tree::{Tree, Violation};
use std::cmp::Ordering;

/// The number of such statements in the workspace, including its tests. Never raise it.
const REMAINING: usize = 2_607;

/// Reports any other count than [`REMAINING`]. A lower one has to be recorded, or it would leave room for new statements.
pub(crate) fn packed_statements(tree: &Tree) -> Vec<Violation> {
    let count: usize = tree.rust().map(|(_, source)| count_packed(&source.tokens)).sum();
    let advice = match count.cmp(&REMAINING) {
        Ordering::Equal => return Vec::new(),
        Ordering::Less => format!("lower REMAINING to {count}"),
        Ordering::Greater => "write one `let` for each value in the code that you have added".to_owned(),
    };

    let message = format!("{count} statements have the form `let (a, b) = (x, y)` instead of {REMAINING}; {advice}");
    vec![Violation { path: file!().to_owned(), line: 0, message }]
}

fn count_packed(tokens: &[Token]) -> usize {
    (0..tokens.len()).filter(|&at| reads(tokens, at, &["let", "("]) && is_packed(&tokens[at..])).count()
}

/// Whether the `let` at the beginning of the tokens assigns a tuple expression. Conditions and `let … else` match
/// several values together, so they do not count.
fn is_packed(tokens: &[Token]) -> bool {
    let mut depth = 0;
    let mut outline = Vec::new();
    for token in tokens {
        let text = token.text.as_str();
        depth -= i32::from(matches!(text, ")" | "]" | "}"));
        if depth < 0 || depth == 0 && matches!(text, ";" | "{") {
            return text == ";" && outline.ends_with(&["=", "(", ")"]);
        }
        if depth == 0 {
            outline.push(text);
        }
        depth += i32::from(matches!(text, "(" | "[" | "{"));
    }
    false
}

#[test]
fn only_a_tuple_that_is_unpacked_immediately_is_counted() {
    for (statement, expected) in [
        ("let (a, b) = (x, y);", 1),
        ("let (a, (mut b, c)) =\n(A { x }, channel([1; 2]));", 1),
        ("let (a, b): (Vec<u8>, _) = (x, y);", 1),
        ("select! { _ = x => { let (a, b) = (x, y); } }", 1),
        ("let (a, b) = channel(x, y);", 0),
        ("let (a, b) = (0..9).unzip();", 0),
        ("let (a, b) = if z { (x, y) } else { (y, x) };", 0),
        ("let pair = (x, y);", 0),
        ("let (Some(a), Some(b)) = (x, y) else { return };", 0),
        ("if let (Some(a), 1) = (x, y) {} pair = (x, y);", 0),
    ] {
        let tree = Tree::of(&[("a.rs", &format!("fn f() {{ {statement} }}"))]);
        assert_eq!(count_packed(&tree.source("a.rs").unwrap().tokens), expected, "{statement}");
    }
}

#[test]
fn a_higher_count_is_refused_and_a_lower_one_has_to_be_recorded() {
    let check = |count: usize| {
        let source = format!("fn f() {{ {} }}", "let (a, b) = (x, y);".repeat(count));
        packed_statements(&Tree::of(&[("a.rs", &source)]))
    };

    assert_eq!(check(REMAINING), []);
    assert!(check(REMAINING + 1)[0].message.contains("write one `let`"));
    assert!(check(REMAINING - 1)[0].message.contains("lower REMAINING"));
}
