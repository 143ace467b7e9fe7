//! Reads, lists and deletes objects.

use crate::decrypt::{ObjectDecryptor, ObjectPieces};
use crate::error::BucketError;
use crate::names::{BLOBS, BucketUrl, ObjectKey, folder_of};
use crate::provider::StoreClients;
use crate::transport::failed;
use bytes::Bytes;
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStoreExt};
use portolan_cipher::{KeyLookup, decrypt, plain_size, stored_size};
use portolan_meta::id::NodeId;
use portolan_meta::storage::BucketOptions;
use portolan_oci::Digest;
use std::fmt::{self, Debug, Display, Formatter};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const SIGNED_URL_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// The table of a blob of 5 TiB, the largest object of S3.
const MAX_TABLE_BYTES: u64 = 80 << 20;

/// An object with the number of its plain bytes: `u64::MAX` if it is encrypted and has an impossible length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub key: ObjectKey,
    pub size: u64,
}

impl ListedObject {
    fn new(key: ObjectKey, stored: u64) -> Self {
        Self { key, size: key.id.key_number().map_or(stored, |_| plain_size(stored).unwrap_or(u64::MAX)) }
    }
}

/// A prefix in a bucket. Each method returns [`BucketError::Request`] if one of its requests fails.
pub struct Bucket {
    pub(crate) url: BucketUrl,
    pub(crate) clients: StoreClients,
    pub(crate) deletes_singly: bool,
    /// The node that the records of uploads name; 0 for a command.
    pub(crate) writer: NodeId,
    decryptor: ObjectDecryptor,
}

impl Debug for Bucket {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.url, f)
    }
}

impl Bucket {
    /// Creates the client, and sends no request. `credentials` is the text of the credentials file.
    ///
    /// # Errors
    /// The URL or an option is invalid, or the credentials are incomplete.
    pub fn open(url: &str, options: &BucketOptions, credentials: Option<&str>) -> Result<Self, BucketError> {
        let url = url.parse()?;
        let clients = StoreClients::new(&url, options, credentials)?;
        let decryptor = ObjectDecryptor::new(Arc::new(|_| None));
        Ok(Self { url, clients, deletes_singly: options.deletes_singly, writer: NodeId::default(), decryptor })
    }

    /// Provides the data keys for reading encrypted objects.
    pub fn set_keys(&mut self, keys: KeyLookup) {
        self.decryptor = ObjectDecryptor::new(keys);
    }

    /// Names the node in the records of its multipart uploads.
    pub const fn set_writer(&mut self, node: NodeId) {
        self.writer = node;
    }

    pub(crate) fn path(&self, key: impl Display) -> Path {
        format!("{}/{key}", self.url.prefix).into()
    }

    /// Returns the size of an object, and the bytes that it has in `range`. Does not retry.
    pub async fn read(&self, key: ObjectKey, range: Range<u64>) -> Result<(u64, ObjectPieces), BucketError> {
        if key.id.key_number().is_none() {
            return self.read_stored(key, range).await;
        }
        self.decryptor.read(key, range, |stored| self.read_stored(key, stored)).await
    }

    async fn read_stored(&self, key: ObjectKey, range: Range<u64>) -> Result<(u64, ObjectPieces), BucketError> {
        let (store, path) = (&self.clients.store, self.path(key));
        if !range.is_empty() {
            let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
            match store.get_opts(&path, options).await.map_err(failed("read")) {
                Ok(object) => {
                    let (size, pieces) = (object.meta.size, object.into_stream().map_err(failed("read")));
                    return Ok((size, pieces.try_filter(|piece| ready(!piece.is_empty())).boxed()));
                }
                // A truncated object is no outage. The caller recognizes it by its size.
                Err(BucketError::Request { failure, .. }) if failure.status == 416 => {}
                Err(error) => return Err(error),
            }
        }
        Ok((store.head(&path).await.map_err(failed("read"))?.size, stream::empty().boxed()))
    }

    /// Whether the server has an object.
    pub(crate) async fn has(&self, key: ObjectKey) -> Result<bool, BucketError> {
        match self.clients.store.head(&self.path(key)).await.map_err(failed("read")) {
            Err(error) if error.is_not_found() => Ok(false),
            found => found.map(|_| true),
        }
    }

    /// Returns the checksums of a blob. The caller must verify them: a damaged plain table is no error here.
    pub async fn table(&self, key: ObjectKey) -> Result<Vec<u32>, BucketError> {
        let key = ObjectKey::table(key.digest, key.id);
        let mut table = self.read_whole(&self.path(key), stored_size(MAX_TABLE_BYTES)).await.map_err(failed("read"))?;
        if key.id.key_number().is_some() {
            table = decrypt(&key.to_string(), &table, &*self.decryptor.keys)?.into();
        }
        Ok(table.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
    }

    /// Returns no bytes of an object that is too large.
    pub(crate) async fn read_whole(&self, path: &Path, max_bytes: u64) -> object_store::Result<Bytes> {
        let object = self.clients.store.get(path).await?;
        if object.meta.size > max_bytes { Ok(Bytes::new()) } else { object.bytes().await }
    }

    /// Lists the objects of one blob or of all blobs, in the order of their keys. Skips keys of other forms.
    pub fn list(&self, digest: Option<&Digest>) -> BoxStream<'static, Result<ListedObject, BucketError>> {
        let keys = self.keys(&digest.map_or_else(|| BLOBS.to_owned(), folder_of));
        keys.try_filter_map(|(key, size)| ready(Ok(ObjectKey::parse(&key).map(|key| ListedObject::new(key, size)))))
            .boxed()
    }

    /// Lists the keys in a folder without the prefix, each with its size.
    pub(crate) fn keys(&self, folder: &str) -> BoxStream<'static, Result<(String, u64), BucketError>> {
        let prefix = self.url.prefix.len();
        let relative = move |path: &str| path.get(prefix..).unwrap_or_default().trim_start_matches('/').to_owned();
        let objects = self.clients.store.list(Some(&self.path(folder))).map_err(failed("list"));
        objects.map_ok(move |object| (relative(object.location.as_ref()), object.size)).boxed()
    }

    /// Deletes objects. A missing one is no error.
    pub async fn delete(&self, keys: Vec<ObjectKey>) -> Result<(), BucketError> {
        self.delete_paths(keys.into_iter().map(|key| self.path(key)).collect(), self.deletes_singly).await
    }

    pub(crate) async fn delete_paths(&self, paths: Vec<Path>, singly: bool) -> Result<(), BucketError> {
        let store = if singly { &self.clients.without_bulk } else { &self.clients.store };
        let mut results = store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = results.next().await {
            match result.map_err(failed("delete")) {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns a URL with which anybody can read the object for 10 minutes. Never log it.
    pub async fn signed_url(&self, key: ObjectKey) -> Result<String, BucketError> {
        let url = self.clients.signer.signed_url(http::Method::GET, &self.path(key), SIGNED_URL_LIFETIME).await;
        Ok(url.map_err(failed("signing"))?.into())
    }
}
