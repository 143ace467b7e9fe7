//! Appends lines to the files.

use crate::chain::{self, ChainHead};
use crate::files;
use serde::Serialize;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Smallest and largest size at which the next file begins.
const FILE_BYTES: (u64, u64) = (1 << 20, 64 << 20);
/// Number of files among which the space is divided, so that each removal deletes only a small part.
const FILES: u64 = 8;

/// Settings of an [`AuditLog`].
#[derive(Clone, Debug)]
pub struct AuditOptions {
    /// Folder of the files, which is created with access for the owner only.
    pub folder: PathBuf,
    /// Size of all files. The oldest ones are removed.
    pub keep_bytes: u64,
    /// The newest line that the cluster knows. If the folder lacks it, the chain continues after it.
    pub committed: ChainHead,
}

/// The log of this node. It has one writer. After an error, drop it and open it again: [`Self::open`] removes a line
/// that was not written completely.
#[derive(Debug)]
pub struct AuditLog {
    folder: PathBuf,
    keep_bytes: u64,
    has_lost_lines: bool,
    /// Whether the files have to be checked for a rotation.
    is_unchecked: bool,
    /// The first line of the oldest file, by its name.
    first: u64,
    file: Option<CurrentFile>,
    /// The last line in the files.
    written: ChainHead,
    /// Appended lines, and the last one of them.
    buffer: Vec<u8>,
    head: ChainHead,
}

/// Each line says where the log begins, so that any line that remains reveals the removal of earlier ones.
#[derive(Serialize)]
struct WithFirstLine<L> {
    #[serde(flatten)]
    fields: L,
    first: u64,
}

/// The newest file.
#[derive(Debug)]
struct CurrentFile {
    path: PathBuf,
    file: File,
    length: u64,
}

impl AuditLog {
    /// Opens the log, or creates it.
    ///
    /// # Errors
    /// The folder or its files cannot be used.
    pub fn open(options: AuditOptions) -> io::Result<Self> {
        let AuditOptions { folder, keep_bytes, committed } = options;
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        let (found, file) = match find_end(&folder)? {
            Some((head, file)) => (head, Some(file)),
            None => (ChainHead::default(), None),
        };
        let has_lost_lines = found.sequence < committed.sequence;
        // With a file of its own, the continuation shows which lines are missing.
        let (written, file) = if has_lost_lines { (committed, None) } else { (found, file) };
        let first = files::list(&folder)?.first().copied().unwrap_or(written.sequence + 1);
        Ok(Self {
            folder,
            keep_bytes,
            has_lost_lines,
            is_unchecked: true,
            first,
            file,
            written,
            buffer: Vec::new(),
            head: written,
        })
    }

