#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::{BlobReader, Blobs, CHUNK_BYTES, PartKind, StoredFile};
use crate::config::{StoreConfig, VerifyReads};
use crate::error::StoreError;
use bytes::Bytes;
use futures::StreamExt;
use portolan_oci::{Algorithm, Digest};
use rustix::fs::{Advice, fadvise};
use rustix::io::{ReadWriteFlags, preadv2};
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

const CHUNK: usize = 256 << 10;

/// No reserve, so that these tests do not depend on the free space of the machine.
fn config() -> StoreConfig {
    StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }
}

pub(super) fn open(dir: &Path) -> Arc<Blobs> {
    Blobs::open(dir, &config()).unwrap()
}

/// Bytes without a pattern that repeats in each chunk.
pub(super) fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x0123_4567_89ab_cdef_u64;
    let step = || {
        state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        (state >> 33) as u8
    };
    std::iter::repeat_with(step).take(length).collect()
}

pub(super) fn store(blobs: &Blobs, bytes: &[u8]) -> StoredFile {
    let mut part = blobs.parts(PartKind::Upload).create("store", Algorithm::Sha256, b"").unwrap();
    part.append(bytes).unwrap();
    part.seal(&Digest::sha256_of(bytes)).unwrap()
}

fn path_of(dir: &Path, stored: &StoredFile) -> PathBuf {
    let hex = stored.digest.hex();
    let name = format!("{hex}.{}", ulid::Ulid(stored.file.0));
    dir.join("blobs").join(stored.digest.algorithm().name()).join(&hex[..2]).join(name)
}

fn flip(path: &Path, offset: u64) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

fn is_corrupt<T>(result: &Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Corrupt { .. }))
}

#[test]
fn a_part_becomes_a_blob_only_when_it_is_sealed() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    for (algorithm, hashed_as, length) in [
        (Algorithm::Sha256, Algorithm::Sha256, 0),
        (Algorithm::Sha256, Algorithm::Sha256, 1),
        (Algorithm::Sha256, Algorithm::Sha256, 3 * CHUNK + 17),
        (Algorithm::Sha512, Algorithm::Sha512, 1000),
        (Algorithm::Sha512, Algorithm::Sha256, 2 * CHUNK),
    ] {
        let bytes = noise(length);
        let digest = Digest::of(algorithm, &bytes);
        let mut part = blobs.parts(PartKind::Fetch).create("p", hashed_as, b"note").unwrap();
        bytes.chunks(100_000).for_each(|piece| part.append(piece).unwrap());
        assert_eq!(part.len(), length as u64);
        assert!(blobs.files_of(&digest).unwrap().is_empty(), "the blob is visible before it was sealed");
        let stored = part.seal(&digest).unwrap();
        assert_eq!((stored.digest, stored.size), (digest, length as u64));
        assert_eq!(blobs.files_of(&digest).unwrap(), [stored.file]);
        assert_eq!(blobs.reader(&digest, stored.file).unwrap().read_at(0, length + 5).unwrap(), bytes);
        assert!(
            part.append(b"more").is_err() && part.seal(&digest).is_err(),
            "a sealed file must refuse further calls"
        );
        assert!(blobs.parts(PartKind::Fetch).list().unwrap().is_empty());
        blobs.verify_whole(&digest, stored.file).unwrap();
    }
}

#[test]
fn only_blobs_of_several_chunks_have_a_checksum_file() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(dir.path(), &StoreConfig { verify_reads: VerifyReads::Always, ..config() }).unwrap();
    for (length, has_sums) in [(0, false), (1, false), (CHUNK, false), (CHUNK + 1, true)] {
        let bytes = noise(length);
        let stored = store(&blobs, &bytes);
        let sums = PathBuf::from(format!("{}.sum", path_of(dir.path(), &stored).display()));
        assert_eq!(sums.exists(), has_sums, "{length} bytes");
        assert_eq!(blobs.reader(&stored.digest, stored.file).unwrap().read_whole().unwrap(), bytes);
    }
}

