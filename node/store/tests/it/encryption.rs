//! Encrypted blobs and parts, and their conversion.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use futures::TryStreamExt;
use parking_lot::Mutex;
use portolan_keyring::DataKey;
use portolan_meta::keyring::{EncryptionRow, EncryptionScope, KeyringRow};
use portolan_oci::{Algorithm, Digest};
use portolan_store::{Blobs, Part, PartChunk, PartKind, Parts, StoreConfig, StoreError, StoredFile, WholeBlob};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

const CHUNK: usize = 256 << 10;
const SIZES: [usize; 7] = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 5 * CHUNK + 77];

/// Settings that accept only files with the last of these keys.
pub(crate) fn encrypted_with(keys: &[DataKey]) -> KeyringRow {
    let (scopes, retired_keys) = ([EncryptionScope::Disks].into(), keys.len() - 1);
    KeyringRow {
        keys: keys.iter().map(|key| (key.id(), 0)).collect(),
        encryption: Some(EncryptionRow { scopes, retired_keys, ..EncryptionRow::default() }),
        ..KeyringRow::default()
    }
}

struct SwitchedDisk {
    dir: TempDir,
    blobs: Arc<Blobs>,
    keys: Vec<DataKey>,
    settings: Arc<Mutex<KeyringRow>>,
}

impl SwitchedDisk {
    /// `key`: as in [`Self::switch`].
    fn new(key: usize) -> Self {
        let (dir, settings) = (tempfile::tempdir().unwrap(), Arc::default());
        let (blobs, keys) = (open(dir.path(), &settings, 0), vec![DataKey::generate(), DataKey::generate()]);
        blobs.keyring().add(keys.clone()).unwrap();
        let disk = Self { dir, blobs, keys, settings };
        disk.switch(key);
        disk
    }

    /// Asks for plain files with 0, or for the key 1 or 2.
    fn switch(&self, key: usize) {
        *self.settings.lock() = if key == 0 { KeyringRow::default() } else { encrypted_with(&self.keys[..key]) };
    }

    fn uploads(&self) -> Parts {
        self.blobs.parts(PartKind::Upload)
    }

    fn begin(&self, bytes: &[u8]) -> Part {
        let mut part = self.uploads().create("a", Algorithm::Sha256, b"note").unwrap();
        bytes.chunks(100_003).for_each(|piece| part.append(piece).unwrap());
        part
    }

    fn upload(&self, bytes: &[u8]) -> StoredFile {
        self.begin(bytes).seal(&Digest::sha256_of(bytes)).unwrap()
    }

    /// Writes the chunks backwards, and opens the part again for each.
    fn transfer(&self, bytes: &[u8]) -> StoredFile {
        let (parts, size) = (self.blobs.parts(PartKind::Fetch), bytes.len() as u64);
        drop(parts.create_chunked("a", Algorithm::Sha256, size).unwrap());
        let reopen = || parts.open_chunked("a", Algorithm::Sha256, size).unwrap();
        for (index, chunk) in bytes.chunks(CHUNK).enumerate().rev() {
            let part = reopen();
            part.write_chunk(&PartChunk::new(index as u64, vec![chunk.to_vec().into()])).unwrap();
            part.sync().unwrap();
        }
        reopen().seal(&Digest::sha256_of(bytes)).unwrap()
    }

    fn read(&self, stored: &StoredFile) -> Result<Vec<u8>, StoreError> {
        Ok(self.blobs.reader(&stored.digest, stored.file)?.read_whole()?.into())
    }

    /// Returns the number of outdated files.
    fn convert(&self, folder: Option<&Digest>) -> Result<usize, StoreError> {
        let files = self.blobs.outdated_files(folder)?;
        files.iter().try_for_each(|file| self.blobs.convert(file, |_| true)).map(|()| files.len())
    }

    fn path(&self, stored: &StoredFile, suffix: &str) -> PathBuf {
        let (hex, id) = (stored.digest.hex(), ulid::Ulid(stored.file.0));
        self.dir.path().join(format!("blobs/sha256/{}/{hex}.{id}{suffix}", &hex[..2]))
    }

    /// Whether any file has the first or the last bytes of this content.
    fn reveals(&self, bytes: &[u8]) -> bool {
        [&bytes[..12], &bytes[bytes.len() - 12..]].iter().any(|sample| contains(self.dir.path(), sample))
    }
}

