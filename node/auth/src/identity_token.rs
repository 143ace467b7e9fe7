//! Identity tokens of other issuers: OpenID Connect providers, CI systems and Kubernetes.

use crate::key_set::KeySet;
use crate::token::jws::SignedText;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// Tolerated difference between the clocks of the issuer and the cluster.
const LEEWAY_MS: u64 = 60_000;
/// Length of an audience in a message.
const SHOWN_CHARACTERS: usize = 64;

/// An identity token of another issuer, not verified yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityToken {
    issuer: String,
    claims: Claims,
    text: SignedText,
}

/// Why an identity token does not count.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityTokenError {
    /// The issuer has no such key.
    #[error("the issuer has no key with the kid of the token")]
    UnknownKey,
    /// The signature is wrong.
    #[error("the signature of the token is wrong")]
    Signature,
    /// The token has expired.
    #[error("the token has expired (claim exp); request a new one")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet (claim nbf); check the clock of the issuer")]
    NotYet,
    /// The token is for somebody else.
    #[error("aud is {found}, but must be {expected}; request the token for this audience")]
    Audience {
        /// Audience of the token.
        found: String,
        /// The right one.
        expected: String,
    },
    /// The token has no valid end or beginning.
    #[error("the token has no valid time in the claim exp or nbf")]
    Malformed,
}

/// The claims of a verified identity token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claims(Map<String, Value>);

impl IdentityToken {
    /// Reads a token. `None`: the text is no JWT of an issuer.
    #[must_use]
    pub fn parse(token: &str) -> Option<Self> {
        let text = SignedText::parse(token)?;
        let claims = Claims(serde_json::from_slice(&text.payload).ok()?);
        Some(Self { issuer: claims.get("iss")?, claims, text })
    }

    /// The claim `iss`.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// The id of the key that signed it.
    #[must_use]
    pub fn key_id(&self) -> Option<&str> {
        self.text.key_id.as_deref()
    }

    /// Verifies signature, time and audience. The caller has compared the issuer with that of the keys.
    ///
    /// # Errors
    /// The first of these that is wrong.
    pub fn verify(&self, keys: &KeySet, audience: &str, now_ms: u64) -> Result<Claims, IdentityTokenError> {
        let SignedText { algorithm, message, signature, .. } = &self.text;
        if !keys.has(self.key_id()) {
            return Err(IdentityTokenError::UnknownKey);
        }
        if !keys.verify(self.key_id(), algorithm, message.as_bytes(), signature) {
            return Err(IdentityTokenError::Signature);
        }
        let end_ms = self.claims.time_ms("exp")?.ok_or(IdentityTokenError::Malformed)?;
        if end_ms.saturating_add(LEEWAY_MS) <= now_ms {
            return Err(IdentityTokenError::Expired);
        }
        if self.claims.time_ms("nbf")?.is_some_and(|begin_ms| begin_ms > now_ms.saturating_add(LEEWAY_MS)) {
            return Err(IdentityTokenError::NotYet);
        }
        let audiences = self.claims.list("aud");
        if !audiences.iter().any(|found| found == audience) {
            let found =
                audiences.join(", ").chars().filter(|symbol| !symbol.is_control()).take(SHOWN_CHARACTERS).collect();
            return Err(IdentityTokenError::Audience { found, expected: audience.to_owned() });
        }
        Ok(self.claims.clone())
    }
}

impl Claims {
    /// Reads claims that an issuer has sent over a verified connection. `None`: they are no JSON object.
    #[must_use]
    pub fn from_json(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().map(Self)
    }

