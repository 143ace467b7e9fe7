//! File system helpers. Their errors name the failed action and the path.

use crate::error::StoreError;
use rustix::fs::{Mode, OFlags};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Converts an error of the operating system. A full disk becomes [`StoreError::Full`] with a reserve of 0, a missing
/// file [`StoreError::NotFound`].
pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> StoreError {
    if matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        let free_bytes = free_bytes(path.parent().unwrap_or(path)).unwrap_or(0);
        return StoreError::Full { free_bytes, reserve_bytes: 0 };
    }
    if source.kind() == io::ErrorKind::NotFound {
        return StoreError::NotFound { what: path.display().to_string() };
    }
    StoreError::Io { action, path: path.to_owned(), source }
}

/// Returns the free bytes of the file system of `path`, without those reserved for root.
pub(crate) fn free_bytes(path: &Path) -> Result<u64, StoreError> {
    Ok(free_space(path)?.bytes)
}

/// What a file system has left.
pub(crate) struct FreeSpace {
    pub(crate) bytes: u64,
    /// `None` if their number has no limit, as with Btrfs.
    pub(crate) inodes: Option<u64>,
}

pub(crate) fn free_space(path: &Path) -> Result<FreeSpace, StoreError> {
    let stat = rustix::fs::statvfs(path).map_err(|source| io("reading the free space of", path, source.into()))?;
    let inodes = (stat.f_files > 0).then_some(stat.f_favail);
    Ok(FreeSpace { bytes: stat.f_bavail.saturating_mul(stat.f_frsize), inodes })
}

/// Returns the size of the file system of `path` in bytes.
pub(crate) fn total_bytes(path: &Path) -> Result<u64, StoreError> {
    let stat =
        rustix::fs::statvfs(path).map_err(|source| io("reading the size of the disk of", path, source.into()))?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize))
}

/// `NONBLOCK` has no effect on a regular file. Without it, opening a pipe in its place would never return.
pub(crate) const READ_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);

/// Opens a file for reading.
pub(crate) fn open(path: &Path) -> Result<File, StoreError> {
    rustix::fs::open(path, READ_FLAGS, Mode::empty())
        .map(File::from)
        .map_err(|source| io("opening", path, source.into()))
}

/// Creates a folder and its missing parents.
pub(crate) fn create_dir(path: &Path) -> Result<(), StoreError> {
    fs::create_dir_all(path).map_err(|source| io("creating", path, source))
}

/// Makes the names in a folder durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), StoreError> {
    File::open(path).and_then(|dir| dir.sync_all()).map_err(|source| io("syncing the folder", path, source))
}

/// Makes the bytes of a file durable.
pub(crate) fn sync_file(file: &File, path: &Path) -> Result<(), StoreError> {
    file.sync_data().map_err(|source| io("syncing", path, source))
}

/// Renames within one file system.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(|source| io("renaming a file to", to, source))
}

/// Replaces the contents of a file atomically; durable on return.
pub(crate) fn replace(path: &Path, contents: &[u8]) -> Result<(), StoreError> {
    replace_unsynced_name(path, contents)?;
    sync_dir(path.parent().unwrap_or(path))
}

/// Like [`replace`], but without a sync of the folder: until then, a crash may leave the old or the new contents. The
/// contents themselves are durable.
pub(crate) fn replace_unsynced_name(path: &Path, contents: &[u8]) -> Result<(), StoreError> {
    let mut tmp = path.as_os_str().to_owned();
    tmp.push(".tmp");
    let tmp = Path::new(&tmp);
    let mut file = File::create(tmp).map_err(|source| io("creating", tmp, source))?;
    file.write_all(contents).map_err(|source| io("writing", tmp, source))?;
    sync_file(&file, tmp)?;
    rename(tmp, path)
}

/// Creates a file with these contents; not durable on return.
pub(crate) fn create(path: &Path, contents: &[u8]) -> Result<File, StoreError> {
    let mut file = File::create_new(path).map_err(|source| io("creating", path, source))?;
    file.write_all(contents).map_err(|source| io("writing", path, source))?;
    Ok(file)
}

/// Creates a file with these contents. On return the contents are durable, but the name is not.
pub(crate) fn create_synced(path: &Path, contents: &[u8]) -> Result<(), StoreError> {
    sync_file(&create(path, contents)?, path)
}

/// Returns the names in a folder, in no order; none if the folder does not exist.
pub(crate) fn names_in(path: &Path) -> Result<Vec<String>, StoreError> {
    let failed = |source| io("listing", path, source);
    let entries = match fs::read_dir(path) {
        Ok(entries) => entries,
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(failed(source)),
    };
    // The node creates only names that are valid UTF-8.
    entries
        .filter_map(|entry| entry.map(|entry| entry.file_name().into_string().ok()).map_err(failed).transpose())
        .collect()
}

/// Returns any name in an existing folder; `None` if it is empty.
pub(crate) fn first_name_in(path: &Path) -> Result<Option<OsString>, StoreError> {
    let failed = |source| io("listing", path, source);
    let first = fs::read_dir(path).map_err(failed)?.next().transpose().map_err(failed)?;
    Ok(first.map(|entry| entry.file_name()))
}

/// Reads a small file; `None` if it does not exist.
pub(crate) fn read_optional(path: &Path) -> Result<Option<Vec<u8>>, StoreError> {
    match fs::read(path) {
        Ok(contents) => Ok(Some(contents)),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(io("reading", path, source)),
    }
}

/// Returns the length and the times of a file; `None` if it does not exist.
pub(crate) fn metadata_of(path: &Path) -> Result<Option<fs::Metadata>, StoreError> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata)),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(io("reading the size of", path, source)),
    }
}

/// Returns the length of a file in bytes; `None` if it does not exist.
pub(crate) fn size_of(path: &Path) -> Result<Option<u64>, StoreError> {
    Ok(metadata_of(path)?.map(|metadata| metadata.len()))
}

/// Removes a folder and its contents, if it exists.
pub(crate) fn remove_dir(path: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(io("removing", path, source)),
        _ => Ok(()),
    }
}

/// Removes a file. Returns whether it existed.
pub(crate) fn remove_file(path: &Path) -> Result<bool, StoreError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(io("removing", path, source)),
    }
}

/// Refuses names that could leave their folder or collide with our own. Allowed are letters, digits, `.`, `_` and `-`,
/// at most 200 bytes, without a leading dot.
pub(crate) fn checked_name(name: &str) -> Result<&str, StoreError> {
    let fits = !name.is_empty() && name.len() <= 200 && !name.starts_with('.');
    if fits && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        Ok(name)
    } else {
        Err(StoreError::BadName { name: name.to_owned() })
    }
}
