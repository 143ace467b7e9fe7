//! Deletes the files that the cluster has given up: those of dropped copies and of collected blobs.
//!
//! A file is deleted only after this node has applied the row that lists it. The row stays until the node has confirmed
//! the deletion, so that neither a restart nor a snapshot loses any. A file stays as long as the outcome of a proposal
//! for its location is unknown: the proposal will be repeated, and once the row of the file is gone, the apply would
//! not refuse it. Replication knows its own proposals ([`LocationCommitter::needs`]), and the store those of uploads
//! ([`portolan_store::SealedFile`]).
//!
//! The deletion of a file is not synced, because each sync would delay those of all writes. After a power loss the file
//! may exist again, without a row. Then the next start deletes it ([`crate::upkeep::sweep`]).

use crate::config::ReplicationConfig;
use crate::disk::confirm::LocationCommitter;
use crate::disk::parts::blocking;
use crate::disk::unrecorded::is_collected;
use portolan_consensus::Consensus;
use portolan_meta::command::Command;
use portolan_meta::deletion::{self, BlobReference};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use portolan_store::Blobs;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

/// Number of files per read of the state.
const PAGE: usize = 8_192;
/// Number of files between two pauses. The next sync of any write has to write their changes of the file system too.
const FILES_AT_ONCE: usize = 8;
/// Minimum length of a pause.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// Length of a pause, relative to the work before it. On a slow disk both are longer.
const PAUSE_FACTOR: u32 = 3;
/// Number of rows that one command removes. Each node delays all requests while it applies a command.
const FILES_PER_COMMAND: usize = 256;
/// How long damaged files are kept, so that the damage can be examined.
const KEEP_DAMAGED: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The next files to delete.
struct UnneededPage {
    files: Vec<(FileId, Digest)>,
    /// The last listed file, if there may be more.
    next: Option<FileId>,
}

impl UnneededPage {
    /// Skips and logs damaged rows, so that one does not keep all other files on the disk.
    fn read(view: &dyn View, store: StoreId, after: Option<FileId>) -> Result<Self, ViewError> {
        let listed = query::reclaims(view, store, after, PAGE)?;
        let next = listed.last().filter(|_| listed.len() == PAGE).map(|(file, _)| *file);
        let mut files = Vec::with_capacity(listed.len());
        for (file, row) in listed {
            match row {
                Ok(row) => files.push((file, row.digest)),
                Err(error) => error!(%error, "skipping a damaged row; its file stays on the disk"),
            }
        }
        Ok(Self { files, next })
    }
}

/// The files on the disk of this node that the cluster does not need any more.
pub(crate) struct UnneededFiles {
    store: StoreId,
    confirm: Arc<LocationCommitter>,
    blobs: Arc<Blobs>,
    consensus: Arc<Consensus>,
    propose_timeout: Duration,
}

impl UnneededFiles {
    pub(crate) fn new(
        config: &ReplicationConfig,
        store: StoreId,
        confirm: &Arc<LocationCommitter>,
        (blobs, consensus): (&Arc<Blobs>, &Arc<Consensus>),
    ) -> Self {
        Self {
            store,
            confirm: Arc::clone(confirm),
            blobs: Arc::clone(blobs),
            consensus: Arc::clone(consensus),
            propose_timeout: config.confirm_timeout(),
        }
    }

    /// Deletes all listed files that may go now. The others stay listed, and do not block those after them. Returns how
    /// long this took.
    pub(crate) async fn delete_listed(&self) -> Duration {
        // Sabotaged: does not wait for the rows.
        if portolan_sabotage::is(Sabotage::UnlinkUnapplied) {
            self.delete_unlisted().await;
        }
        let (began, mut after, mut deleted) = (Instant::now(), None, 0);
        loop {
            let Some(UnneededPage { files, next }) = self.page(after).await else { break };
            let files = self.delete(files).await;
            if !self.confirm_deletion(&files).await {
                break;
            }
            deleted += files.len();
            after = next;
            if after.is_none() {
                break;
            }
        }
        if deleted > 0 {
            info!(files = deleted, "deleted files of dropped copies and collected blobs");
        }
        began.elapsed()
    }

    /// Sabotaged: deletes the files that a collection would list now.
    async fn delete_unlisted(&self) {
        let (state, store, now_ms) = (self.consensus.local(), self.store, self.consensus.time().at_ms);
        let read = move || Ok(state.read(|view| unreferenced_files(view, store, now_ms)));
        if let Ok(Ok(files)) = blocking(read).await {
            self.delete(files).await;
        }
    }

    /// Returns the next listed files; `None` if the state cannot be read.
    async fn page(&self, after: Option<FileId>) -> Option<UnneededPage> {
        let (state, store) = (self.consensus.local(), self.store);
        match blocking(move || Ok(state.read(|view| UnneededPage::read(view, store, after)))).await {
            Ok(Ok(page)) => Some(page),
            Ok(Err(error)) => {
                error!(%error, "cannot read which files to delete");
                None
            }
            // The runtime is shutting down.
            Err(_) => None,
        }
    }

