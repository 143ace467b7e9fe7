//! Options and error handling of both RocksDB databases.

use crate::config::StoreConfig;
use crate::error::StoreError;
use crate::wal;
use rocksdb::Options;
use rocksdb::statistics::StatsLevel;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily, ColumnFamilyDescriptor,
    CompactOptions, DB, DBCompressionType, Error, ErrorKind, FlushOptions, LogLevel, LruCacheOptions, ReadOptions,
    properties,
};
use std::path::Path;

/// Minimum size of a shard of a block cache. A shard cannot keep a larger block, and in the tables of data format 1 the
/// whole index or filter is one block of up to a megabyte.
const MIN_SHARD_BYTES: u64 = 4 << 20;
/// A block cache has at most 64 shards, as by default.
const MAX_SHARD_BITS: u32 = 6;

/// Number of deleted rows that cost a list about as much as the rest of its request.
const MANY_DELETIONS: usize = 512;

/// The settings of a column family.
pub(crate) struct FamilySpec {
    pub(crate) name: &'static str,
    /// Bytes that it collects in memory before it writes a file.
    pub(crate) write_buffer_bytes: u64,
    /// Whether its blocks are compressed. Entries of the log are not, because they are short-lived.
    pub(crate) compress: bool,
    /// Whether point reads are frequent enough for a bloom filter.
    pub(crate) bloom: bool,
    /// Whether a table with many neighbouring deleted rows is compacted immediately.
    pub(crate) compacts_deletions: bool,
}

/// The settings of a database.
pub(crate) struct DatabaseLayout {
    /// Name in errors and metrics.
    pub(crate) name: &'static str,
    /// Includes the counters, which continue if the database is opened again with the same layout.
    pub(crate) options: Options,
    pub(crate) cache_bytes: u64,
    /// Limit for the write buffers of all column families together; `None` if their own limits suffice.
    pub(crate) write_buffers_bytes: Option<u64>,
    pub(crate) families: Vec<FamilySpec>,
}

/// Converts an error of RocksDB. Corruption has its own variant, because the node has to rejoin after it.
pub(crate) fn failed(database: &'static str, action: &'static str) -> impl Fn(Error) -> StoreError {
    move |source| match source.kind() {
        ErrorKind::Corruption => {
            StoreError::Corrupt { what: format!("the {database} database"), reason: source.into_string() }
        }
        _ => StoreError::Rocks { action, database, source },
    }
}

/// Opens a database. Creates it, or column families, if they are missing.
///
/// If a crash cut the write-ahead log short, the replay ends there: only the last unsynced writes may be lost. A
/// database is refused if its log is damaged in a part that its marks cover ([`wal`]), if a whole log is missing or
/// shorter than at its sync, or if a table has another length than in the manifest or an unreadable top-level index.
/// The checksum of another damaged block fails when the block is read.
pub(crate) fn open(path: &Path, layout: &DatabaseLayout) -> Result<DB, StoreError> {
    // The clone shares the counters.
    open_with(layout.options.clone(), path, layout)
}

/// Like [`open`], but refuses a folder without a database.
pub(crate) fn open_existing(path: &Path, layout: &DatabaseLayout) -> Result<DB, StoreError> {
    let mut options = layout.options.clone();
    options.create_if_missing(false);
    open_with(options, path, layout)
}

fn open_with(mut options: Options, path: &Path, layout: &DatabaseLayout) -> Result<DB, StoreError> {
    wal::recover(path, layout.name, |logs| replay(path, logs, layout.name))?;
    let cache = block_cache(layout.cache_bytes);
    if let Some(bytes) = layout.write_buffers_bytes {
        options.set_db_write_buffer_size(size(bytes));
    }
    let descriptors =
        layout.families.iter().map(|family| ColumnFamilyDescriptor::new(family.name, family_options(family, &cache)));
    // RocksDB requires this column family. It stays empty.
    let default = ColumnFamilyDescriptor::new("default", Options::default());
    let descriptors = descriptors.chain([default]);
    let db = DB::open_cf_descriptors(&options, path, descriptors).map_err(failed(layout.name, "opening"))?;
    open_tables(&db, layout.name)?;
    Ok(db)
}

