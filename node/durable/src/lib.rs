//! Replaces files of a node in one step, so that a crash leaves the old or the new content.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Replaces a file, which then has these permissions. Durable on return.
///
/// # Errors
/// Fails if a file cannot be written or renamed, or the folder cannot be synced.
pub fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    replace_through(".new", path, content, mode)
}

/// [`replace`] with another suffix for the temporary file. A caller keeps its suffix, so that it removes the file that
/// a crash of an earlier version has left.
///
/// # Errors
/// Those of [`replace`].
pub fn replace_through(suffix: &str, path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(suffix);
    let temporary = PathBuf::from(temporary);
    // A file that a crash has left may have other permissions.
    remove(&temporary)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    // The umask of root may deny the service its configuration, and container tools their files.
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    sync_folder(path)
}

/// Replaces a file that only its owner may read, and creates its folder if necessary. Durable on return.
///
/// # Errors
/// Those of [`replace`], or the folder cannot be created.
pub fn replace_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = folder_of(path);
    if !folder.exists() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        sync_folder(folder)?;
    }
    replace(path, content, 0o600)
}

/// Removes a file, if it exists. Durable on return.
///
/// # Errors
/// Fails if the file cannot be removed, or the folder cannot be synced.
pub fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Ok(()) => sync_folder(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Reads a file; `None` if it does not exist.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some),
    }
}

/// Reads a JSON file; `None` if it does not exist.
///
/// # Errors
/// Fails if the file cannot be read or is damaged.
pub fn load_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    Ok(read(path)?.map(|text| serde_json::from_slice(&text)).transpose()?)
}

/// Replaces a JSON file, which only its owner can then read. Durable on return.
///
/// # Errors
/// Those of [`replace`].
pub fn replace_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec_pretty(value)?;
    text.push(b'\n');
    replace(path, &text, 0o600)
}

/// Makes the creation or removal of the file at `path` durable.
///
/// # Errors
/// Fails if its folder cannot be synced.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(folder_of(path))?.sync_all()
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{PermissionsExt, read, remove, replace, replace_private, replace_through};

    #[test]
    fn a_replaced_file_has_the_new_content_and_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.toml");
        std::fs::write(folder.path().join("a.toml.new"), "left by a crash").unwrap();
        // The usual umask would not permit the last one.
        for (content, mode) in [("one", 0o644), ("two", 0o600), ("three", 0o666)] {
            replace(&path, content.as_bytes(), mode).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
        remove(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
    }

    #[test]
    fn the_remains_of_a_crash_go_under_the_suffix_of_the_caller() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key.tmp"), "an earlier key").unwrap();
        replace_through(".tmp", &folder.path().join("key"), b"new", 0o600).unwrap();
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_private_file_gets_a_private_folder() {
        let root = tempfile::tempdir().unwrap();
        let (folder, path) = (root.path().join("keys"), root.path().join("keys/token"));
        assert_eq!(read(&path).unwrap(), None);
        replace_private(&path, b"secret").unwrap();
        assert_eq!(read(&path).unwrap().unwrap(), b"secret");
        let modes = [folder, path].map(|path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o600]);
    }
}