fn open(dir: &Path, settings: &Arc<Mutex<KeyringRow>>, reserve_bytes: u64) -> Arc<Blobs> {
    let blobs = Blobs::open(dir, &StoreConfig { reserve_bytes, ..StoreConfig::default() }).unwrap();
    let settings = Arc::clone(settings);
    blobs.follow(move || Some(settings.lock().clone()));
    blobs
}

fn contains(path: &Path, sample: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| contains(&entry.unwrap().path(), sample)),
        Err(_) => fs::read(path).unwrap().windows(sample.len()).any(|window| window == sample),
    }
}

fn noise(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    StdRng::seed_from_u64(size as u64).fill_bytes(&mut bytes);
    bytes
}

#[test]
fn each_way_to_store_a_blob_writes_the_common_format_and_serves_any_range() {
    let (disk, plain) = (SwitchedDisk::new(1), SwitchedDisk::new(0));
    for size in SIZES {
        let bytes = noise(size);
        let StoredFile { digest, sums, .. } = plain.upload(&bytes);
        let whole = WholeBlob::check(digest, bytes.clone().into()).unwrap();
        for stored in [disk.upload(&bytes), disk.transfer(&bytes), disk.blobs.store_many(&[whole]).unwrap()[0]] {
            let file = fs::read(disk.path(&stored, ".enc")).unwrap();
            assert!(
                portolan_cipher::decrypt(&digest.to_string(), &file, |id| disk.blobs.keyring().get(id)).unwrap()
                    == bytes
            );
            assert!(size <= CHUNK || fs::read(disk.path(&stored, ".sum")).unwrap().starts_with(b"PORTENC1"));
            assert_eq!(disk.blobs.size_of(&digest, stored.file).unwrap(), Some(size as u64));
            assert_eq!(portolan_store::table_digest(&disk.blobs.chunk_sums(&digest, stored.file).unwrap()), sums);
            let reader = disk.blobs.reader(&digest, disk.blobs.link(&digest, stored.file).unwrap()).unwrap();
            assert!(reader.is_checked(), "sendfile would send the ciphertext");
            for (at, length) in SIZES.into_iter().flat_map(|at| SIZES.map(|length| (at, length))) {
                let expected = &bytes[at.min(size)..(at + length).min(size)];
                assert!(reader.read_at(at as u64, length).unwrap() == expected, "{length} at {at} of {size}");
            }
        }
    }
}

#[tokio::test]
async fn more_streams_than_may_read_ahead_decrypt_their_ranges() {
    let disk = SwitchedDisk::new(1);
    let bytes = noise(5 * CHUNK + 77);
    let stored = disk.upload(&bytes);

    let mut stalled = Vec::new();
    for start in (0..20).map(|number| number * 30_001) {
        let mut stream = disk.blobs.reader(&stored.digest, stored.file).unwrap().stream(start as u64..u64::MAX, CHUNK);
        let first = stream.try_next().await.unwrap().unwrap();
        stalled.push((start, first, stream));
    }

    // The last ones end while the first ones still hold all slots.
    for (start, first, stream) in stalled.into_iter().rev() {
        let rest: Vec<_> = stream.try_collect().await.unwrap();
        assert!([first, rest.concat().into()].concat() == bytes[start..], "from {start}");
    }
}

#[test]
fn a_pushed_blob_that_looks_encrypted_is_served_as_it_is() {
    let disk = SwitchedDisk::new(0);
    let bytes = portolan_cipher::encrypt(&disk.keys[0], "a", b"secret");
    let stored = disk.upload(&bytes);
    assert_eq!(disk.read(&stored).unwrap(), bytes);
    disk.switch(1);
    assert_eq!((disk.convert(Some(&stored.digest)).unwrap(), disk.read(&stored).unwrap()), (1, bytes));
}

