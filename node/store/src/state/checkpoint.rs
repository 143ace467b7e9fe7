//! Snapshots: a RocksDB checkpoint (hard links to immutable files) with a list of its files.

use crate::engine::{self, DatabaseLayout};
use crate::error::StoreError;
use crate::files;
use portolan_oci::{Algorithm, Digest, Hasher};
use rocksdb::DB;
use rocksdb::checkpoint::Checkpoint as RocksCheckpoint;
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use ulid::Ulid;

/// The list of files. It is written last, so a folder without it is no checkpoint.
const LIST: &str = "checkpoint.json";
/// Size of the pieces in which files are hashed.
const HASH_PIECE_BYTES: usize = 256 << 10;
/// Pause after each piece. It leaves most of the disk and the processor to the writes of clients.
const HASH_PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointFile {
    /// Name in the folder, without a path.
    pub name: String,
    /// Length in bytes.
    pub size: u64,
    /// SHA-256 of the file.
    pub digest: Digest,
}

#[derive(Debug, Serialize, Deserialize)]
struct CheckpointFileList {
    /// Folder of the live database that the checkpoint copies.
    of: String,
    files: Vec<CheckpointFile>,
    markers: BTreeMap<String, Vec<u8>>,
}

/// The state at one moment, as files. They are removed when a newer checkpoint has replaced this one *and* its last
/// holder has dropped it, so that no running transfer breaks.
#[derive(Debug)]
pub struct Checkpoint {
    id: String,
    dir: PathBuf,
    list: CheckpointFileList,
    superseded: AtomicBool,
}

impl Checkpoint {
    /// Returns a unique name. Later checkpoints sort after earlier ones.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the files, sorted by name. A receiver needs all of them.
    #[must_use]
    pub fn files(&self) -> &[CheckpointFile] {
        &self.list.files
    }

