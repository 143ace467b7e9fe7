//! Deletes the versions that a bucket with versioning keeps of deleted objects.

use crate::bucket::Bucket;
use crate::error::{BucketError, BucketFailure};
use crate::names::{BLOBS, BucketProvider, MARKER, ObjectKey, folder_of};
use crate::transport::failed;
use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt, stream};
use http::{Method, Request};
use http_body_util::{BodyExt, Limited};
use object_store::ObjectStoreExt;
use object_store::client::HttpRequestBody;
use object_store::path::Path;
use object_store::signer::SignedUrlOptions;
use portolan_oci::Digest;
use serde::Deserialize;
use std::time::Duration;

const MAX_RESPONSE_BYTES: usize = 8 << 20;
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
const CONCURRENT_DELETES: usize = 16;
const SETTING: &str = "read of the versioning";
const LIST: &str = "list of object versions";
const DELETE: &str = "delete of an object version";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct VersionPage {
    version: Vec<ObjectVersion>,
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ObjectVersion {
    key: String,
    version_id: String,
    is_latest: bool,
}

impl Bucket {
    /// Whether deleted objects may still have versions. Google does not reveal that, and Azure only while versioning is
    /// on.
    ///
    /// # Errors
    /// [`BucketError::VersionsUnknown`] if S3 denies the requests about versions.
    pub async fn is_versioned(&self) -> Result<bool, BucketError> {
        if self.url.provider == BucketProvider::Google {
            return Ok(false);
        }
        if self.url.provider == BucketProvider::S3
            && let Some(answer) = self.ask_for_versioning().await?
        {
            return Ok(answer);
        }
        let marker = self.clients.store.head(&self.path(MARKER)).await.map_err(failed("read of the marker"))?;
        Ok(marker.version.is_some())
    }

    /// Returns `None` if the server does not implement versions. The marker is no substitute for an answer, because it
    /// loses its version when versioning is suspended, while older objects keep theirs.
    pub(crate) async fn ask_for_versioning(&self) -> Result<Option<bool>, BucketError> {
        match self.request(SETTING, Method::GET, &Path::default(), &[("versioning", "")]).await {
            // This also reports suspended versioning.
            Ok(answer) => return Ok(Some(String::from_utf8_lossy(&answer).contains("<Status>"))),
            Err(error) if is_unimplemented(&error) => return Ok(None),
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => {}
        }
        // Keys that may list versions find all that exist.
        match self.versions(self.path(MARKER).as_ref(), &VersionPage::default()).await {
            Ok(_) => Ok(Some(true)),
            Err(error) if is_unimplemented(&error) => Ok(None),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => Err(BucketError::VersionsUnknown(Box::new(error))),
        }
    }

    /// Deletes the earlier versions of the selected objects, among those of one blob or of all blobs.
    ///
    /// # Errors
    /// [`BucketError::KeepsVersions`] except for S3.
    pub async fn delete_versions(
        &self,
        digest: Option<Digest>,
        is_selected: &(dyn Fn(&ObjectKey) -> bool + Sync),
    ) -> Result<(), BucketError> {
        if self.url.provider != BucketProvider::S3 {
            return Err(BucketError::KeepsVersions);
        }
        let folder = format!("{}/", self.path(digest.as_ref().map_or_else(|| BLOBS.to_owned(), folder_of)));
        let mut page = self.versions(&folder, &VersionPage::default()).await?;
        loop {
            // Before the deletions, because the next page begins at a version of this one.
            let next = if page.is_truncated { Some(self.versions(&folder, &page).await?) } else { None };
            let mut deletions = Vec::new();
            for version in page.version.into_iter().filter(|version| !version.is_latest) {
                let relative = version.key.get(self.url.prefix.len()..).unwrap_or_default().trim_start_matches('/');
                if let Some(key) = ObjectKey::parse(relative).filter(is_selected) {
                    deletions.push(self.delete_version(key, version.version_id));
                }
            }
            stream::iter(deletions).buffer_unordered(CONCURRENT_DELETES).try_collect::<()>().await?;
            let Some(next) = next else { return Ok(()) };
            page = next;
        }
    }

    async fn versions(&self, folder: &str, previous: &VersionPage) -> Result<VersionPage, BucketError> {
        let mut query = vec![("versions", ""), ("prefix", folder)];
        let markers =
            [("key-marker", &*previous.next_key_marker), ("version-id-marker", &*previous.next_version_id_marker)];
        query.extend(markers.into_iter().filter(|(_, marker)| !marker.is_empty()));
        let answer = self.request(LIST, Method::GET, &Path::default(), &query).await?;
        let page: VersionPage = quick_xml::de::from_reader(answer.reader())
            .map_err(|error| BucketFailure::of_error(&error).during(LIST))?;
        let is_stuck = page.next_key_marker == previous.next_key_marker
            && page.next_version_id_marker == previous.next_version_id_marker;
        if page.is_truncated && is_stuck {
            return Err(BucketFailure::new("the server repeats a page").during(LIST));
        }
        Ok(page)
    }

    async fn delete_version(&self, key: ObjectKey, version: String) -> Result<(), BucketError> {
        match self.request(DELETE, Method::DELETE, &self.path(key), &[("versionId", &version)]).await {
            Err(error) if error.is_not_found() => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// Sends a request that the library can only sign.
    async fn request(
        &self,
        operation: &'static str,
        method: Method,
        path: &Path,
        query: &[(&str, &str)],
    ) -> Result<Bytes, BucketError> {
        let failure = |error: &(dyn std::error::Error + 'static)| BucketFailure::of_error(error).during(operation);
        let options = SignedUrlOptions::new().with_query(query.iter().copied());
        let url = self.clients.signer.signed_url_opts(method.clone(), path, SIGNATURE_LIFETIME, &options).await;
        let request = Request::builder().method(method).uri(url.map_err(failed(operation))?.as_str());
        let request = request.body(HttpRequestBody::empty()).map_err(|error| failure(&error))?;
        let response = self.clients.http.execute(request).await.map_err(|error| failure(&error))?;
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        Ok(body.map_err(|error| failure(&*error))?.to_bytes())
    }
}

fn is_unimplemented(error: &BucketError) -> bool {
    matches!(error, BucketError::Request { failure, .. } if failure.status == 501 || failure.code == "NotImplemented")
}
