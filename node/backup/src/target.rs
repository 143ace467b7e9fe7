//! A folder or a bucket with backups.

use crate::error::BackupTargetError;
use crate::keys::TargetKeys;
use crate::record::{TARGET_FILE, TargetRecord, encrypted_name};
use crate::unfinished;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, WriteMultipart};
use parking_lot::RwLock;
use portolan_bucket::{BackupBucketError, BucketAccess, is_missing_key, open_for_backups};
use portolan_cipher::Encryptor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// Size of the parts in which a large file is uploaded.
const PART_BYTES: usize = 16 << 20;
/// Number of parts that a bucket accepts for a file.
const MAX_PARTS: u64 = 10_000;
/// Size of the parts of a file that arrives from elsewhere meanwhile: the minimum of buckets.
const SMALL_PART_BYTES: usize = 5 << 20;
/// Parts of one file that are uploaded at the same time. Each one is in memory, and so is the next one.
const PARTS_IN_FLIGHT: usize = 2;
/// Attempts to read a part of a file while the target returns other files.
const READ_ATTEMPTS: u32 = 2;

/// A folder or a bucket with backups. Each file appears only when it is complete and durable.
#[derive(Clone, Debug)]
pub struct BackupTarget {
    store: Arc<dyn ObjectStore>,
    place: String,
    /// Present if the target is encrypted.
    pub(crate) keys: Option<Arc<RwLock<TargetKeys>>>,
}

impl BackupTarget {
    /// Opens a folder, which has to exist, or `s3://BUCKET/PREFIX`. Sends no request.
    ///
    /// # Errors
    /// See [`BackupTargetError`].
    pub fn open(place: &str, access: BucketAccess<'_>) -> Result<Self, BackupTargetError> {
        let failed = |source| BackupTargetError::Store { place: place.to_owned(), source };
        let store: Arc<dyn ObjectStore> = match place.split_once("://") {
            Some(("s3", location)) if !location.is_empty() && !location.starts_with('/') => {
                open_for_backups(location, access).map_err(|error| match error {
                    BackupBucketError::Store(source) => failed(source),
                    error => BackupTargetError::Bucket(error),
                })?
            }
            Some(_) => return Err(BackupTargetError::Invalid(place.to_owned())),
            None => Arc::new(LocalFileSystem::new_with_prefix(place).map_err(failed)?.with_fsync(true)),
        };
        Ok(Self { store, place: place.to_owned(), keys: None })
    }

    /// The target as the operator gave it.
    #[must_use]
    pub fn place(&self) -> &str {
        &self.place
    }

    fn failed(&self, source: object_store::Error) -> BackupTargetError {
        BackupTargetError::Store { place: self.place.clone(), source }
    }

