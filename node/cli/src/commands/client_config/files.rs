//! Configuration files of container tools: a script that writes them, or the files themselves.

use super::mirrors::MirroredRegistry;
use portolan_process::error::CommandError;
use std::fmt::Write;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Permissions of a file that every user may read.
const PUBLIC: u32 = 0o644;
/// Permissions of a file with a secret.
const SECRET: u32 = 0o600;
/// The comment before each entry without a fallback, by which a later run recognizes it.
pub(super) const NO_FALLBACK: &str = "# --no-fallback\n";
/// In the file of podman, only such entries have this key.
const PREFIX_KEY: &str = "prefix = ";
const DROPPED_MIRROR: &str =
    "clients could pull from this original registry again; repeat its --mirror, or give --fallback";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ToolFile {
    /// Path below `/etc`.
    pub(super) path: String,
    /// Content, with a line break at the end.
    pub(super) content: String,
    /// The parts after the content that depend on the old file.
    open_entries: Vec<FallbackEntry>,
    /// The registries of `--mirror`, if the old file must have ruled out the fallback to no other one.
    pub(super) mirrored: Option<Vec<String>>,
    mode: u32,
}

/// The two forms of the settings for a mirrored registry.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FallbackEntry {
    /// The beginning of `without_fallback`, by which a later run recognizes it. It has no `'`.
    pub(super) marker: String,
    pub(super) with_fallback: String,
    pub(super) without_fallback: String,
}

impl ToolFile {
    /// Creates a file that every user may read, unless it has a secret.
    pub(super) fn new(path: String, content: String, has_secret: bool) -> Self {
        let mode = if has_secret { SECRET } else { PUBLIC };
        Self { path, content, open_entries: Vec::new(), mirrored: None, mode }
    }

    /// Adds the settings for a mirrored registry. Unless that has a decision, the old file selects their form.
    pub(super) fn add(&mut self, mut entry: FallbackEntry, cache: &MirroredRegistry) {
        // Without the marker, one failed request does not end the fallback for good.
        if cache.are_gates_unknown {
            entry.with_fallback = entry.without_fallback.replace(NO_FALLBACK, "");
        }

        match cache.falls_back {
            Some(true) => self.content.push_str(&entry.with_fallback),
            Some(false) => self.content.push_str(&entry.without_fallback),
            None => self.open_entries.push(entry),
        }
    }

    /// The text that replaces the old one.
    pub(super) fn text_after(&self, old: &str) -> String {
        let entries = self.open_entries.iter().map(|entry| {
            if old.contains(&entry.marker) { entry.without_fallback.as_str() } else { entry.with_fallback.as_str() }
        });
        std::iter::once(self.content.as_str()).chain(entries).collect()
    }

    /// The commands that do the same on another machine.
    fn commands(&self) -> String {
        let path = &self.path;
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let mut text = format!("\nmkdir -p \"/etc/{folder}\"\n");
        if !self.open_entries.is_empty() {
            let _ = writeln!(text, "old=$(cat \"/etc/{path}\" 2>/dev/null || true)");
        }
        if self.mode == SECRET {
            let _ = writeln!(text, "install -m 600 /dev/null \"/etc/{path}\"");
        }

        let write = |operator: &str, content: &str| format!("cat {operator} \"/etc/{path}\" <<'END'\n{content}END\n");
        text.push_str(&write(">", &self.content));
        for FallbackEntry { marker, with_fallback, without_fallback } in &self.open_entries {
            let [open, closed] = [with_fallback, without_fallback].map(|content| write(">>", content));
            let _ = write!(text, "case $old in\n*'{marker}'*)\n{closed};;\n*)\n{open};;\nesac\n");
        }
        text
    }

    /// Fails if the new file would drop a mirror without a fallback, so that clients pull from its registry again.
    fn check_mirrors(&self, old: &str) -> io::Result<()> {
        let Some(mirrored) = &self.mirrored else { return Ok(()) };
        let is_dropped =
            |line: &&str| line.starts_with(PREFIX_KEY) && mirrored.iter().all(|host| prefix_line(host) != *line);
        old.lines().find(is_dropped).map_or(Ok(()), |line| Err(io::Error::other(format!("{line}: {DROPPED_MIRROR}"))))
    }

    /// The commands that do the same on another machine.
    fn check_commands(&self) -> String {
        let Some(mirrored) = &self.mirrored else { return String::new() };
        let known: String = mirrored.iter().map(|host| format!(" -e '{}'", prefix_line(host))).collect();
        format!(
            "if grep -s '^{PREFIX_KEY}' \"/etc/{}\" | grep -vxF -e ''{known} >&2; then\n  echo '{DROPPED_MIRROR}' >&2\n  \
             exit 1\nfi\n",
            self.path
        )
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

    let files = || configs.iter().flat_map(|config| &config.files);
    text.extend(files().map(ToolFile::check_commands));
    text.extend(files().map(ToolFile::commands));
    text
}

/// Writes the files that have changed to `folder`, which replaces the part `below` of their paths. Returns the paths of
/// the written ones.
///
/// # Errors
/// Fails if a file cannot be written, or would lose a mirror without a fallback.
pub(super) fn write_changed(folder: &Path, below: &str, configs: &[ToolConfig]) -> Result<Vec<PathBuf>, CommandError> {
    let mut written = Vec::new();
    let place = |file: &ToolFile| folder.join(file.path.strip_prefix(below).unwrap_or(&file.path));
    for file in configs.iter().flat_map(|config| &config.files) {
        let path = place(file);
        file.check_mirrors(&std::fs::read_to_string(&path).unwrap_or_default()).map_err(CommandError::file(&path))?;
    }

    for file in configs.iter().flat_map(|config| &config.files) {
        let path = place(file);
        let mode = std::fs::metadata(&path).map(|metadata| metadata.permissions().mode() & 0o777);
        let old = std::fs::read_to_string(&path).unwrap_or_default();
        let new = file.text_after(&old);
        if old == new && mode.is_ok_and(|mode| mode == file.mode) {
            continue;
        }

        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).map_err(CommandError::file(parent))?;
        }
        portolan_durable::replace(&path, new.as_bytes(), file.mode).map_err(CommandError::file(&path))?;
        written.push(path);
    }
    Ok(written)
}

/// The line with which podman replaces a registry by its cache.
pub(super) fn prefix_line(host: &str) -> String {
    format!("{PREFIX_KEY}\"{host}\"")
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
