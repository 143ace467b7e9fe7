//! Files that killed commands have left in a folder.
//!
//! `object_store` writes each file beside its place, as `NAME#NUMBER`, and renames it at the end. Its lists omit these
//! files. Without this module, each killed backup would take space in the folder for good.

use std::ffi::OsStr;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The folders of a target with large files.
const FOLDERS: [&str; 3] = ["backups", "blobs", "logs"];
/// Time without a write after which nobody continues a file.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Removes unfinished files to which nobody writes any more.
pub(crate) fn remove(target: &Path) -> io::Result<()> {
    let mut folders = Vec::from(FOLDERS.map(|name| target.join(name)));
    while let Some(folder) = folders.pop() {
        let Some(entries) = unless_missing(fs::read_dir(folder))? else { continue };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else if is_unfinished(&entry.file_name()) && is_abandoned(&entry)? {
                unless_missing(fs::remove_file(entry.path()))?;
            }
        }
    }
    Ok(())
}

fn is_unfinished(name: &OsStr) -> bool {
    let number = name.to_str().and_then(|name| Some(name.rsplit_once('#')?.1));
    number.is_some_and(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
}

fn is_abandoned(entry: &DirEntry) -> io::Result<bool> {
    // Another command may have completed the file meanwhile.
    let Some(metadata) = unless_missing(entry.metadata())? else { return Ok(false) };
    Ok(SystemTime::now().duration_since(metadata.modified()?).is_ok_and(|age| age >= ABANDONED_AFTER))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ABANDONED_AFTER, SystemTime, fs, remove};
    use crate::target::BackupTarget;
    use bytes::Bytes;

    #[tokio::test]
    async fn only_abandoned_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        remove(folder.path()).unwrap();
        // The name is that of `object_store`, which hides such files.
        let mut writer = target.writer("blobs/sha256/aa/aabb");
        writer.write(Bytes::from(vec![7; 17 << 20])).await.unwrap();
        let blobs = folder.path().join("blobs/sha256/aa");
        let partial = blobs.join("aabb#1");
        assert!(partial.exists() && target.list("blobs").await.unwrap().is_empty());
        for name in ["aacc", "aadd#1"] {
            fs::write(blobs.join(name), "x").unwrap();
        }
        let old = SystemTime::now() - ABANDONED_AFTER;
        for name in ["aacc", "aadd#1"] {
            fs::File::options().write(true).open(blobs.join(name)).unwrap().set_modified(old).unwrap();
        }
        target.remove_unfinished().unwrap();
        assert!(partial.exists(), "somebody writes it");
        assert!(blobs.join("aacc").exists(), "a complete file");
        assert!(!blobs.join("aadd#1").exists());
        writer.finish().await.unwrap();
        assert_eq!(target.list("blobs").await.unwrap().len(), 2);
    }
}
