//! Restricts each large dependency to one crate, in Cargo manifests and in paths.

use super::tokens::{Token, reads};
use super::tree::{Tree, Violation, dependencies};

/// A dependency, and the folders that may use it.
struct Engine {
    /// Prefix of the names of its crates.
    name: &'static str,
    folders: &'static [&'static str],
}

const ENGINES: [Engine; 11] = [
    Engine { name: "rocksdb", folders: &["node/store"] },
    Engine { name: "openraft", folders: &["node/consensus"] },
    Engine { name: "axum", folders: &["node/api", "node/api/console"] },
    // `proto` contains the code that is generated from the `.proto` files, which uses tonic.
    Engine { name: "tonic", folders: &["node/peer", "proto"] },
    Engine { name: "opentelemetry", folders: &["node/trace"] },
    Engine { name: "tracing-opentelemetry", folders: &["node/trace"] },
    Engine { name: "ldap3", folders: &["node/directory"] },
    Engine { name: "argon2", folders: &["node/auth"] },
    Engine { name: "zstd", folders: &["node/delta"] },
    // Outside `https`, only tests use it.
    Engine {
        name: "reqwest",
        folders: &["node/https", "node/api", "node/testing", "chaos-tests", "chaos-tests/kit", "benches"],
    },
    Engine { name: "object-store", folders: &["node/bucket", "node/backup"] },
];

/// Finds uses of these dependencies in other folders.
pub(crate) fn misplaced_engines(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    // `features` only selects features, and has no code.
    for (folder, manifest) in tree.crates().filter(|(folder, _)| *folder != "node/features") {
        for dependency in dependencies(&manifest) {
            if let Some(engine) = engine(&dependency).filter(|engine| !engine.folders.contains(&folder)) {
                let path = format!("{folder}/Cargo.toml");
                violations.push(Violation { path, line: 0, message: describe(engine, &dependency) });
            }
        }
    }
    for (path, source) in tree.rust() {
        let tokens = &source.tokens;
        for (_, token) in tokens.iter().enumerate().filter(|(at, _)| begins_a_path(tokens, *at)) {
            let Some(engine) = engine(&token.text) else { continue };
            if !engine
                .folders
                .iter()
                .any(|allowed| path.strip_prefix(allowed).is_some_and(|rest| rest.starts_with('/')))
            {
                let message = describe(engine, &token.text);
                violations.push(Violation { path: path.to_owned(), line: token.line, message });
            }
        }
    }
    violations
}

fn engine(name: &str) -> Option<&'static Engine> {
    // Cargo manifests have dashes where paths have underscores.
    let name = name.replace('_', "-");
    ENGINES
        .iter()
        .find(|engine| name.strip_prefix(engine.name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-')))
}

fn describe(engine: &Engine, name: &str) -> String {
    format!("only {} may use {name}", engine.folders.join(" and "))
}

/// Whether the token begins a path, a `use` or an `extern crate`, and is not a field or variable of that name.
fn begins_a_path(tokens: &[Token], at: usize) -> bool {
    let before = |back: usize| at.checked_sub(back).map_or("", |index| tokens[index].text.as_str());
    let absolute = before(1) == ":" && before(2) == ":" && !is_word(before(3)) && before(3) != ">";
    let inside = before(1) == ":" && before(2) == ":" && !absolute;
    let declared = matches!(before(1), "use" | "crate");
    !inside && (declared || reads(tokens, at + 1, &[":", ":"]))
}

fn is_word(text: &str) -> bool {
    text.starts_with(|character: char| character.is_alphanumeric() || character == '_')
        && !matches!(text, "use" | "in" | "return" | "as" | "dyn" | "impl" | "mut" | "for" | "where")
}

#[cfg(test)]
mod tests {
    use super::{Tree, misplaced_engines};

    #[test]
    fn an_engine_outside_its_crate_is_found_in_cargo_manifests() {
        let cases = [
            ("node/registry", "[dependencies]\nrocksdb.workspace = true", 1),
            ("node/registry", "[dependencies]\nlibrocksdb = \"1\"", 0),
            ("node/api", "[dev-dependencies]\ntonic-prost = \"1\"", 1),
            ("node/meta", "[build-dependencies]\nopenraft-macros = \"1\"", 1),
            ("node/meta", "[dependencies]\nweb = { package = \"axum\", version = \"1\" }", 1),
            ("node/store", "[dependencies]\nrocksdb.workspace = true", 0),
            ("node", "[dependencies]\nopentelemetry-otlp.workspace = true", 1),
            ("node/registry", "[dependencies]\nldap3.workspace = true", 1),
            ("node/auth", "[dependencies]\nargon2.workspace = true", 0),
            ("node/trace", "[dependencies]\ntracing-opentelemetry.workspace = true", 0),
            ("proto", "[dependencies]\ntonic.workspace = true", 0),
            ("", "[workspace.dependencies]\nrocksdb = \"1\"", 0),
        ];
        for (folder, manifest, want) in cases {
            let path = format!("{folder}/Cargo.toml");
            let found = misplaced_engines(&Tree::of(&[(path.trim_start_matches('/'), manifest)]));
            assert_eq!(found.len(), want, "{folder}: {found:?}");
        }
    }

    #[test]
    fn an_engine_outside_its_crate_is_found_in_paths() {
        let cases = [
            ("node/api/src/a.rs", "use axum::Router;", 0),
            ("node/api2/src/a.rs", "use axum::Router;", 1),
            ("node/src/main.rs", "use axum::{Router, Json};", 1),
            ("node/src/main.rs", "use ::axum::Router;", 1),
            ("node/src/main.rs", "use axum;", 1),
            ("node/api/src/a.rs", "use tracing_opentelemetry::OpenTelemetrySpanExt;", 1),
            ("node/trace/src/a.rs", "use opentelemetry_sdk::Resource;", 0),
            ("node/src/main.rs", "fn f() -> tonic::Status { tonic::Status::ok(\"\") }", 2),
            ("node/src/main.rs", "fn f() { info!(\"{}\", openraft::VERSION) }", 1),
            ("node/src/main.rs", "type A = Vec<::rocksdb::DB>;", 1),
            (
                "node/src/main.rs",
                "fn f() { metrics.axum.get(\"tonic::x\"); portolan_api::axum::serve() } // axum::x",
                0,
            ),
        ];
        for (path, source, want) in cases {
            let found = misplaced_engines(&Tree::of(&[(path, source)]));
            assert_eq!(found.len(), want, "{source}: {found:?}");
        }
    }
}
