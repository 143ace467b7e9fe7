//! The secret part of a webhook, and the signed requests to it.

use bytes::Bytes;
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use portolan_meta::view::View;
use portolan_meta::webhook::WebhookRow;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::{CredentialError, EventError, RegistryError};
use ring::hmac::{self, HMAC_SHA256, Key};
use serde::{Deserialize, Serialize};

const MAX_HEADERS: usize = 16;
const SECRET_PREFIX: &str = "whsec_";
pub(crate) const REDELIVERY: &str = "portolan-redelivery";
const RESERVED: [&str; 14] = [
    "host",
    "content-length",
    "content-encoding",
    "transfer-encoding",
    "connection",
    "upgrade",
    "te",
    "trailer",
    "expect",
    "webhook-id",
    "webhook-timestamp",
    "webhook-signature",
    "x-signature",
    REDELIVERY,
];

/// Stored encrypted, as JSON. The URL of a chat is a credential too.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct WebhookTarget {
    pub(crate) url: String,
    pub(crate) headers: Vec<String>,
    pub(crate) secrets: Vec<String>,
}

pub(crate) fn new_secret() -> String {
    format!("{SECRET_PREFIX}{}", BASE64.encode(&rand::random::<[u8; 32]>()))
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&Key::new(HMAC_SHA256, key), text.as_bytes())
}

impl WebhookTarget {
    pub(crate) fn read(
        credentials: &CredentialStore,
        view: &dyn View,
        row: &WebhookRow,
    ) -> Result<Self, RegistryError> {
        let name = row.name.credential();
        let target = credentials.decrypt(view, &name)?.and_then(|json| serde_json::from_slice(json.expose()).ok());
        Ok(target.ok_or(CredentialError::Unreadable(name))?)
    }

    /// Makes a signed request. No error contains a secret.
    pub(crate) fn request(
        &self,
        (id, now_s): (&str, u64),
        media_type: &str,
        body: String,
    ) -> Result<Request<Bytes>, EventError> {
        let ([first] | [first, _]) = self.secrets.as_slice() else {
            return Err(EventError::invalid("secrets", "give one, or two during a rotation"));
        };
        let standard = |secret: &String| {
            let key = match secret.strip_prefix(SECRET_PREFIX) {
                Some(key) => BASE64_NOPAD.decode(key.trim_end_matches('=').as_bytes()).unwrap_or_default(),
                None => secret.clone().into_bytes(),
            };
            if key.is_empty() {
                return Err(EventError::invalid("secrets", "one is empty, or has no Base64 after whsec_"));
            }
            Ok(format!("v1,{}", BASE64.encode(sign(&key, &format!("{id}.{now_s}.{body}")).as_ref())))
        };
        let mut request = Request::post(&self.url)
            .header("content-type", media_type)
            .header("user-agent", concat!("portolan/", env!("CARGO_PKG_VERSION")))
            .header("webhook-id", id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", self.secrets.iter().map(standard).collect::<Result<Vec<_>, _>>()?.join(" "))
            .header("x-signature", format!("sha256={}", HEXLOWER.encode(sign(first.as_bytes(), &body).as_ref())))
            .body(Bytes::from(body))
            .map_err(|error| EventError::invalid("url", error))?;
        request.headers_mut().extend(self.own_headers()?);
        Ok(request)
    }

    fn own_headers(&self) -> Result<HeaderMap, EventError> {
        let parse = |line: &str| -> Option<(HeaderName, HeaderValue)> {
            let (name, value) = line.split_once(':')?;
            // From bytes, because the conversion from text accepts only ASCII.
            name.trim().parse().ok().zip(HeaderValue::from_bytes(value.trim().as_bytes()).ok())
        };
        let checked = (1..).zip(&self.headers).map(|(number, line)| match parse(line) {
            _ if number > MAX_HEADERS => Err(format!("the limit is {MAX_HEADERS}")),
            None => Err(format!("header {number} is not `Name: value`")),
            Some((name, _)) if RESERVED.contains(&name.as_str()) => Err(format!("{name} cannot be set")),
            Some(header) => Ok(header),
        });
        checked.collect::<Result<_, _>>().map_err(|reason| EventError::invalid("headers", reason))
    }
}

#[cfg(test)]
mod tests {
    use super::WebhookTarget;

    fn refusal(headers: &[&str], secrets: &[&str]) -> String {
        let [headers, secrets] = [headers, secrets].map(|lines| lines.iter().map(|line| (*line).to_owned()).collect());
        let request =
            WebhookTarget { url: "https://host".to_owned(), headers, secrets }.request(("", 0), "", String::new());
        request.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn bad_headers_and_secrets_are_refused_without_their_values() {
        assert_eq!(refusal(&["Content-Type : a:b"], &["plain", "whsec_AA"]), "");
        assert_eq!(refusal(&["A: 1", "B: token\r\nC: 2"], &["s"]), "invalid headers: header 2 is not `Name: value`");
        assert_eq!(refusal(&["HOST: inner"], &["s"]), "invalid headers: host cannot be set");
        assert_eq!(refusal(&["A: 1"; 17], &["s"]), "invalid headers: the limit is 16");
        for secrets in [&[][..], &[""], &["whsec_!"], &["a", "b", "c"]] {
            assert!(refusal(&[], secrets).starts_with("invalid secrets"), "{secrets:?}");
        }
    }

    #[test]
    fn the_value_of_a_header_need_not_be_ascii() {
        assert_eq!(refusal(&["X-City: Zürich"], &["s"]), "");
    }

    proptest::proptest! {
        #[test]
        fn no_text_causes_a_panic(header in ".{0,8}:?.{0,8}", secret in "(whsec_)?.{0,12}", id in "[0-9a-f+é-]{0,26}") {
            refusal(&[&header], &[&secret]);
            proptest::prop_assert!(portolan_meta::events::EventId::parse(&id).is_none_or(|parsed| parsed.to_string() == id));
        }
    }
}