    /// Returns the size of a file in bytes; `None` if it does not exist.
    ///
    /// # Errors
    /// The target failed.
    pub async fn size(&self, path: &str) -> Result<Option<u64>, BackupTargetError> {
        match self.store.head(&path.into()).await {
            Ok(found) => Ok(Some(found.size)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Reads a part of a file, which should have at most 16 MiB.
    ///
    /// # Errors
    /// The target failed, or has no such file.
    pub async fn read(&self, path: &str, range: Range<u64>) -> Result<Bytes, BackupTargetError> {
        self.store.get_range(&path.into(), range).await.map_err(|error| self.failed(error))
    }

    /// Reads a part of a file that the target should have. Distinguishes a file that cannot be read from a target that
    /// does not respond.
    ///
    /// # Errors
    /// [`BackupTargetError::Unreadable`] if the target returns other files, but not this one; otherwise, it failed.
    pub(crate) async fn read_stored(&self, path: &str, range: Range<u64>) -> Result<Bytes, BackupTargetError> {
        let mut failures = 0;
        loop {
            let source = match self.store.get_range(&path.into(), range.clone()).await {
                Ok(part) => return Ok(part),
                Err(source) => source,
            };
            failures += 1;
            if !self.returns_other_files().await {
                return Err(self.failed(source));
            }
            if failures == READ_ATTEMPTS {
                return Err(self.unreadable(path, source));
            }
        }
    }

    /// Whether the target returns its description, which every target in use has.
    async fn returns_other_files(&self) -> bool {
        let description = self.read_json::<TargetRecord>(TARGET_FILE).await;
        matches!(description, Ok(Some(_)) | Err(BackupTargetError::Damaged { .. }))
    }

    fn unreadable(&self, path: &str, source: object_store::Error) -> BackupTargetError {
        BackupTargetError::Unreadable { place: self.place.clone(), path: path.to_owned(), source }
    }

    /// Reads the description of a backup or of log entries; `None` if it does not exist. Distinguishes a file that
    /// cannot be read from a target that does not respond, so that one bad file does not hide the others.
    ///
    /// # Errors
    /// [`BackupTargetError::is_damage`] if the file is damaged or cannot be read; otherwise, the target failed.
    pub async fn read_description<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, BackupTargetError> {
        let source = match self.read_json(path).await {
            Err(BackupTargetError::Store { source, .. }) => source,
            read => return read,
        };
        let is_only_this = self.returns_other_files().await;
        Err(if is_only_this { self.unreadable(path, source) } else { self.failed(source) })
    }

    /// Reads a description; `None` if it does not exist.
    ///
    /// # Errors
    /// The target failed, or the file is damaged.
    pub async fn read_json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, BackupTargetError> {
        let found = match self.store.get(&path.into()).await {
            Ok(found) => found,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.failed(error)),
        };
        let text = found.bytes().await.map_err(|error| self.failed(error))?;
        serde_json::from_slice(&text).map(Some).map_err(|source| BackupTargetError::Damaged {
            place: self.place.clone(),
            path: path.to_owned(),
            source,
        })
    }

    /// Writes a description, and replaces an existing one.
    ///
    /// # Errors
    /// The target failed.
    pub async fn write_json<T: Serialize + Sync>(&self, path: &str, value: &T) -> Result<(), BackupTargetError> {
        let text = serde_json::to_vec_pretty(value).expect("descriptions have only texts and numbers");
        let written = self.store.put(&path.into(), PutPayload::from(text)).await;
        written.map(|_| ()).map_err(|error| self.failed(error))
    }

    /// Begins to write a file. It appears with [`TargetWriter::finish`].
    ///
    /// # Panics
    /// The target is encrypted, and was only opened for reading.
    #[must_use]
    pub fn writer(&self, path: &str) -> TargetWriter {
        let key = self.keys.as_ref().map(|keys| keys.read().active.clone().expect("a backup stores its keys first"));
        TargetWriter {
            encryptor: key.map(|key| Box::new(Encryptor::new(&key, &encrypted_name(path)))),
            target: self.clone(),
            path: path.into(),
            part_bytes: PART_BYTES,
            first: Vec::new(),
            first_bytes: 0,
            upload: None,
        }
    }

    /// Returns the paths and sizes of all files in a folder and below.
    ///
    /// # Errors
    /// The target failed.
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, BackupTargetError> {
        self.describe_files(folder, |file| (file.location.to_string(), file.size)).await
    }

    /// Returns the paths of all files in a folder and below with the times of their last changes, in milliseconds since
    /// the Unix epoch. In a bucket, they are by the clock of its server.
    ///
    /// # Errors
    /// The target failed.
    pub async fn change_times(&self, folder: &str) -> Result<Vec<(String, i64)>, BackupTargetError> {
        self.describe_files(folder, |file| (file.location.to_string(), file.last_modified.timestamp_millis())).await
    }

    async fn describe_files<T>(
        &self,
        folder: &str,
        describe: impl Fn(ObjectMeta) -> T + Send,
    ) -> Result<Vec<T>, BackupTargetError> {
        let files = self.store.list(Some(&ObjectPath::from(folder))).map_ok(describe);
        files.try_collect().await.map_err(|error| self.failed(error))
    }

    /// Removes what commands have left in a folder that were killed more than a day ago. Buckets have rules for that.
    /// Blocks.
    ///
    /// # Errors
    /// The folder cannot be read, or a file cannot be removed.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        if self.place.contains("://") { Ok(()) } else { unfinished::remove(Path::new(&self.place)) }
    }

    /// Removes a file, if it exists.
    ///
    /// # Errors
    /// The target failed.
    pub async fn remove(&self, path: &str) -> Result<(), BackupTargetError> {
        match self.store.delete(&path.into()).await {
            Err(error) if !is_missing_key(&error) => Err(self.failed(error)),
            _ => Ok(()),
        }
    }

    /// Removes files, as far as they exist.
    ///
    /// # Errors
    /// The target failed. Some of the files may be gone.
    pub async fn remove_all(&self, paths: Vec<String>) -> Result<(), BackupTargetError> {
        let paths = stream::iter(paths).map(|path| Ok(ObjectPath::from(path)));
        let mut removed = self.store.delete_stream(paths.boxed());
        while let Some(result) = removed.next().await {
            match result {
                Err(error) if !is_missing_key(&error) => return Err(self.failed(error)),
                _ => {}
            }
        }
        Ok(())
    }
}

/// A file that is being written. Small files take one request, larger ones one for each part.
pub struct TargetWriter {
    encryptor: Option<Box<Encryptor>>,
    target: BackupTarget,
    path: ObjectPath,
    part_bytes: usize,
    /// Everything that was written before the first part was full.
    first: Vec<Bytes>,
    first_bytes: usize,
    upload: Option<WriteMultipart>,
}

impl TargetWriter {
    /// Uploads smaller parts, for files of up to 48 GiB. So a slow target accepts pieces more often, and the node that
    /// sends the data does not take this command for dead.
    #[must_use]
    pub fn in_small_parts(self) -> Self {
        Self { part_bytes: SMALL_PART_BYTES, ..self }
    }

