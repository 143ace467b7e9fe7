//! Writes blobs within a memory budget, without copying the bytes of plain ones.

use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::names::ObjectKey;
use crate::transport::failed;
use crate::uploads::OpenUpload;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Fuse};
use futures::{FutureExt, StreamExt, TryStreamExt};
use object_store::{ObjectStoreExt, PutPayload};
use portolan_cipher::{Encryptor, encrypt, stored_size};
use portolan_keyring::DataKey;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::timeout;

/// The largest blob that is written with one request, and has no checksum table.
pub const SINGLE_PUT_BYTES: u64 = 16 << 20;
/// The bytes of one checksum, as on a disk.
const CHUNK_BYTES: u64 = 256 << 10;
const MAX_PARTS: u64 = 10_000;
/// Memory for the parts of one blob.
const WINDOW_BYTES: u64 = 3 * SINGLE_PUT_BYTES;
const SMALL_BYTES: u64 = 1 << 20;
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The bytes that all writes of the process may hold, and the share of the multipart uploads, which can take minutes.
static BUDGET: Semaphore = Semaphore::const_new(128 << 20);
static MULTIPART_BUDGET: Semaphore = Semaphore::const_new(MULTIPART_BYTES as usize);
const MULTIPART_BYTES: u64 = 2 * WINDOW_BYTES;

impl Bucket {
    /// Writes a blob, and above [`SINGLE_PUT_BYTES`] its checksum table. The object appears last, and only after
    /// `content` has ended without an error. `data_key` encrypts both, and must be the key whose number is in the id.
    ///
    /// # Errors
    /// [`BucketError::Source`] if `content` fails or has another size.
    pub async fn put(
        &self,
        key: ObjectKey,
        size: u64,
        content: BoxStream<'_, io::Result<Bytes>>,
        data_key: Option<&DataKey>,
    ) -> Result<(), BucketError> {
        let (store, path) = (Arc::clone(&self.clients.store), self.path(key));
        let encryptor = data_key.map(|data_key| Encryptor::new(data_key, &key.digest.to_string()));
        let (content, rest, sums) = (content.fuse(), Bytes::new(), Vec::new());
        let mut parts = PayloadSplitter { content, size, data_key, encryptor, received: 0, offset: 0, rest, sums };
        if size <= SINGLE_PUT_BYTES {
            let _memory = BUDGET.acquire_many(size as u32).await;
            let payload = parts.next(size).await?;
            let put = async move { store.put(&path, payload).await.map(drop) }.boxed();
            return if size <= SMALL_BYTES { put.await.map_err(failed("put")) } else { send(put, "put").await };
        }
        let held = part_bytes(size).clamp(WINDOW_BYTES, MULTIPART_BYTES).min(size) as u32;
        let _memory = (MULTIPART_BUDGET.acquire_many(held).await, BUDGET.acquire_many(held).await);
        let upload = self.begin_upload(key).await?;
        let result = self.put_parts(&upload, parts).await;
        // After a failure here, the record of the upload leads to its parts.
        let _ = match result {
            Ok(()) => timeout(ABORT_TIMEOUT, self.forget_upload(key)).await,
            Err(_) => timeout(ABORT_TIMEOUT, self.abort_upload(&upload)).await,
        };
        result
    }

    async fn put_parts(&self, upload: &OpenUpload, mut parts: PayloadSplitter<'_>) -> Result<(), BucketError> {
        let (part_bytes, path) = (part_bytes(parts.size), self.path(upload.key));
        let (mut sending, mut sent) = (JoinSet::new(), BTreeMap::new());
        while !parts.has_ended() {
            let (payload, number) = (parts.next(part_bytes).await?, sent.len() + sending.len());
            let (store, path, id) = (Arc::clone(&self.clients.multipart), path.clone(), upload.id.clone());
            let put = async move { Ok((number, store.put_part(&path, &id, number, payload).await?)) };
            sending.spawn(send(put.boxed(), "multipart put"));
            while (parts.has_ended() || (sending.len() as u64 + 1) * part_bytes > WINDOW_BYTES)
                && let Some(part) = sending.join_next().await
            {
                sent.extend([part.map_err(interrupted)??]);
            }
        }
        let mut table: Vec<u8> = parts.sums.into_iter().flat_map(u32::to_le_bytes).collect();
        let key = ObjectKey::table(upload.key.digest, upload.key.id);
        if let Some(data_key) = parts.data_key {
            table = encrypt(data_key, &key.to_string(), &table);
        }
        self.clients.store.put(&self.path(key), table.into()).await.map_err(failed("put"))?;
        let completed =
            self.clients.multipart.complete_multipart(&path, &upload.id, sent.into_values().collect()).await;
        // If a response was lost, the server no longer knows the upload that it has completed.
        if completed.is_err() && self.has(upload.key).await.unwrap_or(false) {
            return Ok(());
        }
        completed.map(drop).map_err(failed("multipart put"))
    }
}

