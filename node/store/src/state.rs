//! The applied state: a RocksDB database with one column family per [`Family`], its snapshots, and its replacement by
//! the snapshot of a peer.
//!
//! Writes are not synced. A crash loses only the last ones, in order and never a part of a batch, and the Raft log
//! still has them. That log is purged only below a [`Checkpoint`], whose creation flushes everything that it covers. So
//! damage in the write-ahead log is not refused: the log is truncated there ([`crate::wal`]), and the Raft log replays
//! the rest.
//!
//! `state/CURRENT-STATE` names the live folder. The first start writes it before it creates that folder, so a folder
//! without this file means damage and not a first start. The installation of a snapshot writes it after the folder.

mod checkpoint;
mod hash;
mod incoming;
mod stamps;
#[cfg(test)]
mod tests;
mod view;

pub use checkpoint::{Checkpoint, CheckpointFile};
pub use hash::DatabaseHash;
pub use incoming::{IncomingCheckpoint, IncomingFile};
pub use stamps::Stamp;

use crate::config::StoreConfig;
use crate::engine::{self, DatabaseLayout, FamilySpec};
use crate::error::StoreError;
use crate::files;
use crate::gauges;
use crate::sync_timer::SyncTimer;
use bytes::Bytes;
use hash::MarkerFilter;
use parking_lot::{Mutex, RwLock};
use portolan_meta::family::Family;
use portolan_meta::key::is_policy;
use portolan_meta::policies::Policies;
use portolan_meta::view::{PolicyCache, Row, RowWrite, View, ViewError, Writes};
use rocksdb::{DB, IteratorMode, WriteBatch, properties};
use stamps::{RowStamps, StampingView};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use ulid::Ulid;
use view::{DatabaseReader, column_family, end_of};

const NAME: &str = "state";
const POINTER: &str = "CURRENT-STATE";
const FOLDER_PREFIX: &str = "db-";
/// Prefix of markers in `sys`. The keys of the state machine there begin with `meta.`.
pub const MARKER_PREFIX: &str = "marker.";

/// A key after those of all rows: none of them begins with so large a number or digest.
const END_OF_FAMILY: [u8; 64] = [u8::MAX; 64];

/// The families that clients list. A list steps over each deleted row until a compaction has removed it.
const LISTED_FAMILIES: [Family; 3] = [Family::Repos, Family::Tags, Family::Referrers];

/// The applied state of a node.
pub struct StateDatabase {
    root: PathBuf,
    layout: DatabaseLayout,
    live: RwLock<Arc<LiveDatabase>>,
    stamps: RowStamps,
    write_timer: SyncTimer,
    checkpoint: Mutex<Option<Arc<Checkpoint>>>,
    /// Held while a checkpoint is created or the state is replaced, because concurrent ones would drop each other's
    /// checkpoint. Separate from `checkpoint`, so that callers get the newest one without waiting for the next, which
    /// may take minutes.
    replacing: Mutex<()>,
}

/// An open database. Readers keep it open after an installation replaced it, and its folder is removed with the last
/// reader.
struct LiveDatabase {
    /// Fields are dropped in this order: the database closes before its folder is removed.
    db: DB,
    folder: DatabaseFolder,
    /// Tables of the newest checkpoint, own or received, by name. RocksDB never changes a table and never uses its name
    /// again, so later checkpoints need not hash them.
    hashed: Mutex<BTreeMap<String, CheckpointFile>>,
    /// `None` while a write changes policies.
    policies: RwLock<Option<PolicyCache>>,
}

impl LiveDatabase {
    fn new(db: DB, path: PathBuf) -> Arc<Self> {
        let folder = DatabaseFolder { path, retired: AtomicBool::new(false) };
        Arc::new(Self { db, folder, hashed: Mutex::default(), policies: RwLock::new(Some(PolicyCache::default())) })
    }

    /// `policies`: the cache for the state after the batch, if it changes policies.
    fn write(&self, batch: WriteBatch, policies: Option<PolicyCache>) -> Result<(), rocksdb::Error> {
        if policies.is_none() {
            return self.db.write(batch);
        }
        *self.policies.write() = None;
        self.db.write(batch)?;
        *self.policies.write() = policies;
        Ok(())
    }
}

struct DatabaseFolder {
    path: PathBuf,
    retired: AtomicBool,
}

