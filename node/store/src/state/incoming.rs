//! A snapshot that is being received, file by file.

use super::checkpoint::CheckpointFile;
use crate::error::StoreError;
use crate::files;
use parking_lot::Mutex;
use portolan_oci::{Algorithm, Hasher};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use ulid::Ulid;

/// Bytes after which a file is synced while it arrives. A single sync at its end would write all of them together, and
/// other writes to the same disk, such as those of a Raft log, would wait for them.
const SYNC_EVERY_BYTES: u64 = 1 << 20;

/// A folder for the files of a peer's checkpoint. It is removed if it is dropped before its installation.
#[derive(Debug)]
pub struct IncomingCheckpoint {
    dir: Option<PathBuf>,
    /// All files that were created here. Their announced digests are trusted after the installation.
    files: Mutex<Vec<CheckpointFile>>,
}

impl IncomingCheckpoint {
    pub(super) fn create(parent: &Path) -> Result<Self, StoreError> {
        let dir = parent.join(Ulid::generate().to_string());
        files::create_dir(&dir)?;
        Ok(Self { dir: Some(dir), files: Mutex::default() })
    }

    /// Creates one of the announced files. It must be complete ([`IncomingFile::finish`]) before the installation.
    ///
    /// # Errors
    /// [`StoreError::BadName`] if its name is not a plain file name; [`StoreError::Io`] if it exists.
    pub fn file(&self, announced: &CheckpointFile) -> Result<IncomingFile, StoreError> {
        let dir = self.dir.as_ref().expect("only install() takes it, and that consumes the value");
        let path = dir.join(files::checked_name(&announced.name)?);
        let file = File::create_new(&path).map_err(|source| files::io("creating", &path, source))?;
        self.files.lock().push(announced.clone());
        let hasher = Hasher::new(Algorithm::Sha256);
        Ok(IncomingFile { announced: announced.clone(), file, path, hasher, written: 0, unsynced: 0 })
    }

    /// Moves a complete and verified file here.
    pub(crate) fn take_file(&self, announced: &CheckpointFile, source: &Path) -> Result<(), StoreError> {
        let dir = self.dir.as_ref().expect("only install() takes it, and that consumes the value");
        self.files.lock().push(announced.clone());
        files::rename(source, &dir.join(files::checked_name(&announced.name)?))
    }

    /// Moves the folder to `target`; durable on return. Returns its files.
    pub(super) fn move_to(mut self, target: &Path) -> Result<Vec<CheckpointFile>, StoreError> {
        let dir = self.dir.take().expect("only this takes it, and it consumes the value");
        files::sync_dir(&dir)?;
        files::rename(&dir, target)?;
        files::sync_dir(target.parent().unwrap_or(target))?;
        Ok(std::mem::take(self.files.get_mut()))
    }
}

impl Drop for IncomingCheckpoint {
    fn drop(&mut self) {
        if let Some(dir) = &self.dir
            && let Err(error) = files::remove_dir(dir)
        {
            tracing::warn!(%error, "cannot remove an unfinished snapshot; the next start removes it");
        }
    }
}

/// A file that is being received.
#[derive(Debug)]
pub struct IncomingFile {
    announced: CheckpointFile,
    file: File,
    path: PathBuf,
    hasher: Hasher,
    written: u64,
    /// Bytes since the last sync.
    unsynced: u64,
}

impl IncomingFile {
    /// Continues a file whose first bytes may be there already, and creates it otherwise.
    pub(crate) fn resume(path: PathBuf, announced: &CheckpointFile) -> Result<Self, StoreError> {
        let failed = |source| files::io("reading", &path, source);
        let mut file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(|source| files::io("opening", &path, source))?;
        let (mut hasher, mut written) = (Hasher::new(Algorithm::Sha256), 0);
        let mut buffer = vec![0; 256 << 10];
        loop {
            let read = file.read(&mut buffer).map_err(failed)?;
            if read == 0 {
                break;
            }
            hasher.update(&buffer[..read]);
            written += read as u64;
        }
        Ok(Self { announced: announced.clone(), file, path, hasher, written, unsynced: 0 })
    }

    /// Returns the current length of the file in bytes.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Writes the next bytes, and syncs the file from time to time.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the file becomes longer than announced.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.written += bytes.len() as u64;
        if self.written > self.announced.size {
            return Err(self.corrupt(format!("it exceeds the announced {} bytes", self.announced.size)));
        }
        self.hasher.update(bytes);
        self.file.write_all(bytes).map_err(|source| files::io("writing", &self.path, source))?;
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= SYNC_EVERY_BYTES {
            files::sync_file(&self.file, &self.path)?;
            self.unsynced = 0;
        }
        Ok(())
    }

    /// Verifies length and digest. The bytes are durable on return.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if either differs from the announcement.
    pub fn finish(self) -> Result<(), StoreError> {
        if self.written != self.announced.size {
            return Err(self.corrupt(format!("only {} of {} bytes arrived", self.written, self.announced.size)));
        }
        let actual = self.hasher.clone().finish();
        if actual != self.announced.digest {
            return Err(self.corrupt(format!("expected digest {}, got {actual}", self.announced.digest)));
        }
        files::sync_file(&self.file, &self.path)
    }

    fn corrupt(&self, reason: String) -> StoreError {
        StoreError::Corrupt { what: format!("snapshot file {}", self.announced.name), reason }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CheckpointFile, IncomingFile, SYNC_EVERY_BYTES};
    use portolan_oci::Digest;

    #[test]
    fn a_file_is_synced_while_it_arrives() {
        let dir = tempfile::tempdir().unwrap();
        let (piece, count) = (vec![7_u8; 300 << 10], 10);
        let all = piece.repeat(count);
        let announced =
            CheckpointFile { name: "a.sst".to_owned(), size: all.len() as u64, digest: Digest::sha256_of(&all) };
        let mut file = IncomingFile::resume(dir.path().join("a.sst"), &announced).unwrap();
        for _ in 0..count {
            file.write(&piece).unwrap();
            assert!(file.unsynced < SYNC_EVERY_BYTES, "{} of {} bytes", file.unsynced, file.written());
        }
        file.finish().unwrap();
    }
}