fn part_bytes(size: u64) -> u64 {
    size.div_ceil(MAX_PARTS).next_multiple_of(CHUNK_BYTES).max(SINGLE_PUT_BYTES)
}

/// The first poll of a request hashes its whole payload for the signature, which would block a thread of the runtime.
async fn send<T: Send + 'static>(
    mut request: BoxFuture<'static, object_store::Result<T>>,
    operation: &'static str,
) -> Result<T, BucketError> {
    let result = match spawn_blocking(move || (request.as_mut().now_or_never(), request)).await.map_err(interrupted)? {
        (Some(result), _) => result,
        (None, request) => request.await,
    };
    result.map_err(failed(operation))
}

fn interrupted(error: JoinError) -> BucketError {
    BucketError::Source(error.into())
}

/// Cuts a blob into the payloads of requests, and computes its table.
struct PayloadSplitter<'a> {
    content: Fuse<BoxStream<'a, io::Result<Bytes>>>,
    size: u64,
    data_key: Option<&'a DataKey>,
    /// Present until the end of the content.
    encryptor: Option<Encryptor>,
    /// Plain bytes in the table.
    received: u64,
    /// Stored bytes in the payloads so far.
    offset: u64,
    rest: Bytes,
    sums: Vec<u32>,
}

impl PayloadSplitter<'_> {
    fn stored(&self, plain: u64) -> u64 {
        self.data_key.map_or(plain, |_| stored_size(plain))
    }

    fn has_ended(&self) -> bool {
        self.offset == self.stored(self.size)
    }

    /// Returns the last payload only after the end of the content, because a source reports damage there. Payloads
    /// grow by the overhead of the encryption, so that it adds no request.
    async fn next(&mut self, max_bytes: u64) -> Result<PutPayload, BucketError> {
        let (end, mut pieces) = (self.stored(self.size).min(self.offset + self.stored(max_bytes)), Vec::new());
        while self.offset < end && self.has_more().await? {
            let length = (end - self.offset).min(CHUNK_BYTES).min(self.rest.len() as u64);
            self.offset += length;
            pieces.push(self.rest.split_to(length as usize));
        }
        if self.offset < end || (self.has_ended() && self.has_more().await?) {
            return Err(BucketError::Source(io::Error::other(format!("its size is not {} bytes", self.size))));
        }
        Ok(pieces.into_iter().collect())
    }

    async fn has_more(&mut self) -> Result<bool, BucketError> {
        while self.rest.is_empty() {
            self.rest = if let Some(piece) = self.content.try_next().await.map_err(BucketError::Source)? {
                self.add_to_table(&piece);
                self.encryptor.as_mut().map(|encryptor| encryptor.update(&piece).into()).unwrap_or(piece)
            } else {
                let Some(encryptor) = self.encryptor.take() else { return Ok(false) };
                encryptor.finish().into()
            };
        }
        Ok(true)
    }

    fn add_to_table(&mut self, mut plain: &[u8]) {
        while self.size > SINGLE_PUT_BYTES && !plain.is_empty() {
            let within = self.received % CHUNK_BYTES;
            let (piece, rest) = plain.split_at(plain.len().min((CHUNK_BYTES - within) as usize));
            let sum = self.sums.pop_if(|_| within > 0).unwrap_or(0);
            self.sums.push(crc32c::crc32c_append(sum, piece));
            self.received += piece.len() as u64;
            plain = rest;
        }
    }
}