#[test]
fn a_wrong_digest_leaves_the_part_usable() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let mut part = blobs.parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap();
    part.append(b"hello ").unwrap();
    for wrong in [Digest::sha256_of(b"hello"), Digest::of(Algorithm::Sha512, b"hello")] {
        match part.seal(&wrong) {
            Err(StoreError::DigestMismatch { expected, actual }) => {
                assert_eq!((expected, *actual), (wrong, Digest::of(wrong.algorithm(), b"hello ")));
            }
            other => panic!("{other:?}"),
        }
        assert!(blobs.files_of(&wrong).unwrap().is_empty());
    }
    part.append(b"world").unwrap();
    part.seal(&Digest::sha256_of(b"hello world")).unwrap();
}

#[test]
fn the_folders_of_all_digests_exist_after_a_start() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    assert_eq!(std::fs::read_dir(dir.path().join("blobs/sha256")).unwrap().count(), 256);
    let stored = store(&open(dir.path()), b"blob");
    assert!(path_of(dir.path(), &stored).exists());
    assert_eq!(std::fs::read_dir(dir.path().join("blobs/sha256")).unwrap().count(), 256, "a folder has another name");
}

#[test]
fn two_copies_of_a_digest_are_two_files() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let (first, second) = (store(&blobs, b"same"), store(&blobs, b"same"));
    assert_eq!(blobs.files_of(&first.digest).unwrap(), [first.file, second.file]);
    assert!(blobs.remove(&first.digest, first.file).unwrap());
    assert!(!blobs.remove(&first.digest, first.file).unwrap());
    assert!(matches!(blobs.reader(&first.digest, first.file), Err(StoreError::NotFound { .. })));
    assert_eq!(blobs.reader(&second.digest, second.file).unwrap().read_at(0, 9).unwrap(), "same");
}

#[test]
fn the_last_use_of_a_file_is_recorded_and_independent_of_its_verification() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let stored = store(&blobs, b"cached");
    let file = std::fs::File::open(path_of(dir.path(), &stored)).unwrap();
    let hour_ago = SystemTime::now() - Duration::from_secs(3_600);
    file.set_times(std::fs::FileTimes::new().set_accessed(hour_ago).set_modified(hour_ago)).unwrap();
    let usage = || blobs.usage_of(&stored.digest, stored.file).unwrap();
    assert_eq!(usage().map(|usage| (usage.size, usage.used_at <= hour_ago)), Some((6, true)));
    blobs.reader(&stored.digest, stored.file).unwrap().record_use();
    assert!(usage().is_some_and(|usage| usage.used_at > hour_ago));
    assert!(file.metadata().unwrap().modified().unwrap() <= hour_ago, "a use must not count as a verification");
    assert!(blobs.remove_cached(&stored.digest, stored.file).unwrap());
    assert_eq!(usage(), None);
}

#[test]
fn the_cache_gets_most_of_the_disk_unless_the_configuration_limits_it() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    assert!(blobs.cache_bytes().unwrap() > 0);
    let limited = Blobs::open(dir.path(), &StoreConfig { cache_bytes: Some(5), ..config() }).unwrap();
    assert_eq!(limited.cache_bytes().unwrap(), 5);
}

#[test]
fn an_open_reader_outlives_the_removal_of_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let bytes = noise(2 * CHUNK);
    let stored = store(&blobs, &bytes);
    let reader = blobs.reader(&stored.digest, stored.file).unwrap();
    blobs.remove(&stored.digest, stored.file).unwrap();
    assert_eq!(reader.read_at(0, bytes.len()).unwrap(), bytes);
}

/// Leaves only the pages at these offsets of a file in the page cache.
fn cache_only(path: &Path, offsets: &[u64]) {
    let file = std::fs::File::open(path).unwrap();
    for advice in [Advice::DontNeed, Advice::Random] {
        fadvise(&file, 0, None, advice).unwrap();
    }
    for offset in offsets {
        file.read_exact_at(&mut [0], *offset).unwrap();
    }
}

