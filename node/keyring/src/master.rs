//! The master key, which encrypts data keys and nothing else.

use crate::key::DataKey;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use portolan_meta::keyring::Sealed;
use zeroize::Zeroizing;

/// Maximum number of keys in one source.
const MAX_MASTER_KEYS: usize = 16;

/// Why a text has no usable master keys. No message quotes the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MasterKeyFormatError {
    #[error("it is empty")]
    Empty,
    #[error("line {0} is not a key of 64 hex digits")]
    Line(usize),
    #[error("it has more than {MAX_MASTER_KEYS} keys")]
    TooMany,
}

/// Why a stored data key cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyImportError {
    #[error("the data key is damaged")]
    Damaged,
    #[error("the data keys need the master key {0}")]
    NeedsMaster(String),
}

/// A secret key, which is erased on drop. It encrypts like a data key, and its fingerprint is derived like an id.
#[derive(Clone)]
pub struct MasterKey(DataKey);

impl MasterKey {
    #[must_use]
    pub fn generate() -> Self {
        Self(DataKey::generate())
    }

    /// Returns the 64 hex digits.
    #[must_use]
    pub fn export(&self) -> Zeroizing<String> {
        Zeroizing::new(HEXLOWER.encode(self.0.bytes()))
    }

    #[must_use]
    pub fn fingerprint(&self) -> String {
        self.0.id().0
    }

    /// Encrypts a data key under the name of its id. Returns `ID:FINGERPRINT:NONCE:CIPHERTEXT` in hex.
    #[must_use]
    pub fn wrap(&self, key: &DataKey) -> String {
        let id = key.id().0;
        let Sealed { key, nonce, ciphertext } = self.0.encrypt(&id, key.bytes());
        format!("{id}:{}:{}:{}", key.0, HEXLOWER.encode(&nonce), HEXLOWER.encode(&ciphertext))
    }
}

/// The result of [`MasterKey::wrap`].
pub(crate) struct WrappedKey<'a> {
    pub(crate) id: &'a str,
    pub(crate) master: &'a str,
    nonce: [u8; 12],
    ciphertext: Vec<u8>,
}

impl<'a> WrappedKey<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let [id, master, nonce, ciphertext] = text.trim().split(':').collect::<Vec<_>>()[..] else { return None };
        let hex = |text: &str, bytes| HEXLOWER.decode(text.as_bytes()).ok().filter(|found| found.len() == bytes);
        hex(id, 16).and(hex(master, 16))?;
        Some(Self { id, master, nonce: hex(nonce, 12)?.try_into().ok()?, ciphertext: hex(ciphertext, 48)? })
    }

    fn decrypt(&self, MasterKey(master): &MasterKey) -> Option<DataKey> {
        let value = Sealed { key: master.id(), nonce: self.nonce, ciphertext: self.ciphertext.clone().into() };
        DataKey::from_bytes(master.decrypt(self.id, &value)?.expose())
    }
}

/// The master keys of one source, in its order.
#[derive(Clone, Default)]
pub struct MasterKeys(pub(crate) Vec<MasterKey>);

impl MasterKeys {
    /// Reads one key per line. Ignores a byte-order mark, blank lines, and lines that begin with `#`.
    ///
    /// # Errors
    /// See [`MasterKeyFormatError`].
    pub fn parse(text: &[u8]) -> Result<Self, MasterKeyFormatError> {
        let text = Zeroizing::new(String::from_utf8_lossy(text).into_owned());
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
            // Concatenated files have a mark in each line.
            let line = line.trim_start_matches('\u{feff}').trim();
            if !line.is_empty() && !line.starts_with('#') {
                let bytes = Zeroizing::new(HEXLOWER_PERMISSIVE.decode(line.as_bytes()).unwrap_or_default());
                keys.push(MasterKey(DataKey::from_bytes(&bytes).ok_or(MasterKeyFormatError::Line(number))?));
            }
        }
        match keys.len() {
            0 => Err(MasterKeyFormatError::Empty),
            1..=MAX_MASTER_KEYS => Ok(Self(keys)),
            _ => Err(MasterKeyFormatError::TooMany),
        }
    }

    #[must_use]
    pub fn first(&self) -> Option<&MasterKey> {
        self.0.first()
    }

    #[must_use]
    pub fn get(&self, fingerprint: &str) -> Option<&MasterKey> {
        self.0.iter().find(|key| key.fingerprint() == fingerprint)
    }

    #[must_use]
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(MasterKey::fingerprint).collect()
    }

    /// Reads the result of [`MasterKey::wrap`] or of [`DataKey::export`].
    ///
    /// # Errors
    /// See [`KeyImportError`].
    pub fn import(&self, text: &str) -> Result<DataKey, KeyImportError> {
        let Some(wrapped) = WrappedKey::parse(text) else {
            return DataKey::import(text).ok_or(KeyImportError::Damaged);
        };
        // All keys are tried, so that a damaged fingerprint does not look like a wrong key.
        self.0.iter().find_map(|master| wrapped.decrypt(master)).ok_or_else(|| match self.get(wrapped.master) {
            Some(_) => KeyImportError::Damaged,
            None => KeyImportError::NeedsMaster(wrapped.master.to_owned()),
        })
    }
}
