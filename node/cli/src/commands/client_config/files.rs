//! Configuration files of container tools: a script that writes them, or the files themselves.

use portolan_process::error::CommandError;
use std::fmt::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Permissions of a file that every user may read.
const PUBLIC: u32 = 0o644;
/// Permissions of a file with a secret.
const SECRET: u32 = 0o600;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ToolFile {
    /// Path below `/etc`.
    pub(super) path: String,
    /// Content, with a line break at the end.
    pub(super) content: String,
    mode: u32,
}

impl ToolFile {
    /// Creates a file that every user may read, unless it has a secret.
    pub(super) fn new(path: String, content: String, has_secret: bool) -> Self {
        Self { path, content, mode: if has_secret { SECRET } else { PUBLIC } }
    }
}

/// The files of a tool, and what its users have to know.
pub(super) struct ToolConfig {
    pub(super) note: &'static str,
    pub(super) files: Vec<ToolFile>,
}

/// A shell script that writes the files. Their paths have no characters that the shell would interpret.
pub(super) fn script(registry: &str, configs: &[ToolConfig]) -> String {
    let mut text = format!(
        "#!/bin/sh\n\
         # Configures the container tools of this machine for {registry}. Run this as root.\n"
    );
    for config in configs {
        let _ = writeln!(text, "# {}", config.note);
    }
    // That of root may be stricter, but all users pull images.
    text.push_str("set -e\numask 022\n");
    for ToolFile { path, content, mode } in configs.iter().flat_map(|config| &config.files) {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let _ = write!(text, "\nmkdir -p \"/etc/{folder}\"\n");
        if *mode == SECRET {
            let _ = writeln!(text, "install -m 600 /dev/null \"/etc/{path}\"");
        }
        let _ = write!(text, "cat > \"/etc/{path}\" <<'END'\n{content}END\n");
    }
    text
}

/// Writes the files that have changed to `folder`, which replaces the part `below` of their paths. Returns the paths of
/// the written ones.
///
/// # Errors
/// Fails if a file cannot be written.
pub(super) fn write_changed(folder: &Path, below: &str, configs: &[ToolConfig]) -> Result<Vec<PathBuf>, CommandError> {
    let mut written = Vec::new();
    for file in configs.iter().flat_map(|config| &config.files) {
        let path = folder.join(file.path.strip_prefix(below).unwrap_or(&file.path));
        let mode = std::fs::metadata(&path).map(|metadata| metadata.permissions().mode() & 0o777);
        let old = std::fs::read_to_string(&path).unwrap_or_default();
        if old == file.content && mode.is_ok_and(|mode| mode == file.mode) {
            continue;
        }
        if restores_fallback(&old, &file.content) {
            eprintln!(
                "warning: with the new {}, clients can pull from the original registry again; \
                 repeat each --mirror and --no-fallback",
                path.display()
            );
        }

        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).map_err(CommandError::file(parent))?;
        }
        portolan_durable::replace(&path, file.content.as_bytes(), file.mode).map_err(CommandError::file(&path))?;
        written.push(path);
    }
    Ok(written)
}

/// The comment before each entry of `--no-fallback`, by which a later run notices that it drops one.
pub(super) const NO_FALLBACK: &str = "# --no-fallback\n";

fn restores_fallback(old: &str, new: &str) -> bool {
    new.matches(NO_FALLBACK).count() < old.matches(NO_FALLBACK).count()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{ToolConfig, ToolFile, script, write_changed};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;
    use std::process::Command;

    fn configs(login: &str) -> [ToolConfig; 1] {
        let file = |name: &str, content: &str, has_secret| {
            ToolFile::new(format!("tool/certs.d/a:5000/{name}"), format!("{content}\n"), has_secret)
        };
        let files = vec![file("ca.crt", "$HOME `id` \\ \"", false), file("hosts.toml", login, true)];
        [ToolConfig { note: "tool: a note.", files }]
    }

    /// Content and permissions of the two files in a folder.
    fn found(folder: &Path) -> [(String, u32); 2] {
        ["ca.crt", "hosts.toml"].map(|name| {
            let path = folder.join("a:5000").join(name);
            let mode = std::fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            (std::fs::read_to_string(path).unwrap(), mode)
        })
    }

    #[test]
    fn the_script_writes_the_same_files_as_the_command() {
        let expected = [("$HOME `id` \\ \"\n".to_owned(), 0o644), ("login\n".to_owned(), 0o600)];
        let root = tempfile::tempdir().unwrap();
        let script = script("a:5000", &configs("login"));
        assert!(script.contains("# tool: a note.\n"), "{script}");
        // The folders of this machine stay as they are.
        let script = script.replace("\"/etc/", &format!("\"{}/", root.path().display()));
        assert!(!script.contains("/etc/"), "{script}");
        for _ in 0..2 {
            let output = Command::new("sh").args(["-c", &format!("umask 077; {script}")]).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            assert_eq!(found(&root.path().join("tool/certs.d")), expected);
        }
        let folder = root.path().join("certs.d");
        write_changed(&folder, "tool/certs.d/", &configs("login")).unwrap();
        assert_eq!(found(&folder), expected);
    }

    #[test]
    fn only_changed_files_are_written() {
        let folder = tempfile::tempdir().unwrap();
        let write = |login| write_changed(folder.path(), "tool/certs.d/", &configs(login)).unwrap();
        let [ca, hosts] = ["ca.crt", "hosts.toml"].map(|name| folder.path().join("a:5000").join(name));
        assert_eq!(write("one"), [ca, hosts.clone()]);
        assert!(write("one").is_empty());
        assert_eq!(write("two"), std::slice::from_ref(&hosts));
        std::fs::set_permissions(&hosts, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(write("two"), [hosts]);
    }
}