/// Whether the reader notices that only these pages are cached. Tries repeatedly: the probe of a missing page starts
/// its read, and finds the page if the thread is preempted until that has ended.
fn notices_gaps(reader: &BlobReader, path: &Path, cached: &[u64]) -> bool {
    let whole = 0..path.metadata().unwrap().len();
    (0..100).any(|_| {
        cache_only(path, cached);
        !reader.is_cached(&whole)
    })
}

#[test]
fn a_range_is_cached_only_if_the_middle_is_cached_too() {
    const LENGTH: u64 = 4 << 20;
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let stored = store(&blobs, &vec![7; 4 << 20]);
    let reader = blobs.reader(&stored.digest, stored.file).unwrap();
    // Another reader has loaded both ends.
    let path = path_of(dir.path(), &stored);
    assert!(notices_gaps(&reader, &path, &[0, LENGTH - 1]));
    reader.load(&(0..LENGTH)).unwrap();
    let file = std::fs::File::open(path).unwrap();
    let can_tell = preadv2(&file, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT).is_ok();
    assert_eq!(reader.is_cached(&(0..LENGTH)), can_tell);
    assert!(reader.is_cached(&(5..5)));
    assert_eq!(blobs.shared.loads.load(Ordering::Relaxed), 0);
}

#[test]
fn during_a_load_a_range_with_small_gaps_is_not_cached() {
    let dir = tempfile::tempdir().unwrap();
    let (blobs, length) = (open(dir.path()), 1 << 20);
    let stored = store(&blobs, &vec![7; 1 << 20]);
    let reader = blobs.reader(&stored.digest, stored.file).unwrap();
    blobs.shared.loads.fetch_add(1, Ordering::Relaxed);
    assert!(notices_gaps(&reader, &path_of(dir.path(), &stored), &[0, length / 2, length - 1]));
}

#[test]
fn a_part_resumes_at_its_last_sync() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = noise(2 * CHUNK + 100);
    let blobs = open(dir.path());
    let mut part = blobs.parts(PartKind::Upload).create("u", Algorithm::Sha256, b"the creator's note").unwrap();
    part.append(&bytes[..CHUNK + 50]).unwrap();
    part.sync().unwrap();
    part.append(b"lost in the crash").unwrap();
    drop((part, blobs));

    let blobs = open(dir.path());
    let parts = blobs.parts(PartKind::Upload);
    let listed = parts.list().unwrap();
    assert_eq!(listed.len(), 1);
    assert_eq!((listed[0].id.as_str(), listed[0].bytes), ("u", CHUNK as u64 + 50));
    assert_eq!(listed[0].note, "the creator's note");
    assert!(blobs.parts(PartKind::Fetch).list().unwrap().is_empty());
    let mut part = parts.open("u").unwrap();
    assert_eq!((part.len(), part.note().as_ref()), (CHUNK as u64 + 50, &b"the creator's note"[..]));
    part.append(&bytes[CHUNK + 50..]).unwrap();
    let stored = part.seal(&Digest::sha256_of(&bytes)).unwrap();
    let reader = Blobs::open(dir.path(), &StoreConfig { verify_reads: VerifyReads::Always, ..config() }).unwrap();
    let reader = reader.reader(&stored.digest, stored.file).unwrap();
    assert_eq!(reader.read_at(0, bytes.len()).unwrap(), bytes, "the checksums must cover the resumed part");
}

