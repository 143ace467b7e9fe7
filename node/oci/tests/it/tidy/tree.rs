//! The files of the workspace, as input of the rules.

use super::source::Source;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fmt, fs, io};

const SKIPPED: [&str; 3] = ["target", ".git", "fuzz"];
const KINDS: [&str; 4] = ["rs", "toml", "proto", "sh"];

/// The workspace: its top-level entries, and all sources.
#[derive(Default)]
pub(crate) struct Tree {
    /// Names of the top-level entries, without those in `.gitignore`.
    pub(crate) top: BTreeSet<String>,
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
        let ignored = fs::read_to_string(root.join(".gitignore")).unwrap_or_default();
        let ignored: BTreeSet<&str> = ignored.lines().map(|line| line.trim_matches('/')).collect();
        let mut tree = Self::default();
        for entry in fs::read_dir(root)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if ignored.contains(name.as_str()) {
                continue;
            }
            if entry.file_type()?.is_dir() {
                tree.add_folder(&entry.path(), &name)?;
            } else {
                tree.add_file(&entry.path(), &name)?;
            }
            tree.top.insert(name);
        }
        Ok(tree)
    }

    /// Creates a workspace from examples.
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let files: BTreeMap<_, _> =
            files.iter().map(|&(path, content)| (path.to_owned(), content.to_owned())).collect();
        let top = files.keys().map(|path| path.split('/').next().unwrap_or(path).to_owned()).collect();
        Self { top, files, ..Self::default() }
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
        if SKIPPED.iter().any(|skipped| name == *skipped || name.ends_with(&format!("/{skipped}"))) {
            return Ok(());
        }
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = format!("{name}/{}", entry.file_name().to_string_lossy());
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
