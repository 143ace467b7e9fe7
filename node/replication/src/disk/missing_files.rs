//! Finds recorded copies without a file, and drops their locations, so that they stop counting and the node fetches them
//! again. The scrub would do so too, but only after weeks.
//!
//! A pass looks at each file without reading it. One runs at each start, after a read has missed a file, and when a
//! whole sample is missing, as after the removal of the folder of an idle node.

use crate::disk::local::LocalFiles;
use crate::disk::parts::blocking;
use crate::planning::inventory::CopyInventory;
use futures::{StreamExt, stream};
use portolan_consensus::Consensus;
use portolan_meta::id::StoreId;
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::view::ViewError;
use portolan_sabotage::Sabotage;
use portolan_store::StoreError;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of copies between two pauses of a pass.
const PAGE: usize = 1_024;
/// Pause after a page, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// Number of copies in a sample.
const SAMPLE: usize = 4;
/// Interval between samples, and the shortest pause between passes.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which the first pass looks for the record of this start.
const START_INTERVAL: Duration = Duration::from_millis(250);
/// Number of concurrent proposals, which share the syncs of the log.
const CONCURRENT_DROPS: usize = 64;

#[derive(Debug, thiserror::Error)]
enum FileCheckError {
    #[error(transparent)]
    Disk(#[from] StoreError),
    #[error(transparent)]
    State(#[from] ViewError),
}

pub(crate) struct MissingFiles {
    consensus: Arc<Consensus>,
    local: Arc<LocalFiles>,
    inventory: Arc<CopyInventory>,
    /// Number of missing files since the node last had nothing to fetch.
    found: AtomicU64,
}

struct CheckedCopies {
    missing: Vec<StoredCopy>,
    /// The last copy, if more may follow.
    next: Option<StoredCopy>,
}

impl MissingFiles {
    pub(crate) fn start(
        consensus: &Arc<Consensus>,
        local: &Arc<LocalFiles>,
        inventory: &Arc<CopyInventory>,
        workers: &WorkerSet,
    ) -> Arc<Self> {
        let check = Arc::new(Self {
            consensus: Arc::clone(consensus),
            local: Arc::clone(local),
            inventory: Arc::clone(inventory),
            found: AtomicU64::new(0),
        });
        // Sabotaged: the check would repair what the sabotage destroys.
        if !portolan_sabotage::is(Sabotage::UnlinkUnapplied) {
            workers.controller_of("missing_files", &check, Self::step);
        }
        check
    }

    pub(crate) fn count(&self) -> u64 {
        self.found.load(Ordering::Relaxed)
    }

    async fn step(self: Arc<Self>) -> Result<Duration, FileCheckError> {
        // Before the record of this start, the state may lack locations, or have ones that were dropped long ago.
        let own = self.consensus.local().read(|view| query::node(view, self.consensus.node()))?;
        if own.is_none_or(|own| own.incarnation < self.consensus.incarnation()) {
            return Ok(START_INTERVAL);
        }
        let (queued, _) = self.inventory.plan().queued();
        if queued == 0 {
            self.found.store(0, Ordering::Relaxed);
        }
        let is_due = &self.local.is_check_due;
        if is_due.swap(false, Ordering::Relaxed) || self.check(None, SAMPLE).await?.missing.len() == SAMPLE {
            self.pass().await.inspect_err(|_| is_due.store(true, Ordering::Relaxed))?;
        }
        Ok(INTERVAL)
    }

    async fn pass(self: &Arc<Self>) -> Result<(), FileCheckError> {
        let mut after = None;
        loop {
            let began = Instant::now();
            let CheckedCopies { missing, next } = self.check(after, PAGE).await?;
            let pause = began.elapsed() * PAUSE_FACTOR;
            if !missing.is_empty() {
                tracing::warn!(copies = missing.len(), "recorded files are missing; the node fetches them again");
                self.found.fetch_add(missing.len() as u64, Ordering::Relaxed);
            }
            let forget = |copy: StoredCopy| self.local.drop_location(copy.digest, copy.file);
            stream::iter(missing).for_each_concurrent(CONCURRENT_DROPS, forget).await;
            after = next;
            if after.is_none() {
                return Ok(());
            }
            sleep(pause).await;
        }
    }

    async fn check(self: &Arc<Self>, after: Option<StoredCopy>, limit: usize) -> Result<CheckedCopies, FileCheckError> {
        let own = Arc::clone(self);
        blocking(move || Ok(own.check_files(after.as_ref(), limit))).await?
    }

    fn check_files(&self, after: Option<&StoredCopy>, limit: usize) -> Result<CheckedCopies, FileCheckError> {
        let (state, blobs, store) = (self.consensus.local(), &self.local.blobs, StoreId::from(self.consensus.node()));
        let after = after.map(|copy| (&copy.digest, copy.file));
        let copies = state.read(|view| query::copies_in(view, store, after, limit))?;
        let mut missing = Vec::new();
        for copy in &copies {
            if blobs.size_of(&copy.digest, copy.file)?.is_some() {
                continue;
            }
            // The node may have dropped the copy meanwhile. And a missing folder may return, so a last copy stays.
            let locations = state.read(|view| query::locations(view, &copy.digest))?;
            let is_recorded = locations.iter().any(|location| location.store == store && location.file == copy.file);
            if is_recorded && (locations.len() > 1 || blobs.check_readable().is_ok()) {
                missing.push(*copy);
            }
        }
        Ok(CheckedCopies { missing, next: copies.last().copied().filter(|_| copies.len() == limit) })
    }
}