    /// Enlarges the parts if a file of this size would have too many.
    #[must_use]
    pub fn for_size(self, bytes: u64) -> Self {
        let needed = usize::try_from(self.target.stored_size(bytes).div_ceil(MAX_PARTS)).unwrap_or(usize::MAX);
        Self { part_bytes: self.part_bytes.max(needed), ..self }
    }

    /// Appends a piece. Waits while too many parts are on their way.
    ///
    /// # Errors
    /// The target failed. Use [`Self::abort`] then.
    pub async fn write(&mut self, piece: Bytes) -> Result<(), BackupTargetError> {
        let piece = self.encryptor.as_mut().map(|encryptor| encryptor.update(&piece).into()).unwrap_or(piece);
        if let Some(upload) = &mut self.upload {
            let in_flight = if self.part_bytes > PART_BYTES { 1 } else { PARTS_IN_FLIGHT };
            upload.wait_for_capacity(in_flight).await.map_err(|error| self.target.failed(error))?;
            upload.put(piece);
            return Ok(());
        }
        self.first_bytes += piece.len();
        self.first.push(piece);
        if self.first_bytes > self.part_bytes {
            let upload = self.target.store.put_multipart(&self.path).await;
            let upload = upload.map_err(|error| self.target.failed(error))?;
            let mut upload = WriteMultipart::new_with_chunk_size(upload, self.part_bytes);
            self.first.drain(..).for_each(|piece| upload.put(piece));
            self.upload = Some(upload);
        }
        Ok(())
    }

    /// Completes the file, which replaces an existing one.
    ///
    /// # Errors
    /// The target failed. The file does not exist then, or is the earlier one.
    pub async fn finish(mut self) -> Result<(), BackupTargetError> {
        if let Some(last) = self.encryptor.take().map(|encryptor| Bytes::from(encryptor.finish())) {
            match &mut self.upload {
                Some(upload) => upload.put(last),
                None => self.first.push(last),
            }
        }
        let Self { target, path, first, upload, .. } = self;
        let finished = match upload {
            Some(upload) => upload.finish().await,
            None => target.store.put(&path, first.into_iter().collect()).await,
        };
        finished.map(|_| ()).map_err(|error| target.failed(error))
    }

