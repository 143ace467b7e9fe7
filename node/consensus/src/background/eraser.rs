//! Removes the bytes of purged manifests and of plain credentials from the files of this node.
//!
//! A deleted row is gone for every reader, but not from the disk: RocksDB keeps it until it merges the tables, the
//! snapshot shares these tables, and the Raft log has the command that wrote the row. All of this disappears with time.
//! After a purge, this task does it immediately: it rewrites the tables of the repository, makes a new snapshot, and
//! purges the log up to the purge. Then a node that was away for long needs a snapshot.
//!
//! Each step works in the background, and none delays the apply of log entries.

use crate::encoding::types::index_of;
use crate::group::RaftGroup;
use crate::storage::disk::blocking;
use crate::storage::snapshot::SnapshotTransfers;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key::access::provider;
use portolan_meta::key::deletion::manifest_contents;
use portolan_store::RaftLog;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Interval between two checks whether a step is done.
const POLL: Duration = Duration::from_millis(100);
/// Time limit for the wait that precedes the steps. The caller repeats its request.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);
/// Number of repositories whose requests are remembered.
const MAX_REPOS: usize = 1_024;

/// Rows whose earlier values have to disappear.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ErasedRows {
    Manifests(RepoId),
    Providers,
}

impl ErasedRows {
    fn prefixes(self) -> Vec<(Family, Vec<u8>)> {
        match self {
            Self::Manifests(repo) => manifest_contents(repo).into(),
            Self::Providers => vec![(Family::Sys, provider(""))],
        }
    }
}

/// The log index up to which the deleted manifests of each repository have to disappear, or have disappeared.
#[derive(Default)]
struct ErasedManifests {
    wanted: BTreeMap<ErasedRows, u64>,
    done: BTreeMap<ErasedRows, u64>,
}

impl ErasedManifests {
    /// Returns whether a request is done. Otherwise adds it.
    fn request(&mut self, rows: ErasedRows, index: u64) -> bool {
        if self.done.get(&rows).is_some_and(|done| *done >= index) {
            return true;
        }
        if self.wanted.len() < MAX_REPOS || self.wanted.contains_key(&rows) {
            let wanted = self.wanted.entry(rows).or_default();
            *wanted = index.max(*wanted);
        }
        false
    }

    fn finish(&mut self, requests: BTreeMap<ErasedRows, u64>) {
        // The callers have repeated them meanwhile.
        self.wanted.retain(|rows, index| requests.get(rows).is_none_or(|done| *done < *index));
        if self.done.len() + requests.len() > MAX_REPOS {
            self.done.clear();
        }
        self.done.extend(requests);
    }
}

/// The background task that removes purged manifests.
pub(crate) struct MetadataEraser {
    group: Arc<RaftGroup>,
    log: Arc<RaftLog>,
    transfers: SnapshotTransfers,
    manifests: Mutex<ErasedManifests>,
    requested: Notify,
}

impl MetadataEraser {
    pub(crate) fn new(group: &Arc<RaftGroup>, log: &Arc<RaftLog>, transfers: &SnapshotTransfers) -> Arc<Self> {
        Arc::new(Self {
            group: Arc::clone(group),
            log: Arc::clone(log),
            transfers: transfers.clone(),
            manifests: Mutex::default(),
            requested: Notify::new(),
        })
    }

    /// See [`crate::Consensus::erase_metadata`].
    pub(crate) fn erase(&self, rows: ErasedRows, index: u64) -> bool {
        let is_done = self.manifests.lock().request(rows, index);
        if !is_done {
            self.requested.notify_one();
        }
        is_done
    }

    /// Whether a purge waits for this node.
    pub(crate) fn has_requests(&self) -> bool {
        !self.manifests.lock().wanted.is_empty()
    }

