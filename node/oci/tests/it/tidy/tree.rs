//! The files of the workspace, as input of the rules.

use super::source::Source;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fmt, fs, io};

/// The folders with sources. Any other entry of a checkout belongs to its owner or to an editor.
const FOLDERS: [&str; 5] = ["benches", "chaos-tests", "deploy", "node", "proto"];
const SKIPPED: [&str; 2] = ["target", "fuzz"];
const KINDS: [&str; 4] = ["rs", "toml", "proto", "sh"];

/// All sources of the workspace.
#[derive(Default)]
pub(crate) struct Tree {
    /// Content of the Rust, TOML, protobuf and shell files, by path from the top level, with slashes.
    pub(crate) files: BTreeMap<String, String>,
    /// The parsed Rust files. Empty until a rule needs them.
    sources: OnceCell<BTreeMap<String, Source>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Path of the file from the top level.
    pub(crate) path: String,
    /// Line of the violation, from 1; 0 for the whole file.
    pub(crate) line: usize,
    pub(crate) message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line.max(1), self.message)
    }
}

impl Tree {
    /// Reads the workspace from the disk.
    pub(crate) fn read(root: &Path) -> io::Result<Self> {
        let mut tree = Self::default();
        tree.add_file(&root.join("Cargo.toml"), "Cargo.toml")?;
        for folder in FOLDERS {
            tree.add_folder(&root.join(folder), folder)?;
        }
        Ok(tree)
    }

    /// Creates a workspace from examples.
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let files: BTreeMap<_, _> =
            files.iter().map(|&(path, content)| (path.to_owned(), content.to_owned())).collect();
        Self { files, ..Self::default() }
    }

    /// Returns the parsed Rust files with their paths.
    pub(crate) fn rust(&self) -> impl Iterator<Item = (&str, &Source)> {
        self.sources().iter().map(|(path, source)| (path.as_str(), source))
    }

    pub(crate) fn source(&self, path: &str) -> Option<&Source> {
        self.sources().get(path)
    }

    fn sources(&self) -> &BTreeMap<String, Source> {
        self.sources.get_or_init(|| {
            let rust = self.files.iter().filter(|(path, _)| path.ends_with(".rs"));
            rust.map(|(path, text)| (path.clone(), Source::parse(path, text))).collect()
        })
    }

    /// Returns the Cargo manifests with their folders. The folder of the workspace's own manifest is "".
    pub(crate) fn crates(&self) -> impl Iterator<Item = (&str, toml::Table)> {
        self.files.iter().filter_map(|(path, text)| {
            let folder = path.strip_suffix("Cargo.toml")?;
            Some((folder.trim_end_matches('/'), text.parse().unwrap_or_else(|error| panic!("{path}: {error}"))))
        })
    }

    fn add_folder(&mut self, folder: &Path, name: &str) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let own_name = entry.file_name().to_string_lossy().into_owned();
            // Editors keep settings, locks and old versions in hidden entries.
            if own_name.starts_with('.') || SKIPPED.contains(&own_name.as_str()) {
                continue;
            }

            let name = format!("{name}/{own_name}");
            if entry.file_type()?.is_dir() {
                self.add_folder(&entry.path(), &name)?;
            } else {
                self.add_file(&entry.path(), &name)?;
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, name: &str) -> io::Result<()> {
        let kind = path.extension().and_then(|kind| kind.to_str()).unwrap_or_default();
        if KINDS.contains(&kind) {
            self.files.insert(name.to_owned(), fs::read_to_string(path)?);
        }
        Ok(())
    }
}

/// Returns the dependencies in all tables of a Cargo manifest.
pub(crate) fn dependencies(manifest: &toml::Table) -> BTreeSet<String> {
    const TABLES: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];
    let mut found = BTreeSet::new();
    let per_target = manifest.get("target").and_then(toml::Value::as_table);
    // Dependencies for no target at all only pin versions.
    let targets = per_target.into_iter().flatten().filter(|(target, _)| *target != "cfg(any())");
    let targets = targets.filter_map(|(_, tables)| tables.as_table());
    for place in std::iter::once(manifest).chain(targets) {
        for table in TABLES.iter().filter_map(|table| place.get(*table)?.as_table()) {
            for (key, value) in table {
                // The key of a renamed dependency is its alias.
                let package = value.get("package").and_then(toml::Value::as_str);
                found.insert(package.unwrap_or(key).to_owned());
            }
        }
    }
    found
}

#[test]
fn dependencies_are_found_in_all_tables_and_under_an_alias() {
    let manifest = r#"
        [dependencies]
        a = "1"
        alias = { package = "b", version = "1" }
        [dev-dependencies]
        c.workspace = true
        [build-dependencies]
        d = "1"
        [target.'cfg(unix)'.dependencies]
        e = "1"
        [target.'cfg(any())'.dependencies]
        f = "=1.0.0"
    "#;
    let found = dependencies(&manifest.parse().unwrap());
    assert_eq!(found.into_iter().collect::<Vec<_>>(), ["a", "b", "c", "d", "e"]);
}

#[test]
fn the_files_of_editors_are_not_read() {
    let root = tempfile::tempdir().unwrap();
    for folder in FOLDERS.into_iter().chain([".vscode", "notes", "node/.history"]) {
        fs::create_dir(root.path().join(folder)).unwrap();
    }
    for file in ["Cargo.toml", "node/a.rs", "try.rs", ".vscode/a.sh", "notes/a.rs", "node/.history/a.rs", "node/.#a.rs"]
    {
        fs::write(root.path().join(file), "").unwrap();
    }

    let tree = Tree::read(root.path()).unwrap();
    assert_eq!(tree.files.keys().collect::<Vec<_>>(), ["Cargo.toml", "node/a.rs"]);
}
