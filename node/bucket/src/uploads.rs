//! Records each multipart upload in the bucket, so that any node can remove its parts after a kill. The listings of
//! uploads need another permission, and differ from server to server.

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::names::{BLOBS, BucketProvider, ObjectKey, UPLOADS};
use crate::transport::failed;
use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use portolan_meta::id::NodeId;

const MAX_RECORD_BYTES: u64 = 4 << 10;

/// A multipart upload that may have parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenUpload {
    pub key: ObjectKey,
    pub writer: NodeId,
    pub(crate) id: String,
}

impl Bucket {
    fn record_path(&self, key: ObjectKey) -> Path {
        self.path(key.to_string().replacen(BLOBS, UPLOADS, 1))
    }

    pub(crate) async fn begin_upload(&self, key: ObjectKey) -> Result<OpenUpload, BucketError> {
        let id = self.clients.multipart.create_multipart(&self.path(key)).await.map_err(failed("multipart put"))?;
        let record = format!("{} {id}", self.writer);
        self.clients.store.put(&self.record_path(key), record.into()).await.map_err(failed("put"))?;
        Ok(OpenUpload { key, writer: self.writer, id })
    }

    pub(crate) async fn forget_upload(&self, key: ObjectKey) -> Result<(), BucketError> {
        self.delete_paths(vec![self.record_path(key)], true).await
    }

    /// Returns the uploads of all nodes that are in progress or were interrupted.
    pub async fn open_uploads(&self) -> Result<Vec<OpenUpload>, BucketError> {
        let (names, mut uploads): (Vec<_>, _) = (self.keys(UPLOADS).try_collect().await?, Vec::new());
        for key in names.iter().filter_map(|(name, _)| ObjectKey::parse(&name.replacen(UPLOADS, BLOBS, 1))) {
            let record = match self.read_whole(&self.record_path(key), MAX_RECORD_BYTES).await.map_err(failed("read")) {
                Err(error) if error.is_not_found() => continue,
                record => record?,
            };
            let (writer, id) = str::from_utf8(&record).ok().and_then(|text| text.split_once(' ')).unwrap_or_default();
            uploads.push(OpenUpload { key, writer: NodeId(writer.parse().unwrap_or_default()), id: id.to_owned() });
        }
        Ok(uploads)
    }

    /// Removes the parts, the checksum table and the record of an upload. The object of a completed one stays whole.
    pub async fn abort_upload(&self, upload: &OpenUpload) -> Result<(), BucketError> {
        let (key, path) = (upload.key, self.path(upload.key));
        // Without an id, the request would delete the object.
        if !upload.id.is_empty() {
            match self.clients.aborts.abort_multipart(&path, &upload.id).await.map_err(failed("abort")) {
                Err(BucketError::Request { failure, .. }) if failure.status == 404 => {}
                aborted => aborted?,
            }
        }
        if !self.has(key).await? {
            let mut paths = vec![self.path(ObjectKey::table(key.digest, key.id))];
            // Azure has no abort. It discards the blocks of a name when that gets other content.
            if self.url.provider == BucketProvider::Azure {
                self.clients.store.put(&path, "".into()).await.map_err(failed("abort"))?;
                paths.push(path);
            }
            self.delete_paths(paths, true).await?;
        }
        self.forget_upload(key).await
    }
}