#[test]
fn a_part_is_durable_after_a_sync_until_it_grows() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("uploads/u/data");
    let parts = open(dir.path()).parts(PartKind::Upload);
    let mut part = parts.create("u", Algorithm::Sha256, b"").unwrap();
    part.sync().unwrap();
    assert!(!part.is_durable(), "an empty part has to be synced each time");
    part.append(b"hello").unwrap();
    assert!(!part.is_durable());
    part.sync().unwrap();
    assert!(part.is_durable());
    part.append(b" lost").unwrap();
    assert!(!part.is_durable());
    drop(part);
    // The bytes after the last sync remain on the disk, as after a crash.
    assert_eq!(std::fs::read(&data).unwrap(), b"hello lost");
    let mut part = parts.open("u").unwrap();
    assert!(part.is_durable());
    assert_eq!(std::fs::read(&data).unwrap(), b"hello");
    part.append(b" world").unwrap();
    assert!(!part.is_durable(), "the seal would not sync the new bytes");
    part.seal(&Digest::sha256_of(b"hello world")).unwrap();
}

#[test]
fn a_damaged_part_is_refused_or_removed_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let uploads = dir.path().join("uploads");
    let create_part = |id: &str| {
        let mut part = open(dir.path()).parts(PartKind::Upload).create(id, Algorithm::Sha256, b"").unwrap();
        part.append(&[1; 1000]).unwrap();
        part.sync().unwrap();
    };
    ["short", "damaged", "no-data", "no-state"].iter().for_each(|id| create_part(id));
    std::fs::File::options().write(true).open(uploads.join("short/data")).unwrap().set_len(999).unwrap();
    flip(&uploads.join("damaged/state"), 20);
    std::fs::remove_file(uploads.join("no-data/data")).unwrap();
    std::fs::remove_file(uploads.join("no-state/state")).unwrap();
    let parts = open(dir.path()).parts(PartKind::Upload);
    for id in ["damaged", "no-data", "no-state"] {
        assert!(!uploads.join(id).exists(), "{id}");
        assert!(matches!(parts.open(id), Err(StoreError::NotFound { .. })), "{id}");
    }
    assert!(is_corrupt(&parts.open("short")));
    assert!(parts.remove("short").unwrap());
    assert!(parts.list().unwrap().is_empty());
}

#[tokio::test]
async fn a_part_has_one_writer_at_a_time_and_others_can_wait() {
    let dir = tempfile::tempdir().unwrap();
    let parts = open(dir.path()).parts(PartKind::Upload);
    let part = parts.create("u", Algorithm::Sha256, b"").unwrap();
    assert!(matches!(parts.open("u"), Err(StoreError::Busy { .. })));
    assert!(matches!(parts.remove("u"), Err(StoreError::Busy { .. })));
    let mut writer = part.into_writer();
    writer.write(Bytes::from_static(b"abc")).await.unwrap();
    let waiting = tokio::spawn({
        let parts = parts.clone();
        async move { parts.wait_free("u").await }
    });
    drop(writer);
    tokio::time::timeout(Duration::from_secs(20), waiting).await.unwrap().unwrap();
    drop(parts.open("u").unwrap());
    for bad in ["", "../x", "a/b", ".x"] {
        assert!(matches!(parts.open(bad), Err(StoreError::BadName { .. })), "{bad:?}");
    }
}

