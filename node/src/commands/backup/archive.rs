//! The compressed files of a backup.

use super::error::BackupError;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use portolan_backup::{BackupFile, BackupTarget, BackupTargetError, FileReader, StoredBlob, TargetWriter};
use portolan_meta_archive::{ArchiveDecoder, ArchiveFrame};
use portolan_oci::{Algorithm, Hasher};
use std::io::{self, BufRead, BufReader, Read, Write};
use tokio::sync::mpsc::{self, Receiver};

/// Size from which compressed data is written.
const WRITE_BYTES: usize = 1 << 20;
/// Size of the pieces in which an archive is decoded.
const READ_BYTES: usize = 64 << 10;

/// A compressed file that is being written.
pub(super) struct ArchiveWriter {
    writer: TargetWriter,
    encoder: GzEncoder<Vec<u8>>,
    hasher: Hasher,
    size: u64,
}

impl ArchiveWriter {
    /// Appends data.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn write(&mut self, data: &[u8]) -> Result<(), BackupError> {
        self.encoder.write_all(data)?;
        if self.encoder.get_ref().len() >= WRITE_BYTES { self.send().await } else { Ok(()) }
    }

    async fn end(&mut self) -> Result<(), BackupError> {
        self.encoder.try_finish()?;
        self.send().await
    }

    async fn send(&mut self) -> Result<(), BackupError> {
        let compressed = std::mem::take(self.encoder.get_mut());
        self.hasher.update(&compressed);
        self.size += compressed.len() as u64;
        Ok(self.writer.write(compressed.into()).await?)
    }
}

/// Writes a compressed file, which appears once `fill` has appended everything.
///
/// # Errors
/// The target or `fill` failed.
pub(super) async fn write_archive<T>(
    target: &BackupTarget,
    path: String,
    fill: impl AsyncFnOnce(&mut ArchiveWriter) -> Result<T, BackupError>,
) -> Result<(BackupFile, T), BackupError> {
    let mut archive = ArchiveWriter {
        writer: target.writer(&path).in_small_parts(),
        encoder: GzEncoder::new(Vec::new(), Compression::fast()),
        hasher: Hasher::new(Algorithm::Sha256),
        size: 0,
    };
    let filled = match fill(&mut archive).await {
        Ok(filled) => archive.end().await.map(|()| filled),
        Err(error) => Err(error),
    };
    let ArchiveWriter { writer, hasher, size, .. } = archive;
    match filled {
        Ok(filled) => {
            writer.finish().await?;
            Ok((BackupFile { path, size, digest: hasher.finish() }, filled))
        }
        Err(error) => {
            // Unfinished files are invisible, and the first error matters more.
            let _ = writer.abort().await;
            Err(error)
        }
    }
}

/// Reads a compressed file with a function that blocks. The whole file is verified, also if the function ends early.
///
/// # Errors
/// The target or the function failed, or the file is damaged.
pub(crate) async fn read_archive<T: Send + 'static>(
    target: &BackupTarget,
    file: &BackupFile,
    read: impl FnOnce(GzDecoder<BlockingParts>) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let (sender, parts) = mpsc::channel(1);
    let content = BlockingParts { parts, part: Bytes::new() };
    let reading = tokio::task::spawn_blocking(move || read(GzDecoder::new(content)));
    let verified = async {
        let mut file = FileReader::new(target, file);
        while let Some(part) = file.next().await? {
            // The function may need no more.
            let _ = sender.send(part).await;
        }
        Ok::<(), BackupTargetError>(())
    }
    .await;
    // The function waits for the next part, or for the end.
    drop(sender);
    let result = reading.await?;
    // Damage is the reason for any other error.
    verified?;
    result
}

/// The parts of a file, for functions that block.
pub(crate) struct BlockingParts {
    parts: Receiver<Bytes>,
    part: Bytes,
}

impl Read for BlockingParts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            let Some(part) = self.parts.blocking_recv() else { return Ok(0) };
            self.part = part;
        }
        let length = buffer.len().min(self.part.len());
        buffer[..length].copy_from_slice(&self.part.split_to(length));
        Ok(length)
    }
}

/// The frames of a state or a log. The last one is [`ArchiveFrame::End`].
pub(crate) struct ArchiveFrames<R> {
    content: R,
    decoder: ArchiveDecoder,
    buffer: Vec<u8>,
    has_ended: bool,
}

impl<R: Read> ArchiveFrames<R> {
    pub(crate) fn new(content: R) -> Self {
        Self { content, decoder: ArchiveDecoder::default(), buffer: vec![0; READ_BYTES], has_ended: false }
    }

    fn read_frame(&mut self) -> Result<ArchiveFrame, BackupError> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Ok(frame);
            }
            match self.content.read(&mut self.buffer)? {
                0 => return Err(BackupError::Truncated),
                length => self.decoder.push(&self.buffer[..length]),
            }
        }
    }
}

