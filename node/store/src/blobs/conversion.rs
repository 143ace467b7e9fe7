//! Finds outdated files, whose form or key the settings no longer accept, and converts them.
//!
//! A blob file keeps its id, so no log entry is needed: write the new form to a temporary folder while checking the
//! digest → sync → rename → sync the folder → remove the old form. Open readers continue with the old one. After a
//! crash with both forms, the old one is converted again.

use super::Blobs;
use super::data_file::{DataFile, FileTail};
use super::forms::{in_form, is_encrypted, is_outdated};
use super::layout::{self, PartKind};
use super::progress::PartProgress;
use super::stored::OutdatedFile;
use crate::error::StoreError;
use crate::files;
use portolan_keyring::Keyring;
use portolan_meta::keyring::KeyringRow;
use portolan_oci::{Algorithm, Digest};
use std::fs::FileTimes;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use ulid::Ulid;

/// Number of bytes that are converted at a time.
const PIECE_BYTES: usize = 1 << 20;

impl Blobs {
    /// Returns the data keys of this node.
    #[must_use]
    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.shared.forms.keyring
    }

    /// Sets the source of the encryption settings, once. Each new file asks it, and is refused if it returns `None`.
    /// Without a source, new files are plain.
    pub fn follow(&self, settings: impl Fn() -> Option<KeyringRow> + Send + Sync + 'static) {
        self.shared.forms.source.get_or_init(|| Box::new(settings));
    }

    /// Returns a number that grows whenever an outdated file appears, such as an upload from before a switch.
    #[must_use]
    pub fn late_files(&self) -> u64 {
        self.shared.forms.late_files.load(Ordering::SeqCst)
    }

    /// Returns the outdated files in the folder of a digest; without one, in the quarantine. Blocks.
    ///
    /// # Errors
    /// Fails on a disk error.
    pub fn outdated_files(&self, folder: Option<&Digest>) -> Result<Vec<OutdatedFile>, StoreError> {
        let (layout, settings, is_quarantined) = (&self.shared.layout, self.shared.forms.settings()?, folder.is_none());
        let folder = folder.map_or_else(|| layout.quarantine(), |digest| layout.folder(digest));
        let mut found = Vec::new();
        for name in files::names_in(&folder)? {
            let (blob, path) =
                (Algorithm::ALL.into_iter().find_map(|kind| layout::blob_in(&name, kind)), folder.join(name));
            // A damaged file cannot be decrypted.
            let Some((digest, file)) = blob.filter(|_| !(is_quarantined && is_encrypted(&path))) else { continue };
            // The conversion of an unreadable file reports its error.
            if is_outdated(&settings, &path).unwrap_or(true)
                && let Some(bytes) = files::size_of(&path)?
            {
                found.push(OutdatedFile { digest, file, bytes: bytes.max(1), path, is_quarantined });
            }
        }
        Ok(found)
    }

    /// Converts a file, unless it is removed meanwhile; durable on return. Passes the length of each converted piece to
    /// `proceed`, and gives up if that returns false. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`], [`StoreError::KeyMissing`], [`StoreError::Full`], or another disk error. The file stays
    /// as it is then.
    pub fn convert(&self, file: &OutdatedFile, proceed: impl FnMut(u64) -> bool) -> Result<(), StoreError> {
        self.shared.space.check_room(file.bytes)?;
        // The folder lacks the files of a part, so the next start removes it after a crash.
        let staging = self.shared.layout.parts(PartKind::Fetch).join(format!("conversion-{}", Ulid::generate()));
        files::create_dir(&staging)?;
        let result = match self.convert_in(&staging, file, proceed) {
            Err(StoreError::NotFound { .. }) if !file.path.exists() => Ok(()),
            result => result,
        };
        result.and(files::remove_dir(&staging))
    }

    fn convert_in(
        &self,
        staging: &Path,
        old: &OutdatedFile,
        mut proceed: impl FnMut(u64) -> bool,
    ) -> Result<(), StoreError> {
        let forms = &self.shared.forms;
        let Some(metadata) = files::metadata_of(&old.path)? else { return Ok(()) };
        let (source, path) = (DataFile::open_form(forms, &old.path, &old.digest)?, staging.join("data"));
        let new = DataFile::begin(files::create(&path, &[])?, path, forms.new_key()?.as_ref())?;
        let (new, mut progress) = (new.with_tail(FileTail::default()), PartProgress::new(old.digest.algorithm()));
        loop {
            let piece = source.read(progress.offset(), PIECE_BYTES)?;
            if piece.is_empty() {
                break;
            }
            self.check_space()?;
            new.write(&[&piece], progress.offset()).map_err(|source| files::io("writing", &new.path, source))?;
            progress.update(&piece);
            // The bytes of a purged blob must not stay here for long.
            if !proceed(piece.len() as u64) || !old.path.exists() {
                return Ok(());
            }
        }
        let (actual, sums) = (progress.hasher.finish(), progress.sums.finish());
        if actual != old.digest && !old.is_quarantined {
            let reason = format!("its digest is {actual}");
            return Err(StoreError::Corrupt { what: old.path.display().to_string(), reason });
        }
        new.complete(&old.digest, sums.size)?;
        // Only the order of evictions from a cache depends on it.
        let _ = metadata.accessed().and_then(|used_at| new.raw.set_times(FileTimes::new().set_accessed(used_at)));
        files::sync_file(&new.raw, &new.path)?;
        let new_sums = (!sums.is_one_chunk() && !old.is_quarantined).then(|| staging.join("sums"));
        if let Some(path) = &new_sums {
            files::create(path, &sums.stored(forms, &old.digest)?)?;
        }
        self.replace_form(old, &new, new_sums.as_deref())
    }

    fn replace_form(&self, old: &OutdatedFile, new: &DataFile, new_sums: Option<&Path>) -> Result<(), StoreError> {
        let (layout, names, OutdatedFile { digest, file, .. }) = (&self.shared.layout, &self.shared.forms.names, old);
        let plain = if old.is_quarantined { layout.quarantined(digest, *file) } else { layout.blob(digest, *file) };
        let (target, sums) = (in_form(plain, new.is_encrypted()), layout.sums(digest, *file));
        {
            let _names = names.write();
            if files::size_of(&old.path)?.is_none() {
                return Ok(());
            }
            new_sums.map_or_else(|| files::remove_file(&sums).map(drop), |new| files::rename(new, &sums))?;
            files::rename(&new.path, &target)?;
        }
        let folder = target.parent().unwrap_or(&target);
        if target != old.path {
            files::sync_dir(folder)?;
            let _names = names.write();
            files::remove_file(&old.path)?;
        }
        files::sync_dir(folder)
    }
}
