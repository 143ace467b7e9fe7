//! Reads the blobs that a lost node had in the bucket of its region, with the credentials in its folder.

use super::error::CompareError;
use super::folder::LostFolder;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use portolan_bucket::{Bucket, BucketError, ObjectKey};
use portolan_cipher::KeyLookup;
use portolan_meta::keyring::{Sealed, sealed};
use portolan_meta::query;
use portolan_meta::storage::{self, BucketOptions};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_process::error::CommandError;
use std::sync::Arc;

/// The buckets in the state of a folder.
pub(super) struct FolderBuckets(Vec<Result<Bucket, BucketError>>);

struct BucketSettings {
    url: String,
    options: BucketOptions,
    /// The credentials with their name.
    credentials: Option<(String, Sealed)>,
}

impl FolderBuckets {
    /// Sends no request.
    pub(super) async fn open(folder: &LostFolder, keys: &KeyLookup) -> Result<Self, CommandError> {
        let open = |BucketSettings { url, options, credentials }| {
            let plain = credentials.and_then(|(name, value)| keys(&value.key)?.decrypt(&name, &value));
            let mut bucket =
                Bucket::open(&url, &options, plain.as_ref().and_then(|plain| str::from_utf8(plain.expose()).ok()))?;
            bucket.set_keys(Arc::clone(keys));
            Ok(bucket)
        };
        Ok(Self(folder.read(buckets).await?.into_iter().map(open).collect()))
    }

    /// Returns the unverified bytes of the latest object of a blob. The recovered cluster may have no record of it.
    pub(super) async fn read(
        &self,
        digest: Digest,
    ) -> Result<BoxStream<'static, Result<Bytes, BucketError>>, CompareError> {
        let mut failure = CompareError::NoBlob(digest);
        for bucket in &self.0 {
            let read = match bucket {
                Ok(bucket) => read_latest(bucket, &digest).await.map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            match read {
                Ok(Some(pieces)) => return Ok(pieces),
                Ok(None) => {}
                Err(reason) => failure = CompareError::Bucket { digest, reason },
            }
        }
        Err(failure)
    }
}

async fn read_latest(
    bucket: &Bucket,
    digest: &Digest,
) -> Result<Option<BoxStream<'static, Result<Bytes, BucketError>>>, BucketError> {
    let (mut listing, mut latest): (_, Option<(ObjectKey, u64)>) = (bucket.list(Some(digest)), None);
    while let Some(object) = listing.next().await.transpose()? {
        latest = (!object.key.is_table).then_some((object.key, object.size)).or(latest);
    }
    let Some((key, size)) = latest else { return Ok(None) };
    Ok(Some(bucket.read(key, 0..size).await?.1))
}

fn buckets(view: &dyn View) -> Result<Vec<BucketSettings>, ViewError> {
    let mut found = Vec::new();
    for (store, row) in query::stores(view)? {
        let Some(row) = row.bucket().filter(|row| row.has_objects()) else { continue };
        let name = storage::credentials_name(&row.region, &row.url);
        let credentials = sealed(view, &name)?.map(|value| (name, value));
        found.push(BucketSettings {
            url: row.url.clone(),
            options: storage::details(view, store)?.options,
            credentials,
        });
    }
    Ok(found)
}
