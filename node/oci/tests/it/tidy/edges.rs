//! Restricts the imports between the crates of the workspace to those in a table.

use super::tree::{Tree, Violation, dependencies};

/// Folder and name of a crate, and the crates that it may import, without the prefix `portolan-`.
struct CrateImports {
    folder: &'static str,
    name: &'static str,
    allowed: &'static [&'static str],
    /// Further crates, of its own layer.
    beside: &'static [&'static str],
}

impl CrateImports {
    const fn and(self, beside: &'static [&'static str]) -> Self {
        Self { beside, ..self }
    }

    fn all(&self) -> Vec<&'static str> {
        [self.allowed, self.beside].concat()
    }
}

const fn imports(folder: &'static str, name: &'static str, allowed: &'static [&'static str]) -> CrateImports {
    CrateImports { folder, name, allowed, beside: &[] }
}

/// Crates that the binary and its parts may import.
const ALL: &[&str] = &[
    "proto",
    "units",
    "durable",
    "pem",
    "tls",
    "https",
    "trust",
    "oci",
    "meta",
    "meta-archive",
    "keyring",
    "cipher",
    "store",
    "trace",
    "sabotage",
    "peer",
    "auth",
    "audit",
    "bucket",
    "backup",
    "consensus",
    "replication",
    "registry",
    "api",
];

/// Crates that the use cases may import.
const BELOW_REGISTRY: &[&str] = &[
    "workers",
    "units",
    "trust",
    "oci",
    "meta",
    "keyring",
    "store",
    "peer",
    "auth",
    "directory",
    "audit",
    "bucket",
    "consensus",
    "replication",
    "sabotage",
];

