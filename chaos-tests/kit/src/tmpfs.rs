//! Mounts small file systems, for tests that fill a disk.

use crate::tool;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A mounted file system. Dropping it unmounts it. Requires root.
pub struct Tmpfs {
    folder: PathBuf,
    /// Whether the mount point is removed too.
    is_temporary: bool,
}

impl Tmpfs {
    /// Mounts a file system in a temporary folder.
    ///
    /// # Errors
    /// When the mount fails.
    pub async fn mount(size_mib: usize) -> crate::Result<Self> {
        let folder = tempfile::Builder::new().prefix("portolan-tmpfs").tempdir()?.keep();
        mount(&folder, size_mib).await?;
        Ok(Self { folder, is_temporary: true })
    }

    /// Mounts a file system at a folder, which is created if it is missing.
    ///
    /// # Errors
    /// When the mount fails.
    pub async fn mount_at(folder: &Path, size_mib: usize) -> crate::Result<Self> {
        std::fs::create_dir_all(folder)?;
        mount(folder, size_mib).await?;
        Ok(Self { folder: folder.to_owned(), is_temporary: false })
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.folder
    }

    /// Free space in bytes.
    ///
    /// # Errors
    /// When the system call fails.
    pub fn free(&self) -> crate::Result<usize> {
        let disk = rustix::fs::statvfs(&self.folder)?;
        Ok(usize::try_from(disk.f_bavail * disk.f_frsize)?)
    }
}

/// Changes the number of inodes of the file system that is mounted at a folder.
///
/// # Errors
/// When more are in use.
pub async fn limit_inodes(folder: &Path, inodes: u64) -> crate::Result<()> {
    let options = format!("remount,nr_inodes={inodes}");
    tool::run(Duration::from_secs(30), "mount", &["-o", &options, &folder.to_string_lossy()]).await?;
    Ok(())
}

async fn mount(folder: &Path, size_mib: usize) -> crate::Result<()> {
    let size = format!("size={size_mib}m");
    let target = folder.to_string_lossy();
    tool::run(Duration::from_secs(5), "mount", &["-t", "tmpfs", "-o", &size, "tmpfs", &target]).await?;
    Ok(())
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // A lazy unmount, because a dying process may still have open files.
        let unmounted = std::process::Command::new("umount").arg("-l").arg(&self.folder).status();
        if self.is_temporary && unmounted.is_ok_and(|status| status.success()) {
            let _ = std::fs::remove_dir(&self.folder);
        }
    }
}
