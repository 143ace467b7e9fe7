//! The key pair of a node.

use crate::certificate::{UNCERTIFIED_NODE, node_params};
use crate::error::TrustError;
use crate::fingerprint::KeyFingerprint;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use std::fmt::{self, Debug, Formatter};

/// Generates a key pair of the only kind that nodes accept, ECDSA P-256.
pub(crate) fn generate_key_pair() -> Result<KeyPair, TrustError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(TrustError::Generate)
}

/// The key pair of a node, ECDSA P-256. A node keeps it for life, and its certificates are renewed for the same key.
#[derive(Clone)]
pub struct NodeKey {
    pem: String,
    public_key: Vec<u8>,
    self_signed: String,
}

impl NodeKey {
    /// Generates a key pair.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn generate() -> Result<Self, TrustError> {
        Self::new(&generate_key_pair()?)
    }

    /// Reads a private key.
    ///
    /// # Errors
    /// The text is not an unencrypted PKCS #8 key, or the key is of another kind.
    pub fn from_pem(pem: &str) -> Result<Self, TrustError> {
        let pair = KeyPair::from_pem(pem).map_err(TrustError::PrivateKey)?;
        if !pair.is_compatible(&PKCS_ECDSA_P256_SHA256) {
            return Err(TrustError::KeyKind);
        }
        Self::new(&pair)
    }

    /// Signs here, where an error can be returned, so that [`Self::self_signed`] cannot fail.
    fn new(pair: &KeyPair) -> Result<Self, TrustError> {
        let certificate = node_params(UNCERTIFIED_NODE).and_then(|params| params.self_signed(pair));
        Ok(Self {
            pem: pair.serialize_pem(),
            public_key: pair.subject_public_key_info(),
            self_signed: certificate.map_err(TrustError::Sign)?.pem(),
        })
    }

    /// The private key as PKCS #8 in PEM format.
    #[must_use]
    pub fn to_pem(&self) -> &str {
        &self.pem
    }

    /// The public key as DER of SubjectPublicKeyInfo.
    #[must_use]
    pub fn public_key(&self) -> Vec<u8> {
        self.public_key.clone()
    }

    /// Fingerprint of the public key.
    #[must_use]
    pub fn fingerprint(&self) -> KeyFingerprint {
        KeyFingerprint::of(&self.public_key)
    }

    /// Certificate for the connections of a node that no authority has certified yet, in PEM format. It proves only
    /// that the node has the key. It names no node, and never expires.
    #[must_use]
    pub fn self_signed(&self) -> String {
        self.self_signed.clone()
    }
}

/// Shows only the fingerprint.
impl Debug for NodeKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKey({})", self.fingerprint())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

    use super::{KeyFingerprint, KeyPair, NodeKey};
    use crate::certificate::CertificateFacts;
    use crate::error::TrustError;

    #[test]
    fn a_key_that_is_read_again_is_the_same() {
        let key = NodeKey::generate().unwrap();
        let again = NodeKey::from_pem(key.to_pem()).unwrap();
        assert_eq!((again.to_pem(), again.fingerprint()), (key.to_pem(), key.fingerprint()));
        assert_eq!(KeyFingerprint::of(&again.public_key()), key.fingerprint());
        assert_ne!(NodeKey::generate().unwrap().fingerprint(), key.fingerprint());
    }

    #[test]
    fn a_self_signed_certificate_has_the_key_and_names_no_node() {
        let key = NodeKey::generate().unwrap();
        let facts = CertificateFacts::from_pem(&key.self_signed()).unwrap();
        assert_eq!((facts.key, facts.node), (key.fingerprint(), None));
    }

    #[test]
    fn an_invalid_key_and_one_of_another_kind_are_refused() {
        let other = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
        assert!(matches!(NodeKey::from_pem(&other), Err(TrustError::KeyKind)));
        let key = NodeKey::generate().unwrap();
        for text in ["", "key", &key.self_signed(), &key.to_pem()[..100]] {
            assert!(matches!(NodeKey::from_pem(text), Err(TrustError::PrivateKey(_))), "{text}");
        }
    }

    #[test]
    fn debug_output_has_no_secret() {
        let key = NodeKey::generate().unwrap();
        assert_eq!(format!("{key:?}"), format!("NodeKey({})", key.fingerprint()));
    }
}
