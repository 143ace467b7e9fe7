//! Reads a file of a backup, and compares it with its description.

use crate::error::{BackupTargetError, FileDefect};
use crate::record::BackupFile;
use crate::target::BackupTarget;
use bytes::Bytes;
use portolan_oci::Hasher;

/// Longest part that is read at the same time.
const PART_BYTES: u64 = 8 << 20;

/// Reads a file part by part. Only the end shows whether the content is right.
pub struct FileReader {
    target: BackupTarget,
    file: BackupFile,
    offset: u64,
    /// `None` after the end.
    hasher: Option<Hasher>,
}

impl FileReader {
    /// Reads from the beginning.
    #[must_use]
    pub fn new(target: &BackupTarget, file: &BackupFile) -> Self {
        let hasher = Some(Hasher::new(file.digest.algorithm()));
        Self { target: target.clone(), file: file.clone(), offset: 0, hasher }
    }

    /// Returns the next part; `None` if the file is complete and has the right digest.
    ///
    /// # Errors
    /// The target failed, or the file is damaged.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BackupTargetError> {
        if self.offset == self.file.size {
            let Some(hasher) = self.hasher.take() else { return Ok(None) };
            if hasher.finish() != self.file.digest {
                return Err(self.defect(FileDefect::Content));
            }
            // Nothing was read of an empty file.
            if self.file.size == 0 {
                self.check_size().await?;
                if self.target.is_encrypted() {
                    self.target.read_part(&self.file.path, 0..0).await?;
                }
            }
            return Ok(None);
        }
        let end = self.file.size.min(self.offset + PART_BYTES);
        let part = match self.target.read_part(&self.file.path, self.offset..end).await {
            Ok(part) if part.len() as u64 == end - self.offset => part,
            Ok(_) => return Err(self.check_size().await.err().unwrap_or_else(|| self.defect(FileDefect::Content))),
            Err(error) => {
                self.check_size().await?;
                return Err(error);
            }
        };
        self.offset = end;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&part);
        }
        Ok(Some(part))
    }

    /// Explains why a part cannot be read.
    async fn check_size(&self) -> Result<(), BackupTargetError> {
        let expected = self.target.stored_size(self.file.size);
        match self.target.size(&self.file.path).await? {
            None => Err(self.defect(FileDefect::Missing)),
            Some(found) if found != expected => Err(self.defect(FileDefect::Size { found, expected })),
            Some(_) => Ok(()),
        }
    }

    fn defect(&self, defect: FileDefect) -> BackupTargetError {
        self.target.defect(&self.file.path, defect)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupFile, BackupTarget, BackupTargetError, FileDefect, FileReader, PART_BYTES};
    use portolan_oci::Digest;

    async fn read(target: &BackupTarget, file: &BackupFile) -> Result<Vec<u8>, BackupTargetError> {
        let (mut reader, mut content) = (FileReader::new(target, file), Vec::new());
        while let Some(part) = reader.next().await? {
            content.extend_from_slice(&part);
        }
        assert!(reader.next().await?.is_none(), "the end stays the end");
        Ok(content)
    }

    #[tokio::test]
    async fn a_file_is_read_completely_or_its_damage_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let large = usize::try_from(PART_BYTES).unwrap() + 3;
        for size in [0, 5, large] {
            let content = vec![7; size];
            let path = folder.path().join("a");
            std::fs::write(&path, &content).unwrap();
            let file = BackupFile { path: "a".to_owned(), size: size as u64, digest: Digest::sha256_of(&content) };
            assert!(read(&target, &file).await.unwrap() == content, "{size}");
            let defect = async || match read(&target, &file).await {
                Err(BackupTargetError::Defect { defect, .. }) => defect,
                other => panic!("{size}: {:?}", other.map(|content| content.len())),
            };
            if size > 0 {
                let mut changed = content.clone();
                changed[size - 1] ^= 1;
                std::fs::write(&path, changed).unwrap();
                assert_eq!(defect().await, FileDefect::Content);
                std::fs::write(&path, &content[1..]).unwrap();
                assert_eq!(defect().await, FileDefect::Size { found: size as u64 - 1, expected: size as u64 });
            }
            std::fs::remove_file(&path).unwrap();
            assert_eq!(defect().await, FileDefect::Missing);
        }
    }
}
