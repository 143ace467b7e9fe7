//! Blob files, and the parts that grow into them.
//!
//! ```text
//! Parts::create         ──▶ Part ──append, PartWriter──▶ seal ──▶ StoredFile in blobs/<alg>/<2 hex>/<hex>.<file id>
//!                            └─▶ PartReader, while the file grows
//! Parts::create_chunked ──▶ ChunkedPart ──write_chunk, in any order──▶ seal ──▶ StoredFile
//!                            └─▶ ChunkReader, while the file grows
//! Blobs::reader         ──▶ BlobReader ──▶ BlobStream
//! ```
//!
//! A long part is synced periodically, and its state file then describes the durable bytes. A short one is synced only
//! when it becomes a blob ([`unsynced`]).
//!
//! Each file is plain or encrypted ([`data_file`]), as the cluster has set ([`forms`], [`conversion`]).
//!
//! Invariant: a file with the name of a blob is complete and durable, and has the digest in its name. The order of
//! steps in [`part`] and [`chunked`] preserves this after a crash at any point.

mod batch;
mod checks;
mod chunked;
mod chunks;
mod conversion;
mod data_file;
mod file_ids;
mod forms;
mod health;
mod inode_reserve;
mod install;
mod layout;
mod name_cache;
mod orphaned_sums;
mod part;
mod part_conversion;
mod part_folder;
mod parts;
mod progress;
mod protection;
mod pulled;
mod quarantine;
mod read_ahead;
mod reader;
mod recent_files;
mod removal;
mod scrub_progress;
mod shared;
mod space;
mod spare;
mod state_file;
mod stored;
mod stream;
mod sums;
#[cfg(test)]
mod tests;
mod unsynced;
mod writer;

pub use batch::WholeBlob;
pub use chunked::{ChunkReader, ChunkedPart, PartChunk};
pub use health::WriteFault;
pub use layout::PartKind;
pub use part::{Part, PartReader, SealFailure};
pub use parts::{PartInfo, Parts};
pub use protection::SealedFile;
pub use reader::BlobReader;
pub use scrub_progress::ScrubProgress;
pub use stored::{BlobFileUsage, OutdatedFile, StoredFile};
pub use stream::BlobStream;
pub use sums::{CHUNK_BYTES, table_digest};
pub use writer::PartWriter;

use crate::config::{StoreConfig, VerifyReads};
use crate::error::StoreError;
use crate::files;
use crate::gauges::approximate;
use crate::telemetry::{self, DiskOperation, timed};
use checks::RunningChecks;
use file_ids::FileIdSource;
use forms::{FileForms, in_any_form, in_form, is_encrypted};
use health::WriteHealth;
use layout::BlobLayout;
use name_cache::NameCache;
use portolan_keyring::Keyring;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use recent_files::RecentFiles;
use shared::{BlobsContext, OpenParts};
use space::DiskSpace;
use spare::SpareFolders;
use std::fs::Metadata;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Part of the disk that cached blobs may take by default, in percent. The rest is for metadata.
const CACHE_PERCENT: u64 = 80;

/// The blob files of one disk.
#[derive(Debug)]
pub struct Blobs {
    shared: Arc<BlobsContext>,
}

