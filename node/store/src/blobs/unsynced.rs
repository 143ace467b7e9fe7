//! The state file of a part that was never synced.
//!
//! What a process has written survives its end, because it is in the page cache. So all bytes of `data` count until the
//! machine restarts, and the state file does not change while the part grows. After a restart of the machine, bytes may
//! be missing or wrong. The part is then removed, even if it looks complete: its owner may have acknowledged more bytes
//! than the disk had received.
//!
//! Format of the state file, little-endian: `PNEW1`, algorithm (u8), boot id, and a CRC32C (u32) over all of this.

use super::state_file;
use portolan_oci::Algorithm;
use ulid::Ulid;

const MAGIC: &[u8; 5] = b"PNEW1";

/// The kernel returns another id after each restart of the machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Returns the boot id of the machine. If it has none, each start of the node counts as a restart of the machine.
pub(super) fn boot_id() -> Vec<u8> {
    let id = std::fs::read(BOOT_ID).ok().filter(|id| !id.is_empty());
    id.unwrap_or_else(|| Ulid::generate().to_string().into_bytes())
}

pub(super) fn encode(algorithm: Algorithm, boot_id: &[u8]) -> Vec<u8> {
    let mut out = state_file::begin(MAGIC, algorithm);
    out.extend_from_slice(boot_id);
    state_file::finish(out)
}

/// Returns the algorithm and the boot id; `None` if the file is damaged or describes synced bytes.
pub(super) fn decode(bytes: &[u8]) -> Option<(Algorithm, &[u8])> {
    state_file::open(bytes, MAGIC)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{boot_id, encode};
    use crate::blobs::data_file::DataFile;
    use crate::blobs::progress::PartProgress;
    use crate::blobs::{Blobs, Part, PartKind};
    use crate::config::StoreConfig;
    use crate::error::StoreError;
    use bytes::Bytes;
    use portolan_oci::{Algorithm, Digest};
    use std::fs::File;
    use std::path::Path;
    use std::sync::Arc;

    fn open(dir: &Path) -> Arc<Blobs> {
        Blobs::open(dir, &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap()
    }

    /// Writes bytes like a request.
    async fn write(part: Part, bytes: &'static [u8]) -> Part {
        let mut writer = part.into_writer();
        writer.write(Bytes::from_static(bytes)).await.unwrap();
        writer.finish().await.unwrap().preserve_async().await.unwrap()
    }

    #[test]
    fn a_part_without_a_sync_keeps_its_bytes_until_the_machine_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let bytes: Vec<u8> = (0..700_000_u32).map(|index| (index % 253) as u8).collect();
        let parts = open(dir.path()).parts(PartKind::Upload);
        for id in ["same", "another"] {
            let mut part = parts.create(id, Algorithm::Sha256, b"note").unwrap();
            part.append(&bytes[..600_000]).unwrap();
        }
        assert_eq!(boot_id(), boot_id());
        let folder = dir.path().join("uploads/another");
        std::fs::write(folder.join("state"), encode(Algorithm::Sha256, b"another boot")).unwrap();
        // The data is complete, but it may lack later bytes that were acknowledged.
        assert!(matches!(parts.open("another"), Err(StoreError::Corrupt { .. })));

        let parts = open(dir.path()).parts(PartKind::Upload);
        assert!(!folder.exists(), "the next start must remove the part");
        let listed = parts.list().unwrap();
        assert_eq!(listed.iter().map(|part| (&*part.id, part.bytes)).collect::<Vec<_>>(), [("same", 600_000)]);
        let mut part = parts.open("same").unwrap();
        assert_eq!((part.len(), part.is_durable()), (600_000, false));
        part.append(&bytes[600_000..]).unwrap();
        part.seal(&Digest::sha256_of(&bytes)).unwrap();
    }

    #[tokio::test]
    async fn after_its_first_sync_a_part_is_synced_after_each_request() {
        let dir = tempfile::tempdir().unwrap();
        let parts = open(dir.path()).parts(PartKind::Upload);
        let part = write(parts.create("u", Algorithm::Sha256, b"").unwrap(), b"one").await;
        assert!(!part.is_durable());
        let part = write(part.sync_async().await.unwrap(), b", two").await;
        assert!(part.is_durable(), "the state file would hide the new bytes");
        drop(part);
        parts.wait_free("u").await;
        assert_eq!(parts.open("u").unwrap().len(), 8);
    }

    #[tokio::test]
    async fn an_empty_part_of_the_released_version_is_synced_after_its_first_request() {
        let dir = tempfile::tempdir().unwrap();
        let (parts, folder) = (open(dir.path()).parts(PartKind::Upload), dir.path().join("uploads/u"));
        std::fs::create_dir(&folder).unwrap();
        let state = PartProgress::new(Algorithm::Sha256).encode();
        for (name, content) in [("note", &b"note"[..]), ("state", &state[..]), ("data", &b"unsynced"[..])] {
            std::fs::write(folder.join(name), content).unwrap();
        }
        let part = parts.open("u").unwrap();
        assert!(part.is_empty());
        assert!(write(part, b"one").await.is_durable());
    }

    #[test]
    fn a_failed_sync_closes_a_part_but_it_can_be_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let parts = open(dir.path()).parts(PartKind::Upload);
        let digest = Digest::sha256_of(b"bytes");
        // This file cannot be synced.
        let device = DataFile::plain(File::open("/dev/null").unwrap(), "data".into());
        for truncates in [false, true] {
            let mut part = parts.create("u", Algorithm::Sha256, b"").unwrap();
            part.append(b"bytes").unwrap();
            let failed = if truncates { part.folder.truncate(&device, 5) } else { part.folder.sync_data(&device, 5) };
            failed.unwrap_err();
            assert!(matches!(part.seal(&digest), Err(StoreError::Corrupt { .. })), "the kernel reports an error once");
            drop(part);
            parts.open("u").unwrap().seal(&digest).unwrap();
        }
    }

    #[test]
    fn a_part_that_was_closed_by_a_full_disk_returns_that_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut part = open(dir.path()).parts(PartKind::Upload).create("u", Algorithm::Sha256, b"").unwrap();
        part.append(b"bytes").unwrap();
        // Like a sync in the background, whose error no request gets.
        part.folder.record_failure(&StoreError::Full { free_bytes: 0, reserve_bytes: 0 });
        assert!(part.sync().unwrap_err().is_full());
        assert!(part.seal(&Digest::sha256_of(b"bytes")).unwrap_err().is_full(), "the caller would keep the bytes");
    }
}
