//! A data key: 32 random bytes, from which HKDF-SHA256 derives its id and the key for AES-256-GCM.

use data_encoding::HEXLOWER;
use portolan_meta::keyring::{DataKeyId, Sealed};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

const SHORT: &str = "HKDF and AES-GCM fail only for lengths far beyond these";

/// A decrypted credential. It is erased on drop, and cannot be printed or serialized by accident.
pub struct PlainText(Zeroizing<Vec<u8>>);

impl PlainText {
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

/// A secret key, which is erased on drop.
#[derive(Clone)]
pub struct DataKey(Zeroizing<[u8; 32]>);

impl DataKey {
    #[must_use]
    pub fn generate() -> Self {
        Self(Zeroizing::new(random()))
    }

    /// Reads the result of [`Self::export`]. Returns `None` if the text is damaged.
    #[must_use]
    pub fn import(text: &str) -> Option<Self> {
        let (id, digits) = text.trim().split_once(':')?;
        let bytes = Zeroizing::new(HEXLOWER.decode(digits.as_bytes()).ok()?);
        Self::from_bytes(&bytes).filter(|key| key.id().0 == id)
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self(Zeroizing::new(bytes.try_into().ok()?)))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &*self.0
    }

    /// Returns `ID:KEY` in hex, the form for files, backups and other nodes. The id serves as a checksum.
    #[must_use]
    pub fn export(&self) -> String {
        format!("{}:{}", self.id().0, HEXLOWER.encode_display(&*self.0))
    }

    #[must_use]
    pub fn id(&self) -> DataKeyId {
        DataKeyId(HEXLOWER.encode(&self.derive(&[], b"id")[..16]))
    }

    /// Encrypts a value, which can then only be decrypted under the same name.
    #[must_use]
    #[allow(clippy::missing_panics_doc, reason = "callers limit the size of values")]
    pub fn encrypt(&self, name: &str, value: &[u8]) -> Sealed {
        // With room for the tag, so that no reallocation leaves a plain copy.
        let (nonce, mut bytes) = (random(), Vec::with_capacity(value.len() + AES_256_GCM.tag_len()));
        bytes.extend_from_slice(value);
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut bytes)
            .expect(SHORT);
        Sealed { key: self.id(), nonce, ciphertext: bytes.into() }
    }

    /// Returns `None` if the value was changed, or has another name or key.
    #[must_use]
    pub fn decrypt(&self, name: &str, value: &Sealed) -> Option<PlainText> {
        let (nonce, mut bytes) = (Nonce::assume_unique_for_key(value.nonce), Zeroizing::new(value.ciphertext.to_vec()));
        let length = self.cipher().open_in_place(nonce, Aad::from(name), &mut bytes).ok()?.len();
        bytes.truncate(length);
        Some(PlainText(bytes))
    }

    /// Derives the key of one file.
    #[must_use]
    pub fn file_key(&self, salt: &[u8]) -> LessSafeKey {
        self.cipher_for(salt, b"file")
    }

    fn cipher(&self) -> LessSafeKey {
        self.cipher_for(&[], b"sealed")
    }

    fn cipher_for(&self, salt: &[u8], purpose: &[u8]) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*self.derive(salt, purpose)).expect("the key has 32 bytes"))
    }

    fn derive(&self, salt: &[u8], purpose: &[u8]) -> Zeroizing<[u8; 32]> {
        let (secret, mut derived) = (Salt::new(HKDF_SHA256, salt).extract(&*self.0), Zeroizing::new([0; 32]));
        secret.expand(&[purpose], HKDF_SHA256).and_then(|output| output.fill(&mut *derived)).expect(SHORT);
        derived
    }
}

/// Returns bytes from the generator of the operating system.
#[must_use]
#[allow(clippy::missing_panics_doc, reason = "the call cannot fail on Linux")]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("Linux provides random bytes once it has booted");
    bytes
}