    /// Deletes files a few at a time. Returns those that no longer exist.
    async fn delete(&self, mut page: Vec<(FileId, Digest)>) -> Vec<FileId> {
        page.retain(|(file, digest)| !self.confirm.needs(digest, *file));
        // Sabotaged: clients have time to push the same blobs again.
        if portolan_sabotage::is(Sabotage::UnlinkByDigest) && !page.is_empty() {
            sleep(Duration::from_secs(4)).await;
        }
        // The files of a folder share most of the blocks that the file system has to change.
        page.sort_unstable_by_key(|(_, digest)| *digest);
        let mut deleted = Vec::with_capacity(page.len());
        for files in page.chunks(FILES_AT_ONCE) {
            let (blobs, files, began) = (Arc::clone(&self.blobs), files.to_vec(), Instant::now());
            deleted.extend(blocking(move || Ok(unlink(&blobs, &files))).await.unwrap_or_default());
            sleep(MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR)).await;
        }
        deleted
    }

    /// Removes the rows of deleted files. Returns whether that succeeded. Otherwise the next call finds the rows again.
    async fn confirm_deletion(&self, files: &[FileId]) -> bool {
        for part in files.chunks(FILES_PER_COMMAND) {
            let began = Instant::now();
            let command = Command::Unlinked { store: self.store, files: part.to_vec() };
            match self.consensus.propose(command, Instant::now() + self.propose_timeout).await {
                Ok(Outcome::Done) => {}
                Ok(outcome) => {
                    warn!(?outcome, "cannot confirm the deletion of files");
                    return false;
                }
                Err(error) => {
                    debug!(%error, "cannot confirm the deletion of files yet");
                    return false;
                }
            }
            sleep(began.elapsed() * PAUSE_FACTOR).await;
        }
        true
    }

    /// Deletes files of earlier starts whose location was refused, once their blob is collected. Another proposal with
    /// such a file may still be on its way, but it has the generation of a row that is gone, so the apply refuses it.
    pub(crate) async fn delete_refused(&self) {
        for (digest, file) in self.confirm.refused() {
            let (blobs, consensus) = (Arc::clone(&self.blobs), Arc::clone(&self.consensus));
            let confirm = Arc::clone(&self.confirm);
            let deleted = blocking(move || {
                let Some(_protected) = confirm.protect(digest, file) else { return Ok(false) };
                if !is_collected(&consensus, &digest, false) {
                    return Ok(false);
                }
                blobs.remove(&digest, file)?;
                confirm.forget(file);
                Ok(true)
            });
            match deleted.await {
                Ok(true) => info!(%digest, "deleted an unrecorded file of a collected blob"),
                Ok(false) => {}
                Err(error) => warn!(%digest, %error, "cannot delete an unrecorded file of a collected blob"),
            }
        }
    }

    /// Deletes the damaged files of collected blobs, and those that were moved to quarantine long ago.
    pub(crate) async fn empty_quarantine(&self) {
        let (blobs, consensus) = (Arc::clone(&self.blobs), Arc::clone(&self.consensus));
        let is_unneeded =
            move |digest: &Digest, age: Duration| age >= KEEP_DAMAGED || is_collected(&consensus, digest, false);
        match blocking(move || blobs.empty_quarantine(is_unneeded)).await {
            Ok(0) => {}
            Ok(files) => info!(files, "deleted damaged files from quarantine"),
            Err(error) => warn!(%error, "cannot delete damaged files from quarantine"),
        }
    }
}

/// Deletes files. Returns those that no longer exist.
fn unlink(blobs: &Blobs, files: &[(FileId, Digest)]) -> Vec<FileId> {
    // Sabotaged: keeps every second file, but reports it as deleted.
    if portolan_sabotage::is(Sabotage::SkipReclaims) {
        let some: Vec<(FileId, Digest)> = files.iter().filter(|(file, _)| file.0 % 2 == 0).copied().collect();
        blobs.remove_many(&some);
        return files.iter().map(|(file, _)| *file).collect();
    }
    // Sabotaged: deletes all files with these digests.
    if portolan_sabotage::is(Sabotage::UnlinkByDigest) {
        let same =
            |digest: Digest| blobs.files_of(&digest).unwrap_or_default().into_iter().map(move |file| (file, digest));
        let all: Vec<(FileId, Digest)> = files.iter().flat_map(|(_, digest)| same(*digest)).collect();
        blobs.remove_many(&all);
    }
    blobs.remove_many(files)
}

/// Sabotaged: returns the files of blobs without an edge or a pin that lasts.
fn unreferenced_files(view: &dyn View, store: StoreId, now_ms: u64) -> Result<Vec<(FileId, Digest)>, ViewError> {
    let is_over =
        |reference: &BlobReference| matches!(reference, BlobReference::Pin { until_ms, .. } if *until_ms <= now_ms);
    let mut files = Vec::new();
    for copy in query::copies_in(view, store, None, PAGE)? {
        if deletion::references(view, &copy.digest, PAGE)?.iter().all(is_over) {
            files.push((copy.file, copy.digest));
        }
    }
    Ok(files)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, FileId, PAGE, StoreId, UnneededPage};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::row::ReclaimRow;

    #[test]
    fn a_damaged_row_hides_no_other_file() {
        let (store, digest) = (StoreId(1), Digest::sha256_of(b"x"));
        let last = PAGE as u128 + 2;
        for damaged in [1, 2, PAGE as u128, last] {
            let mut state = MemoryState::new();
            for file in 1..=last {
                let row = if file == damaged { vec![0xc1] } else { encode(&ReclaimRow { digest, size: 0 }) };
                state.put(Family::Reclaim, key::reclaim(store, FileId(file)), row);
            }
            let first = UnneededPage::read(&state, store, None).unwrap();
            assert_eq!(first.next, Some(FileId(PAGE as u128)));
            let second = UnneededPage::read(&state, store, first.next).unwrap();
            assert_eq!(second.next, None);
            let found: Vec<_> = first.files.into_iter().chain(second.files).collect();
            let expected: Vec<_> =
                (1..=last).filter(|file| *file != damaged).map(|file| (FileId(file), digest)).collect();
            assert_eq!(found, expected, "damaged row {damaged}");
        }
    }
}
