//! Decrypts ranges of objects, one chunk at a time.

use crate::error::{BucketError, BucketFailure};
use crate::names::ObjectKey;
use bytes::Bytes;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_cipher::{
    CHUNK_BYTES, CipherError, FileCipher, HEADER_BYTES, KeyLookup, chunk_offset, plain_size, stored_size,
};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Number of objects whose keys stay in memory.
const CACHED_HEADERS: usize = 4_096;

pub(crate) type ObjectPieces = BoxStream<'static, Result<Bytes, BucketError>>;
/// The key of an object. A read that includes the header holds the lock.
type HeaderSlot = Arc<Mutex<Option<Arc<FileCipher>>>>;

pub(crate) struct ObjectDecryptor {
    pub(crate) keys: KeyLookup,
    headers: Mutex<HashMap<ObjectKey, HeaderSlot>>,
}

impl ObjectDecryptor {
    pub(crate) fn new(keys: KeyLookup) -> Self {
        Self { keys, headers: Mutex::default() }
    }

    /// Returns the plain size and the plain bytes in `range`. `request` does the same for the stored bytes.
    pub(crate) async fn read<F: Future<Output = Result<(u64, ObjectPieces), BucketError>>>(
        &self,
        key: ObjectKey,
        range: Range<u64>,
        request: impl Fn(Range<u64>) -> F,
    ) -> Result<(u64, ObjectPieces), BucketError> {
        let (first, slot) = (range.start / CHUNK_BYTES, self.slot(key).await);
        // Includes the empty chunk that may end the object.
        let end = stored_size(range.end.next_multiple_of(CHUNK_BYTES));
        let claim = (first == 0).then(|| slot.try_lock().ok()).flatten();
        let (stored, pieces) = request(if first == 0 { 0 } else { chunk_offset(first) }..end).await?;
        let size = plain_size(stored).ok_or(CipherError::Truncated)?;
        let mut body = StoredBody { pieces, rest: Bytes::new() };
        let cipher = if first == 0 {
            let cipher = self.open(key, &mut body).await?;
            claim.into_iter().for_each(|mut known| *known = Some(Arc::clone(&cipher)));
            cipher
        } else {
            // Only after the response, so that parallel segments get the header from the first one without a request.
            match &mut *slot.lock().await {
                Some(cipher) => Arc::clone(cipher),
                unknown => {
                    let mut header = StoredBody { pieces: request(0..HEADER_BYTES).await?.1, rest: Bytes::new() };
                    Arc::clone(unknown.insert(self.open(key, &mut header).await?))
                }
            }
        };
        let chunks = try_unfold((body, cipher, first), move |(mut body, cipher, index)| async move {
            let chunk = chunk_offset(index)..stored.min(chunk_offset(index + 1));
            if chunk.is_empty() || chunk.end > end {
                return Ok(None);
            }
            let plain = Bytes::from(cipher.decrypt_chunks(index, body.take(chunk.end - chunk.start).await?)?);
            let within = |offset: u64| offset.saturating_sub(index * CHUNK_BYTES).min(plain.len() as u64) as usize;
            let wanted = plain.slice(within(range.start)..within(range.end));
            Ok((!wanted.is_empty()).then_some((wanted, (body, cipher, index + 1))))
        });
        Ok((size, chunks.boxed()))
    }

    async fn slot(&self, key: ObjectKey) -> HeaderSlot {
        let mut headers = self.headers.lock().await;
        if headers.len() >= CACHED_HEADERS {
            headers.clear();
        }
        Arc::clone(headers.entry(key).or_default())
    }

    async fn open(&self, key: ObjectKey, body: &mut StoredBody) -> Result<Arc<FileCipher>, BucketError> {
        let header = body.take(HEADER_BYTES).await?;
        Ok(Arc::new(FileCipher::open(&header, &key.digest.to_string(), &*self.keys)?))
    }
}

/// The body of a response.
struct StoredBody {
    pieces: ObjectPieces,
    rest: Bytes,
}

impl StoredBody {
    async fn take(&mut self, length: u64) -> Result<Vec<u8>, BucketError> {
        let length = length as usize;
        let mut taken = Vec::with_capacity(length);
        while taken.len() < length {
            if self.rest.is_empty() {
                // No damage: the server has announced these bytes.
                let early = || BucketFailure::new("the response ended early").during("read");
                self.rest = self.pieces.try_next().await?.ok_or_else(early)?;
            }
            taken.extend_from_slice(&self.rest.split_to(self.rest.len().min(length - taken.len())));
        }
        Ok(taken)
    }
}

impl From<CipherError> for BucketError {
    fn from(error: CipherError) -> Self {
        match error {
            CipherError::UnknownKey(key) => Self::UnknownKey(key),
            damage => Self::Damaged(damage.into()),
        }
    }
}