impl DatabaseFolder {
    /// The name in `state/CURRENT-STATE`.
    fn name(&self) -> &str {
        self.path.file_name().and_then(std::ffi::OsStr::to_str).unwrap_or_default()
    }
}

impl Drop for DatabaseFolder {
    fn drop(&mut self) {
        if self.retired.load(Ordering::Acquire)
            && let Err(error) = files::remove_dir(&self.path)
        {
            tracing::warn!(%error, "cannot remove the replaced state; the next start removes it");
        }
    }
}

impl std::fmt::Debug for StateDatabase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateDatabase").field("root", &self.root).finish_non_exhaustive()
    }
}

impl StateDatabase {
    /// Opens the state of a data folder, or creates it. Removes the remains of a crash.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the state is damaged. The node has to rejoin with an empty folder then.
    pub fn open(data_dir: &Path, config: &StoreConfig) -> Result<Arc<Self>, StoreError> {
        let root = data_dir.join("state");
        files::create_dir(&root.join("checkpoints"))?;
        files::remove_dir(&root.join("incoming"))?;
        files::create_dir(&root.join("incoming"))?;
        let name = live_folder(&root)?;
        for other in files::names_in(&root)? {
            if other.starts_with(FOLDER_PREFIX) && other != name {
                files::remove_dir(&root.join(other))?;
            }
        }
        let layout = layout(config);
        let checkpoint = Checkpoint::find_newest(&root.join("checkpoints"), &name)?;
        let live = open_live(root.join(name), &layout)?;
        if let Some(checkpoint) = &checkpoint {
            *live.hashed.lock() = tables(checkpoint.files());
        }
        // Otherwise a power loss could remove the name of the folder, and the next start would continue with an empty
        // state.
        files::sync_dir(&root)?;
        Ok(Arc::new(Self {
            root,
            layout,
            live: RwLock::new(live),
            write_timer: SyncTimer::default(),
            stamps: RowStamps::new(),
            checkpoint: Mutex::new(checkpoint),
            replacing: Mutex::new(()),
        }))
    }

    /// Reads the state of a locked data folder without changing a file; `None` if it is missing or unreadable.
    pub fn inspect<R>(data_dir: &Path, config: &StoreConfig, read: impl FnOnce(&dyn View) -> R) -> Option<R> {
        let root = data_dir.join("state");
        let name = std::fs::read_to_string(root.join(POINTER)).ok()?;
        let db = engine::open_read_only(&root.join(name.trim()), &layout(config)).ok()?;
        Some(read(&DatabaseReader { db: &db, snapshot: None, policies: None }))
    }

    /// Calls `read` with a consistent snapshot of the state, however long it takes. Blocks on disk reads.
    pub fn read<R>(&self, read: impl FnOnce(&dyn View) -> R) -> R {
        let live = self.live();
        // Under the lock, no write of a policy begins between the snapshot and the choice of the cache.
        let policies = live.policies.read();
        let reader = DatabaseReader { db: &live.db, snapshot: Some(live.db.snapshot()), policies: policies.clone() };
        drop(policies);
        read(&reader)
    }

    /// Like [`StateDatabase::read`]. Also returns a stamp, with which the caller can keep the result: it is valid as
    /// long as [`StateDatabase::holds`] accepts the stamp.
    pub fn read_stamped<R>(&self, read: impl FnOnce(&dyn View) -> R) -> (R, Stamp) {
        // Before the snapshot, so that the snapshot has this write.
        let seen = self.stamps.newest();
        self.read(|view| {
            let view = StampingView::new(view, &self.stamps);
            let result = read(&view);
            (result, view.into_stamp(seen))
        })
    }

    /// Whether the read with this stamp would still return the same result. Once a write is reported as applied, no
    /// stamp holds whose result depends on the old rows.
    #[must_use]
    pub fn holds(&self, stamp: &Stamp) -> bool {
        self.stamps.holds(stamp)
    }

    /// Reads the newest value of every row. Only for the applier, which is the only writer. The result stays with the
    /// database that is live now, so call this again after [`StateDatabase::install`].
    #[must_use]
    pub fn latest(&self) -> LatestView {
        LatestView { live: self.live() }
    }