/// Opens every table. RocksDB opens only a few at the start and the others on the first read, but a node with
/// unreadable data must not begin to serve. This costs some reads per table, and a table has 32 MiB of rows.
#[expect(deprecated, reason = "no other function reaches tables below a deleted range")]
fn open_tables(db: &DB, database: &'static str) -> Result<(), StoreError> {
    let failed = failed(database, "opening tables");
    for table in db.live_files().map_err(&failed)? {
        let (Some(first), Some(mut last)) = (table.start_key, table.end_key) else { continue };
        let Some(family) = db.cf_handle(&table.column_family_name) else { continue };
        last.push(0);
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(last);
        // Otherwise the iterator skips tables whose rows are all deleted.
        options.set_ignore_range_deletions(true);
        let mut rows = db.raw_iterator_cf_opt(family, options);
        rows.seek(first);
        rows.status().map_err(&failed)?;
    }
    Ok(())
}

/// Rewrites all tables with keys in this range, so that deleted rows disappear from them. Rows that an open read still
/// sees stay. Blocks, while automatic compactions continue.
pub(crate) fn erase<K: AsRef<[u8]>>(db: &DB, family: &ColumnFamily, first: Option<K>, last: Option<K>) {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    // By default, a row stays if it reached the last level together with its deletion.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_cf_opt(family, first, last, &options);
}

/// Begins to write the write buffer of a family to a table, if it has many deleted rows.
pub(crate) fn flush_deletions(db: &DB, family: &ColumnFamily) -> Result<(), Error> {
    let deleted = db.property_int_value_cf(family, properties::NUM_DELETES_ACTIVE_MEM_TABLE)?.unwrap_or(0);
    if size(deleted) < MANY_DELETIONS {
        return Ok(());
    }

    let mut options = FlushOptions::default();
    options.set_wait(false);
    db.flush_cf_opt(family, &options)
}

/// Replays the logs of another folder without changing the database. Returns the last sequence number.
pub(crate) fn replay(path: &Path, logs: &Path, database: &'static str) -> Result<u64, StoreError> {
    let failed = failed(database, "replaying the write-ahead log");
    let mut options = read_only_options();
    options.set_wal_dir(logs);
    // Only the existing column families: an older version may have had fewer.
    let families = DB::list_cf(&options, path).map_err(&failed)?;
    let db = DB::open_cf_for_read_only(&options, path, families, false).map_err(&failed)?;
    Ok(db.latest_sequence_number())
}

/// Opens a database read-only. Nothing may write to it meanwhile.
pub(crate) fn open_read_only(path: &Path, layout: &DatabaseLayout) -> Result<DB, StoreError> {
    let names = layout.families.iter().map(|family| family.name).chain(["default"]);
    DB::open_cf_for_read_only(&read_only_options(), path, names, false)
        .map_err(failed(layout.name, "opening read-only"))
}

fn read_only_options() -> Options {
    let mut options = Options::default();
    // Must match the database that was copied. Otherwise RocksDB tries to remove the tracked logs from the manifest,
    // and crashes because the database is read-only.
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_open_files(16);
    options.set_log_level(LogLevel::Warn);
    options
}

/// Returns the options of a database, without those of its column families.
pub(crate) fn options(config: &StoreConfig) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_track_and_verify_wals_in_manifest(true);
    // Otherwise a column family that is rarely written would keep every log since its last flush.
    options.set_max_total_wal_size(config.max_wal_bytes);
    options.set_max_background_jobs(2);
    options.set_max_open_files(i32::try_from(config.max_open_files).unwrap_or(i32::MAX));
    options.set_bytes_per_sync(1 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    // Only counters, which RocksDB keeps per processor: they cost 0.1 µs per read. Timers cost more.
    options.enable_statistics();
    options.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
    options
}

fn block_cache(bytes: u64) -> Cache {
    let shard_bits = (bytes / MIN_SHARD_BYTES).checked_ilog2().unwrap_or(0).min(MAX_SHARD_BITS);
    let mut options = LruCacheOptions::default();
    options.set_capacity(size(bytes));
    options.set_num_shard_bits(shard_bits.cast_signed());
    Cache::new_lru_cache_opts(&options)
}