impl Blobs {
    /// Opens the blobs of a data folder, and creates missing folders. Removes parts that cannot be resumed after a
    /// crash. Does not scan the blobs.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn open(data_dir: &Path, config: &StoreConfig) -> Result<Arc<Self>, StoreError> {
        Self::open_with_keys(data_dir, config, Arc::new(Keyring::open(data_dir)))
    }

    /// Like [`Blobs::open`], with a keyring that may need a master key.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn open_with_keys(data_dir: &Path, config: &StoreConfig, keys: Arc<Keyring>) -> Result<Arc<Self>, StoreError> {
        telemetry::describe();
        files::create_dir(data_dir)?;
        let layout = BlobLayout::create(data_dir)?;
        let space = DiskSpace { root: data_dir.to_owned(), reserve_bytes: config.reserve_bytes, refused: None.into() };
        let shared = Arc::new(BlobsContext {
            layout,
            forms: FileForms::new(keys),
            space,
            health: WriteHealth::default(),
            config: config.clone(),
            open: OpenParts::default(),
            spare: SpareFolders::open(data_dir)?,
            protected: Arc::default(),
            file_ids: FileIdSource::new(),
            boot_id: unsynced::boot_id(),
            checks: RunningChecks::default(),
            recent: RecentFiles::default(),
            loads: Arc::default(),
            read_ahead: read_ahead::ReadAheadSlots::default(),
            names: NameCache::of(&data_dir.join("blobs")),
        });
        let blobs = Arc::new(Self { shared });
        for kind in PartKind::ALL {
            blobs.parts(kind).sweep()?;
        }
        Ok(blobs)
    }

    /// Returns the parts of one kind.
    #[must_use]
    pub fn parts(&self, kind: PartKind) -> Parts {
        Parts::new(kind, Arc::clone(&self.shared))
    }

    /// Opens a blob file for reading. The reader continues to work after [`Blobs::remove`]. Blocks for one or two small
    /// reads. If a check is due and the checksum file is missing or damaged, hashes the whole file first.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Corrupt`] if the check finds a wrong length or digest.
    pub fn reader(&self, digest: &Digest, file: FileId) -> Result<BlobReader, StoreError> {
        timed(DiskOperation::Open, || reader::open(&self.shared, digest, file))
    }

    /// Like [`Blobs::reader`], but does not block. Returns `None` if that would need the disk, if a check is due, and
    /// after any error.
    #[must_use]
    pub fn try_reader(&self, digest: &Digest, file: FileId) -> Option<BlobReader> {
        let start = Instant::now();
        reader::try_open(&self.shared, digest, file).inspect(|_| DiskOperation::Open.record(start))
    }

    /// Stores many small blobs together, much faster than one by one, and returns their files in the same order. They
    /// are durable and readable on return, but no location records them yet. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Full`], or another disk error. None of the blobs is stored then.
    pub fn store_many(&self, blobs: &[WholeBlob]) -> Result<Vec<StoredFile>, StoreError> {
        Ok(self.store_protected(blobs)?.into_iter().map(|sealed| sealed.stored).collect())
    }

    /// Like [`Blobs::store_many`], for uploads: each file stays on the disk as long as its returned value exists.
    ///
    /// # Errors
    /// As [`Blobs::store_many`].
    pub fn store_protected(&self, blobs: &[WholeBlob]) -> Result<Vec<SealedFile>, StoreError> {
        let files = batch::store(&self.shared, blobs)?;
        files.iter().for_each(|file| self.shared.recent.add(file.stored.digest, file.stored.file));
        Ok(files)
    }

    /// Returns the CRC32C of each chunk ([`CHUNK_BYTES`]) of a blob file. Blocks for a small read. If the checksum file
    /// is missing or damaged, hashes the whole file first.
    ///
    /// # Errors
    /// [`StoreError::NotFound`]; [`StoreError::Corrupt`] if the digest is wrong.
    pub fn chunk_sums(&self, digest: &Digest, file: FileId) -> Result<Vec<u32>, StoreError> {
        timed(DiskOperation::Open, || reader::chunk_sums(&self.shared, digest, file))
            .map(sums::FileChunkSums::into_chunks)
    }

    /// Returns the local files of a digest, with or without a location, in the order of their ids.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn files_of(&self, digest: &Digest) -> Result<Vec<FileId>, StoreError> {
        let names = self.names_beside(digest)?;
        let mut found: Vec<FileId> = names.iter().filter_map(|name| layout::file_id_in(name, digest)).collect();
        found.sort();
        found.dedup();
        Ok(found)
    }

    /// Returns the files of a digest among the latest ones of this start, without a listing. Some may be deleted.
    #[must_use]
    pub fn recent_files_of(&self, digest: &Digest) -> Vec<FileId> {
        self.shared.recent.of(digest)
    }

    /// Returns all blob files in the folder of a digest, with or without a location, in no order. Each folder has 1/256
    /// of the blobs of an algorithm, and any digest in it selects it.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn files_in_folder(&self, digest: &Digest) -> Result<Vec<(Digest, FileId)>, StoreError> {
        let names = self.names_beside(digest)?;
        let mut found: Vec<_> = names.iter().filter_map(|name| layout::blob_in(name, digest.algorithm())).collect();
        // A file has both forms at the end of its conversion.
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    fn names_beside(&self, digest: &Digest) -> Result<Vec<String>, StoreError> {
        let _names = self.shared.forms.names.read();
        files::names_in(&self.shared.layout.folder(digest))
    }

    /// Whether an earlier start created a file. The answer does not depend on the clock.
    #[must_use]
    pub fn is_from_earlier_start(&self, file: FileId) -> bool {
        !self.shared.file_ids.has_created(file)
    }

    /// Gives the bytes of a blob file a second name with a new id, so that either can be removed. Not durable before
    /// [`Self::sync_removals`]. Blocks.
    ///
    /// # Errors
    /// [`StoreError::NotFound`], or another disk error.
    pub fn link(&self, digest: &Digest, file: FileId) -> Result<FileId, StoreError> {
        let (layout, new) = (&self.shared.layout, self.shared.file_ids.create());
        let _names = self.shared.forms.names.read();
        in_any_form(&layout.blob(digest, file), |path| {
            let target = in_form(layout.blob(digest, new), is_encrypted(path));
            let linked = std::fs::hard_link(path, &target).map_err(|source| files::io("linking", path, source));
            linked.map(|()| self.shared.forms.note_name(&target))
        })?;
        // A short blob has no checksum file, and the next reader restores a missing one.
        let _ = std::fs::hard_link(layout.sums(digest, file), layout.sums(digest, new));
        Ok(new)
    }

    /// Returns the length of a blob file in bytes; `None` if it does not exist.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn size_of(&self, digest: &Digest, file: FileId) -> Result<Option<u64>, StoreError> {
        Ok(self.shared.layout.find(digest, file)?.map(|(size, _)| size))
    }

    /// Returns the length and the last use of a blob file; `None` if it does not exist.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn usage_of(&self, digest: &Digest, file: FileId) -> Result<Option<BlobFileUsage>, StoreError> {
        let found = self.shared.layout.find(digest, file)?;
        let used_at = |metadata: &Metadata| metadata.accessed().unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(found.map(|(size, metadata)| BlobFileUsage { size, used_at: used_at(&metadata) }))
    }

    /// Removes checksum files of earlier starts that have no blob file, in the folder of a digest. Returns their
    /// number. Blocks for a listing.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn remove_orphaned_sums(&self, digest: &Digest) -> Result<usize, StoreError> {
        orphaned_sums::remove(&self.shared, digest, |file| self.is_from_earlier_start(file))
    }

    /// Hashes a whole file and records the verification. Blocks while it reads the file.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the digest is wrong. Nothing is changed then.
    pub fn verify_whole(&self, digest: &Digest, file: FileId) -> Result<(), StoreError> {
        timed(DiskOperation::Verify, || reader::verify_whole(&self.shared, digest, file))
    }

    /// Returns the progress of the scrub, which earlier starts may have begun. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if its file is invalid. The check can begin again then.
    pub fn scrub_progress(&self) -> Result<ScrubProgress, StoreError> {
        scrub_progress::load(&self.shared)
    }

    /// Stores the progress of the scrub; durable on return. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn save_scrub_progress(&self, progress: &ScrubProgress) -> Result<(), StoreError> {
        scrub_progress::save(&self.shared, progress)
    }

    /// Moves a damaged file to `quarantine/`, where no request reads it; durable on return.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] if the file does not exist.
    pub fn quarantine(&self, digest: &Digest, file: FileId) -> Result<(), StoreError> {
        let layout = &self.shared.layout;
        timed(DiskOperation::Quarantine, || {
            in_any_form(&layout.blob(digest, file), |path| {
                let target = in_form(layout.quarantined(digest, file), is_encrypted(path));
                files::rename(path, &target).map(|()| self.shared.forms.note_name(&target))
            })?;
            removal::unlink(&self.shared, digest, file)?;
            files::sync_dir(&layout.quarantine())?;
            files::sync_dir(&layout.folder(digest))
        })
    }

    /// Removes the files in `quarantine/` for which `is_unneeded` returns true, and returns their number; durable on
    /// return. `is_unneeded` gets the digest, and the time since the file was moved there. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn empty_quarantine(&self, is_unneeded: impl Fn(&Digest, Duration) -> bool) -> Result<usize, StoreError> {
        let _names = self.shared.forms.names.read();
        quarantine::empty(&self.shared.layout, is_unneeded)
    }

    /// Whether an upload needs the file, because the outcome of its commit is unknown; see [`SealedFile`].
    #[must_use]
    pub fn is_protected(&self, file: FileId) -> bool {
        self.shared.protected.contains(file)
    }

    /// Removes blob files. Returns those that no longer exist. Skips files that an upload needs
    /// ([`Self::is_protected`]), and logs errors. Not durable before [`Self::sync_removals`]: after a crash, the files
    /// may exist again. Blocks.
    pub fn remove_many(&self, doomed: &[(FileId, Digest)]) -> Vec<FileId> {
        timed(DiskOperation::Unlink, || removal::remove_many(&self.shared, doomed))
    }

    /// Makes all earlier removals in the folder of a digest durable. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn sync_removals(&self, digest: &Digest) -> Result<(), StoreError> {
        let folder = self.shared.layout.folder(digest);
        timed(DiskOperation::Unlink, || if folder.exists() { files::sync_dir(&folder) } else { Ok(()) })
    }

    /// Removes a blob file; durable on return. Returns whether it existed.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn remove(&self, digest: &Digest, file: FileId) -> Result<bool, StoreError> {
        timed(DiskOperation::Unlink, || {
            let existed = removal::unlink(&self.shared, digest, file)?;
            if existed {
                files::sync_dir(&self.shared.layout.folder(digest))?;
            }
            Ok(existed)
        })
    }

    /// Like [`Blobs::remove`], but much faster and not durable: after a crash, the file may exist again. For cached
    /// blobs.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn remove_cached(&self, digest: &Digest, file: FileId) -> Result<bool, StoreError> {
        timed(DiskOperation::Unlink, || removal::unlink(&self.shared, digest, file))
    }

    /// Checks for readiness probes whether blobs can be written.
    ///
    /// # Errors
    /// [`StoreError::Full`] if only the reserve is left.
    pub fn check_space(&self) -> Result<(), StoreError> {
        self.shared.space.check()
    }

    /// Returns why this disk cannot store blobs now; `None` if it can.
    #[must_use]
    pub fn write_fault(&self) -> Option<WriteFault> {
        self.shared.health.fault(&self.shared.space)
    }

    /// Whether so few bytes or inodes are free that the next write of the metadata may fail, which stops the node.
    #[must_use]
    pub fn endangers_metadata(&self) -> bool {
        // A stalled disk may not report its free space.
        self.write_fault() != Some(WriteFault::Stalled) && self.shared.space.endangers_metadata()
    }

    /// Writes and syncs a small file, for [`Self::write_fault`]. Blocks for as long as the disk does; make one call at
    /// a time.
    pub fn probe_writes(&self) {
        self.shared.health.probe_next(&self.shared.layout, &self.shared.space);
    }

    /// Checks for readiness probes whether blob files can be reached. If the disk hangs, this blocks until it responds.
    ///
    /// # Errors
    /// Fails if a folder of blobs is missing or cannot be read.
    pub fn check_readable(&self) -> Result<(), StoreError> {
        self.shared.layout.check_readable()
    }

    /// Returns the free bytes of the disk, including the reserve.
    ///
    /// # Errors
    /// Fails if the system call fails.
    pub fn free_bytes(&self) -> Result<u64, StoreError> {
        self.shared.space.free_bytes()
    }

    /// Whether each pull has to read and verify its file, so that no copy in memory may replace that.
    #[must_use]
    pub fn verifies_each_read(&self) -> bool {
        matches!(self.shared.config.verify_reads, VerifyReads::Always)
    }

    /// Returns the reserve in bytes. Blobs are written only while at least this much is free.
    #[must_use]
    pub fn reserve_bytes(&self) -> u64 {
        self.shared.config.reserve_bytes
    }

    /// Returns the disk space for cached blobs in bytes: `storage.cache_bytes`, or else 80 % of the disk.
    ///
    /// # Errors
    /// Fails if the system call fails.
    pub fn cache_bytes(&self) -> Result<u64, StoreError> {
        match self.shared.config.cache_bytes {
            Some(bytes) => Ok(bytes),
            None => Ok(self.shared.space.total_bytes()? / 100 * CACHE_PERCENT),
        }
    }

    /// Updates the metrics of the disk. Call this before metrics are rendered.
    pub fn record_gauges(&self) {
        if let Ok(free) = self.free_bytes() {
            metrics::gauge!("portolan_disk_free_bytes").set(approximate(free));
        }
        metrics::gauge!("portolan_disk_reserve_bytes").set(approximate(self.shared.config.reserve_bytes));
    }
}