    /// Whether the current file is still in the folder, with all its lines. Otherwise open the log again.
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        self.file.as_ref().is_none_or(|CurrentFile { path, file, length }| {
            let (Ok(named), Ok(open)) = (fs::metadata(path), file.metadata()) else { return false };
            named.ino() == open.ino() && named.len() >= *length
        })
    }

    /// Removes the oldest files that exceed the limit. Call it after each write. Before a removal, it writes the line that
    /// `record` makes of the first line that stays. So a verification can distinguish this removal from any other.
    ///
    /// # Errors
    /// The disk fails.
    pub fn rotate<L: Serialize>(&mut self, record: impl FnOnce(u64) -> L) -> io::Result<()> {
        if !std::mem::take(&mut self.is_unchecked) {
            return Ok(());
        }
        let firsts = files::list(&self.folder)?;
        let (old, kept) = firsts.split_at(self.count_old(&firsts)?);
        if let (Some(first), Some(kept)) = (old.first(), kept.first()) {
            self.first = *first;
            self.append(&record(*kept))?;
            self.write()?;
            self.sync()?;
            self.first = *kept;
        }
        old.iter().try_for_each(|first| fs::remove_file(files::path(&self.folder, *first)))
    }

    /// Whether the folder lacked lines when the log was opened, although the cluster knows them. The next line should
    /// have the field `lines_lost`, so that [`crate::ChainVerifier`] reports them.
    #[must_use]
    pub const fn has_lost_lines(&self) -> bool {
        self.has_lost_lines
    }

    /// The last line in the files.
    #[must_use]
    pub const fn written(&self) -> ChainHead {
        self.written
    }

    /// Appends a line with these fields, and returns its number. [`Self::write`] writes it.
    ///
    /// # Errors
    /// The value is no object with fields.
    pub fn append(&mut self, fields: &impl Serialize) -> io::Result<u64> {
        self.head = chain::append(&mut self.buffer, self.head, &WithFirstLine { fields, first: self.first })?;
        Ok(self.head.sequence)
    }

    /// Writes the appended lines. Begins a new file first if the current one is full.
    ///
    /// # Errors
    /// The file cannot be written. None of the lines is in the log then.
    pub fn write(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut current = match self.file.take() {
            Some(current) if current.length < self.file_bytes() => current,
            full => self.begin_file(full)?,
        };
        if let Err(error) = current.file.write_all(&self.buffer) {
            // Otherwise the next attempt would repeat some of the lines. If this fails too, `open` cuts the torn line.
            let _ = current.file.set_len(current.length);
            return Err(error);
        }
        current.length += self.buffer.len() as u64;
        self.buffer.clear();
        self.written = self.head;
        self.file = Some(current);
        Ok(())
    }

    /// Waits until all written lines are on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sync(&self) -> io::Result<()> {
        self.file.as_ref().map_or(Ok(()), |current| current.file.sync_data())
    }

    fn file_bytes(&self) -> u64 {
        (self.keep_bytes / FILES).clamp(FILE_BYTES.0, FILE_BYTES.1)
    }

    fn begin_file(&mut self, full: Option<CurrentFile>) -> io::Result<CurrentFile> {
        if let Some(full) = full {
            full.file.sync_data()?;
            self.is_unchecked = true;
        }
        let path = files::path(&self.folder, self.written.sequence + 1);
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path)?;
        file.set_len(0)?;
        File::open(&self.folder)?.sync_all()?;
        Ok(CurrentFile { path, file, length: 0 })
    }

    /// Number of the oldest files that exceed the limit. The current file counts with its final size.
    fn count_old(&self, firsts: &[u64]) -> io::Result<usize> {
        let mut total = self.file_bytes();
        for (position, first) in firsts.iter().enumerate().rev().skip(1) {
            total = total.saturating_add(fs::metadata(files::path(&self.folder, *first))?.len());
            if total > self.keep_bytes {
                return Ok(position + 1);
            }
        }
        Ok(0)
    }
}