    /// Writes rows and markers in one atomic batch. The write is not synced: a crash may lose the last batches, which
    /// the Raft log still has, but never one before a kept one. Allows one caller at a time, and none during
    /// [`StateDatabase::install`].
    ///
    /// # Errors
    /// Fails if the database fails. The node must stop then, because it cannot apply further entries.
    pub fn write(&self, writes: &Writes, markers: &[(&str, Vec<u8>)]) -> Result<(), StoreError> {
        let live = self.live();
        let (mut batch, stamped) = (WriteBatch::default(), self.stamps.begin());
        let mut policies = None;
        for write in &writes.rows {
            let (RowWrite::Put(family, key, _) | RowWrite::Delete(family, key)) = write;
            stamped.mark(*family, key);
            if *family == Family::Repos && is_policy(key) {
                let before = policies.or_else(|| live.policies.read().clone()).unwrap_or_default();
                let value = if let RowWrite::Put(_, _, value) = write { Some(value.as_slice()) } else { None };
                policies = Some(Policies::cache_after(&before, key, value));
            }
            match write {
                RowWrite::Put(family, key, value) => batch.put_cf(column_family(&live.db, *family), key, value),
                RowWrite::Delete(family, key) => batch.delete_cf(column_family(&live.db, *family), key),
            }
        }
        let sys = column_family(&live.db, Family::Sys);
        for (key, value) in markers {
            let key = marker_key(key);
            stamped.mark(Family::Sys, &key);
            batch.put_cf(sys, key, value);
        }
        self.write_timer.time(|| live.write(batch, policies)).map_err(engine::failed(NAME, "writing"))?;
        stamped.publish();
        Ok(())
    }