#[tokio::test]
async fn an_upload_keeps_its_acknowledged_bytes_through_interruptions_and_conversions() {
    let (disk, bytes) = (SwitchedDisk::new(1), noise(8 * CHUNK + 9));
    for seed in 0..20 {
        let (mut random, mut part, mut acknowledged) = (StdRng::seed_from_u64(seed), disk.begin(&[]), 0);
        while part.len() < bytes.len() as u64 {
            let at = usize::try_from(part.len()).unwrap();
            let step = [13, 70_000, CHUNK - at % CHUNK, CHUNK + 5][random.random_range(0..4)];
            part.append(&bytes[at..(at + step).min(bytes.len())]).unwrap();
            match random.random_range(0..12) {
                0 => (acknowledged, part) = (part.len(), part.sync_async().await.unwrap()),
                1..6 => (acknowledged, part) = (part.len(), part.preserve_async().await.unwrap()),
                6..8 => {}
                choice => {
                    drop(part);
                    if choice == 8 {
                        disk.switch(random.random_range(0..3));
                        disk.uploads().convert("a", || true).unwrap();
                    }
                    part = disk.uploads().open("a").unwrap();
                    assert_eq!(disk.uploads().info("a").unwrap().bytes, part.len(), "seed {seed}");
                }
            }
            let kept = part.reader().read_at(0, bytes.len()).unwrap();
            assert!(
                part.len() >= acknowledged && kept.len() as u64 == part.len() && bytes.starts_with(&kept),
                "seed {seed}"
            );
        }
        assert!(
            disk.read(&part.seal(&Digest::of(Algorithm::Sha512, &bytes)).unwrap()).unwrap() == bytes,
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn an_unsynced_upload_keeps_the_bytes_after_its_last_whole_chunk() {
    let (disk, bytes) = (SwitchedDisk::new(1), noise(CHUNK + 40));
    drop(disk.begin(&bytes).preserve_async().await.unwrap());
    assert!(!disk.reveals(&bytes));
    assert_eq!(disk.uploads().open("a").unwrap().reader().read_at(CHUNK as u64, 99).unwrap(), bytes[CHUNK..]);
}

#[test]
fn a_part_that_a_crash_left_without_its_header_is_removed_at_the_next_start() {
    let disk = SwitchedDisk::new(1);
    drop(disk.begin(b""));
    drop(disk.uploads().create("whole", Algorithm::Sha256, b"").unwrap());
    drop(disk.blobs.parts(PartKind::Fetch).create_chunked("a", Algorithm::Sha256, 9).unwrap());
    let folders = ["uploads/a", "fetches/a"].map(|name| disk.dir.path().join(name));
    for folder in &folders {
        fs::write(folder.join("data"), b"").unwrap();
    }

    let restarted = open(disk.dir.path(), &disk.settings, 0);

    assert_eq!(folders.map(|folder| folder.exists()), [false, false]);
    assert!(restarted.parts(PartKind::Upload).open("whole").unwrap().is_empty());
}

#[test]
fn an_upload_from_before_the_switch_is_converted_while_idle_or_noticed_when_it_ends() {
    let (disk, bytes) = (SwitchedDisk::new(0), noise(CHUNK + 40));
    disk.begin(&bytes).sync().unwrap();
    disk.switch(1);
    disk.uploads().convert("a", || false).unwrap();
    assert!(disk.reveals(&bytes));
    assert_eq!(disk.uploads().outdated().unwrap(), [("a".to_owned(), bytes.len() as u64)].into());
    disk.uploads().convert("a", || true).unwrap();
    assert!(!disk.reveals(&bytes) && disk.uploads().outdated().unwrap().is_empty());
    disk.switch(2);
    let stored = disk.uploads().open("a").unwrap().seal(&Digest::sha256_of(&bytes)).unwrap();
    assert_eq!((disk.blobs.late_files(), disk.convert(Some(&stored.digest)).unwrap()), (1, 1));
}

#[test]
fn a_flipped_swapped_or_cut_file_is_damage() {
    let (disk, header, chunk) = (SwitchedDisk::new(1), 84, CHUNK + 28);
    let [stored, other] = [noise(2 * CHUNK), vec![7; 2 * CHUNK]].map(|bytes| disk.upload(&bytes));
    let [good, other] = [stored, other].map(|stored| fs::read(disk.path(&stored, ".enc")).unwrap());
    let flipped =
        [0, 8, 24, 83, header, 500, good.len() - 1].map(|at| [&good[..at], &[!good[at]], &good[at + 1..]].concat());
    let cut = [0, header, 500, header + chunk, header + chunk + 28, good.len() - 28].map(|at| good[..at].to_vec());
    let mut swapped = good.clone();
    swapped[header..header + 2 * chunk].rotate_left(chunk);
    for (case, damaged) in flipped.into_iter().chain(cut).chain([swapped, other]).enumerate() {
        fs::write(disk.path(&stored, ".enc"), damaged).unwrap();
        for result in [disk.read(&stored).map(drop), disk.blobs.verify_whole(&stored.digest, stored.file)] {
            assert!(matches!(result, Err(StoreError::Corrupt { .. })), "case {case}: {result:?}");
        }
    }
    // A range needs only the header and its own chunk.
    let zeros = vec![0; chunk];
    let sparse = [&good[..header], &zeros, &good[header + chunk..header + 2 * chunk], &zeros[..28]].concat();
    fs::write(disk.path(&stored, ".enc"), sparse).unwrap();
    assert_eq!(disk.blobs.reader(&stored.digest, stored.file).unwrap().read_at(CHUNK as u64, 1).unwrap().len(), 1);
}

#[test]
fn a_missing_key_is_no_damage_and_nothing_is_stored_plain_meanwhile() {
    let (mut disk, bytes) = (SwitchedDisk::new(1), noise(99));
    let stored = disk.upload(&bytes);
    disk.begin(&bytes).sync().unwrap();
    fs::remove_file(disk.dir.path().join("keyring")).unwrap();
    disk.blobs = open(disk.dir.path(), &disk.settings, 0);
    let created = disk.uploads().create("b", Algorithm::Sha256, b"").map(drop);
    for result in [disk.read(&stored).map(drop), disk.blobs.verify_whole(&stored.digest, stored.file), created] {
        assert!(matches!(result, Err(StoreError::KeyMissing { .. })), "{result:?}");
    }
    assert_eq!(disk.uploads().list().unwrap().len(), 1);
    disk.blobs.keyring().add(disk.keys.clone()).unwrap();
    assert_eq!((disk.read(&stored).unwrap(), disk.uploads().open("a").unwrap().len()), (bytes, 99));
}

#[test]
fn a_file_is_converted_under_its_id_while_readers_continue() {
    let disk = SwitchedDisk::new(0);
    for bytes in SIZES.map(noise) {
        let stored = disk.upload(&bytes);
        for key in [1, 2, 0] {
            let reader = disk.blobs.reader(&stored.digest, stored.file).unwrap();
            disk.switch(key);
            assert_eq!([(); 2].map(|()| disk.convert(Some(&stored.digest)).unwrap()), [1, 0]);
            assert_eq!(["", ".enc"].map(|suffix| disk.path(&stored, suffix).exists()), [key == 0, key > 0]);
            assert!(reader.read_whole().unwrap() == bytes && disk.read(&stored).unwrap() == bytes);
        }
        assert!(disk.blobs.remove(&stored.digest, stored.file).unwrap());
    }
}

#[test]
fn both_forms_after_a_crash_are_one_file_and_a_removal_during_the_conversion_wins() {
    let (disk, bytes) = (SwitchedDisk::new(1), noise(CHUNK + 1));
    let stored @ StoredFile { digest, file, .. } = disk.upload(&bytes);
    fs::write(disk.path(&stored, ""), &bytes).unwrap();
    assert_eq!(disk.blobs.files_in_folder(&digest).unwrap(), [(digest, file)]);
    let outdated = disk.blobs.outdated_files(Some(&digest)).unwrap();
    disk.blobs.convert(&outdated[0], |_| disk.blobs.remove(&digest, file).unwrap()).unwrap();
    for folder in [disk.path(&stored, "").parent().unwrap(), &disk.dir.path().join("fetches")] {
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
    }
}

#[test]
fn a_file_stays_outdated_without_space_and_a_damaged_one_is_converted_only_in_the_quarantine() {
    let (disk, bytes) = (SwitchedDisk::new(0), noise(999));
    let stored = disk.upload(&bytes);
    disk.switch(1);
    let full = open(disk.dir.path(), &disk.settings, u64::MAX);
    assert!(full.convert(&full.outdated_files(Some(&stored.digest)).unwrap()[0], |_| true).unwrap_err().is_full());
    fs::write(disk.path(&stored, ""), &bytes[1..]).unwrap();
    assert!(matches!(disk.convert(Some(&stored.digest)), Err(StoreError::Corrupt { .. })));
    disk.blobs.quarantine(&stored.digest, stored.file).unwrap();
    assert!(disk.reveals(&bytes) && disk.convert(None).unwrap() == 1 && !disk.reveals(&bytes));
    assert_eq!(disk.blobs.empty_quarantine(|_, _| true).unwrap(), 1);
}