impl<R: Read> Iterator for ArchiveFrames<R> {
    type Item = Result<ArchiveFrame, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended {
            return None;
        }
        let frame = self.read_frame();
        self.has_ended = !matches!(frame, Ok(ArchiveFrame::Row { .. } | ArchiveFrame::Entry { .. }));
        Some(frame)
    }
}

/// Reads a list of blobs.
///
/// # Errors
/// Those of [`read_archive`].
pub(crate) async fn read_blob_list(target: &BackupTarget, file: &BackupFile) -> Result<Vec<StoredBlob>, BackupError> {
    read_archive(target, file, |content| BufReader::new(content).lines().map(|line| parse_blob(&line?)).collect()).await
}

fn parse_blob(line: &str) -> Result<StoredBlob, BackupError> {
    let blob = line
        .split_once(' ')
        .and_then(|(digest, size)| Some(StoredBlob { digest: digest.parse().ok()?, size: size.parse().ok()? }));
    blob.ok_or(BackupError::BlobList)
}

/// Writes a list of blobs.
///
/// # Errors
/// The target failed.
pub(super) async fn write_blob_list(
    target: &BackupTarget,
    path: String,
    blobs: &[StoredBlob],
) -> Result<BackupFile, BackupError> {
    let written = write_archive(target, path, async |archive: &mut ArchiveWriter| {
        for StoredBlob { digest, size } in blobs {
            archive.write(format!("{digest} {size}\n").as_bytes()).await?;
        }
        Ok(())
    });
    let (file, ()) = written.await?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ArchiveFrame, ArchiveFrames, ArchiveWriter, BackupError, BackupTarget, BackupTargetError};
    use super::{StoredBlob, read_archive, read_blob_list, write_archive, write_blob_list};
    use portolan_meta::family::Family;
    use portolan_oci::{Algorithm, Digest};
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    fn frames(rows: usize) -> Vec<ArchiveFrame> {
        let mut random = StdRng::seed_from_u64(1);
        let mut row = |number: usize| {
            // Random bytes do not become smaller, so that a large file has several parts.
            let mut value = vec![0; 1_024];
            random.fill_bytes(&mut value);
            ArchiveFrame::Row { family: Family::Tags, key: number.to_string().into(), value: value.into() }
        };
        let mut frames: Vec<ArchiveFrame> = (0..rows).map(&mut row).collect();
        frames.push(ArchiveFrame::End { index: 7 });
        frames
    }

    fn encoded(frames: &[ArchiveFrame]) -> Vec<u8> {
        let mut archive = Vec::new();
        frames.iter().for_each(|frame| frame.encode(&mut archive));
        archive
    }

    #[tokio::test]
    async fn an_archive_is_read_as_it_was_written_and_damage_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let frames = frames(12_000);
        let written = write_archive(&target, "a.gz".to_owned(), async |archive: &mut ArchiveWriter| {
            for piece in encoded(&frames).chunks(100_000) {
                archive.write(piece).await?;
            }
            Ok("written")
        });
        let (file, result) = written.await.unwrap();
        assert_eq!(result, "written");
        let all: Vec<ArchiveFrame> =
            read_archive(&target, &file, |content| ArchiveFrames::new(content).collect()).await.unwrap();
        assert!(all == frames);
        let first = read_archive(&target, &file, |content| Ok(ArchiveFrames::new(content).next())).await.unwrap();
        assert_eq!(first.unwrap().unwrap(), frames[0]);

        let path = folder.path().join("a.gz");
        let mut content = std::fs::read(&path).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        std::fs::write(&path, content).unwrap();
        let damaged = read_archive(&target, &file, |content| Ok(ArchiveFrames::new(content).next().is_some())).await;
        assert!(matches!(damaged, Err(BackupError::Target(BackupTargetError::Defect { .. }))), "{damaged:?}");
    }

    #[tokio::test]
    async fn a_failed_write_leaves_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let written = write_archive(&target, "a.gz".to_owned(), async |archive: &mut ArchiveWriter| {
            archive.write(b"begin").await?;
            Err::<(), BackupError>(BackupError::Truncated)
        });
        assert!(matches!(written.await, Err(BackupError::Truncated)));
        assert_eq!(target.size("a.gz").await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_list_of_blobs_keeps_sizes_and_algorithms() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let digests = Algorithm::ALL.map(|algorithm| Digest::of(algorithm, b"x"));
        let blobs = digests.map(|digest| StoredBlob { digest, size: 1 << 40 });
        let file = write_blob_list(&target, "blobs.gz".to_owned(), &blobs).await.unwrap();
        assert_eq!(read_blob_list(&target, &file).await.unwrap(), blobs);
    }
}