#[tokio::test]
async fn a_reader_can_follow_the_bytes_of_an_async_writer() {
    let dir = tempfile::tempdir().unwrap();
    let small = StoreConfig { writer_buffer_bytes: 64 << 10, sync_every_bytes: 256 << 10, ..config() };
    let blobs = Blobs::open(dir.path(), &small).unwrap();
    let bytes = Bytes::from(noise(9 * CHUNK + 3));
    let mut writer = blobs.parts(PartKind::Fetch).create("f", Algorithm::Sha256, b"").unwrap().into_writer();
    let (reader, mut written, expected) = (writer.reader(), writer.written(), bytes.clone());
    let follower = tokio::spawn(async move {
        let mut read = 0;
        while read < expected.len() {
            let available = *written.borrow_and_update();
            while (read as u64) < available {
                let piece = reader.read(read as u64, 100_000).await.unwrap();
                assert_eq!(piece, expected[read..read + piece.len()]);
                read += piece.len();
            }
            if read < expected.len() {
                written.changed().await.unwrap();
            }
        }
    });
    let mut rest = bytes.clone();
    let mut size = 1;
    while !rest.is_empty() {
        writer.write(rest.split_to(size.min(rest.len()))).await.unwrap();
        size = size * 7 % 40_009 + 1;
    }
    let part = writer.finish().await.unwrap();
    assert_eq!(part.len(), bytes.len() as u64);
    assert!(part.synced_len() > 0, "no sync ran during the writes");
    tokio::time::timeout(Duration::from_secs(20), follower).await.unwrap().unwrap();
    let failure = part.seal_async(Digest::sha256_of(b"other")).await.unwrap_err();
    assert!(matches!(failure.error, StoreError::DigestMismatch { .. }));
    let stored = failure.part.unwrap().seal_async(Digest::sha256_of(&bytes)).await.unwrap().stored;
    blobs.verify_whole(&stored.digest, stored.file).unwrap();
}

#[tokio::test]
async fn a_stream_returns_any_range_in_bounded_pieces() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = noise(5 * CHUNK + 1234);
    let stored = store(&open(dir.path()), &bytes);
    let size = bytes.len() as u64;
    for (verify_reads, read_batch_bytes) in
        [(VerifyReads::Always, 1), (VerifyReads::Never, 1), (VerifyReads::Always, 1 << 20)]
    {
        let blobs = Blobs::open(dir.path(), &StoreConfig { verify_reads, read_batch_bytes, ..config() }).unwrap();
        for range in [
            0..size,
            0..0,
            0..1,
            size - 1..size,
            5..CHUNK_BYTES + 5,
            CHUNK_BYTES..3 * CHUNK_BYTES,
            700_000..u64::MAX,
            size..size + 9,
        ] {
            let reader = blobs.reader(&stored.digest, stored.file).unwrap();
            let pieces: Vec<Bytes> = reader.stream(range.clone(), 100_000).map(Result::unwrap).collect().await;
            assert!(pieces.iter().all(|piece| (1..=100_000).contains(&piece.len())));
            let (start, end) = (range.start as usize, range.end.min(size) as usize);
            assert_eq!(pieces.concat(), bytes[start..end], "{range:?}");
        }
    }
}

#[tokio::test]
async fn a_flipped_bit_is_detected_when_a_verification_is_due() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = noise(4 * CHUNK);
    let stored = store(&open(dir.path()), &bytes);
    let path = path_of(dir.path(), &stored);
    flip(&path, 2 * CHUNK_BYTES + 5);
    let open_as = |verify_reads, verify_interval_ms| {
        Blobs::open(dir.path(), &StoreConfig { verify_reads, verify_interval_ms, read_batch_bytes: 1, ..config() })
            .unwrap()
    };
    let day = 24 * 60 * 60 * 1000;
    let reader = |blobs: &Blobs| blobs.reader(&stored.digest, stored.file).unwrap();

    let always = reader(&open_as(VerifyReads::Always, day));
    assert_eq!(always.read_at(0, 2 * CHUNK).unwrap(), bytes[..2 * CHUNK], "intact chunks must be readable");
    assert!(is_corrupt(&always.read_at(2 * CHUNK_BYTES, 1)));
    let mut stream = always.stream(0..u64::MAX, CHUNK);
    assert!(stream.next().await.unwrap().is_ok() && stream.next().await.unwrap().is_ok());
    assert!(is_corrupt(&stream.next().await.unwrap()));
    assert!(stream.next().await.is_none(), "the stream ends after an error");

    assert!(!reader(&open_as(VerifyReads::Interval, day)).is_checked(), "the blob was verified on arrival");
    assert!(!reader(&open_as(VerifyReads::Never, 0)).is_checked());
    age(&path, Duration::from_secs(25 * 60 * 60));
    assert!(is_corrupt(&reader(&open_as(VerifyReads::Interval, day)).read_at(2 * CHUNK_BYTES, 1)));

    let blobs = open(dir.path());
    assert!(is_corrupt(&blobs.verify_whole(&stored.digest, stored.file)));
    assert_eq!(blobs.files_of(&stored.digest).unwrap(), [stored.file], "verification must not remove the file");
    blobs.quarantine(&stored.digest, stored.file).unwrap();
    assert!(blobs.files_of(&stored.digest).unwrap().is_empty());
    assert_eq!(std::fs::read_dir(dir.path().join("quarantine")).unwrap().count(), 1);
}

