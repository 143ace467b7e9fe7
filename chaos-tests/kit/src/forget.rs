//! A forgetting disk: after a SIGKILL, it removes the data that a power failure would have destroyed and the page cache
//! still has.
//!
//! A preloaded library ([`SHIM`]; its first lines describe the journal) records the file operations and syncs of a
//! process. After the kill, [`Disk::forget`] reverts everything that was not synced: it truncates files to their length
//! at the last sync, and restores the names in each folder to their state at its last sync. This model is the guarantee
//! of POSIX, and stricter than common file systems: a synced file in an unsynced folder has no name.
//!
//! A rename between two folders is a single operation, and durable as soon as one of the folders is synced. Every
//! journaling file system guarantees this, and programs depend on it.
//!
//! Reading order: [`journal`] parses the journal, [`names`] restores names, [`contents`] truncates files.

mod contents;
mod journal;
mod lost_data;
mod names;

pub use lost_data::LostData;

use crate::shim::build_library;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fs;
use std::path::{Path, PathBuf};

/// Source of the library.
const SHIM: &str = include_str!("../shim/forget.c");

/// The unsynced data that survives a power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Survives {
    /// Nothing: the worst case.
    #[default]
    Nothing,
    /// A random prefix of each file's unsynced tail and of each folder's latest changes, from this seed. A later
    /// operation may therefore survive while an earlier one in another place is lost.
    Prefixes(u64),
}

/// Settings of a forgetting disk.
#[derive(Clone, Debug, Default)]
pub struct Forgetting {
    pub survives: Survives,
    /// Initial faults: `slow=MILLISECONDS fail=PATTERN skip=PATTERN`. See [`Disk::set_faults`].
    pub disk_faults: String,
}

/// A folder whose processes run on a forgetting disk.
#[derive(Debug)]
pub struct Disk {
    folder: PathBuf,
    journals: PathBuf,
    library: PathBuf,
    forgetting: Forgetting,
    kills: u64,
}

impl Disk {
    /// Builds the library and creates a folder for journals in `beside`, which must be outside of `folder` and on the
    /// same file system.
    ///
    /// # Errors
    /// When there is no C compiler, or a folder cannot be created.
    pub fn new(folder: &Path, beside: &Path, forgetting: Forgetting) -> crate::Result<Self> {
        fs::create_dir_all(folder)?;
        let beside = beside.canonicalize()?;
        let (journals, library) = (beside.join("journals"), beside.join("forget.so"));
        fs::create_dir_all(&journals)?;
        fs::write(&library, build_library("forget", SHIM, &beside)?)?;
        Ok(Self { folder: folder.canonicalize()?, journals, library, forgetting, kills: 0 })
    }

    /// Environment variables for processes on this disk.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        vec![
            ("LD_PRELOAD".to_owned(), text(&self.library)),
            ("FORGET_DIR".to_owned(), text(&self.folder)),
            ("FORGET_JOURNALS".to_owned(), text(&self.journals)),
            ("FORGET_CONTROL".to_owned(), self.forgetting.disk_faults.clone()),
        ]
    }

    /// Replaces the disk faults of a running process, from its next sync until its end: `slow=MILLISECONDS` (each sync
    /// takes this much longer), `fail=PATTERN` (syncs of these files fail with EIO), `skip=PATTERN` (syncs of these
    /// files report success without an effect). Patterns are those of fnmatch(3) for the path below the folder; `*`
    /// also matches slashes.
    ///
    /// # Errors
    /// When the faults cannot be written.
    pub fn set_faults(&self, pid: u32, faults: &str) -> crate::Result<()> {
        let (temporary, path) =
            (self.journals.join(format!("{pid}.faults")), self.journals.join(format!("{pid}.control")));
        fs::write(&temporary, faults)?;
        Ok(fs::rename(temporary, path)?)
    }

    /// Reverts all unsynced operations of a killed process. No other process may use its files.
    ///
    /// # Errors
    /// When there is no journal, it contains an operation that cannot be reverted, or a file cannot be changed.
    pub fn forget(&mut self, pid: u32) -> crate::Result<LostData> {
        let own = |ending: &str| self.journals.join(format!("{pid}.{ending}"));
        let mut journal = journal::read(&own("journal"))?;
        self.kills += 1;
        let mut rng = match self.forgetting.survives {
            Survives::Nothing => None,
            Survives::Prefixes(seed) => Some(StdRng::seed_from_u64(seed ^ self.kills)),
        };
        if let Some(rng) = &mut rng {
            keep_prefixes(&mut journal, rng);
        }
        let (kept, stage) = (own("kept"), own("stage"));
        fs::create_dir_all(&stage)?;
        let (tree, restored) = names::restore(&journal, &self.folder, &kept, &stage)?;
        let mut lost_data = contents::truncate_files(&journal, &tree, &own("bytes"), rng.as_mut())?;
        lost_data.names = restored;
        fs::remove_dir_all(stage)?;
        fs::remove_dir_all(kept)?;
        for ending in ["journal", "bytes", "control"] {
            match fs::remove_file(own(ending)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        Ok(lost_data)
    }
}

/// Keeps a random prefix of each folder's latest changes.
fn keep_prefixes(journal: &mut journal::Journal, rng: &mut StdRng) {
    for (folder, operations) in journal.operations_by_folder() {
        let synced = journal.folders.get(&folder).copied().unwrap_or(0);
        let unsynced: Vec<u64> = operations.into_iter().filter(|number| *number > synced).collect();
        let kept = rng.random_range(0..=unsynced.len());
        if let Some(last) = kept.checked_sub(1) {
            journal.folders.insert(folder, unsynced[last]);
        }
    }
}
