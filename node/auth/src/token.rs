//! Tokens of this cluster: JWTs that the issuing node signs with its own Ed25519 key.

pub(crate) mod jws;

pub use jws::TOKEN_BYTES;

use crate::scope::Scope;
use crate::secret::sha256;
use data_encoding::HEXLOWER;
use jws::SignedText;
use portolan_meta::id::{NodeId, PrincipalId};
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use zeroize::Zeroizing;

const ALGORITHM: &str = "EdDSA";
const AUDIENCE: &str = "portolan";

/// Names the key that signed a token, as in `12.9f3a01bc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TokenKeyId {
    /// The node that has the key.
    pub node: NodeId,
    /// Beginning of the SHA-256 of the public key.
    pub key: [u8; 4],
}

impl TokenKeyId {
    /// The id of a public key.
    #[must_use]
    pub fn of(node: NodeId, public: &[u8; 32]) -> Self {
        let [a, b, c, d, ..] = sha256(public);
        Self { node, key: [a, b, c, d] }
    }
}

impl fmt::Display for TokenKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, HEXLOWER.encode(&self.key))
    }
}

/// The key of a node is unusable, or the text is no id of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid key for tokens")]
pub struct TokenKeyError;

impl FromStr for TokenKeyId {
    type Err = TokenKeyError;

    fn from_str(text: &str) -> Result<Self, TokenKeyError> {
        let parse = || {
            let (node, key) = text.split_once('.')?;
            let key = HEXLOWER.decode(key.as_bytes()).ok()?.try_into().ok()?;
            Some(Self { node: NodeId(node.parse().ok()?), key })
        };
        // Each key has only one id.
        parse().filter(|id: &Self| id.to_string() == text).ok_or(TokenKeyError)
    }
}

/// Signs the tokens of a node. `Debug` shows only the id.
pub struct TokenKey {
    node: NodeId,
    pair: Ed25519KeyPair,
    pkcs8: Zeroizing<Vec<u8>>,
}

impl TokenKey {
    /// Generates a key.
    ///
    /// # Panics
    /// Never on Linux, which provides random bytes since version 3.17.
    #[must_use]
    pub fn generate(node: NodeId) -> Self {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("Linux provides random bytes");
        Self::from_pkcs8(node, document.as_ref()).expect("a new key is valid")
    }

    /// Reads a stored key.
    ///
    /// # Errors
    /// The bytes are no Ed25519 key in PKCS 8.
    pub fn from_pkcs8(node: NodeId, bytes: &[u8]) -> Result<Self, TokenKeyError> {
        let pair = Ed25519KeyPair::from_pkcs8(bytes).map_err(|_| TokenKeyError)?;
        Ok(Self { node, pair, pkcs8: Zeroizing::new(bytes.to_vec()) })
    }

    /// The form to store. It is secret.
    #[must_use]
    pub fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> [u8; 32] {
        let mut public = [0; 32];
        public.copy_from_slice(self.pair.public_key().as_ref());
        public
    }

    /// The id of the key.
    #[must_use]
    pub fn id(&self) -> TokenKeyId {
        TokenKeyId::of(self.node, &self.public())
    }

    /// Creates a token.
    ///
    /// # Panics
    /// Never, because claims can always be written as JSON.
    #[must_use]
    pub fn sign(&self, claims: &TokenClaims) -> String {
        let header = format!(r#"{{"alg":"{ALGORITHM}","typ":"JWT","kid":"{}"}}"#, self.id());
        let payload = serde_json::to_vec(claims).expect("claims have no keys but texts");
        SignedText::sign(&header, &payload, |message| self.pair.sign(message).as_ref().to_vec())
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKey({})", self.id())
    }
}

/// The content of a token of this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClaims {
    /// Id of the cluster.
    pub iss: String,
    /// Always `portolan`.
    pub aud: String,
    /// Name of the principal; empty for nobody.
    pub sub: String,
    /// End, in seconds since the Unix epoch.
    pub exp: u64,
    /// Time of issue, in seconds since the Unix epoch.
    pub iat: u64,
    /// Random id.
    pub jti: String,
    /// What the token is issued for. `None`: a sign-in token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Vec<Scope>>,
    /// Id of the principal.
    pub id: PrincipalId,
    /// Epoch of the principal.
    pub epoch: u64,
    /// Text of the proof.
    pub proof: String,
    /// Set if the token belongs to a session in the console: see [`portolan_meta::access::session_epoch`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// Id of the sign-in token with which the client has obtained this token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<String>,
}

impl TokenClaims {
    /// Id of the sign-in token whose revocation revokes this token.
    #[must_use]
    pub fn login_id(&self) -> &str {
        self.login.as_deref().unwrap_or(&self.jti)
    }
}

/// A token of this cluster, whose signature is not verified yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedToken {
    /// The key that signed it.
    pub key: TokenKeyId,
    /// Its content.
    pub claims: TokenClaims,
    text: SignedText,
}

