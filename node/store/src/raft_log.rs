//! The Raft log and vote, in a RocksDB database of their own (`raft/`), so that their fsyncs do not wait for other
//! writes.
//!
//! Column families: `log` (big-endian index → entry) and `meta` (the vote and similar values, and the marker of the
//! last purge). A write is readable when its call returns, and durable when its callback runs. Callbacks run in the
//! order of their writes, on one thread ([`flusher`]) that syncs once for all waiting writes.

mod flusher;
#[cfg(test)]
mod tests;

pub use flusher::{DurableCallback, FsyncFailureHandler};

use crate::config::StoreConfig;
use crate::engine::{self, DatabaseLayout, FamilySpec};
use crate::error::StoreError;
use crate::files;
use crate::gauges;
use crate::sync_timer::SyncTimer;
use crate::telemetry;
use crate::wal;
use bytes::Bytes;
use flusher::Flusher;
use portolan_sabotage::Sabotage;
use rocksdb::{ColumnFamily, DB, ReadOptions, WriteBatch, WriteOptions, properties};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const NAME: &str = "raft";
const LOG: &str = "log";
const META: &str = "meta";
/// Key of the purge marker in `meta`. No key of a caller begins with a zero byte.
const PURGED: &[u8] = b"\0purged";

/// The Raft log and vote of a node.
pub struct RaftLog {
    db: Arc<DB>,
    layout: DatabaseLayout,
    flusher: Flusher,
    syncs: Arc<SyncTimer>,
    appends: SyncTimer,
    on_failure: Arc<FsyncFailureHandler>,
    appended_bytes: AtomicU64,
}

impl std::fmt::Debug for RaftLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftLog").field("bytes", &self.bytes()).finish_non_exhaustive()
    }
}

impl RaftLog {
    /// Opens the log of a data folder, or creates it. A failed fsync aborts the process: afterwards no write may be
    /// acknowledged, and only a restart shows what is on the disk.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the database is damaged. The node has to rejoin with an empty folder then.
    pub fn open(data_dir: &Path, config: &StoreConfig) -> Result<Arc<Self>, StoreError> {
        Self::open_with(data_dir, config, Box::new(|_| std::process::abort()))
    }

    /// Like [`RaftLog::open`], but with another reaction to a failed fsync.
    ///
    /// # Errors
    /// As [`RaftLog::open`].
    pub fn open_with(
        data_dir: &Path,
        config: &StoreConfig,
        on_failure: FsyncFailureHandler,
    ) -> Result<Arc<Self>, StoreError> {
        telemetry::describe();
        let path = data_dir.join("raft");
        files::create_dir(&path)?;
        let layout = layout(config);
        let db = Arc::new(engine::open(&path, &layout)?);
        let syncs = Arc::new(SyncTimer::default());
        let (synced, timer) = (Arc::clone(&db), Arc::clone(&syncs));
        let sync = move || timer.time(|| make_durable(&synced, "syncing the log"));
        let on_failure = Arc::new(on_failure);
        let flusher = Flusher::start(config.raft_queue, sync, Arc::clone(&on_failure))?;
        let log = Self {
            db,
            layout,
            flusher,
            syncs,
            appends: SyncTimer::default(),
            on_failure,
            appended_bytes: AtomicU64::new(0),
        };
        log.appended_bytes.store(log.bytes(), Ordering::Relaxed);
        Ok(Arc::new(log))
    }

