//! Opens files whose names the kernel has in its cache. That never waits for the disk, so an async task can do it.
//! Handing the work to another thread and back would delay each pull.

use crate::files::READ_FLAGS;
use rustix::fs::{CWD, Mode, ResolveFlags, openat2, statfs};
use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

/// Magic numbers of ext4, XFS, Btrfs and tmpfs. Others may wait in spite of a cached name: NFS asks its server.
const LOCAL_FILE_SYSTEMS: [u32; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0x0102_1994];

/// The cached names of a local file system. Its calls fail for other names, and always before Linux 5.12.
#[derive(Clone, Copy, Debug)]
pub(super) struct NameCache(());

impl NameCache {
    /// Returns `None` if the file system of the folder may wait for cached names too.
    pub(super) fn of(folder: &Path) -> Option<Self> {
        let magic = u32::try_from(statfs(folder).ok()?.f_type).ok()?;
        LOCAL_FILE_SYSTEMS.contains(&magic).then_some(Self(()))
    }

    /// Opens a file for reading.
    #[allow(clippy::unused_self, reason = "the value proves that the file system is local")]
    pub(super) fn open(self, path: &Path) -> io::Result<File> {
        Ok(openat2(CWD, path, READ_FLAGS, Mode::empty(), ResolveFlags::CACHED)?.into())
    }

    /// Returns the length and the times of a file.
    pub(super) fn metadata(self, path: &Path) -> io::Result<Metadata> {
        self.open(path)?.metadata()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::NameCache;
    use crate::blobs::{Blobs, WholeBlob};
    use crate::config::{StoreConfig, VerifyReads};
    use bytes::Bytes;
    use portolan_oci::Digest;
    use std::fs::File;
    use std::io::ErrorKind;
    use std::path::Path;
    use std::time::UNIX_EPOCH;

    /// Returns the cache of a folder, if this machine has one.
    fn cache_or_skip(folder: &Path) -> Option<NameCache> {
        let cache = NameCache::of(folder).filter(|cache| cache.open(folder).is_ok());
        if cache.is_none() {
            eprintln!("skipped: cached names (requires Linux 5.12, and temporary files on a local file system)");
        }
        cache
    }

    #[test]
    fn a_name_that_is_not_cached_is_not_searched() {
        assert!(NameCache::of(Path::new("/proc")).is_none());
        let dir = tempfile::tempdir().unwrap();
        let Some(cache) = cache_or_skip(dir.path()) else { return };
        assert_eq!(cache.open(&dir.path().join("unknown")).unwrap_err().kind(), ErrorKind::WouldBlock);
    }

    #[test]
    fn a_pipe_in_place_of_a_blob_stalls_no_reader() {
        let (dir, digest) = (tempfile::tempdir().unwrap(), Digest::sha256_of(b"layer"));
        let blobs = Blobs::open(dir.path(), &StoreConfig { reserve_bytes: 0, ..StoreConfig::default() }).unwrap();
        let file = blobs.store_many(&[WholeBlob::check(digest, "layer".into()).unwrap()]).unwrap()[0].file;
        let path = blobs.shared.layout.blob(&digest, file);
        std::fs::remove_file(&path).unwrap();
        rustix::fs::mkfifoat(super::CWD, &path, super::Mode::RUSR).unwrap();
        for reader in [blobs.try_reader(&digest, file), blobs.reader(&digest, file).ok()] {
            assert!(reader.is_none_or(|reader| reader.size() == 0));
        }
    }

    #[test]
    fn a_blob_opens_immediately_unless_a_check_is_due() {
        let content = Bytes::from(vec![7; 300_000]);
        let digest = Digest::sha256_of(&content);
        // (setting, whether the blob opens after its verification, and long after it)
        let cases = [
            (VerifyReads::Never, true, true),
            (VerifyReads::Interval, true, false),
            (VerifyReads::Always, false, false),
        ];
        for (verify_reads, recent, old) in cases {
            let dir = tempfile::tempdir().unwrap();
            let Some(_) = cache_or_skip(dir.path()) else { return };
            let config = StoreConfig { reserve_bytes: 0, verify_reads, ..StoreConfig::default() };
            let blobs = Blobs::open(dir.path(), &config).unwrap();
            let file = blobs.store_many(&[WholeBlob::check(digest, content.clone()).unwrap()]).unwrap()[0].file;
            // The kernel refuses a name that another thread has disturbed, for example by a mount.
            let read = || (0..100).find_map(|_| blobs.try_reader(&digest, file)).map(|reader| reader.read_whole());
            assert_eq!(read().transpose().unwrap(), recent.then(|| content.clone()), "{verify_reads:?}");
            File::open(blobs.shared.layout.sums(&digest, file)).unwrap().set_modified(UNIX_EPOCH).unwrap();
            assert_eq!(read().is_some(), old, "{verify_reads:?}");
            std::fs::remove_file(blobs.shared.layout.blob(&digest, file)).unwrap();
            assert!(read().is_none());
        }
    }
}