    /// Whether the running write, or the one just before, is overdue.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.write_timer.is_overdue()
    }

    /// Reads a marker.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn marker(&self, key: &str) -> Result<Option<Bytes>, StoreError> {
        let live = self.live();
        let value = live.db.get_cf(column_family(&live.db, Family::Sys), marker_key(key));
        Ok(value.map_err(engine::failed(NAME, "reading a marker"))?.map(Bytes::from))
    }

    /// Hashes the rows of the state machine and the given markers in a consistent snapshot. Other markers belong to
    /// this node only. Nodes of the same version have the same hash after the same log entry. Reads the whole state,
    /// and delays its compaction meanwhile. Returns `None` once `should_continue` returns `false`.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn hash(
        &self,
        markers: &[&str],
        should_continue: impl Fn() -> bool,
    ) -> Result<Option<DatabaseHash>, StoreError> {
        let live = self.live();
        let filter = MarkerFilter { prefix: MARKER_PREFIX.as_bytes(), markers };
        hash::hash(&live.db, &live.db.snapshot(), &filter, should_continue)
    }

    /// Makes all writes durable. Only a clean shutdown needs this.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.live().db.flush_wal(true).map_err(engine::failed(NAME, "flushing"))
    }

    /// Creates a checkpoint of the current state, and drops the previous one. On return it is durable, and so are its
    /// rows in the live database. Blocks while it hashes the files that earlier checkpoints did not have.
    ///
    /// # Errors
    /// Fails if the database or the disk fails. The previous checkpoint stays then.
    pub fn checkpoint(&self) -> Result<Arc<Checkpoint>, StoreError> {
        let _guard = self.replacing.lock();
        let checkpoint = self.create_checkpoint()?;
        if let Some(previous) = self.checkpoint.lock().replace(Arc::clone(&checkpoint)) {
            previous.supersede();
        }
        Ok(checkpoint)
    }

    /// Creates a checkpoint beside that of [`StateDatabase::current_checkpoint`], which stays. Its files are removed
    /// when its last holder drops it. Blocks like [`StateDatabase::checkpoint`].
    ///
    /// # Errors
    /// Fails if the database or the disk fails.
    pub fn temporary_checkpoint(&self) -> Result<Arc<Checkpoint>, StoreError> {
        let _guard = self.replacing.lock();
        let checkpoint = self.create_checkpoint()?;
        checkpoint.supersede();
        Ok(checkpoint)
    }

    /// Only for holders of `replacing`.
    fn create_checkpoint(&self) -> Result<Arc<Checkpoint>, StoreError> {
        let live = self.live();
        let parent = self.root.join("checkpoints");
        let mut hashed = live.hashed.lock();
        let checkpoint =
            Checkpoint::create(&live.db, live.folder.name(), &parent, &self.layout, &hashed, read_markers)?;
        *hashed = tables(checkpoint.files());
        Ok(checkpoint)
    }

    /// Returns when the oldest unfinished read began, in seconds since the Unix epoch.
    #[must_use]
    pub fn oldest_read(&self) -> Option<u64> {
        let live = self.live();
        let value = |name| live.db.property_int_value(name).ok().flatten().unwrap_or(0);
        (value(properties::NUM_SNAPSHOTS) > 0).then(|| value(properties::OLDEST_SNAPSHOT_TIME))
    }

    /// Removes the bytes of deleted rows with these prefixes from the tables, except for rows that an unfinished read
    /// sees. The write-ahead log may still have them until the next checkpoint. Returns the id of the newest
    /// checkpoint, which may still have them too; later ones do not. Blocks, but delays no write.
    #[must_use]
    pub fn erase_deleted(&self, prefixes: &[(Family, Vec<u8>)]) -> Option<String> {
        let live = self.live();
        for (family, prefix) in prefixes {
            engine::erase(&live.db, column_family(&live.db, *family), Some(prefix.clone()), end_of(prefix));
        }
        // A checkpoint that is being created may have the old tables.
        let _guard = self.replacing.lock();
        self.current_checkpoint().map(|checkpoint| checkpoint.id().to_owned())
    }

    /// Returns the newest checkpoint, even if it is from before a restart.
    #[must_use]
    pub fn current_checkpoint(&self) -> Option<Arc<Checkpoint>> {
        self.checkpoint.lock().clone()
    }

    /// Begins to receive the checkpoint of a peer.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn incoming(&self) -> Result<IncomingCheckpoint, StoreError> {
        IncomingCheckpoint::create(&self.root.join("incoming"))
    }

    /// Replaces the whole state with a received checkpoint. After a crash, the next start finds the old or the new
    /// state. Readers that began earlier continue to see the old one. Drops its own checkpoint, because it is older.
    /// `verify` gets the markers of the received state, and returns the reason if they are wrong.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] if the received state is damaged or `verify` refuses it. The state is unchanged then.
    /// After any other error the node must stop, because it is unknown which state the next start finds.
    pub fn install(
        &self,
        incoming: IncomingCheckpoint,
        verify: impl FnOnce(&BTreeMap<String, Vec<u8>>) -> Result<(), String>,
    ) -> Result<(), StoreError> {
        let _guard = self.replacing.lock();
        let name = format!("{FOLDER_PREFIX}{}", Ulid::generate());
        let path = self.root.join(&name);
        let announced = incoming.move_to(&path)?;
        let opened = self.open_received(&path).and_then(|received| {
            let corrupt = |reason| StoreError::Corrupt { what: "a received snapshot".to_owned(), reason };
            verify(&read_markers(&received.db)?).map_err(corrupt)?;
            Ok(received)
        });
        let received = match opened {
            Ok(received) => received,
            Err(error) => {
                files::remove_dir(&path)?;
                return Err(error);
            }
        };
        *received.hashed.lock() = tables(&announced);
        // After a failure from here on, the next start may use either folder. Both are complete, so both stay.
        files::replace(&self.root.join(POINTER), name.as_bytes())?;
        let stamped = self.stamps.begin();
        stamped.mark_all();
        let old = std::mem::replace(&mut *self.live.write(), received);
        stamped.publish();
        old.folder.retired.store(true, Ordering::Release);
        if let Some(previous) = self.checkpoint.lock().take() {
            previous.supersede();
        }
        Ok(())
    }

    /// Begins to remove deleted tags, referrers and repositories, if there are many. RocksDB compacts the tables with
    /// such rows, but on a quiet node they would stay in its write buffers for weeks. Call this regularly.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn compact_deletions(&self) -> Result<(), StoreError> {
        let live = self.live();
        let flush = |family| engine::flush_deletions(&live.db, column_family(&live.db, family));
        LISTED_FAMILIES.into_iter().try_for_each(flush).map_err(engine::failed(NAME, "flushing deletions"))
    }

    /// Updates the metrics of the database (`portolan_rocksdb_*`). Call this before metrics are rendered.
    pub fn record_gauges(&self) {
        gauges::record(&self.live().db, &self.layout);
    }

    /// Removes all rows of a family. Only for a state that no node has begun with, and not for `sys`, which also has
    /// the markers.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn clear(&self, family: Family) -> Result<(), StoreError> {
        let live = self.live();
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(column_family(&live.db, family), Vec::new(), END_OF_FAMILY.to_vec());
        let policies = (family == Family::Repos).then(PolicyCache::default);
        live.write(batch, policies).map_err(engine::failed(NAME, "clearing a column family"))
    }

    /// Opens a received database. If the folder has none, it is damaged and must not become a new state.
    fn open_received(&self, path: &Path) -> Result<Arc<LiveDatabase>, StoreError> {
        Ok(LiveDatabase::new(engine::open_existing(path, &self.layout)?, path.to_owned()))
    }

    fn live(&self) -> Arc<LiveDatabase> {
        Arc::clone(&self.live.read())
    }
}