    /// Whether the running sync or append, or the one just before, is overdue.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.syncs.is_overdue() || self.appends.is_overdue()
    }

    /// Writes entries. They are readable on return, and durable when `done` is called. An existing entry is replaced,
    /// but later ones stay: remove them first with [`RaftLog::truncate_from`]. Blocks while [`StoreConfig::raft_queue`]
    /// writes wait.
    ///
    /// # Errors
    /// Fails if the database fails or the log is closed. `done` is dropped then.
    pub fn append(
        &self,
        entries: impl IntoIterator<Item = (u64, Vec<u8>)>,
        done: DurableCallback,
    ) -> Result<(), StoreError> {
        let log = self.family(LOG);
        let mut batch = WriteBatch::default();
        let mut bytes = 0;
        for (index, entry) in entries {
            bytes += entry.len() as u64 + 8;
            batch.put_cf(log, index.to_be_bytes(), entry);
        }
        self.appends.time(|| self.db.write(batch)).map_err(engine::failed(NAME, "appending"))?;
        self.appended_bytes.fetch_add(bytes, Ordering::Relaxed);
        if portolan_sabotage::is(Sabotage::SkipFsync) {
            // Sabotaged: entries become durable only when another write is synced.
            done(Ok(()));
            return Ok(());
        }
        self.flusher.enqueue(done)
    }

    /// Returns the entries from `from` up to, but not including, `to`, in order and without holes: as many as fit into
    /// `max_bytes`, but at least one if there is one. Skips purged entries.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if an entry between two others is missing.
    pub fn entries(&self, from: u64, to: u64, max_bytes: u64) -> Result<Vec<(u64, Bytes)>, StoreError> {
        let mut found: Vec<(u64, Bytes)> = Vec::new();
        let mut bytes = 0;
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to.to_be_bytes());
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(LOG), options);
        iterator.seek(from.to_be_bytes());
        while let Some((key, entry)) = iterator.item() {
            let index = index_of(key)?;
            bytes += entry.len() as u64;
            if let Some((last, _)) = found.last() {
                if bytes > max_bytes {
                    break;
                }
                if last + 1 != index {
                    return Err(corrupt(format!("the entries between {last} and {index} are missing")));
                }
            }
            found.push((index, Bytes::copy_from_slice(entry)));
            iterator.next();
        }
        iterator.status().map_err(engine::failed(NAME, "reading entries"))?;
        Ok(found)
    }

    /// Returns the last entry; `None` if there is none, or all are purged.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn last(&self) -> Result<Option<(u64, Bytes)>, StoreError> {
        let mut iterator = self.db.raw_iterator_cf(self.family(LOG));
        iterator.seek_to_last();
        let last = match iterator.item() {
            Some((key, entry)) => Some((index_of(key)?, Bytes::copy_from_slice(entry))),
            None => None,
        };
        iterator.status().map_err(engine::failed(NAME, "reading the last entry"))?;
        Ok(last)
    }

    /// Removes the entry at `index` and all later ones; durable on return.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn truncate_from(&self, index: u64) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(self.family(LOG), index.to_be_bytes(), u64::MAX.to_be_bytes());
        self.db.write(batch).map_err(engine::failed(NAME, "truncating"))?;
        self.sync("syncing a truncation")
    }

    /// Removes the entries up to and including `index`, and stores `marker` in the same atomic write; durable on
    /// return. Purge only entries that a durable snapshot covers.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn purge_to(&self, index: u64, marker: &[u8]) -> Result<(), StoreError> {
        let log = self.family(LOG);
        let (first, end) = (0_u64.to_be_bytes(), index.saturating_add(1).to_be_bytes());
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(log, first, end);
        batch.put_cf(self.family(META), PURGED, marker);
        self.db.write(batch).map_err(engine::failed(NAME, "purging"))?;
        // The next step deletes files immediately, so the marker has to be durable first. On an idle node, the next
        // other sync may be hours away.
        self.sync("syncing a purge")?;
        // Deletes whole files now, instead of waiting for a compaction to read them. The end is inclusive, hence
        // `index` and not `end`: a file that also holds the next entry must stay.
        self.db
            .delete_file_in_range_cf(log, first, index.to_be_bytes())
            .map_err(engine::failed(NAME, "dropping purged files"))
    }

    /// Removes the bytes of purged entries up to and including `index` from the disk. RocksDB keeps them in its
    /// write-ahead log, and in files that also have later entries. Blocks, but delays no other write.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn erase_purged(&self, index: u64) -> Result<(), StoreError> {
        // The write-ahead log is deleted once no family needs it.
        for family in [LOG, META] {
            self.db.flush_cf(self.family(family)).map_err(engine::failed(NAME, "flushing"))?;
        }
        engine::erase(&self.db, self.family(LOG), Some(0_u64.to_be_bytes()), Some(index.to_be_bytes()));
        Ok(())
    }

    /// Returns the marker of the last [`RaftLog::purge_to`].
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn purge_marker(&self) -> Result<Option<Bytes>, StoreError> {
        self.read_meta(PURGED)
    }

    /// Writes a small value, such as the vote. It is readable on return, and durable when `done` is called, in order
    /// with the appends.
    ///
    /// # Errors
    /// As [`RaftLog::append`].
    pub fn put_meta(&self, key: &str, value: &[u8], done: DurableCallback) -> Result<(), StoreError> {
        self.db.put_cf(self.family(META), key, value).map_err(engine::failed(NAME, "writing a value"))?;
        self.flusher.enqueue(done)
    }

    /// Reads a value that [`RaftLog::put_meta`] wrote.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn get_meta(&self, key: &str) -> Result<Option<Bytes>, StoreError> {
        self.read_meta(key.as_bytes())
    }

    /// Returns the bytes appended so far, including those stored at the start. They decide when the next snapshot is
    /// due.
    #[must_use]
    pub fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed)
    }

    /// Estimates the bytes of stored entries from files and write buffers.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let read = |name| self.db.property_int_value_cf(self.family(LOG), name).ok().flatten().unwrap_or(0);
        read(properties::ESTIMATE_LIVE_DATA_SIZE) + read(properties::CUR_SIZE_ALL_MEM_TABLES)
    }

    /// Updates the metrics of the database (`portolan_rocksdb_*`). Call this before metrics are rendered.
    pub fn record_gauges(&self) {
        gauges::record(&self.db, &self.layout);
    }

    /// Completes all waiting callbacks, syncs, and ends the background work. Later writes return
    /// [`StoreError::Closed`].
    pub fn close(&self) {
        self.flusher.close();
        if let Err(error) = self.sync("syncing before the shutdown") {
            tracing::error!(%error, "cannot sync the Raft log before closing it");
        }
        self.db.cancel_all_background_work(true);
    }

    fn read_meta(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_cf(self.family(META), key).map_err(engine::failed(NAME, "reading a value"))?;
        Ok(value.map(Bytes::from))
    }

    fn family(&self, name: &'static str) -> &ColumnFamily {
        self.db.cf_handle(name).expect("open() opened both families")
    }

    /// Syncs outside of the flusher, with the same consequence: no write may follow a failed fsync.
    fn sync(&self, action: &'static str) -> Result<(), StoreError> {
        let result = make_durable(&self.db, action);
        if let Err(failure) = &result {
            tracing::error!(error = %failure, "the Raft log could not be made durable");
            (self.on_failure)(failure);
        }
        result
    }
}

