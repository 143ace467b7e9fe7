//! Keeps one way to call the admin API. The command line and the console name a declared endpoint, which yields the
//! path, checks the parameters and has the type of the report.

use super::tokens::reads;
use super::tree::{Tree, Violation};

/// The folders of the clients.
const CLIENTS: [&str; 3] = ["node/cli/", "node/src/", "node/api/console/"];

/// Texts for people, with their files. This one describes a request in the audit log.
const TEXTS: [(&str, &str); 1] = [("node/cli/src/commands/audit/refusals.rs", r#""read /api/v1/{path}""#)];

/// Finds literals with a path of the admin API in the production code of its clients.
pub(crate) fn spelled_paths(tree: &Tree) -> Vec<Violation> {
    let is_product = |path: &str| CLIENTS.iter().any(|folder| path.starts_with(folder)) && !path.contains("/tests");
    let mut violations = Vec::new();
    for (path, source) in tree.rust().filter(|(path, _)| is_product(path)) {
        let tokens = &source.tokens;
        let end = (0..tokens.len()).find(|at| reads(tokens, *at, &["mod", "tests", "{"])).unwrap_or(tokens.len());
        for (at, token) in tokens[..end].iter().enumerate().filter(|(_, token)| token.text.contains("api/v1")) {
            // A doc comment becomes the attribute `[doc = "…"]`.
            let is_comment = reads(tokens, at.saturating_sub(3), &["[", "doc", "="]);
            if !is_comment && !TEXTS.contains(&(path, token.text.as_str())) {
                let message = format!("{} spells a path; use `call` or `route.target` of its endpoint", token.text);
                violations.push(Violation { path: path.to_owned(), line: token.line, message });
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::{Tree, spelled_paths};

    #[test]
    fn a_path_of_the_admin_api_in_a_client_is_reported() {
        let constant = r#"const TARGET: &str = "/api/v1/holds";"#;
        let text = r#"fn text(path: &str) -> String { format!("read /api/v1/{path}") }"#;
        for (path, code, expected) in [
            ("node/cli/src/commands/holds.rs", constant, 1),
            ("node/src/commands/backup.rs", constant, 1),
            ("node/api/console/src/console/client.rs", text, 1),
            ("node/cli/src/commands/audit/refusals.rs", constant, 1),
            ("node/cli/src/commands/audit/refusals.rs", text, 0),
            ("node/api/src/endpoint/route.rs", constant, 0),
            ("node/cli/src/commands/gc/tests.rs", constant, 0),
            ("node/cli/src/client.rs", r#"mod tests { const TARGET: &str = "/api/v1/holds"; }"#, 0),
            ("node/cli/src/client.rs", "//! `/api/v1/gc`\n/// `/api/v1/holds`\nstruct Holds;", 0),
            ("node/cli/src/client.rs", r#"const TARGET: &str = "/v2/";"#, 0),
        ] {
            assert_eq!(spelled_paths(&Tree::of(&[(path, code)])).len(), expected, "{path}: {code}");
        }
    }
}