    /// Works on all requests until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.requested.notified().await;
            let requests = self.manifests.lock().wanted.clone();
            let Some(index) = requests.values().max().copied() else { continue };
            match self.erase_all(requests.keys().copied().collect(), index).await {
                Ok(()) => {
                    tracing::info!(index, "removed purged metadata from the log, the tables and the snapshot");
                    self.manifests.lock().finish(requests);
                }
                // The next request of a caller begins again.
                Err(error) => tracing::warn!(%error, index, "cannot remove purged metadata from the disk yet"),
            }
        }
    }

    async fn erase_all(&self, parts: Vec<ErasedRows>, index: u64) -> io::Result<()> {
        if !self.group.wait_applied(index, Instant::now() + APPLIED_WITHIN).await {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "this node lags behind the purge"));
        }
        self.wait_for_older_reads().await;
        let state = Arc::clone(&self.group.state);
        let rewriting =
            move || Ok(state.erase_deleted(&parts.into_iter().flat_map(ErasedRows::prefixes).collect::<Vec<_>>()));
        let outdated = blocking(rewriting).await?;
        // Nothing happens while Raft makes a snapshot already.
        while self.snapshot() == outdated {
            self.group.raft.trigger().snapshot().await.map_err(stopped)?;
            sleep(POLL).await;
        }
        // A transfer keeps an older checkpoint, and needs the log.
        while self.transfers.count() > 0 || self.purged() < index {
            if self.transfers.count() == 0 {
                self.group.raft.trigger().purge_log(index).await.map_err(stopped)?;
                // Raft postpones the purge while it sends these entries to a node. If the last such node leaves the
                // group, only a further snapshot lets it continue.
                if self.has_group_changed() {
                    self.group.raft.trigger().snapshot().await.map_err(stopped)?;
                }
            }
            sleep(POLL).await;
        }
        let log = Arc::clone(&self.log);
        blocking(move || log.erase_purged(index).map_err(io::Error::other)).await
    }

    /// Waits until all reads have ended that may still see the manifests.
    async fn wait_for_older_reads(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        while self.group.state.oldest_read().is_some_and(|began| began <= now) {
            sleep(POLL).await;
        }
    }

    fn snapshot(&self) -> Option<String> {
        self.group.state.current_checkpoint().map(|checkpoint| checkpoint.id().to_owned())
    }

    fn has_group_changed(&self) -> bool {
        let metrics = self.group.raft.metrics().borrow_watched().clone();
        let changed = *metrics.membership_config.log_id();
        metrics.snapshot < changed && changed <= metrics.last_applied
    }

    fn purged(&self) -> u64 {
        index_of(self.group.raft.metrics().borrow_watched().purged)
    }
}

fn stopped(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, ErasedManifests, ErasedRows, MAX_REPOS, RepoId};

    const fn manifests_of(repo: u64) -> ErasedRows {
        ErasedRows::Manifests(RepoId(repo))
    }

    #[test]
    fn a_request_is_done_once_its_log_index_is() {
        let mut manifests = ErasedManifests::default();
        assert!(!manifests.request(manifests_of(1), 10));
        let requests = manifests.wanted.clone();
        // Another purge of the repository, and repeated requests.
        for (repo, index) in [(1, 10), (1, 20), (2, 5)] {
            assert!(!manifests.request(manifests_of(repo), index));
        }
        manifests.finish(requests);
        assert_eq!(manifests.wanted, BTreeMap::from([(manifests_of(1), 20), (manifests_of(2), 5)]));
        assert!(manifests.request(manifests_of(1), 10) && !manifests.request(manifests_of(1), 11));
        manifests.finish(manifests.wanted.clone());
        assert!(manifests.wanted.is_empty() && manifests.request(manifests_of(2), 5));
    }

    #[test]
    fn the_number_of_remembered_requests_is_limited() {
        let mut manifests = ErasedManifests::default();
        for repo in 0..=MAX_REPOS as u64 {
            assert!(!manifests.request(manifests_of(repo), 1));
        }
        assert_eq!(manifests.wanted.len(), MAX_REPOS);
        manifests.finish(manifests.wanted.clone());
        assert_eq!(manifests.done.len(), MAX_REPOS);
        manifests.finish(BTreeMap::from([(manifests_of(u64::MAX), 1)]));
        assert!(manifests.done.len() <= MAX_REPOS && manifests.request(manifests_of(u64::MAX), 1));
    }
}