impl Drop for RaftLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Syncs all earlier writes, and then marks this position in the log, so that the next start can distinguish damage
/// from the result of a crash.
fn make_durable(db: &DB, action: &'static str) -> Result<(), StoreError> {
    let written = db.latest_sequence_number();
    db.flush_wal(true).map_err(engine::failed(NAME, action))?;
    // Callers that wait for the sync must not wait for a stalled database as well. A missing mark only means that a
    // start detects less damage. If the database has failed, the next write returns the error.
    let mut options = WriteOptions::default();
    options.set_no_slowdown(true);
    if let Err(error) = db.write_opt(wal::sync_mark(written), &options) {
        tracing::debug!(%error, "cannot write a sync mark to the Raft log");
    }
    Ok(())
}

fn layout(config: &StoreConfig) -> DatabaseLayout {
    let family = |name, write_buffer_bytes| FamilySpec {
        name,
        write_buffer_bytes,
        compress: false,
        bloom: false,
        compacts_deletions: false,
    };
    let families = vec![family(LOG, config.raft_write_buffer_bytes), family(META, 64 << 10)];
    let options = engine::options(config);
    DatabaseLayout { name: NAME, options, cache_bytes: config.raft_cache_bytes, write_buffers_bytes: None, families }
}

fn index_of(key: &[u8]) -> Result<u64, StoreError> {
    let key = key.try_into().map_err(|_| corrupt(format!("a key has {} bytes instead of 8", key.len())))?;
    Ok(u64::from_be_bytes(key))
}

fn corrupt(reason: String) -> StoreError {
    StoreError::Corrupt { what: "the Raft log".to_owned(), reason }
}