/// The newest rows of a database. See [`StateDatabase::latest`].
pub struct LatestView {
    live: Arc<LiveDatabase>,
}

impl LatestView {
    fn reader(&self) -> DatabaseReader<'_> {
        DatabaseReader { db: &self.live.db, snapshot: None, policies: None }
    }
}

impl View for LatestView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, ViewError> {
        self.reader().get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, ViewError> {
        self.reader().multi_get(family, keys)
    }

    fn policy_cache(&self) -> PolicyCache {
        self.live.policies.read().clone().unwrap_or_default()
    }

    fn scan(&self, family: Family, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Vec<Row>, ViewError> {
        self.reader().scan(family, prefix, after, limit)
    }
}

/// Returns the tables among the files of a checkpoint, by name.
fn tables(files: &[CheckpointFile]) -> BTreeMap<String, CheckpointFile> {
    let tables = files.iter().filter(|file| file.name.ends_with(".sst"));
    tables.map(|file| (file.name.clone(), file.clone())).collect()
}

fn marker_key(key: &str) -> Vec<u8> {
    format!("{MARKER_PREFIX}{key}").into_bytes()
}

fn read_markers(db: &DB) -> Result<BTreeMap<String, Vec<u8>>, StoreError> {
    let mut markers = BTreeMap::new();
    let from = IteratorMode::From(MARKER_PREFIX.as_bytes(), rocksdb::Direction::Forward);
    for row in db.iterator_cf(column_family(db, Family::Sys), from) {
        let (key, value) = row.map_err(engine::failed(NAME, "reading markers"))?;
        let Some(name) = key.strip_prefix(MARKER_PREFIX.as_bytes()) else { break };
        markers.insert(String::from_utf8_lossy(name).into_owned(), value.into_vec());
    }
    Ok(markers)
}

fn open_live(path: PathBuf, layout: &DatabaseLayout) -> Result<Arc<LiveDatabase>, StoreError> {
    Ok(LiveDatabase::new(engine::open(&path, layout)?, path))
}

/// Returns the name of the live folder. The first start chooses it and stores it.
fn live_folder(root: &Path) -> Result<String, StoreError> {
    let pointer = root.join(POINTER);
    let corrupt = |reason| StoreError::Corrupt { what: pointer.display().to_string(), reason };
    if let Some(name) = files::read_optional(&pointer)? {
        return match String::from_utf8(name) {
            Ok(name) if name.starts_with(FOLDER_PREFIX) && files::checked_name(&name).is_ok() => Ok(name),
            Ok(name) => Err(corrupt(format!("it contains the invalid folder name {name:?}"))),
            Err(error) => Err(corrupt(error.to_string())),
        };
    }
    if files::names_in(root)?.iter().any(|name| name.starts_with(FOLDER_PREFIX)) {
        return Err(corrupt("it is missing, although the data folder contains a state".to_owned()));
    }
    let name = format!("{FOLDER_PREFIX}{}", Ulid::generate());
    files::replace(&pointer, name.as_bytes())?;
    Ok(name)
}

fn layout(config: &StoreConfig) -> DatabaseLayout {
    let families = Family::ALL.map(|family| FamilySpec {
        name: family.name(),
        write_buffer_bytes: config.state_write_buffer_bytes,
        compress: true,
        bloom: true,
        compacts_deletions: LISTED_FAMILIES.contains(&family),
    });
    DatabaseLayout {
        name: NAME,
        options: engine::options(config),
        cache_bytes: config.state_cache_bytes,
        write_buffers_bytes: Some(config.state_write_buffer_bytes),
        families: families.into(),
    }
}
