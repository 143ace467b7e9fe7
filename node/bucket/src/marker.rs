//! Checks who owns a prefix, and whether a node can use it.

use crate::bucket::Bucket;
use crate::error::{BucketError, BucketFailure};
use crate::names::{BucketProvider, MARKER, PROBES};
use crate::transport::failed;
use crate::write::SINGLE_PUT_BYTES;
use futures::TryStreamExt;
use futures::future::ready;
use object_store::ObjectStoreExt;
use portolan_cipher::stored_size;
use portolan_https::SendError;
use portolan_meta::id::NodeId;
use portolan_meta::storage::BucketMarker;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::timeout;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_MARKER_BYTES: u64 = 64 << 10;

impl Bucket {
    pub async fn marker(&self) -> Result<Option<BucketMarker>, BucketError> {
        match briefly("read of the marker", self.read_whole(&self.path(MARKER), MAX_MARKER_BYTES)).await {
            Err(error) if error.is_not_found() => Ok(None),
            json => serde_json::from_slice(&json?).map(Some).map_err(|_| BucketError::MarkerDamaged),
        }
    }

    pub async fn write_marker(&self, marker: &BucketMarker) -> Result<(), BucketError> {
        let json = format!("{}\n", serde_json::json!(marker));
        briefly("put of the marker", self.clients.store.put(&self.path(MARKER), json.into())).await.map(drop)
    }

    /// Deletes the probes and the data keys, and then the marker.
    pub async fn delete_marker(&self) -> Result<(), BucketError> {
        let probes = self.keys(PROBES).try_filter_map(|(key, _)| ready(Ok(is_probe(&key).then(|| self.path(key)))));
        self.delete_paths(probes.try_collect().await?, self.deletes_singly).await?;
        self.delete_keys().await?;
        self.delete_paths(vec![self.path(MARKER)], self.deletes_singly).await
    }

    /// Checks that the bucket accepts a write.
    pub async fn probe(&self, node: NodeId) -> Result<(), BucketError> {
        let path = self.path(format!("{PROBES}/node-{node}"));
        briefly("put", self.clients.store.put(&path, "probe".into())).await.map(drop)
    }

    /// Whether the prefix has only probes.
    pub async fn is_empty(&self) -> Result<bool, BucketError> {
        // Consoles create a folder as an object with the name of the prefix.
        self.keys("").try_all(|(key, _)| ready(key.is_empty() || key == PROBES || is_probe(&key))).await
    }

    /// Tries each operation that the nodes need. Returns whether they have to delete objects singly.
    pub async fn check_permissions(&self) -> Result<bool, BucketError> {
        let unique = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let paths = ["put", "multipart"].map(|name| self.path(format!("{PROBES}/check-{unique}-{name}")));
        let store = &self.clients.store;
        store.put(&paths[0], "probe".into()).await.map_err(failed("put"))?;
        let checks = async {
            let mut upload = store.put_multipart(&paths[1]).await.map_err(failed("multipart put"))?;
            // A proxy may limit the size of requests.
            let mut part = b"probe".to_vec();
            part.resize(stored_size(SINGLE_PUT_BYTES) as usize, 0);
            upload.put_part(part.into()).await.map_err(failed("put of a part of 16 MiB"))?;
            upload.complete().await.map_err(failed("multipart put"))?;
            if store.get_range(&paths[1], 1..4).await.map_err(failed("range read"))? != "rob" {
                return Err(BucketFailure::new("the server returned other bytes").during("range read"));
            }
            let is_listed = self.keys(PROBES).try_any(|(key, _)| ready(self.path(key) == paths[0])).await?;
            is_listed.then_some(()).ok_or_else(|| BucketFailure::new("the server omitted a new object").during("list"))
        };
        let checked = checks.await;
        let deletes_singly = match self.delete_paths(paths.to_vec(), false).await {
            Err(error) if !error.is_throttled() => self.delete_paths(paths.to_vec(), true).await.map(|()| true),
            deleted => deleted.map(|()| false),
        };
        checked.and(deletes_singly)
    }

    /// Tries the requests with which the nodes make sure that deleted bytes are gone. A restore does not insist on them.
    pub async fn check_cleanup(&self) -> Result<(), BucketError> {
        let path = self.path(format!("{PROBES}/check-abort"));
        let upload = self.clients.multipart.create_multipart(&path).await.map_err(failed("multipart put"))?;
        let aborted = self.clients.aborts.abort_multipart(&path, &upload).await;
        aborted.map_err(failed("abort of an upload (s3:AbortMultipartUpload)"))?;

        if self.url.provider == BucketProvider::S3 {
            self.ask_for_versioning().await?;
        }
        Ok(())
    }
}

/// Another program may have a folder of the same name.
fn is_probe(key: &str) -> bool {
    key.strip_prefix(PROBES).is_some_and(|name| name.starts_with("/node-") || name.starts_with("/check-"))
}

async fn briefly<T>(
    operation: &'static str,
    request: impl Future<Output = object_store::Result<T>>,
) -> Result<T, BucketError> {
    let late = |_| BucketFailure::of_error(&SendError::Timeout(PROBE_TIMEOUT)).during(operation);
    timeout(PROBE_TIMEOUT, request).await.map_err(late)?.map_err(failed(operation))
}