    /// Returns the total length of all files in bytes.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.list.files.iter().map(|file| file.size).sum()
    }

    /// Returns a marker as it is in the checkpoint itself, not in the live database.
    #[must_use]
    pub fn marker(&self, key: &str) -> Option<&[u8]> {
        self.list.markers.get(key).map(Vec::as_slice)
    }

    /// Opens a file of the checkpoint.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] if the checkpoint has no such file.
    pub fn open_file(&self, name: &str) -> Result<File, StoreError> {
        if !self.list.files.iter().any(|file| file.name == name) {
            return Err(StoreError::NotFound { what: format!("file {name} of checkpoint {}", self.id) });
        }
        open_to_read_once(&self.dir.join(name))
    }

    /// Lets the last holder remove the files.
    pub(super) fn supersede(&self) {
        self.superseded.store(true, Ordering::Release);
    }

    /// Creates a checkpoint of the live database in `live_folder`, below `parent`; durable on return. `hashed` has the
    /// tables of earlier checkpoints of this database by name. `read_markers` gets the copied database.
    pub(super) fn create(
        db: &DB,
        live_folder: &str,
        parent: &Path,
        layout: &DatabaseLayout,
        hashed: &BTreeMap<String, CheckpointFile>,
        read_markers: impl Fn(&DB) -> Result<BTreeMap<String, Vec<u8>>, StoreError>,
    ) -> Result<Arc<Self>, StoreError> {
        let id = Ulid::generate().to_string();
        let dir = parent.join(&id);
        let fill = || {
            // This flushes the write buffers first, because it uses a flush threshold of 0 (RocksDB never flushes with
            // another one). Afterwards the state up to this point is durable, and the Raft log may be purged.
            RocksCheckpoint::new(db)
                .and_then(|checkpoint| checkpoint.create_checkpoint(&dir))
                .map_err(engine::failed(layout.name, "creating a checkpoint"))?;
            // Writes during these flushes are in the log of the copy, but may not be durable in that of the live
            // database.
            db.flush_wal(true).map_err(engine::failed(layout.name, "syncing the content of a checkpoint"))?;
            let markers = read_markers(&engine::open_read_only(&dir, layout)?)?;
            let list = CheckpointFileList { of: live_folder.to_owned(), files: list_files(&dir, hashed)?, markers };
            let text = serde_json::to_vec(&list).expect("strings, numbers and bytes always serialize");
            files::replace(&dir.join(LIST), &text)?;
            files::sync_dir(parent)?;
            Ok(list)
        };
        match fill() {
            Ok(list) => Ok(Arc::new(Self { id, dir, list, superseded: AtomicBool::new(false) })),
            Err(error) => {
                files::remove_dir(&dir)?;
                Err(error)
            }
        }
    }

    /// Returns the newest complete checkpoint of the live database in `live_folder`, and removes all others. If a
    /// snapshot has replaced a database, its checkpoints are older than the beginning of the Raft log, so a receiver
    /// would lack the entries that follow them.
    pub(super) fn find_newest(parent: &Path, live_folder: &str) -> Result<Option<Arc<Self>>, StoreError> {
        let mut names = files::names_in(parent)?;
        names.sort();
        let mut newest = None;
        while let Some(name) = names.pop() {
            let dir = parent.join(&name);
            match newest {
                None => newest = Self::load(name, &dir)?.filter(|found| found.list.of == live_folder),
                Some(_) => files::remove_dir(&dir)?,
            }
            if newest.is_none() {
                files::remove_dir(&dir)?;
            }
        }
        Ok(newest.map(Arc::new))
    }

    fn load(id: String, dir: &Path) -> Result<Option<Self>, StoreError> {
        let Some(text) = files::read_optional(&dir.join(LIST))? else { return Ok(None) };
        let Ok(list) = serde_json::from_slice::<CheckpointFileList>(&text) else { return Ok(None) };
        let has_its_size =
            |file: &CheckpointFile| fs::metadata(dir.join(&file.name)).is_ok_and(|found| found.len() == file.size);
        let is_complete = list.files.iter().all(has_its_size);
        Ok(is_complete.then(|| Self { id, dir: dir.to_owned(), list, superseded: AtomicBool::new(false) }))
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if self.superseded.load(Ordering::Acquire)
            && let Err(error) = files::remove_dir(&self.dir)
        {
            tracing::warn!(%error, checkpoint = self.id, "cannot remove an old checkpoint; the next start removes it");
        }
    }
}

/// Lists and syncs the files that a receiver needs: all except the text logs and the lock of RocksDB.
fn list_files(dir: &Path, hashed: &BTreeMap<String, CheckpointFile>) -> Result<Vec<CheckpointFile>, StoreError> {
    let mut names = files::names_in(dir)?;
    names.retain(|name| !name.starts_with("LOG") && name != "LOCK" && name != LIST);
    names.sort();
    names.into_iter().map(|name| describe(dir, hashed.get(&name), name)).collect()
}

/// Opens a file that is read from its beginning to its end. The whole state must not displace the pages that serve
/// clients from the cache.
fn open_to_read_once(path: &Path) -> Result<File, StoreError> {
    let file = File::open(path).map_err(|source| files::io("opening", path, source))?;
    // Without an effect before Linux 6.3, and on file systems that do not support it.
    let _ = fadvise(&file, 0, None, Advice::NoReuse);
    Ok(file)
}

fn describe(dir: &Path, hashed: Option<&CheckpointFile>, name: String) -> Result<CheckpointFile, StoreError> {
    let path = dir.join(&name);
    let mut file = open_to_read_once(&path)?;
    files::sync_file(&file, &path)?;
    if let Some(hashed) = hashed {
        return Ok(hashed.clone());
    }
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let mut buffer = vec![0; HASH_PIECE_BYTES];
    let mut size = 0;
    loop {
        let read = file.read(&mut buffer).map_err(|source| files::io("reading", &path, source))?;
        if read == 0 {
            return Ok(CheckpointFile { name, size, digest: hasher.finish() });
        }
        hasher.update(&buffer[..read]);
        size += read as u64;
        // Small files need no pause.
        if read == HASH_PIECE_BYTES {
            thread::sleep(HASH_PAUSE);
        }
    }
}
