//! Restores files to their durable content.

use super::journal::Journal;
use super::lost_data::LostData;
use super::names::Tree;
use rand::RngExt;
use rand::rngs::StdRng;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Truncates every written file. With `rng`, to a length between the durable and the current one.
pub(super) fn truncate_files(
    journal: &Journal,
    tree: &Tree,
    old_bytes: &Path,
    mut rng: Option<&mut StdRng>,
) -> crate::Result<LostData> {
    let mut lost_data = LostData::default();
    for (inode, durable) in &journal.files {
        let Some(path) = tree.path(*inode) else { continue };
        let length = fs::metadata(&path)?.len();
        let mut left = *durable;
        if let Some(rng) = &mut rng
            && length > left
        {
            left = rng.random_range(left..=length);
        }
        let changed: Vec<_> = journal.old_bytes.iter().filter(|old| old.inode == *inode).collect();
        if length == left && changed.is_empty() {
            continue;
        }
        let file = File::options().write(true).open(&path)?;
        file.set_len(left)?;
        // In reverse order: of bytes that changed twice, the first saved version is the durable one.
        for old in changed.iter().rev() {
            let mut bytes = vec![0; usize::try_from(old.length)?];
            File::open(old_bytes)?.read_exact_at(&mut bytes, old.at)?;
            file.write_all_at(&bytes, old.offset)?;
        }
        lost_data.files += 1;
        lost_data.bytes += length.saturating_sub(left);
    }
    Ok(lost_data)
}
