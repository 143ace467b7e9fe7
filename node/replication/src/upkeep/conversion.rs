//! Encrypts or decrypts the files on the disk of this node after a change of the settings.
//!
//! Each step counts the outdated files, and then converts them at the rate of a requested scrub. It lists the folders
//! instead of the recorded copies, because cached, unrecorded and quarantined files have the same bytes. The names of
//! the files are its only state, so it continues after a restart.

use crate::config::ReplicationConfig;
use crate::disk::local::LocalFiles;
use crate::disk::parts::blocking;
use crate::disk::scrub::{MIN_COPY_BYTES, ScrubPace, requested_rate};
use crate::telemetry;
use crate::upkeep::sweep::folders;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::keyring::{EncryptionScope, keyring};
use portolan_oci::Digest;
use portolan_store::{Blobs, OutdatedFile, PartKind, StoreError};
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

const POLL: Duration = Duration::from_millis(500);
/// Longest pause while only uploads and transfers are left.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Number of small files that are converted at the same time. Concurrent syncs share flushes of the disk.
const CONCURRENT_FILES: usize = 4;
const SMALL_BYTES: u64 = 16 << 20;

/// What a node still has to convert.
#[derive(Clone, Debug, Default)]
pub struct ConversionBacklog {
    /// Revision of the settings for which the node has counted.
    pub revision: u64,
    pub bytes: u64,
    /// Why the last step has failed.
    pub error: Option<String>,
}

/// Lets the state of this node decide the form of each new file.
pub(crate) fn follow_settings(blobs: &Blobs, consensus: &Arc<Consensus>) {
    let consensus = Arc::downgrade(consensus);
    blobs.follow(move || consensus.upgrade()?.local().read(keyring).ok());
}

pub(crate) struct DiskConversion {
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    local: Arc<LocalFiles>,
    pace: Mutex<ScrubPace>,
    backlog: Mutex<ConversionBacklog>,
    /// The revision and [`Blobs::late_files`] for which no blob file was outdated, and the time of that count.
    clean: Mutex<Option<((u64, u64), Instant)>>,
    stop: CancellationToken,
}

impl DiskConversion {
    pub(crate) fn start(
        config: &ReplicationConfig,
        (blobs, consensus): (&Arc<Blobs>, &Arc<Consensus>),
        local: &Arc<LocalFiles>,
        (workers, stop): (&WorkerSet, &CancellationToken),
    ) -> Arc<Self> {
        let conversion = Arc::new(Self {
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            local: Arc::clone(local),
            pace: Mutex::new(ScrubPace::new(requested_rate(config.scrub_bytes_per_second))),
            backlog: Mutex::default(),
            clean: Mutex::default(),
            stop: stop.clone(),
        });
        workers.controller_of("conversion", &conversion, async |own| {
            let result = own.step().await;
            // Neither a key that is on its way nor a file that is being repaired needs an operator.
            let is_passing = matches!(result, Err(StoreError::KeyMissing { .. } | StoreError::Corrupt { .. }));
            let failure = result.as_ref().err().filter(|_| !is_passing).map(ToString::to_string);
            let failure = failure.or_else(|| own.blobs.parts(PartKind::Upload).conversion_failure());
            own.backlog.lock().error = failure.map(|error| format!("cannot encrypt or decrypt a file: {error}"));
            result
        });
        conversion
    }

    pub(crate) fn backlog(&self) -> ConversionBacklog {
        let backlog = self.backlog.lock().clone();
        // Only a count that finds nothing ends a conversion.
        let is_open = backlog.revision > 0 && self.clean_since(backlog.revision).is_none();
        ConversionBacklog { bytes: backlog.bytes.max(is_open.into()), ..backlog }
    }

    fn clean_since(&self, revision: u64) -> Option<Instant> {
        self.clean.lock().filter(|(counted, _)| *counted == (revision, self.blobs.late_files())).map(|(_, at)| at)
    }

