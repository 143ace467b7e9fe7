//! Whole files, from the first byte to the last. Less than one chunk stays in memory between two pieces.

use crate::format::{CHUNK, CipherError, FileCipher, HEADER, OVERHEAD, STORED_CHUNK, plain_size};
use portolan_keyring::DataKey;
use portolan_meta::keyring::DataKeyId;
use std::mem::{replace, take};
use std::sync::Arc;

/// Finds a data key.
pub type KeyLookup = Arc<dyn Fn(&DataKeyId) -> Option<DataKey> + Send + Sync>;

/// Encrypts a file piece by piece.
pub struct Encryptor {
    cipher: FileCipher,
    /// Empty once it was returned.
    header: Vec<u8>,
    index: u64,
    rest: Vec<u8>,
}

impl Encryptor {
    #[must_use]
    pub fn new(key: &DataKey, name: &str) -> Self {
        let cipher = FileCipher::create(key);
        Self { header: cipher.header(name), cipher, index: 0, rest: Vec::new() }
    }

    /// Returns the next bytes of the file, which may be none.
    #[must_use]
    pub fn update(&mut self, mut plain: &[u8]) -> Vec<u8> {
        let mut out = take(&mut self.header);
        out.reserve_exact((self.rest.len() + plain.len()) / CHUNK * STORED_CHUNK);
        while let Some(filling) = plain.split_off(..CHUNK - self.rest.len()) {
            self.cipher.encrypt_pieces(self.index, &[&self.rest, filling], &mut out);
            self.rest.clear();
            self.index += 1;
        }
        self.rest.extend_from_slice(plain);
        out
    }

    /// Returns the last bytes of the file.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        let mut out = self.header;
        self.cipher.encrypt_chunk(self.index, &self.rest, &mut out);
        out
    }
}

/// Decrypts a file piece by piece. It returns only authentic bytes, and [`Self::finish`] proves that none is missing.
pub struct Decryptor {
    name: String,
    keys: KeyLookup,
    /// Present after the header.
    cipher: Option<FileCipher>,
    index: u64,
    rest: Vec<u8>,
}

impl Decryptor {
    #[must_use]
    pub fn new(name: &str, keys: KeyLookup) -> Self {
        Self { name: name.to_owned(), keys, cipher: None, index: 0, rest: Vec::new() }
    }

    /// Returns the next plain bytes, which may be none.
    ///
    /// # Errors
    /// See [`CipherError`].
    pub fn update(&mut self, stored: &[u8]) -> Result<Vec<u8>, CipherError> {
        self.rest.extend_from_slice(stored);
        if self.cipher.is_none() && self.rest.len() >= HEADER {
            self.cipher = Some(FileCipher::open(&self.rest, &self.name, &*self.keys)?);
            self.rest.drain(..HEADER);
        }
        let count = self.rest.len() / STORED_CHUNK;
        let Some(cipher) = self.cipher.as_ref().filter(|_| count > 0) else { return Ok(Vec::new()) };
        let rest = self.rest.split_off(count * STORED_CHUNK);
        let plain = cipher.decrypt_chunks(self.index, replace(&mut self.rest, rest))?;
        self.index += count as u64;
        Ok(plain)
    }

    /// Returns the last plain bytes.
    ///
    /// # Errors
    /// See [`CipherError`].
    pub fn finish(self) -> Result<Vec<u8>, CipherError> {
        let cipher = self.cipher.ok_or(CipherError::Header)?;
        if self.rest.len() < OVERHEAD {
            return Err(CipherError::Truncated);
        }
        cipher.decrypt_chunks(self.index, self.rest)
    }
}

/// Encrypts a small file.
#[must_use]
pub fn encrypt(key: &DataKey, name: &str, plain: &[u8]) -> Vec<u8> {
    let mut encryptor = Encryptor::new(key, name);
    [encryptor.update(plain), encryptor.finish()].concat()
}

/// Decrypts a small file.
///
/// # Errors
/// See [`CipherError`].
pub fn decrypt(
    name: &str,
    stored: &[u8],
    keys: impl Fn(&DataKeyId) -> Option<DataKey>,
) -> Result<Vec<u8>, CipherError> {
    let cipher = FileCipher::open(stored, name, keys)?;
    plain_size(stored.len() as u64).ok_or(CipherError::Truncated)?;
    cipher.decrypt_chunks(0, stored[HEADER..].to_vec())
}