/// Sets the time of the last verification back.
fn age(path: &Path, by: Duration) {
    let sidecar = PathBuf::from(format!("{}.sum", path.display()));
    let file = std::fs::File::options().write(true).open(sidecar).unwrap();
    file.set_modified(SystemTime::now() - by).unwrap();
}

#[tokio::test]
async fn a_complete_checked_read_counts_as_a_verification() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = open(dir.path());
    let bytes = noise(3 * CHUNK + 1);
    let stored = store(&blobs, &bytes);
    age(&path_of(dir.path(), &stored), Duration::from_secs(25 * 60 * 60));
    let reader = || blobs.reader(&stored.digest, stored.file).unwrap();
    for (range, due_after) in [(0..10, true), (CHUNK as u64..u64::MAX, true), (0..u64::MAX, false)] {
        assert!(reader().is_checked());
        let pieces: Vec<_> = reader().stream(range.clone(), CHUNK).collect().await;
        assert!(pieces.iter().all(Result::is_ok));
        assert_eq!(reader().is_checked(), due_after, "{range:?}");
    }
}

#[test]
fn a_checksum_file_is_recreated_only_from_an_intact_blob() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(dir.path(), &StoreConfig { verify_reads: VerifyReads::Always, ..config() }).unwrap();
    let bytes = noise(CHUNK + 1);
    let stored = store(&blobs, &bytes);
    let path = path_of(dir.path(), &stored);
    let sidecar = PathBuf::from(format!("{}.sum", path.display()));
    std::fs::remove_file(&sidecar).unwrap();
    assert_eq!(blobs.reader(&stored.digest, stored.file).unwrap().read_at(0, CHUNK).unwrap(), bytes[..CHUNK]);
    flip(&sidecar, 9);
    assert_eq!(blobs.reader(&stored.digest, stored.file).unwrap().read_at(0, CHUNK).unwrap(), bytes[..CHUNK]);
    std::fs::remove_file(&sidecar).unwrap();
    flip(&path, 1);
    assert!(is_corrupt(&blobs.reader(&stored.digest, stored.file)));
    assert!(!sidecar.exists());
}

#[test]
fn a_truncated_file_is_corrupt() {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::open(dir.path(), &StoreConfig { verify_reads: VerifyReads::Always, ..config() }).unwrap();
    let stored = store(&blobs, &noise(2 * CHUNK));
    let file = std::fs::File::options().write(true).open(path_of(dir.path(), &stored)).unwrap();
    file.set_len(CHUNK_BYTES).unwrap();
    assert!(is_corrupt(&blobs.reader(&stored.digest, stored.file)));
}

/// Simulates a crash before and after the rename of a seal.
#[test]
fn a_crash_during_a_seal_leaves_a_complete_blob_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = noise(CHUNK);
    let digest = Digest::sha256_of(&bytes);
    let mut part = open(dir.path()).parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap();
    part.append(&bytes).unwrap();
    part.sync().unwrap();
    drop(part);
    // Before: the checksum file exists, but the file is still a part.
    let folder = dir.path().join("blobs/sha256").join(&digest.hex()[..2]);
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join(format!("{}.{}.sum", digest.hex(), ulid::Ulid::generate())), "sums").unwrap();
    let blobs = open(dir.path());
    assert!(blobs.files_of(&digest).unwrap().is_empty());
    let stored = blobs.parts(PartKind::Upload).open("u").unwrap().seal(&digest).unwrap();
    // After: the file is a blob, but the other files of the part still exist.
    let remains = dir.path().join("uploads/u");
    std::fs::create_dir(&remains).unwrap();
    std::fs::write(remains.join("note"), "").unwrap();
    std::fs::write(remains.join("state"), "anything").unwrap();
    drop(blobs);
    let blobs = open(dir.path());
    assert!(!remains.exists());
    assert_eq!(blobs.files_of(&digest).unwrap(), [stored.file]);
    blobs.verify_whole(&digest, stored.file).unwrap();
}