/// Every crate that may import `meta` may also import `oci`, because the types of `meta` use those of `oci`.
const ALLOWED_IMPORTS: &[CrateImports] = &[
    // Has no code. The tests of every crate may depend on it.
    imports("node/features", "portolan-features", &[]),
    imports("proto", "portolan-proto", &[]),
    imports("node/units", "portolan-units", &[]),
    imports("node/durable", "portolan-durable", &[]),
    imports("node/workers", "portolan-workers", &[]),
    imports("node/pem", "portolan-pem", &[]),
    imports("node/tls", "portolan-tls", &[]),
    imports("node/https", "portolan-https", &["pem", "tls"]),
    imports("node/trust", "portolan-trust", &["durable", "pem", "tls"]),
    imports("node/oci", "portolan-oci", &[]),
    imports("node/sabotage", "portolan-sabotage", &[]),
    imports("node/meta", "portolan-meta", &["units", "oci", "sabotage"]),
    imports("node/meta/apply", "portolan-meta-apply", &["oci", "meta", "sabotage"]),
    imports("node/meta/archive", "portolan-meta-archive", &["meta"]),
    imports("node/keyring", "portolan-keyring", &["durable", "meta"]),
    imports("node/cipher", "portolan-cipher", &["meta", "keyring"]),
    imports("node/delta", "portolan-delta", &[]),
    // Only tests import it.
    imports("node/signing/fixtures", "portolan-signing-fixtures", &["oci"]),
    imports("node/signing", "portolan-signing", &["units", "pem", "oci", "meta"]).and(&["signing-fixtures"]),
    imports("node/scan", "portolan-scan", &["units", "meta"]),
    imports("node/store", "portolan-store", &["oci", "meta", "keyring", "cipher", "sabotage"]),
    imports("node/trace", "portolan-trace", &["pem", "https"]),
    imports(
        "node/peer",
        "portolan-peer",
        &["units", "pem", "tls", "proto", "trust", "oci", "meta", "trace", "sabotage"],
    ),
    imports("node/auth", "portolan-auth", &["units", "oci", "meta"]),
    imports("node/directory", "portolan-directory", &["tls", "https", "oci", "meta"]),
    imports("node/audit", "portolan-audit", &["tls", "https"]),
    imports("node/bucket", "portolan-bucket", &["https", "oci", "meta", "keyring", "cipher"]),
    imports("node/backup", "portolan-backup", &["oci", "keyring", "cipher", "bucket"]),
    imports("node/consensus", "portolan-consensus", &["workers", "oci", "meta", "store", "trace", "peer", "sabotage"])
        .and(&["meta-apply", "meta-archive"]),
    imports(
        "node/replication",
        "portolan-replication",
        &["units", "workers", "oci", "meta", "keyring", "bucket", "delta", "store", "peer", "consensus", "sabotage"],
    ),
    imports("node/registry/base", "portolan-registry-base", BELOW_REGISTRY),
    imports("node/registry/access", "portolan-registry-access", BELOW_REGISTRY).and(&["durable", "registry-base"]),
    imports("node/registry/deletion", "portolan-registry-deletion", BELOW_REGISTRY)
        .and(&["meta-apply", "registry-base"]),
    imports("node/registry/content", "portolan-registry-content", BELOW_REGISTRY).and(&[
        "registry-base",
        "registry-access",
        "registry-deletion",
    ]),
    imports("node/registry/cluster", "portolan-registry-cluster", BELOW_REGISTRY).and(&[
        "meta-archive",
        "bucket",
        "registry-base",
        "registry-access",
        "registry-deletion",
        "registry-content",
    ]),
    imports("node/registry/sites", "portolan-registry-sites", BELOW_REGISTRY)
        .and(&["registry-base", "registry-content"]),
    imports("node/registry/remote", "portolan-registry-remote", BELOW_REGISTRY).and(&[
        "https",
        "registry-base",
        "registry-content",
    ]),
    imports("node/registry/upstreams", "portolan-registry-upstreams", BELOW_REGISTRY).and(&[
        "registry-remote",
        "registry-base",
        "registry-deletion",
        "registry-content",
        // The model test of the follower gets its inventories from a real hub.
        "registry-sites",
    ]),
    imports("node/registry/downstreams", "portolan-registry-downstreams", BELOW_REGISTRY).and(&[
        "registry-base",
        "registry-content",
        "registry-remote",
        "registry-sites",
        "registry-upstreams",
    ]),
    imports("node/registry/events", "portolan-registry-events", BELOW_REGISTRY).and(&["https", "registry-base"]),
    imports("node/registry/scanning", "portolan-registry-scanning", BELOW_REGISTRY).and(&[
        "scan",
        "registry-base",
        "registry-content",
    ]),
    imports("node/registry/gates", "portolan-registry-gates", BELOW_REGISTRY).and(&[
        "signing",
        "registry-base",
        "registry-content",
        "registry-upstreams",
        "registry-scanning",
    ]),
    imports("node/registry", "portolan-registry", BELOW_REGISTRY).and(&[
        "registry-base",
        "registry-access",
        "registry-deletion",
        "registry-content",
        "registry-cluster",
        "registry-upstreams",
        "registry-downstreams",
        "registry-events",
        "registry-sites",
        "registry-scanning",
        "registry-gates",
    ]),
    imports(
        "node/testing",
        "portolan-testing",
        &["tls", "trust", "oci", "meta", "keyring", "store", "peer", "auth", "consensus", "replication", "registry"],
    ),
    // `testing` is for its tests.
    imports(
        "node/api",
        "portolan-api",
        &["units", "oci", "trace", "auth", "consensus", "registry", "replication", "sabotage", "testing"],
    )
    .and(&["signing-fixtures"]),
    imports("node/api/console", "portolan-api-console", &["units", "oci", "pem", "auth", "registry", "api"]),
    imports("node/config", "portolan-config", ALL),
    imports("node/process", "portolan-process", ALL).and(&["config"]),
    imports("node/server", "portolan-server", ALL).and(&["api-console", "config", "process"]),
    imports("node/cli", "portolan-cli", ALL).and(&["config", "process"]),
    imports("node/cli/top", "portolan-top", ALL).and(&["process", "cli"]),
    imports("node", "portolan", ALL).and(&["meta-apply", "scan", "config", "process", "server", "cli", "top"]),
    // The tests and benchmarks of whole processes do not import the crates of the node.
    imports("chaos-tests/kit", "portolan-test-kit", &["units", "tls", "oci"]),
    imports("chaos-tests", "portolan-chaos-tests", &["units", "oci", "test-kit", "signing-fixtures"]),
    imports("chaos-tests/sabotaged", "portolan-sabotaged", &["portolan", "sabotage"]),
    imports("benches", "portolan-benches", &["units", "tls", "oci", "test-kit"]),
    // Writes the state of a stopped node for them.
    imports("benches/tag-writer", "portolan-tag-writer", &["oci", "meta", "meta-apply", "store"]),
];