    /// Returns the revision of the settings, once new files follow them.
    fn revision(&self) -> Option<u64> {
        let row = self.consensus.local().read(keyring).ok().filter(|row| row.can_convert(EncryptionScope::Disks))?;
        Some(row.encryption?.revision)
    }

    fn update(&self, change: impl FnOnce(&mut ConversionBacklog)) {
        let mut backlog = self.backlog.lock();
        change(&mut backlog);
        telemetry::conversion_pending(backlog.bytes);
    }

    async fn step(self: &Arc<Self>) -> Result<Duration, StoreError> {
        let Some(revision) = self.revision() else { return Ok(POLL) };
        if self.clean_since(revision).is_some() && self.backlog().bytes == 0 {
            return Ok(POLL);
        }
        // Parts first, because they turn into blob files.
        let (blobs, late_files) = (Arc::clone(&self.blobs), self.blobs.late_files());
        let (mut bytes, mut outdated) = (blocking(move || settle_parts(&blobs)).await?, Vec::new());
        if let Some(since) = self.clean_since(revision) {
            self.update(|backlog| backlog.bytes = bytes);
            return Ok((since.elapsed() / 10).clamp(POLL, MAX_PAUSE));
        }
        for folder in folders().map(Some).chain([None]).collect::<Vec<_>>() {
            let files = self.list(folder).await?;
            bytes += files.iter().map(|file| file.bytes).sum::<u64>();
            outdated.extend((!files.is_empty()).then_some(folder));
        }
        self.update(|backlog| (backlog.revision, backlog.bytes) = (revision, bytes));
        *self.clean.lock() = outdated.is_empty().then(|| ((revision, late_files), Instant::now()));
        // One file that fails must not keep the others waiting.
        let mut result = Ok(POLL);
        for folder in outdated {
            if self.revision() != Some(revision) {
                break;
            }
            let files = self.list(folder).await?;
            // Each conversion checks only that there is room for its own file.
            let concurrency = if files.iter().all(|file| file.bytes <= SMALL_BYTES) { CONCURRENT_FILES } else { 1 };
            let conversions = stream::iter(files).map(|file| {
                let own = Arc::clone(self);
                blocking(move || own.convert(&file, revision))
            });
            let mut results = conversions.buffer_unordered(concurrency);
            while let Some(converted) = results.next().await {
                result = converted.and(result);
            }
        }
        result
    }

    async fn list(&self, folder: Option<Digest>) -> Result<Vec<OutdatedFile>, StoreError> {
        let blobs = Arc::clone(&self.blobs);
        blocking(move || blobs.outdated_files(folder.as_ref())).await
    }

    /// Blocks.
    fn convert(&self, file: &OutdatedFile, revision: u64) -> Result<(), StoreError> {
        // A small file costs two syncs, however few bytes it has.
        self.pace.lock().count((4 * MIN_COPY_BYTES).saturating_sub(file.bytes), Instant::now());

        let converted = self.blobs.convert(file, |bytes| {
            self.update(|backlog| backlog.bytes = backlog.bytes.saturating_sub(bytes));
            let free_at = self.pace.lock().count(bytes, Instant::now());
            Handle::current().block_on(self.stop.run_until_cancelled(sleep_until(free_at))).is_some()
                && self.revision() == Some(revision)
        });
        if matches!(converted, Err(StoreError::Corrupt { .. })) {
            self.local.accuse(file.digest, file.file);
        }
        converted
    }
}

/// Removes outdated transfers that are idle, and has idle uploads converted. Returns the outdated bytes that are left.
fn settle_parts(blobs: &Blobs) -> Result<u64, StoreError> {
    let (uploads, transfers) = (blobs.parts(PartKind::Upload), blobs.parts(PartKind::Fetch));
    let mut bytes = uploads.outdated()?.values().sum();
    if bytes > 0 {
        uploads.request_conversion();
    }
    for (id, length) in transfers.outdated()? {
        match transfers.remove(&id) {
            Err(StoreError::Busy { .. }) => bytes += length,
            removed => drop(removed?),
        }
    }
    Ok(bytes)
}
