//! The header and the chunks of a file.

use data_encoding::HEXLOWER;
use portolan_keyring::{DataKey, random};
use portolan_meta::keyring::DataKeyId;
use ring::aead::{Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use std::ops::Range;

const MAGIC: &[u8] = b"PORTENC1";
const KEY_ID: Range<usize> = 8..24;
const SALT: Range<usize> = 24..56;
pub(crate) const OVERHEAD: usize = NONCE_LEN + MAX_TAG_LEN;
pub(crate) const HEADER: usize = SALT.end + OVERHEAD;
pub(crate) const CHUNK: usize = 256 << 10;
pub(crate) const STORED_CHUNK: usize = CHUNK + OVERHEAD;

/// Length of the header.
pub const HEADER_BYTES: u64 = HEADER as u64;
/// Plain bytes in each chunk but the last.
pub const CHUNK_BYTES: u64 = CHUNK as u64;

/// A file cannot be decrypted. All variants but the first mean damage.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error("it is encrypted with the unknown data key {}", .0.0)]
    UnknownKey(DataKeyId),
    #[error("its encryption header is damaged or belongs to another file")]
    Header,
    #[error("its encrypted chunk {0} fails authentication")]
    Chunk(u64),
    #[error("it ends before its last encrypted chunk")]
    Truncated,
}

/// Returns the offset of a chunk in its file.
#[must_use]
pub const fn chunk_offset(index: u64) -> u64 {
    index.saturating_mul(STORED_CHUNK as u64).saturating_add(HEADER_BYTES)
}

/// Returns the length of a file with so many plain bytes.
#[must_use]
pub const fn stored_size(plain: u64) -> u64 {
    chunk_offset(plain / CHUNK_BYTES).saturating_add(plain % CHUNK_BYTES + OVERHEAD as u64)
}

/// Returns the plain bytes in a file of this length; `None` if no complete file has that length.
#[must_use]
pub fn plain_size(stored: u64) -> Option<u64> {
    let (body, step) = (stored.checked_sub(HEADER_BYTES)?, STORED_CHUNK as u64);
    Some(body / step * CHUNK_BYTES + (body % step).checked_sub(OVERHEAD as u64)?)
}

/// Returns the data key that a header names, without authentication; `None` if the bytes begin with no header.
#[must_use]
pub fn key_of(header: &[u8]) -> Option<DataKeyId> {
    (header.len() >= HEADER && header.starts_with(MAGIC)).then(|| DataKeyId(HEXLOWER.encode(&header[KEY_ID])))
}

/// The key of one file.
#[derive(Debug)]
pub struct FileCipher {
    key: LessSafeKey,
    /// The header up to its nonce.
    prefix: Vec<u8>,
}

impl FileCipher {
    /// Derives the key of a new file.
    #[must_use]
    #[allow(clippy::missing_panics_doc, reason = "the id of a key is always hex")]
    pub fn create(key: &DataKey) -> Self {
        let (id, salt) = (HEXLOWER.decode(key.id().0.as_bytes()).expect("an id is hex"), random::<32>());
        Self { key: key.file_key(&salt), prefix: [MAGIC, &id, &salt].concat() }
    }

    /// Derives the key of an existing file from its first bytes.
    ///
    /// # Errors
    /// `keys` lacks the data key, or the header is not that of a file with this name.
    pub fn open(header: &[u8], name: &str, keys: impl Fn(&DataKeyId) -> Option<DataKey>) -> Result<Self, CipherError> {
        let cipher = Self::resume(header, keys)?;
        cipher.open_at(&header_data(name), &mut header[SALT.end..HEADER].to_vec(), 0).ok_or(CipherError::Header)?;
        Ok(cipher)
    }

    /// Like [`Self::open`], for a growing file, whose name is not known yet.
    ///
    /// # Errors
    /// `keys` lacks the data key, or the bytes begin with no header.
    pub fn resume(header: &[u8], keys: impl Fn(&DataKeyId) -> Option<DataKey>) -> Result<Self, CipherError> {
        let id = key_of(header).ok_or(CipherError::Header)?;
        let key = keys(&id).ok_or(CipherError::UnknownKey(id))?;
        Ok(Self { key: key.file_key(&header[SALT]), prefix: header[..SALT.end].to_vec() })
    }

    /// Returns a header that binds the file to a name.
    #[must_use]
    pub fn header(&self, name: &str) -> Vec<u8> {
        let mut header = self.prefix.clone();
        self.append(&header_data(name), &[], &mut header);
        header
    }

    /// Appends the encrypted form of a chunk to `out`.
    pub fn encrypt_chunk(&self, index: u64, plain: &[u8], out: &mut Vec<u8>) {
        self.encrypt_pieces(index, &[plain], out);
    }

    /// Like [`Self::encrypt_chunk`], for a chunk in several pieces.
    pub fn encrypt_pieces(&self, index: u64, pieces: &[&[u8]], out: &mut Vec<u8>) {
        self.append(&chunk_data(index), pieces, out);
    }

    /// Decrypts consecutive chunks in place. Only the last one may be short.
    ///
    /// # Errors
    /// A chunk was changed, cut, or belongs to another position or file.
    pub fn decrypt_chunks(&self, first_index: u64, mut stored: Vec<u8>) -> Result<Vec<u8>, CipherError> {
        let mut length = 0;
        for (start, index) in (0..stored.len()).step_by(STORED_CHUNK).zip(first_index..) {
            let end = stored.len().min(start + STORED_CHUNK);
            let opened = self.open_at(&chunk_data(index), &mut stored[length..end], start - length);
            length += opened.ok_or(CipherError::Chunk(index))?;
        }
        stored.truncate(length);
        Ok(stored)
    }

    /// The nonce is random instead of derived from the position: after a crash, an upload may write other bytes there.
    fn append(&self, associated: &[u8], pieces: &[&[u8]], out: &mut Vec<u8>) {
        let (nonce, start) = (random::<NONCE_LEN>(), out.len() + NONCE_LEN);
        out.reserve(OVERHEAD + pieces.iter().map(|piece| piece.len()).sum::<usize>());
        out.extend_from_slice(&nonce);
        pieces.iter().for_each(|piece| out.extend_from_slice(piece));
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(associated), &mut out[start..]);
        out.extend_from_slice(tag.expect("a chunk is far shorter than the limit of AES-GCM").as_ref());
    }

    /// Decrypts the bytes from `start` on to the beginning of the buffer, and returns their length.
    fn open_at(&self, associated: &[u8], buffer: &mut [u8], start: usize) -> Option<usize> {
        let nonce = Nonce::try_assume_unique_for_key(&buffer.get(start..start + OVERHEAD)?[..NONCE_LEN]).ok()?;
        Some(self.key.open_within(nonce, Aad::from(associated), buffer, start + NONCE_LEN..).ok()?.len())
    }
}

fn header_data(name: &str) -> Vec<u8> {
    [&[0], name.as_bytes()].concat()
}

fn chunk_data(index: u64) -> [u8; 9] {
    let mut data = [1; 9];
    data[1..].copy_from_slice(&index.to_be_bytes());
    data
}