    /// Gives up the file, and removes the parts that are in the target.
    ///
    /// # Errors
    /// The target failed. It may keep the parts then, which are invisible.
    pub async fn abort(self) -> Result<(), BackupTargetError> {
        match self.upload {
            Some(upload) => upload.abort().await.map_err(|error| self.target.failed(error)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        Arc, BackupTarget, BackupTargetError, Bytes, LocalFileSystem, ObjectMeta, ObjectPath, ObjectStore, PART_BYTES,
        Path, PutPayload, TARGET_FILE, TargetRecord,
    };
    use crate::reader::FileReader;
    use crate::record::{BackupFile, FORMAT, backup_record_path};
    use crate::stored::stored_backups;
    use async_trait::async_trait;
    use futures::stream::BoxStream;
    use object_store::{
        CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, PutMultipartOptions, PutOptions, PutResult,
    };
    use portolan_oci::Digest;
    use serde_json::json;
    use std::fmt::{self, Display, Formatter};

    #[tokio::test]
    async fn a_folder_has_each_file_only_when_it_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        for length in [0, 3, PART_BYTES + 1] {
            let content = Bytes::from(vec![7; length]);
            let mut writer = target.writer("blobs/a");
            for piece in content.chunks(PART_BYTES / 2) {
                writer.write(Bytes::copy_from_slice(piece)).await.unwrap();
            }
            assert_eq!(target.size("blobs/a").await.unwrap(), None);
            writer.finish().await.unwrap();
            assert_eq!(target.list("blobs").await.unwrap(), [("blobs/a".to_owned(), length as u64)]);
            if length > 0 {
                let tail = target.read("blobs/a", length as u64 - 1..length as u64).await.unwrap();
                assert_eq!(tail, content.slice(length - 1..));
            }
            target.remove("blobs/a").await.unwrap();
            target.remove("blobs/a").await.unwrap();
        }
        let mut writer = target.writer("blobs/a");
        writer.write(Bytes::from(vec![7; PART_BYTES + 1])).await.unwrap();
        writer.abort().await.unwrap();
        assert!(target.list("blobs").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn descriptions_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        assert_eq!(target.read_json::<TargetRecord>(TARGET_FILE).await.unwrap(), None);
        let record = TargetRecord { format: FORMAT, cluster_id: "c".to_owned(), omits_plain_keys: true };
        target.write_json(TARGET_FILE, &record).await.unwrap();
        assert_eq!(target.read_json(TARGET_FILE).await.unwrap(), Some(record));
        std::fs::write(folder.path().join(TARGET_FILE), "{").unwrap();
        let damaged = target.read_json::<TargetRecord>(TARGET_FILE).await;
        assert!(matches!(damaged, Err(BackupTargetError::Damaged { .. })), "{damaged:?}");
    }

    /// A folder on a disk that does not return the content of one file, which has this path.
    #[derive(Debug)]
    struct BadDisk(LocalFileSystem, &'static str);

    fn on_bad_disk(folder: &Path, bad: &'static str) -> BackupTarget {
        let store = Arc::new(BadDisk(LocalFileSystem::new_with_prefix(folder).unwrap(), bad));
        BackupTarget { store, place: "disk".to_owned(), keys: None }
    }

    impl Display for BadDisk {
        fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
            f.write_str("a bad disk")
        }
    }

    #[async_trait]
    impl ObjectStore for BadDisk {
        async fn put_opts(
            &self,
            path: &ObjectPath,
            content: PutPayload,
            options: PutOptions,
        ) -> object_store::Result<PutResult> {
            self.0.put_opts(path, content, options).await
        }

        async fn put_multipart_opts(
            &self,
            path: &ObjectPath,
            options: PutMultipartOptions,
        ) -> object_store::Result<Box<dyn MultipartUpload>> {
            self.0.put_multipart_opts(path, options).await
        }

        async fn get_opts(&self, path: &ObjectPath, options: GetOptions) -> object_store::Result<GetResult> {
            if path.as_ref() == self.1 && !options.head {
                return Err(object_store::Error::Generic { store: "test", source: "a bad sector".into() });
            }
            self.0.get_opts(path, options).await
        }

        fn delete_stream(
            &self,
            paths: BoxStream<'static, object_store::Result<ObjectPath>>,
        ) -> BoxStream<'static, object_store::Result<ObjectPath>> {
            self.0.delete_stream(paths)
        }

        fn list(&self, folder: Option<&ObjectPath>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
            self.0.list(folder)
        }

        async fn list_with_delimiter(&self, folder: Option<&ObjectPath>) -> object_store::Result<ListResult> {
            self.0.list_with_delimiter(folder).await
        }

        async fn copy_opts(
            &self,
            from: &ObjectPath,
            to: &ObjectPath,
            options: CopyOptions,
        ) -> object_store::Result<()> {
            self.0.copy_opts(from, to, options).await
        }
    }

    #[tokio::test]
    async fn a_bad_sector_is_not_mistaken_for_a_target_that_does_not_respond() {
        let folder = tempfile::tempdir().unwrap();
        let target = on_bad_disk(folder.path(), "bad");
        std::fs::write(folder.path().join("bad"), "content").unwrap();
        // Without its description, the folder may be that of a disk that is no longer mounted.
        assert!(matches!(target.read_part("bad", 0..7).await, Err(BackupTargetError::Store { .. })));
        let record = TargetRecord { format: FORMAT, cluster_id: "c".to_owned(), omits_plain_keys: true };
        target.write_json(TARGET_FILE, &record).await.unwrap();
        let unreadable = target.read_part("bad", 0..7).await.unwrap_err();
        assert!(unreadable.is_damage(), "{unreadable:?}");
        assert_eq!(unreadable.to_string(), "bad in disk cannot be read: Generic test error: a bad sector");
        let file = BackupFile { path: "bad".to_owned(), size: 7, digest: Digest::sha256_of(b"content") };
        let read = FileReader::new(&target, &file).next().await;
        assert!(matches!(read, Err(BackupTargetError::Unreadable { .. })), "{read:?}");
    }

    #[tokio::test]
    async fn a_description_in_a_bad_sector_hides_no_other_backup() {
        let folder = tempfile::tempdir().unwrap();
        let target = on_bad_disk(folder.path(), "backups/b/backup.json");
        for id in ["a", "b", "c"] {
            let file = BackupFile { path: "state.gz".to_owned(), size: 0, digest: Digest::sha256_of(b"") };
            let backup = json!({
                "format": FORMAT, "id": id, "version": "0.2.0", "cluster_id": "c", "epoch": 0, "index": 7, "at_ms": 7,
                "state": file, "blobs": null, "missing": [],
            });
            target.write_json(&backup_record_path(id), &backup).await.unwrap();
        }
        assert!(stored_backups(&target).await.is_err(), "the disk may not be mounted any more");
        target
            .write_json(
                TARGET_FILE,
                &TargetRecord { format: FORMAT, cluster_id: "c".to_owned(), omits_plain_keys: true },
            )
            .await
            .unwrap();
        let found = stored_backups(&target).await.unwrap();
        let complete: Vec<&str> = found.complete.iter().map(|backup| backup.id.as_str()).collect();
        assert_eq!(complete, ["c", "a"]);
        let damaged: Vec<String> = found.damaged.iter().map(ToString::to_string).collect();
        assert_eq!(damaged, ["backups/b/backup.json in disk cannot be read: Generic test error: a bad sector"]);
    }

    #[test]
    fn a_missing_folder_and_an_unknown_scheme_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let missing = folder.path().join("missing");
        assert!(matches!(
            BackupTarget::open(missing.to_str().unwrap(), Default::default()),
            Err(BackupTargetError::Store { .. })
        ));
        assert!(matches!(BackupTarget::open("gs://bucket", Default::default()), Err(BackupTargetError::Invalid(_))));
        assert!(matches!(BackupTarget::open("s3:///prefix", Default::default()), Err(BackupTargetError::Invalid(_))));
    }

    #[test]
    fn no_file_needs_more_than_ten_thousand_parts() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        for (bytes, part_bytes) in
            [(0, 16 << 20), (160_000 << 20, 16 << 20), ((160_000 << 20) + 1, (16 << 20) + 1), (1 << 40, 109_951_163)]
        {
            assert_eq!(target.writer("file").for_size(bytes).part_bytes, part_bytes, "{bytes}");
        }
    }
}