    /// Whether a claim exists, even as an empty list.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// The text of a claim that is a text, a number or a truth value. `a.b` is the field `b` in the object `a`, unless
    /// there is a claim `a.b`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        self.find(name).and_then(text)
    }

    /// The texts of a claim that may have several, such as groups.
    #[must_use]
    pub fn list(&self, name: &str) -> Vec<String> {
        match self.find(name) {
            Some(Value::Array(values)) => values.iter().filter_map(text).collect(),
            single => single.and_then(text).into_iter().collect(),
        }
    }

    /// Whether all these claims have these values. Never if none is expected.
    #[must_use]
    pub fn has_all(&self, expected: &BTreeMap<String, String>) -> bool {
        !expected.is_empty() && expected.iter().all(|(name, value)| self.get(name).as_ref() == Some(value))
    }

    fn find(&self, name: &str) -> Option<&Value> {
        let (mut object, mut rest) = (&self.0, name);
        loop {
            if let Some(value) = object.get(rest) {
                return Some(value);
            }
            // The longest name that is an object, because names such as `kubernetes.io` contain dots.
            let inner = rest.rmatch_indices('.').find_map(|(dot, _)| {
                let inner = object.get(&rest[..dot])?.as_object()?;
                Some((inner, &rest[dot + 1..]))
            });
            (object, rest) = inner?;
        }
    }

    /// A time in seconds since the Unix epoch, perhaps with a fraction (RFC 7519, section 2).
    fn time_ms(&self, name: &str) -> Result<Option<u64>, IdentityTokenError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        let time = value.as_f64().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let time_ms = time.and_then(|time| u64::try_from(time.as_millis()).ok());
        time_ms.map(Some).ok_or(IdentityTokenError::Malformed)
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{IdentityToken, IdentityTokenError, KeySet, SignedText};
    use data_encoding::BASE64URL_NOPAD;
    use ring::rand::SystemRandom;
    use ring::signature::{Ed25519KeyPair, KeyPair};
    use serde_json::{Value, json};

    const NOW_S: u64 = 1_800_000_000;

    struct Issuer(Ed25519KeyPair);

    impl Issuer {
        fn new() -> Self {
            let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
            Self(Ed25519KeyPair::from_pkcs8(document.as_ref()).unwrap())
        }

        fn keys(&self) -> KeySet {
            let x = BASE64URL_NOPAD.encode(self.0.public_key().as_ref());
            let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": x });
            KeySet::parse(&json!({ "keys": [key] }).to_string()).unwrap()
        }

        fn token(&self, header: &Value, claims: &Value) -> IdentityToken {
            let sign = |message: &[u8]| self.0.sign(message).as_ref().to_vec();
            IdentityToken::parse(&SignedText::sign(&header.to_string(), claims.to_string().as_bytes(), sign)).unwrap()
        }
    }

    /// Claims of a job, with other values for some of them.
    fn claims(changes: &Value) -> Value {
        let mut claims = json!({
            "iss": "https://ci.example.org", "aud": "portolan", "exp": NOW_S + 300, "repository_id": "74",
            "run": 7, "protected": true, "groups": ["dev", "ops"],
            "kubernetes.io": { "namespace": "build", "pod": { "name": "job-1" } },
        });
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        claims
    }

    #[test]
    fn a_token_needs_a_known_key_a_valid_time_and_our_audience() {
        let issuer = Issuer::new();
        let audience =
            |found: &str| IdentityTokenError::Audience { found: found.to_owned(), expected: "portolan".to_owned() };
        let good = json!({ "alg": "EdDSA", "kid": "k1" });
        for (header, changes, error) in [
            (good.clone(), json!({}), None),
            (json!({ "alg": "EdDSA" }), json!({}), None),
            (good.clone(), json!({ "aud": ["other", "portolan"] }), None),
            (good.clone(), json!({ "exp": NOW_S - 59, "nbf": NOW_S + 60 }), None),
            (good.clone(), json!({ "exp": 1.9e9 + 0.5 }), None),
            (json!({ "alg": "EdDSA", "kid": "k2" }), json!({}), Some(IdentityTokenError::UnknownKey)),
            (json!({ "alg": "none", "kid": "k1" }), json!({}), Some(IdentityTokenError::Signature)),
            (json!({ "alg": "HS256", "kid": "k1" }), json!({}), Some(IdentityTokenError::Signature)),
            (good.clone(), json!({ "exp": NOW_S - 60 }), Some(IdentityTokenError::Expired)),
            (good.clone(), json!({ "nbf": NOW_S + 61 }), Some(IdentityTokenError::NotYet)),
            (good.clone(), json!({ "exp": null }), Some(IdentityTokenError::Malformed)),
            (good.clone(), json!({ "exp": "soon" }), Some(IdentityTokenError::Malformed)),
            (good.clone(), json!({ "nbf": -1 }), Some(IdentityTokenError::Malformed)),
            (good.clone(), json!({ "aud": "https://github.com/acme" }), Some(audience("https://github.com/acme"))),
            (good.clone(), json!({ "aud": ["a", "b"] }), Some(audience("a, b"))),
            (good.clone(), json!({ "aud": null }), Some(audience(""))),
        ] {
            let token = issuer.token(&header, &claims(&changes));
            assert_eq!(token.issuer(), "https://ci.example.org");
            let verified = token.verify(&issuer.keys(), "portolan", NOW_S * 1_000);
            assert_eq!(verified.err(), error, "{header} {changes}");
        }
        let token = issuer.token(&good, &claims(&json!({})));
        let of_another_issuer = token.verify(&Issuer::new().keys(), "portolan", NOW_S * 1_000);
        assert_eq!(of_another_issuer, Err(IdentityTokenError::Signature));
    }

    #[test]
    fn a_text_without_an_issuer_is_no_identity_token() {
        let sign = |payload: &[u8]| SignedText::sign(r#"{"alg":"EdDSA"}"#, payload, |_| Vec::new());
        for payload in [&b"{}"[..], b"[]", b"x", br#"{"iss":{}}"#] {
            assert_eq!(IdentityToken::parse(&sign(payload)), None);
        }
        assert!(IdentityToken::parse(&sign(br#"{"iss":"a"}"#)).is_some());
    }

    #[test]
    fn claims_are_compared_as_texts_and_found_in_objects() {
        let issuer = Issuer::new();
        let token = issuer.token(&json!({ "alg": "EdDSA" }), &claims(&json!({ "a.b": "flat", "a": { "b": "deep" } })));
        let claims = token.verify(&issuer.keys(), "portolan", NOW_S * 1_000).unwrap();
        for (name, value) in [
            ("repository_id", Some("74")),
            ("run", Some("7")),
            ("protected", Some("true")),
            ("kubernetes.io.namespace", Some("build")),
            ("kubernetes.io.pod.name", Some("job-1")),
            ("a.b", Some("flat")),
            ("groups", None),
            ("kubernetes.io", None),
            ("kubernetes.io.pod.", None),
            ("kubernetes", None),
            ("repository_id.x", None),
            ("", None),
        ] {
            assert_eq!(claims.get(name).as_deref(), value, "{name}");
        }
        assert_eq!((claims.list("groups"), claims.list("run")), (vec!["dev".into(), "ops".into()], vec!["7".into()]));
        assert_eq!(claims.list("none"), [""; 0]);
        for (expected, has_all) in [
            (&[("repository_id", "74"), ("protected", "true")][..], true),
            (&[("repository_id", "74"), ("run", "8")], false),
            (&[("none", "")], false),
            (&[], false),
        ] {
            let expected = expected.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            assert_eq!(claims.has_all(&expected), has_all, "{expected:?}");
        }
    }
}
