//! The data keys in a target, and the plain bytes and sizes of its files.

use crate::error::{BackupTargetError, FileDefect};
use crate::keys::TargetKeys;
use crate::record::{ENCRYPTED_FORMAT, TARGET_FILE, TargetRecord, digest_in, encrypted_name, key_path};
use crate::target::BackupTarget;
use bytes::Bytes;
use parking_lot::RwLock;
use portolan_cipher::{CHUNK_BYTES, FileCipher, HEADER_BYTES, chunk_offset, key_of, plain_size, stored_size};
use portolan_keyring::{DataKey, KeyImportError, MasterKeys};
use portolan_oci::Digest;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

impl BackupTarget {
    /// Reads whether the target is encrypted; `None` if it is new.
    ///
    /// # Errors
    /// The target failed, or a newer version has written it.
    pub async fn detect_encryption(&self) -> Result<Option<bool>, BackupTargetError> {
        match self.read_json::<TargetRecord>(TARGET_FILE).await {
            Ok(Some(TargetRecord { format, .. })) if format > ENCRYPTED_FORMAT => {
                let (place, path) = (self.place().to_owned(), TARGET_FILE.to_owned());
                return Err(BackupTargetError::Newer { place, path, format });
            }
            Ok(Some(record)) => return Ok(Some(record.format == ENCRYPTED_FORMAT)),
            Err(error) if !error.is_damage() => return Err(error),
            _ => {}
        }
        // A restore must survive the loss of the description. Unlike a blob, a plain state never begins with a header.
        let files = self.list("backups").await?.into_iter();
        let state = files.filter(|(path, size)| path.ends_with("/state.gz") && *size > 0).max();
        let Some((path, _)) = state else { return Ok(None) };
        Ok(Some(key_of(&self.read(&path, 0..HEADER_BYTES).await?).is_some()))
    }

    /// Treats the target as encrypted. Call [`Self::encrypt_with`] before writing a file.
    #[must_use]
    pub fn unlocked(mut self, masters: MasterKeys) -> Self {
        self.keys = Some(Arc::new(RwLock::new(TargetKeys { masters, ..TargetKeys::default() })));
        self
    }

