//! Files on the disk of this node, and the handling of damaged ones.

use crate::config::ReplicationConfig;
use crate::disk::body::{BlobSource, DirectContent, OpenedBlob};
use crate::disk::cache::OpenCacheFile;
use crate::disk::damaged_files::DamagedFiles;
use crate::disk::parts::blocking;
use crate::disk::sendable_file::SendableFile;
use crate::disk::unrecorded_files::UnrecordedFiles;
use crate::error::BlobReadError;
use crate::telemetry;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use portolan_consensus::{Consensus, ProposeError};
use portolan_meta::command::{Command, DropReason};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::query;
use portolan_oci::Digest;
use portolan_store::{BlobReader, Blobs, CHUNK_BYTES, StoreError};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, info, warn};

/// Opens local files, and verifies those that were reported as damaged.
pub(crate) struct LocalFiles {
    store: StoreId,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) unrecorded: Arc<UnrecordedFiles>,
    consensus: Arc<Consensus>,
    /// Reported files: `None` while one is being verified, then the time until which further reports are ignored.
    accused: Mutex<HashMap<FileId, Option<Instant>>>,
    damaged: Arc<DamagedFiles>,
    /// One file is hashed at a time, to leave the disk to readers.
    hashing: Semaphore,
    /// Whether recorded files may be missing: after a start, and if one was. See [`crate::disk::missing_files`].
    pub(crate) is_check_due: AtomicBool,
    max_accusations: usize,
    pause: Duration,
    propose_timeout: Duration,
    retry_pause: Duration,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl LocalFiles {
    pub(crate) fn new(
        config: &ReplicationConfig,
        store: StoreId,
        blobs: Arc<Blobs>,
        consensus: Arc<Consensus>,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Arc<Self> {
        Arc::new(Self {
            unrecorded: Arc::new(UnrecordedFiles::new(store, Arc::clone(&blobs), Arc::clone(&consensus))),
            store,
            blobs,
            consensus,
            accused: Mutex::default(),
            damaged: Arc::new(DamagedFiles::new(config.max_accusations)),
            hashing: Semaphore::new(1),
            is_check_due: AtomicBool::new(true),
            max_accusations: config.max_accusations,
            pause: Duration::from_millis(config.accusation_pause_ms),
            propose_timeout: config.confirm_timeout(),
            retry_pause: Duration::from_millis(config.backoff_ms),
            tasks,
            stop,
        })
    }

    /// Opens the first of the files that is usable; `None` if none is. Missing and damaged files are reported for
    /// verification.
    pub(crate) async fn open(self: &Arc<Self>, digest: &Digest, size: u64, files: &[FileId]) -> Option<LocalFile> {
        for &file in files {
            let (blobs, name) = (Arc::clone(&self.blobs), *digest);
            let opened = match blobs.try_reader(digest, file) {
                Some(reader) => Ok(reader),
                None => blocking(move || blobs.reader(&name, file)).await,
            };
            match opened {
                Ok(reader) if reader.size() == size => return Some(self.opened(*digest, file, reader)),
                Ok(reader) => {
                    warn!(%digest, recorded = size, found = reader.size(), "a local file has the wrong size");
                    self.accuse(*digest, file);
                }
                Err(StoreError::NotFound { .. }) if !self.is_recorded(digest, file) => {
                    debug!(%digest, "a local file was deleted before a read could open it");
                }
                Err(error) => {
                    warn!(%digest, %error, "cannot open a local file");
                    if matches!(error, StoreError::NotFound { .. } | StoreError::Corrupt { .. }) {
                        self.accuse(*digest, file);
                    }
                }
            }
        }
        None
    }

    /// Whether a recorded file is missing or has a wrong length. Reports it then. Reads none of its bytes.
    pub(crate) async fn is_lost(self: &Arc<Self>, digest: Digest, size: u64, file: FileId) -> bool {
        let blobs = Arc::clone(&self.blobs);
        let found = match blobs.try_reader(&digest, file) {
            Some(reader) => Ok(Some(reader.size())),
            None => blocking(move || blobs.size_of(&digest, file)).await,
        };
        // An error proves no loss, and the blob may have moved since the caller read its location.
        let is_lost = found.is_ok_and(|found| found != Some(size)) && self.is_recorded(&digest, file);
        if is_lost {
            self.accuse(digest, file);
        }
        is_lost
    }

    /// Opens a file of the cache, and records the use. A missing or damaged file leaves the cache.
    pub(crate) async fn open_cached(
        self: &Arc<Self>,
        digest: &Digest,
        size: u64,
        cached: OpenCacheFile,
    ) -> Option<LocalFile> {
        let (blobs, name, file) = (Arc::clone(&self.blobs), *digest, cached.file());
        let ready = if cached.must_record_use() { None } else { blobs.try_reader(digest, file) };
        let opening = blocking(move || {
            let reader = blobs.reader(&name, file)?;
            reader.record_use();
            Ok(reader)
        });
        let opened = if let Some(reader) = ready { Ok(reader) } else { opening.await };
        match opened {
            Ok(reader) if reader.size() == size => {
                return Some(LocalFile { cached: Some(Arc::new(cached)), ..self.opened(name, file, reader) });
            }
            Ok(reader) => {
                warn!(%digest, recorded = size, found = reader.size(), "a cached file has the wrong size");
                self.delete_cached(name, &cached);
            }
            Err(error) => {
                warn!(%digest, %error, "cannot open a cached file");
                match error {
                    StoreError::Corrupt { .. } => self.delete_cached(name, &cached),
                    StoreError::NotFound { .. } => cached.cache().forget(&name, file),
                    // Other errors, such as too many open files, say nothing about this file.
                    _ => {}
                }
            }
        }
        None
    }

    fn opened(self: &Arc<Self>, digest: Digest, file: FileId, reader: BlobReader) -> LocalFile {
        LocalFile { local: Arc::clone(self), digest, file, reader, cached: None }
    }

    /// Deletes a damaged file of the cache. It needs no quarantine, because other nodes have the blob.
    pub(crate) fn delete_cached(&self, digest: Digest, cached: &OpenCacheFile) {
        error!(%digest, "deleting a damaged file from the cache; the next pull fetches the blob again");
        telemetry::damaged().increment(1);
        let (cache, file) = (Arc::clone(cached.cache()), cached.file());
        self.damaged.add(file);
        cache.forget(&digest, file);
        self.tasks.spawn_blocking(move || cache.delete(&digest, file));
    }

    /// Returns the files of a digest that the state of this node may not know. Some may be deleted by now. Blocks.
    fn unknown_files(&self, digest: &Digest) -> Result<Vec<FileId>, StoreError> {
        let recent = self.blobs.recent_files_of(digest);
        if recent.is_empty() {
            return Ok(self.unrecorded.find(&[*digest])?.into_iter().map(|(_, file)| file).collect());
        }
        Ok(recent)
    }

    /// Opens a complete local file of a digest that has no known location; `None` if there is none.
    pub(crate) async fn open_any(self: &Arc<Self>, digest: &Digest) -> Option<LocalFile> {
        let (local, name) = (Arc::clone(self), *digest);
        let files = blocking(move || local.unknown_files(&name)).await.unwrap_or_else(|error| {
            warn!(%digest, %error, "cannot search the disk for a blob");
            Vec::new()
        });
        for file in files {
            let blobs = Arc::clone(&self.blobs);
            match blocking(move || blobs.reader(&name, file)).await {
                Ok(reader) => return Some(self.opened(name, file, reader)),
                // No location refers to the file. Damage is found when it is recorded or swept.
                Err(error) => debug!(%digest, %error, "cannot open an unrecorded file"),
            }
        }
        None
    }

    /// Returns the checksum table of a blob with a complete local file; `None` if no file can be read. `finished` is a
    /// file that waits for its location.
    pub(crate) async fn sums(self: &Arc<Self>, digest: Digest, finished: Option<FileId>) -> Option<Vec<u32>> {
        let local = Arc::clone(self);
        let found = blocking(move || {
            let (recorded, others) = local.files(&digest, finished)?;
            for file in recorded.into_iter().chain(others) {
                match local.blobs.chunk_sums(&digest, file) {
                    Ok(sums) => return Ok(Some(sums)),
                    Err(error) => debug!(%digest, %error, "cannot read the checksums of a local file"),
                }
            }
            Ok(None)
        });
        found.await.unwrap_or_else(|error| {
            warn!(%digest, %error, "cannot search the disk for the checksums of a blob");
            None
        })
    }

    /// Reads a whole small blob from a local file; `None` if no file can be read. `finished` is a file that waits for
    /// its location. Recorded files that are missing or damaged are reported for verification. Blocks.
    pub(crate) fn read_small(
        self: &Arc<Self>,
        digest: Digest,
        finished: Option<FileId>,
        limit: u64,
    ) -> Result<Option<Bytes>, BlobTooLarge> {
        let (recorded, others) = self.files(&digest, finished).unwrap_or_else(|error| {
            warn!(%digest, %error, "cannot search the disk for a blob");
            (Vec::new(), Vec::new())
        });
        let recorded_count = recorded.len();
        for (index, file) in recorded.into_iter().chain(others).enumerate() {
            let read = self.blobs.reader(&digest, file).and_then(|reader| match reader.size() {
                size if size > limit => Ok(Err(BlobTooLarge { size })),
                _ => reader.read_whole().map(Ok),
            });
            match read {
                Ok(Ok(bytes)) if !self.damaged.contains(file) => return Ok(Some(bytes)),
                Ok(Ok(_)) => {}
                Ok(Err(too_large)) => return Err(too_large),
                Err(error) => {
                    debug!(%digest, %error, "cannot read a local file");
                    if index < recorded_count
                        && matches!(error, StoreError::NotFound { .. } | StoreError::Corrupt { .. })
                    {
                        self.accuse(digest, file);
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the recorded files of a digest on this node, and other files to try if there are none: the `finished`
    /// one, which waits for its location, or those on the disk. The disk is searched only if the state knows no copy at
    /// all, because this node may have committed its own just now.
    fn files(&self, digest: &Digest, finished: Option<FileId>) -> Result<(Vec<FileId>, Vec<FileId>), StoreError> {
        let locations = self.consensus.local().read(|view| query::locations(view, digest)).unwrap_or_else(|error| {
            error!(%digest, %error, "cannot read the locations of a blob");
            Vec::new()
        });
        let own = locations.iter().filter(|location| location.store == self.store);
        let recorded: Vec<FileId> = own.map(|location| location.file).collect();
        let others = match finished {
            _ if !recorded.is_empty() => Vec::new(),
            Some(file) => vec![file],
            None if locations.is_empty() => self.unknown_files(digest)?,
            None => Vec::new(),
        };
        Ok((recorded, others))
    }

    /// Verifies a file soon. If it is damaged, moves it to quarantine and drops its location. A report alone changes
    /// nothing.
    pub(crate) fn accuse(self: &Arc<Self>, digest: Digest, file: FileId) {
        let now = Instant::now();
        {
            let mut accused = self.accused.lock();
            accused.retain(|_, ignored_until| ignored_until.is_none_or(|until| until > now));
            if accused.contains_key(&file) || accused.len() >= self.max_accusations {
                return;
            }
            accused.insert(file, None);
        }
        let local = Arc::clone(self);
        self.tasks.spawn(async move {
            tokio::select! {
                () = local.verify(digest, file) => {}
                () = local.stop.clone().cancelled_owned() => {}
            }
            let mut accused = local.accused.lock();
            accused.insert(file, Some(Instant::now() + local.pause));
        });
    }

    async fn verify(&self, digest: Digest, file: FileId) {
        let Ok(_permit) = self.hashing.acquire().await else { return };
        let blobs = Arc::clone(&self.blobs);
        match blocking(move || blobs.verify_whole(&digest, file)).await {
            Ok(()) => info!(%digest, "verified a file that was reported as damaged: it is intact"),
            Err(error @ (StoreError::NotFound { .. } | StoreError::Corrupt { .. })) => {
                self.give_up(digest, file, &error).await;
            }
            // A read error does not prove damage.
            Err(error) => error!(%digest, %error, "cannot verify a file that was reported as damaged"),
        }
    }

    /// Gives up a recorded file that cannot be read for any reason, so that an upload of its blob replaces it.
    pub(crate) async fn drop_if_unusable(&self, digest: Digest, file: FileId) {
        let blobs = Arc::clone(&self.blobs);
        match blocking(move || blobs.verify_whole(&digest, file)).await {
            Ok(()) | Err(StoreError::Closed { .. }) => {}
            // Without a leader, the commit of the upload fails too.
            Err(error) => drop(timeout(self.propose_timeout, self.give_up(digest, file, &error)).await),
        }
    }

    async fn give_up(&self, digest: Digest, file: FileId, reason: &StoreError) {
        if matches!(reason, StoreError::NotFound { .. }) {
            if !self.is_recorded(&digest, file) {
                return;
            }
            error!(%digest, "a recorded file is missing");
            self.is_check_due.store(true, Ordering::Relaxed);
        } else {
            error!(%digest, error = %reason, "moving a damaged file to quarantine; the node fetches the blob again");
            telemetry::damaged().increment(1);
            self.damaged.add(file);
            let blobs = Arc::clone(&self.blobs);
            if let Err(error) = blocking(move || blobs.quarantine(&digest, file)).await {
                error!(%digest, %error, "cannot move a damaged file to quarantine");
            }
        }
        self.drop_location(digest, file).await;
    }

    /// Whether the state has a location for the file. If not, the node may delete the file at any time.
    fn is_recorded(&self, digest: &Digest, file: FileId) -> bool {
        let recorded = self.consensus.local().read(|view| query::copy_in(view, digest, self.store));
        !recorded.is_ok_and(|recorded| recorded != Some(file))
    }

    pub(crate) async fn drop_location(&self, digest: Digest, file: FileId) {
        loop {
            let command = Command::DropLocation { digest, store: self.store, file, reason: DropReason::Damaged };
            match self.consensus.propose(command, Instant::now() + self.propose_timeout).await {
                // The apply refuses this if the file is not recorded (any more), which is fine.
                Ok(outcome) => {
                    info!(%digest, ?outcome, "removed the record of a damaged copy");
                    return;
                }
                Err(ProposeError::Stopped) => return,
                Err(error) => {
                    info!(%digest, %error, "cannot remove the record of a damaged copy yet; the node retries");
                    sleep(self.retry_pause).await;
                }
            }
        }
    }
}

/// A blob is too large for a request for small blobs.
#[derive(Debug)]
pub(crate) struct BlobTooLarge {
    /// Length in bytes.
    pub(crate) size: u64,
}

/// An open local file.
pub(crate) struct LocalFile {
    local: Arc<LocalFiles>,
    digest: Digest,
    file: FileId,
    reader: BlobReader,
    /// Keeps the file in the cache while it is read.
    cached: Option<Arc<OpenCacheFile>>,
}

impl LocalFile {
    /// Returns the length of the blob in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.reader.size()
    }

    /// Reads a range. If the stream finds damage, it ends with an error and reports the file. If another task finds
    /// damage meanwhile, it also ends with an error, before its last piece (P4 in `node/ARCHITECTURE.md`).
    pub(crate) fn read(self, range: Range<u64>) -> OpenedBlob {
        let Self { local, digest, file, reader, cached } = self;
        let (size, chunk) =
            (reader.size(), usize::try_from(CHUNK_BYTES).expect("the length of a chunk fits into usize"));
        let direct = (!reader.is_checked()).then(|| {
            let file = (digest, file, reader.clone());
            DirectContent::File(SendableFile::new(file, range.clone(), &local.damaged, cached.clone()))
        });
        let stream = reader.stream(range.clone(), chunk).map(move |item| {
            if local.damaged.contains(file) {
                return Err(BlobReadError::WrongBytes { digest });
            }
            item.map_err(|error| {
                if matches!(error, StoreError::Corrupt { .. }) {
                    match &cached {
                        Some(cached) => local.delete_cached(digest, cached),
                        None => local.accuse(digest, file),
                    }
                    return BlobReadError::WrongBytes { digest };
                }
                warn!(%digest, %error, "cannot read a local file");
                BlobReadError::Disk { digest, reason: error.to_string() }
            })
        });
        OpenedBlob { direct, ..OpenedBlob::new(size, range, BlobSource::Local, stream) }
    }
}