fn family_options(family: &FamilySpec, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    // Counts indexes against the limit of the cache, instead of letting them grow with the data.
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    table.set_block_size(16 << 10);
    // The indexes and filters of millions of rows exceed the cache. In partitions, a read that misses it loads 4 KiB of
    // each, instead of those of a whole table. A table records its own layout, so every version reads both.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_metadata_block_size(4 << 10);
    table.set_pin_top_level_index_and_filter(true);
    if family.bloom {
        table.set_bloom_filter(10.0, false);
        table.set_partition_filters(true);
    }
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(size(family.write_buffer_bytes));
    options.set_max_write_buffer_number(2);
    // Small arena blocks, so that sixteen column families with a few rows each do not take a megabyte each.
    options.set_arena_block_size(64 << 10);
    options.set_compression_type(if family.compress { DBCompressionType::Lz4 } else { DBCompressionType::None });
    options.set_target_file_size_base(32 << 20);
    if family.compacts_deletions {
        options.add_compact_on_deletion_collector_factory(2 * MANY_DELETIONS, MANY_DELETIONS, 0.0);
    }
    options
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{DatabaseLayout, FamilySpec, StoreError, open, options};
    use crate::config::StoreConfig;
    use rocksdb::statistics::Ticker;
    use std::fs;

    /// More tables than RocksDB opens at the start.
    const FAMILIES: [&str; 20] =
        ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p", "q", "r", "s", "t"];

    fn layout() -> DatabaseLayout {
        let family = |name| FamilySpec {
            name,
            write_buffer_bytes: 1 << 20,
            compress: false,
            bloom: false,
            compacts_deletions: false,
        };
        let options = options(&StoreConfig::default());
        let families = FAMILIES.map(family).into();
        DatabaseLayout { name: "state", options, cache_bytes: 1 << 20, write_buffers_bytes: None, families }
    }

    #[test]
    fn a_read_loads_few_bytes_if_the_filter_of_its_table_exceeds_the_cache() {
        const ROWS: u64 = 200_000;
        const READS: u64 = 200;
        let families = vec![FamilySpec {
            name: "a",
            write_buffer_bytes: 32 << 20,
            compress: false,
            bloom: true,
            compacts_deletions: false,
        }];
        let layout = DatabaseLayout { cache_bytes: 128 << 10, families, ..layout() };
        let folder = tempfile::tempdir().unwrap();
        let db = open(folder.path(), &layout).unwrap();
        let family = db.cf_handle("a").unwrap();
        for row in 0..ROWS {
            db.put_cf(family, row.to_be_bytes(), b"x").unwrap();
        }
        // The cache pins the filters of the first level.
        super::erase(&db, family, None::<&[u8]>, None);
        let loaded = || layout.options.get_ticker_count(Ticker::BlockCacheBytesWrite);
        let before = loaded();
        for read in 0..READS {
            assert!(db.get_cf(family, (read * 7_919 % ROWS).to_be_bytes()).unwrap().is_some());
        }
        let bytes_per_read = (loaded() - before) / READS;
        assert!((1..32 << 10).contains(&bytes_per_read), "{bytes_per_read} bytes per read");
    }

    #[test]
    fn every_table_with_an_unreadable_index_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        {
            let db = open(folder.path(), &layout()).unwrap();
            for family in FAMILIES.map(|name| db.cf_handle(name).unwrap()) {
                db.put_cf(family, b"a", b"x").unwrap();
                db.put_cf(family, b"b", b"x").unwrap();
                db.flush_cf(family).unwrap();
                // Moves the table below others, and then deletes all of its rows.
                db.compact_range_cf(family, None::<&[u8]>, None::<&[u8]>);
                db.delete_range_cf(family, b"a", b"c").unwrap();
            }
        }
        drop(open(folder.path(), &layout()).unwrap());
        let files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let tables: Vec<_> =
            files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect();
        assert!(tables.len() >= FAMILIES.len(), "{tables:?}");
        for table in tables {
            let intact = fs::read(&table).unwrap();
            let mut damaged = intact.clone();
            let end = damaged.len() - 16;
            damaged[end - 16..end].iter_mut().for_each(|byte| *byte = !*byte);
            fs::write(&table, damaged).unwrap();
            let result = open(folder.path(), &layout());
            assert!(matches!(result, Err(StoreError::Corrupt { .. })), "{table:?}: {:?}", result.err());
            fs::write(&table, intact).unwrap();
        }
        open(folder.path(), &layout()).unwrap();
    }
}
