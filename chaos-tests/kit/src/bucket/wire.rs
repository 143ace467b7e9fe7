//! The parts that the protocols of S3 and Azure have in common.

use bytes::Bytes;
use reqwest::RequestBuilder;
use ring::hmac;
use std::time::Duration;

/// Time limit for a server to start, and for each request of a test.
pub(super) const WITHIN: Duration = Duration::from_secs(120);

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// The whole key, with the prefix.
    pub key: String,
    pub size: u64,
}

pub(super) fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

/// The body of a successful response.
pub(super) async fn send(request: RequestBuilder) -> crate::Result<Bytes> {
    let response = request.timeout(WITHIN).send().await?;
    let (status, body) = (response.status(), response.bytes().await?);
    if status.is_success() { Ok(body) } else { Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into()) }
}

/// The objects of a listing in XML, whose elements `key` and `size` describe them.
pub(super) fn parse_listing(xml: &str, key: &str, size: &str) -> crate::Result<Vec<StoredObject>> {
    let texts = |name: &str| -> Vec<&str> {
        xml.split(&format!("<{name}>")).skip(1).filter_map(|rest| rest.split('<').next()).collect()
    };
    let entries = texts(key).into_iter().zip(texts(size));
    entries.map(|(key, size)| Ok(StoredObject { key: key.to_owned(), size: size.parse()? })).collect()
}