/// Opens the newest file after its last valid line. Removes what a crash has left behind that line.
fn find_end(folder: &Path) -> io::Result<Option<(ChainHead, CurrentFile)>> {
    for first in files::list(folder)?.into_iter().rev() {
        let path = files::path(folder, first);
        let mut file = OpenOptions::new().read(true).append(true).open(&path)?;
        let mut length = file.metadata()?.len();
        while let Some(last) = files::last_line(&mut file, length)? {
            if let Some(sequence) = chain::sequence(&last.line) {
                file.set_len(last.end)?;
                let head = ChainHead { sequence, hash: chain::hash(&last.line) };
                return Ok(Some((head, CurrentFile { path, file, length: last.end })));
            }
            length = last.begin;
        }
        fs::remove_file(&path)?;
    }
    Ok(None)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuditLog, AuditOptions, ChainHead, files};
    use crate::verify::ChainVerifier;
    use serde_json::json;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    fn open(folder: &Path, committed: ChainHead) -> AuditLog {
        AuditLog::open(AuditOptions { folder: folder.to_owned(), keep_bytes: 4 << 20, committed }).unwrap()
    }

    fn append(log: &mut AuditLog, text: &str) -> ChainHead {
        log.append(&json!({"action": text})).unwrap();
        log.write().unwrap();
        log.rotate(|kept| json!({"kept": kept})).unwrap();
        log.sync().unwrap();
        log.written()
    }

    fn text(folder: &Path) -> String {
        let files = files::list(folder).unwrap().into_iter();
        files.map(|first| fs::read_to_string(files::path(folder, first)).unwrap()).collect()
    }

    fn breaks(folder: &Path, known: &[ChainHead]) -> usize {
        let mut verifier = ChainVerifier::new(known);
        text(folder).lines().for_each(|line| verifier.add(line));
        verifier.finish().breaks.len()
    }

    #[test]
    fn the_chain_continues_after_a_crash_within_a_line() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("audit");
        let mut log = open(&folder, ChainHead::default());
        assert!(!log.has_lost_lines());
        assert_eq!(append(&mut log, "a").sequence, 1);
        let head = append(&mut log, "b");
        assert_eq!(fs::metadata(&folder).unwrap().permissions().mode() & 0o777, 0o700);
        let file = files::path(&folder, 1);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        for torn in ["{\"seq\":3,\"prev\":\"ab", "\0\0\0\0\n\0", "\n\n", ""] {
            let written = fs::read(&file).unwrap();
            fs::write(&file, [written.as_slice(), torn.as_bytes()].concat()).unwrap();
            assert_eq!(open(&folder, head).written().sequence, 2, "{torn:?}");
            assert_eq!(fs::read(&file).unwrap(), written, "{torn:?}");
        }
        append(&mut open(&folder, head), "c");
        assert_eq!((text(&folder).lines().count(), breaks(&folder, &[head])), (3, 0));
    }

    #[test]
    fn an_empty_newest_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        append(&mut open(folder.path(), ChainHead::default()), "a");
        fs::write(files::path(folder.path(), 2), "").unwrap();
        append(&mut open(folder.path(), ChainHead::default()), "b");
        assert_eq!((files::list(folder.path()).unwrap(), breaks(folder.path(), &[])), (vec![1], 0));
    }

    #[test]
    fn a_lost_folder_leaves_a_gap_after_the_committed_line() {
        let folder = tempfile::tempdir().unwrap();
        let committed = ChainHead { sequence: 812, hash: [7; 32] };
        for existing in [0_usize, 1] {
            for _ in 0..existing {
                append(&mut open(folder.path(), ChainHead::default()), "a");
            }
            let mut log = open(folder.path(), committed);
            assert!(log.has_lost_lines());
            assert_eq!(append(&mut log, "b").sequence, 813);
            assert!(text(folder.path()).contains(&"07".repeat(32)));
            assert_eq!(breaks(folder.path(), &[]), existing, "the gap between existing lines is a break");
            fs::remove_file(files::path(folder.path(), 813)).unwrap();
        }
    }

    #[test]
    fn the_oldest_files_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, long) = (open(folder.path(), ChainHead::default()), "x".repeat(100_000));
        for _ in 0..100 {
            append(&mut log, &long);
        }
        let firsts = files::list(folder.path()).unwrap();
        let size = text(folder.path()).len();
        assert!(firsts.len() > 1 && firsts[0] > 1, "{firsts:?}");
        assert!((2 << 20..=4 << 20).contains(&size), "{size}");
        assert_eq!(breaks(folder.path(), &[]), 0, "a removed file is no break");
    }

    #[test]
    fn nothing_is_written_after_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = open(folder.path(), ChainHead::default());
        assert!(log.append(&json!([])).is_err());
        assert_eq!(append(&mut log, "a").sequence, 1);
        // The folder cannot contain the next file.
        let folder = folder.path().join("file");
        fs::write(&folder, "").unwrap();
        let opened = AuditLog::open(AuditOptions { folder, keep_bytes: 0, committed: ChainHead::default() });
        assert!(opened.is_err());
    }

    #[test]
    fn only_a_recorded_removal_of_the_first_lines_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, line) = (open(folder.path(), ChainHead::default()), "x".repeat(400_000));
        let mut fill = |lines: usize| (0..lines).for_each(|_| _ = append(&mut log, &line));
        fill(16);
        assert_eq!(breaks(folder.path(), &[]), 0);
        let first = files::list(folder.path()).unwrap()[0];
        let oldest = files::path(folder.path(), first);
        assert!(first > 1);
        fs::write(&oldest, fs::read_to_string(&oldest).unwrap().split_once('\n').unwrap().1).unwrap();
        assert_eq!(breaks(folder.path(), &[]), 1);
        fs::remove_file(oldest).unwrap();
        assert_eq!(breaks(folder.path(), &[]), 1);
        fill(3);
        assert_eq!(breaks(folder.path(), &[]), 1, "a later rotation hides nothing");
    }

    #[test]
    fn a_file_that_was_removed_moved_or_emptied_is_noticed() {
        let changes: [fn(&Path); 4] = [
            |file| fs::remove_file(file).unwrap(),
            |file| fs::rename(file, file.with_extension("1")).unwrap(),
            |file| fs::write(file, "").unwrap(),
            |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
        ];
        for change in changes {
            let folder = tempfile::tempdir().unwrap();
            let mut log = open(folder.path(), ChainHead::default());
            let head = append(&mut log, "a");
            assert!(log.is_in_place());
            change(&files::path(folder.path(), 1));
            assert!(!log.is_in_place() && open(folder.path(), head).has_lost_lines());
        }
    }

    #[test]
    fn a_shortened_file_with_a_matching_name_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let mut log = open(folder.path(), ChainHead::default());
        let heads = ["a", "b"].map(|action| append(&mut log, action));
        fs::write(files::path(folder.path(), 2), text(folder.path()).split_once('\n').unwrap().1).unwrap();
        fs::remove_file(files::path(folder.path(), 1)).unwrap();
        assert_eq!(breaks(folder.path(), &heads[1..]), 1);
    }
}