    /// Lets an encrypted target use these keys without reading their files.
    pub fn add_keys(&self, known: &[DataKey]) {
        if let Some(keys) = &self.keys {
            keys.write().opened.extend(known.iter().map(|key| (key.id().0, key.clone())));
        }
    }

    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.keys.is_some()
    }

    /// Sets the key of new files for all clones of an encrypted target, which must have stored that key.
    pub fn encrypt_with(&self, key: DataKey, masters: MasterKeys) {
        if let Some(keys) = &self.keys {
            *keys.write() = TargetKeys { masters, opened: HashMap::new(), active: Some(key) };
        }
    }

    /// Reads a data key, and the text of its file.
    ///
    /// # Errors
    /// The target failed, the file is missing or damaged, or `masters` lacks its master key.
    pub async fn read_key(&self, path: &str, masters: &MasterKeys) -> Result<(DataKey, String), BackupTargetError> {
        let text: String = self.read_description(path).await?.ok_or_else(|| self.defect(path, FileDefect::Missing))?;
        // Write access to the target is enough to add a plain key, so it authenticates nothing.
        let is_permitted = !self.is_encrypted() || DataKey::import(&text).is_none();
        match masters.import(&text) {
            Ok(key) if is_permitted && key_path(&key.id().0) == path => Ok((key, text)),
            Err(KeyImportError::NeedsMaster(fingerprint)) => {
                Err(BackupTargetError::Locked { place: self.place().to_owned(), path: path.to_owned(), fingerprint })
            }
            _ => Err(self.defect(path, FileDefect::Content)),
        }
    }

    /// Returns the plain size of each blob.
    ///
    /// # Errors
    /// The target failed.
    pub async fn blob_sizes(&self) -> Result<HashMap<Digest, u64>, BackupTargetError> {
        let plain = |size| if self.is_encrypted() { plain_size(size) } else { Some(size) };
        let files = self.list("blobs").await?.into_iter();
        Ok(files.filter_map(|(path, size)| Some((digest_in(&path)?, plain(size)?))).collect())
    }

    pub(crate) const fn stored_size(&self, plain: u64) -> u64 {
        if self.is_encrypted() { stored_size(plain) } else { plain }
    }

    /// Reads plain bytes of a file that the target should have.
    ///
    /// # Errors
    /// [`BackupTargetError::is_damage`] if only this file or its key cannot be read; otherwise, the target failed.
    pub async fn read_part(&self, path: &str, range: Range<u64>) -> Result<Bytes, BackupTargetError> {
        let Some(keys) = &self.keys else { return self.read_stored(path, range).await };
        let damaged = || self.defect(path, FileDefect::Content);
        // Includes the chunk that begins at the end of the range, because the last chunk of a file may be empty.
        let (first, end) = (range.start / CHUNK_BYTES, chunk_offset(range.end / CHUNK_BYTES + 1));
        let head = self.read_stored(path, 0..if first == 0 { end } else { HEADER_BYTES }).await?;
        let key = self.open_key(keys, key_of(&head).ok_or_else(damaged)?.0).await?;
        let key = key.ok_or_else(|| self.defect(path, FileDefect::Key))?;
        let cipher = FileCipher::open(&head, &encrypted_name(path), |_| Some(key.clone())).map_err(|_| damaged())?;
        let chunks = match first {
            0 => head.slice(HEADER_BYTES as usize..),
            _ => self.read_stored(path, chunk_offset(first)..end).await?,
        };
        if chunk_offset(first) + (chunks.len() as u64) < stored_size(range.end) {
            return Err(damaged());
        }
        let plain = Bytes::from(cipher.decrypt_chunks(first, chunks.into()).map_err(|_| damaged())?);
        let [start, end] = [range.start, range.end].map(|offset| (offset - first * CHUNK_BYTES) as usize);
        Ok(plain.slice(start..end))
    }

    /// Reads a key at its first use, because another command may add keys at any time.
    pub(crate) async fn open_key(
        &self,
        keys: &RwLock<TargetKeys>,
        id: String,
    ) -> Result<Option<DataKey>, BackupTargetError> {
        if let Some(key) = keys.read().opened.get(&id) {
            return Ok(Some(key.clone()));
        }
        let masters = keys.read().masters.clone();
        match self.read_key(&key_path(&id), &masters).await {
            Ok((key, _)) => Ok(Some(keys.write().opened.entry(id).or_insert(key).clone())),
            Err(error) if error.is_damage() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn defect(&self, path: &str, defect: FileDefect) -> BackupTargetError {
        BackupTargetError::Defect { place: self.place().to_owned(), path: path.to_owned(), defect }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupTarget, BackupTargetError, CHUNK_BYTES, DataKey, Digest, FileDefect, MasterKeys, key_path};
    use crate::reader::FileReader;
    use crate::record::{BackupFile, blob_path};
    use portolan_keyring::MasterKey;
    use std::path::Path;

    const CHUNK: usize = CHUNK_BYTES as usize;

    fn new_masters() -> MasterKeys {
        MasterKeys::parse(MasterKey::generate().export().as_bytes()).unwrap()
    }

    async fn encrypted(folder: &Path, key: &DataKey, masters: &MasterKeys) -> BackupTarget {
        let target =
            BackupTarget::open(folder.to_str().unwrap(), Default::default()).unwrap().unlocked(masters.clone());
        target.write_json(&key_path(&key.id().0), &masters.first().unwrap().wrap(key)).await.unwrap();
        target.encrypt_with(key.clone(), masters.clone());
        target
    }

    async fn write(target: &BackupTarget, path: &str, content: &[u8]) -> BackupFile {
        let mut writer = target.writer(path);
        for piece in content.chunks(100_000) {
            writer.write(piece.to_vec().into()).await.unwrap();
        }
        writer.finish().await.unwrap();
        BackupFile { path: path.to_owned(), size: content.len() as u64, digest: Digest::sha256_of(content) }
    }

    async fn verify(target: &BackupTarget, file: &BackupFile) -> Result<(), BackupTargetError> {
        let mut reader = FileReader::new(target, file);
        while reader.next().await?.is_some() {}
        Ok(())
    }

    #[tokio::test]
    async fn files_have_their_plain_bytes_and_sizes_until_they_are_flipped_cut_or_swapped() {
        let folder = tempfile::tempdir().unwrap();
        let target = encrypted(folder.path(), &DataKey::generate(), &new_masters()).await;
        for size in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 2 * CHUNK, 65 * CHUNK + 5] {
            let content: Vec<u8> = (0..size).map(|offset| (offset % 251) as u8).collect();
            let file = write(&target, &blob_path(&Digest::sha256_of(&content)), &content).await;
            verify(&target, &file).await.unwrap();
            assert_eq!(target.blob_sizes().await.unwrap()[&file.digest], file.size);
            assert!(target.read_part(&file.path, file.size / 2..file.size).await.unwrap() == content[size / 2..]);
            write(&target, "other", &content).await;
            let [stored, swapped] = [&file.path, "other"].map(|path| std::fs::read(folder.path().join(path)).unwrap());
            let flipped = [0, 10, 30, 90, stored.len() - 1].map(|offset| {
                let mut flipped = stored.clone();
                flipped[offset] ^= 1;
                flipped
            });
            let cut = [0, 84, stored.len() - 28, stored.len() - 1].map(|length| stored[..length].to_vec());
            for (case, changed) in flipped.into_iter().chain(cut).chain([swapped, content]).enumerate() {
                std::fs::write(folder.path().join(&file.path), changed).unwrap();
                assert!(verify(&target, &file).await.is_err_and(|error| error.is_damage()), "{size} {case}");
            }
        }
    }

    #[tokio::test]
    async fn only_wrapped_keys_decrypt_and_another_master_key_is_not_damage() {
        let (folder, key, masters) = (tempfile::tempdir().unwrap(), DataKey::generate(), new_masters());
        let earlier = encrypted(folder.path(), &DataKey::generate(), &masters).await;
        let target = encrypted(folder.path(), &key, &masters).await;
        assert_eq!(target.detect_encryption().await.unwrap(), None);
        let file = write(&target, "backups/a/state.gz", b"rows").await;
        assert_eq!(target.detect_encryption().await.unwrap(), Some(true), "without a description");
        verify(&earlier, &file).await.unwrap();
        let locked = verify(&target.clone().unlocked(new_masters()), &file).await.unwrap_err();
        assert!(matches!(locked, BackupTargetError::Locked { .. }) && !locked.is_damage(), "{locked}");
        target.write_json(&key_path(&key.id().0), &key.export()).await.unwrap();
        assert!(matches!(verify(&target, &file).await, Err(BackupTargetError::Defect { defect: FileDefect::Key, .. })));
    }
}