impl ReceivedToken {
    /// Reads a token. `None`: not a token of this cluster.
    #[must_use]
    pub fn parse(token: &str, cluster_id: &str) -> Option<Self> {
        let text = SignedText::parse(token)?;
        if text.algorithm != ALGORITHM {
            return None;
        }
        let key = text.key_id.as_deref()?.parse().ok()?;
        let claims: TokenClaims = serde_json::from_slice(&text.payload).ok()?;
        (claims.iss == cluster_id && claims.aud == AUDIENCE).then_some(Self { key, claims, text })
    }

    /// Whether the owner of this key has signed the token.
    #[must_use]
    pub fn verify(&self, public: &[u8; 32]) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, public);
        key.verify(self.text.message.as_bytes(), &self.text.signature).is_ok()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ReceivedToken, TokenClaims, TokenKey, TokenKeyError, TokenKeyId};
    use crate::scope::{SCOPES, parse_scopes};
    use portolan_meta::id::{NodeId, PrincipalId};
    use portolan_oci::RepoName;

    fn claims(access: Option<&str>) -> TokenClaims {
        TokenClaims {
            iss: "cluster".to_owned(),
            aud: "portolan".to_owned(),
            sub: "alice".to_owned(),
            exp: 1_800_003_600,
            iat: 1_800_000_000,
            jti: "x".to_owned(),
            access: access.map(|scopes| parse_scopes([scopes]).unwrap()),
            id: PrincipalId(7),
            epoch: 2,
            proof: "password".to_owned(),
            session: None,
            login: None,
        }
    }

    #[test]
    fn a_token_is_valid_with_the_key_that_signed_it() {
        let (key, other) = (TokenKey::generate(NodeId(12)), TokenKey::generate(NodeId(12)));
        let stored = TokenKey::from_pkcs8(NodeId(12), key.pkcs8()).unwrap();
        assert_eq!((stored.id(), stored.public()), (key.id(), key.public()));
        for access in [None, Some(""), Some("repository:team/app:pull registry:catalog:*")] {
            let token = stored.sign(&claims(access));
            let received = ReceivedToken::parse(&token, "cluster").unwrap();
            assert_eq!((received.key, &received.claims), (key.id(), &claims(access)));
            assert_eq!((received.verify(&key.public()), received.verify(&other.public())), (true, false));
            assert_eq!(ReceivedToken::parse(&token, "another"), None, "a token of another cluster");
            // The content of one token with the signature of another one.
            let foreign = stored.sign(&TokenClaims { epoch: 3, ..claims(access) });
            let (content, _) = token.rsplit_once('.').unwrap();
            let (_, signature) = foreign.rsplit_once('.').unwrap();
            let forged = ReceivedToken::parse(&format!("{content}.{signature}"), "cluster").unwrap();
            assert!(!forged.verify(&key.public()));
        }
    }

    #[test]
    fn a_token_for_many_long_names_is_readable() {
        let scope = |number: usize| format!("repository:{}{number:03}:*", "a".repeat(RepoName::MAX_BYTES - 3));
        let scopes: Vec<String> = (0..SCOPES).map(scope).collect();
        let token = TokenKey::generate(NodeId(1)).sign(&claims(Some(&scopes.join(" "))));
        let received = ReceivedToken::parse(&token, "cluster").unwrap();
        assert_eq!(received.claims.access.map(|scopes| scopes.len()), Some(SCOPES));
    }

    #[test]
    fn the_payload_has_the_claims_that_clients_read() {
        let token = TokenKey::generate(NodeId(1)).sign(&claims(Some("repository:team/app:push")));
        let received = ReceivedToken::parse(&token, "cluster").unwrap();
        let payload: serde_json::Value = serde_json::from_slice(&received.text.payload).unwrap();
        let access = serde_json::json!([{ "type": "repository", "name": "team/app", "actions": ["pull", "push"] }]);
        assert_eq!((&payload["access"], &payload["sub"]), (&access, &"alice".into()));
        assert_eq!(payload.get("nbf"), None, "clocks differ");
        let sign_in = TokenKey::generate(NodeId(1)).sign(&claims(None));
        let received = ReceivedToken::parse(&sign_in, "cluster").unwrap();
        assert!(!String::from_utf8_lossy(&received.text.payload).contains("access"));
    }

    #[test]
    fn the_id_of_a_key_has_one_text() {
        let id = TokenKeyId { node: NodeId(12), key: [0x9f, 0x3a, 0x01, 0xbc] };
        assert_eq!((id.to_string().as_str(), "12.9f3a01bc".parse()), ("12.9f3a01bc", Ok(id)));
        for text in ["", "12", "12.", "012.9f3a01bc", "+12.9f3a01bc", "12.9F3A01BC", "12.9f3a01", "12.9f3a01bc00"] {
            assert_eq!(text.parse::<TokenKeyId>(), Err(TokenKeyError), "{text}");
        }
        assert!(TokenKey::from_pkcs8(NodeId(1), b"no key").is_err());
    }
}
