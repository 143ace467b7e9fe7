//! The data that `portolan restore` prepares for the first node of a cluster, in the data folder of that node.
//!
//! They are in the folder `restoring` first, and then move to their places. `restoring` exists until the node has its
//! identity. So after an interruption, the next command or the next start finds and removes everything that is left.

use std::io;
use std::path::{Path, PathBuf};

/// The folders that a restoration prepares.
pub const RESTORED: [&str; 4] = ["state", "raft", "blobs", "keyring"];

/// Returns the folder in which a restoration prepares the data.
pub fn restoring(data_dir: &Path) -> PathBuf {
    data_dir.join("restoring")
}

/// Removes what a restoration has left. Unless it is complete, this includes the data that are already in their places.
///
/// # Errors
/// Fails if a file cannot be removed.
pub fn remove_remains(data_dir: &Path, is_complete: bool) -> io::Result<()> {
    let restoring = restoring(data_dir);
    if !restoring.exists() {
        return Ok(());
    }
    if !is_complete {
        for name in RESTORED {
            remove(&data_dir.join(name))?;
        }
    }
    remove(&restoring)
}

/// Does the same before a node starts. A node with an identity has complete data. The remains only take space, so the
/// node starts even if it cannot remove them.
pub fn remove_before_start(data_dir: &Path, has_identity: bool) {
    if !restoring(data_dir).exists() {
        return;
    }
    match remove_remains(data_dir, has_identity) {
        Ok(()) => tracing::warn!("removed what an interrupted `portolan restore` had left in the data folder"),
        Err(error) => {
            tracing::warn!(%error, "cannot remove what an interrupted `portolan restore` has left in the data folder");
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match if path.is_file() { std::fs::remove_file(path) } else { std::fs::remove_dir_all(path) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{RESTORED, remove_before_start, restoring};

    #[test]
    fn a_start_keeps_only_the_data_of_a_complete_restoration() {
        for (is_interrupted, has_identity, is_kept) in [(true, true, true), (true, false, false), (false, false, true)]
        {
            let folder = tempfile::tempdir().unwrap();
            for name in RESTORED {
                std::fs::create_dir(folder.path().join(name)).unwrap();
            }
            if is_interrupted {
                std::fs::create_dir_all(restoring(folder.path()).join("state")).unwrap();
            }
            remove_before_start(folder.path(), has_identity);
            assert!(!restoring(folder.path()).exists());
            for name in RESTORED {
                assert_eq!(folder.path().join(name).exists(), is_kept, "{name}: {is_interrupted} {has_identity}");
            }
        }
    }
}