/// Finds crates that are missing in the table or in another folder, and imports that the table does not permit.
pub(crate) fn forbidden_imports(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (folder, manifest) in tree.crates().filter(|(folder, _)| !folder.is_empty()) {
        let mut report = |message| {
            violations.push(Violation { path: format!("{folder}/Cargo.toml"), line: 0, message });
        };
        let name = manifest.get("package").and_then(|package| package.get("name")?.as_str()).unwrap_or_default();
        let Some(entry) = ALLOWED_IMPORTS.iter().find(|entry| entry.folder == folder && entry.name == name) else {
            report(format!("unknown crate {name}; add it to the table in tidy/edges.rs"));
            continue;
        };
        for dependency in dependencies(&manifest) {
            let is_internal = dependency == "portolan" || dependency.starts_with("portolan-");
            let short_name = dependency.strip_prefix("portolan-").unwrap_or(&dependency);
            let is_linked = manifest.get("dependencies").is_some_and(|linked| linked.get(&dependency).is_some());
            // Tests prepare states with the apply, and those of `api` serve the pages, too.
            let is_for_tests = !is_linked
                && (["features", "meta-apply"].contains(&short_name)
                    || (folder, short_name) == ("node/api", "api-console"));
            if is_internal && !is_for_tests && !entry.all().contains(&short_name) {
                report(format!("{name} may not import {dependency}; it may import {:?}", entry.all()));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::{ALLOWED_IMPORTS, CrateImports, Tree, forbidden_imports};

    fn manifest(name: &str, dependencies: &str) -> String {
        format!("[package]\nname = \"{name}\"\n{dependencies}\n")
    }

    #[test]
    fn an_import_that_the_table_does_not_permit_is_reported() {
        let cases = [
            ("node/meta", "portolan-meta", "[dependencies]\nportolan-oci.workspace = true", 0),
            ("node/meta", "portolan-meta", "[dependencies]\nportolan-store.workspace = true", 1),
            ("node/meta", "portolan-meta", "[dev-dependencies]\nportolan-store.workspace = true", 1),
            ("node/oci", "portolan-oci", "[dependencies]\nportolan-meta = { path = \"../meta\" }", 1),
            ("node/api", "portolan-api", "[dependencies]\nportolan-store.workspace = true", 1),
            ("chaos-tests", "portolan-chaos-tests", "[dependencies]\nportolan.workspace = true", 1),
            ("node/meta", "portolan-meta", "[dev-dependencies]\nportolan-features.workspace = true", 0),
            ("node/meta", "portolan-meta", "[dependencies]\nportolan-features.workspace = true", 1),
            ("node/store", "portolan-store", "[dev-dependencies]\nportolan-meta-apply.workspace = true", 0),
            ("node/store", "portolan-store", "[dependencies]\nportolan-meta-apply.workspace = true", 1),
            ("node/new", "portolan-new", "", 1),
            ("node/oci", "portolan-other", "", 1),
        ];
        for (folder, name, dependencies, want) in cases {
            let found =
                forbidden_imports(&Tree::of(&[(&format!("{folder}/Cargo.toml"), &manifest(name, dependencies))]));
            assert_eq!(found.len(), want, "{folder} {dependencies}: {found:?}");
        }
    }

    #[test]
    fn each_crate_follows_its_dependencies_in_the_table() {
        for (position, entry) in ALLOWED_IMPORTS.iter().enumerate() {
            for dependency in entry.all() {
                let is_dependency =
                    |other: &CrateImports| other.name.strip_prefix("portolan-").unwrap_or(other.name) == dependency;
                let dependency = ALLOWED_IMPORTS.iter().position(is_dependency).unwrap();
                assert!(dependency < position, "{} imports a crate that follows it in the table", entry.name);
            }
        }
    }
}