#[test]
fn with_only_the_reserve_left_writes_fail_but_reads_work() {
    let dir = tempfile::tempdir().unwrap();
    let stored = store(&open(dir.path()), b"before");
    let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: u64::MAX, ..config() }).unwrap();
    assert!(blobs.check_space().unwrap_err().is_full());
    assert!(blobs.free_bytes().unwrap() > 0);
    let error = blobs.parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap_err();
    assert!(error.is_full(), "{error}");
    assert_eq!(blobs.reader(&stored.digest, stored.file).unwrap().read_at(0, 6).unwrap(), "before");
}

/// A temporary file system, unmounted on drop.
struct Tmpfs(tempfile::TempDir);

impl Tmpfs {
    /// Returns `None` if mounting is not permitted.
    fn mount(megabytes: u32) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let options = format!("size={megabytes}m");
        let mounted =
            std::process::Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(dir.path()).output();
        mounted.is_ok_and(|output| output.status.success()).then_some(Self(dir))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        std::process::Command::new("umount").arg(self.0.path()).status().unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root; `deploy/test.sh slow` runs it"]
async fn a_full_disk_fails_writes_but_keeps_parts_and_serves_reads() {
    let Some(disk) = Tmpfs::mount(8) else {
        eprintln!("skipped: a full tmpfs (requires root)");
        return;
    };
    let dir = disk.0.path();
    let blobs = open(dir);
    let stored = store(&blobs, &noise(CHUNK));
    let mut part = blobs.parts(PartKind::Upload).create("sync", Algorithm::Sha256, b"").unwrap();
    let piece = noise(CHUNK);
    let mut appended = 0;
    let failure = loop {
        match part.append(&piece) {
            Ok(()) => appended += 1,
            Err(error) => break error,
        }
        assert!(appended < 64, "the disk did not become full");
    };
    assert!(failure.is_full(), "{failure}");
    assert_eq!(part.len(), appended * CHUNK_BYTES);
    assert_eq!(
        std::fs::metadata(dir.join("uploads/sync/data")).unwrap().len(),
        part.len(),
        "the failed write must be truncated"
    );

    // The async writer fails on the remaining space too, and returns the part with the bytes before the error.
    let mut writer =
        blobs.parts(PartKind::Upload).open("sync").map_or_else(|_| part, |_| panic!("two writers")).into_writer();
    let failure = loop {
        if let Err(error) = writer.write(Bytes::from(noise(6 * CHUNK))).await {
            break error;
        }
    };
    assert!(failure.is_full(), "{failure}");
    assert!(writer.write(Bytes::from_static(b"x")).await.is_err(), "a failed writer must refuse further bytes");
    let mut part = writer.finish().await.unwrap();
    assert_eq!(part.len(), appended * CHUNK_BYTES);

    assert_eq!(blobs.reader(&stored.digest, stored.file).unwrap().read_at(0, CHUNK).unwrap(), piece);
    // With free space again, the same part can become a blob.
    blobs.remove(&stored.digest, stored.file).unwrap();
    part.append(b"end").unwrap();
    let content = [piece.repeat(usize::try_from(appended).unwrap()), b"end".to_vec()].concat();
    part.seal(&Digest::sha256_of(&content)).unwrap();
}
