//! Header names and values that the handlers share.

use axum::body::Body;
use bytes::Bytes;
use http::header::{AGE, CACHE_CONTROL, CONTENT_LENGTH, ETAG, IF_MATCH, IF_NONE_MATCH, LINK, LOCATION, RANGE, WARNING};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::Body as _;
use portolan_oci::{Digest, RepoName};
use portolan_registry::{ManifestMatch, PushCondition, Staleness, UploadProgress};
use portolan_sabotage::Sabotage;
use std::fmt::Write;
use std::mem;

pub(crate) const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");
pub(crate) const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");
pub(crate) const UPLOAD_UUID: HeaderName = HeaderName::from_static("docker-upload-uuid");
pub(crate) const UPLOAD_LOCATION: HeaderName = HeaderName::from_static("docker-upload-location");
pub(crate) const SUBJECT: HeaderName = HeaderName::from_static("oci-subject");
pub(crate) const TAG: HeaderName = HeaderName::from_static("oci-tag");
pub(crate) const FILTERS_APPLIED: HeaderName = HeaderName::from_static("oci-filters-applied");
pub(crate) const SOURCE: HeaderName = HeaderName::from_static("portolan-source");
pub(crate) const REGION: HeaderName = HeaderName::from_static("portolan-region");
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Largest `Warning` header that the specification allows, in bytes.
const WARNING_BYTES: usize = 4096;

/// Largest number of headers whose memory a response takes over. hyper keeps it for the next request, also while the
/// connection is idle.
const REUSED_HEADERS: usize = 24;

/// Size of the `ETag` of a SHA-256 digest, in bytes.
const TAG_BYTES: usize = 73;

/// Converts text to a header value. Invalid characters become question marks.
pub fn text(value: impl AsRef<str>) -> HeaderValue {
    let value = value.as_ref();
    // From bytes, because the conversion from text accepts only ASCII.
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| {
        let plain: String = value.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect();
        HeaderValue::from_str(&plain).unwrap_or_else(|_| HeaderValue::from_static("?"))
    })
}

pub fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// A response without headers. It takes over the memory of the request's headers, which are gone afterwards.
pub(crate) fn reply(request: &mut HeaderMap, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    if request.capacity().max(request.len()) <= REUSED_HEADERS {
        request.clear();
        *response.headers_mut() = mem::take(request);
    }
    response
}

/// Announces the length of the body, and removes the body if the request was HEAD. axum does the same for its routes.
pub(crate) fn complete(response: &mut Response<Body>, is_head: bool) {
    if let Some(length) = response.body().size_hint().exact()
        && !response.headers().contains_key(CONTENT_LENGTH)
    {
        response.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    if is_head {
        *response.body_mut() = Body::empty();
    }
}

/// The `Range` header of an upload session: `0-N` with N included. Clients expect `0-0` for an empty session too.
pub(crate) fn session_range(length: u64) -> HeaderValue {
    text(format!("0-{}", length.saturating_sub(1)))
}

/// Shows the client where to continue an upload session. `Location` is relative, so that it is correct behind every
/// proxy. Ollama needs an absolute one, and prefers `Docker-Upload-Location`, which no other client reads.
pub(crate) fn session(headers: &mut HeaderMap, repo: &RepoName, progress: &UploadProgress, external_url: Option<&str>) {
    session_at(headers, repo, &progress.id.to_string(), progress.length, external_url);
}

/// Like [`session`], for any id.
pub(crate) fn session_at(headers: &mut HeaderMap, repo: &RepoName, id: &str, length: u64, external_url: Option<&str>) {
    let path = format!("/v2/{repo}/blobs/uploads/{id}");
    if let Some(external_url) = external_url {
        headers.insert(UPLOAD_LOCATION, text(format!("{external_url}{path}")));
    }
    headers.insert(LOCATION, text(path));
    headers.insert(UPLOAD_UUID, text(id));
    headers.insert(RANGE, session_range(length));
}

pub(crate) fn blob_created(repo: &RepoName, digest: &Digest) -> Response<Body> {
    let mut response = empty(StatusCode::CREATED);
    let headers = response.headers_mut();
    headers.insert(LOCATION, text(format!("/v2/{repo}/blobs/{digest}")));
    headers.insert(CONTENT_DIGEST, text(digest.to_string()));
    headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    response
}

/// Adds the digest of the content, also as its `ETag`.
pub(crate) fn content(headers: &mut HeaderMap, digest: &Digest) {
    // Both values share the memory of one text. `format!` would begin with less and grow it twice.
    let mut tag = String::with_capacity(TAG_BYTES);
    // Writing to a string cannot fail.
    let _ = write!(tag, "\"{digest}\"");
    let tag = Bytes::from(tag);
    // A digest has only characters that are valid in a header.
    let value = |shared| HeaderValue::from_maybe_shared::<Bytes>(shared).unwrap_or(HeaderValue::from_static("?"));
    headers.insert(CONTENT_DIGEST, value(tag.slice(1..tag.len() - 1)));
    headers.insert(ETAG, value(tag));
}

pub fn etag(headers: &mut HeaderMap, digest: &Digest) {
    headers.insert(ETAG, text(format!("\"{digest}\"")));
}

/// Allows caches to keep a response for a year, as docker-registry does: the content of a digest never changes. Shared
/// caches must not keep it unless everybody may read it.
pub(crate) fn immutable(headers: &mut HeaderMap, is_public: bool) {
    let policy = if is_public { "max-age=31536000" } else { "private, max-age=31536000" };
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(policy));
}

/// Marks a response that no leader has confirmed, with `Warning` and `Age`.
pub(crate) fn stale(headers: &mut HeaderMap, stale: Option<Staleness>) {
    // Sabotage: the response is not marked.
    if let Some(Staleness { age, cause }) = stale.filter(|_| !portolan_sabotage::is(Sabotage::StaleUnmarked)) {
        warn(headers, &format!("{cause}; this answer may be out of date"));
        headers.insert(AGE, text(age.as_secs().to_string()));
    }
}

/// Adds a `Warning` header, shortened to the largest allowed size.
pub(crate) fn warn(headers: &mut HeaderMap, message: &str) {
    let mut value = format!("299 - \"{}", message.replace(['"', '\\'], "'"));
    let mut end = value.len().min(WARNING_BYTES - 1);
    while !value.is_char_boundary(end) {
        end -= 1;
    }
    value.truncate(end);
    value.push('"');
    headers.append(WARNING, text(value));
}

pub(crate) fn next_page(headers: &mut HeaderMap, target: &str) {
    headers.insert(LINK, text(format!("<{target}>; rel=\"next\"")));
}

/// Whether `If-None-Match` names this content (RFC 9110, section 13.1.2, with weak comparison).
pub fn is_not_modified(headers: &HeaderMap, digest: &Digest) -> bool {
    if !headers.contains_key(IF_NONE_MATCH) {
        return false;
    }
    let digest = digest.to_string();
    headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok()).any(|value| {
        value.split(',').map(str::trim).any(|tag| {
            let tag = tag.strip_prefix("W/").unwrap_or(tag);
            tag == "*" || tag.trim_matches('"') == digest
        })
    })
}

/// The condition of a push, from `If-Match` and `If-None-Match` (RFC 9110, sections 13.1.1 and 13.1.2).
pub(crate) fn push_condition(headers: &HeaderMap) -> PushCondition {
    let only_if = if_match(headers);
    let unless = named(headers, &IF_NONE_MATCH, |tag| Some(tag.strip_prefix("W/").unwrap_or(tag)));
    PushCondition { only_if, unless }
}

/// The digests of which the replaced settings must have one, from `If-Match`. `None` permits all: without the header,
/// and for `*`, because there are always settings.
pub(crate) fn settings_condition(headers: &HeaderMap) -> Option<Vec<Digest>> {
    match if_match(headers)? {
        ManifestMatch::Any => None,
        ManifestMatch::These(digests) => Some(digests),
    }
}

/// The revision in `If-Match`. Any other value except `*` becomes 0, which nothing has.
pub(crate) fn revision_condition(headers: &HeaderMap) -> Option<u64> {
    let value = headers.get(IF_MATCH)?.to_str().unwrap_or_default().trim();
    (value != "*").then(|| value.trim_matches('"').parse().unwrap_or(0))
}

/// `If-Match` uses strong comparison, in which a weak tag never matches.
fn if_match(headers: &HeaderMap) -> Option<ManifestMatch> {
    named(headers, &IF_MATCH, |tag| (!tag.starts_with("W/")).then_some(tag))
}

/// The content that a condition names. Values that are not digests are skipped.
fn named(headers: &HeaderMap, name: &HeaderName, compared: impl Fn(&str) -> Option<&str>) -> Option<ManifestMatch> {
    headers.get(name)?;
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    let tags: Vec<&str> = values.flat_map(|value| value.split(',')).map(str::trim).collect();
    if tags.contains(&"*") {
        return Some(ManifestMatch::Any);
    }
    let digests = tags.into_iter().filter_map(compared).filter_map(|tag| tag.trim_matches('"').parse().ok());
    Some(ManifestMatch::These(digests.collect()))
}

/// The response may contain a token or a code, so nobody may store it.
pub fn unstored(mut response: Response<Body>) -> Response<Body> {
    response.headers_mut().insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Whether the client accepts compressed responses.
#[must_use]
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(http::header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    accepted.flat_map(|value| value.split(',')).any(|coding| coding.trim() == "gzip")
}

/// Whether a request comes from a node or a command of Portolan.
pub(crate) fn is_from_portolan(headers: &HeaderMap) -> bool {
    headers.get(http::header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"portolan/"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{REUSED_HEADERS, content, is_not_modified, reply, session_range, text, warn};
    use axum::body::Body;
    use http::{HeaderMap, HeaderName, HeaderValue, header::IF_NONE_MATCH};
    use portolan_oci::Digest;

    #[test]
    fn the_range_of_a_session_includes_its_last_byte() {
        for (length, expected) in [(0, "0-0"), (1, "0-0"), (2, "0-1"), (1024, "0-1023")] {
            assert_eq!(session_range(length), expected);
        }
    }

    #[test]
    fn a_response_takes_over_memory_but_no_header() {
        for (headers, is_reused) in [(1, true), (9, true), (13, false), (REUSED_HEADERS + 1, false)] {
            let mut request = HeaderMap::new();
            for number in 0..headers {
                let name: HeaderName = format!("x-{number}").parse().unwrap();
                request.append(name.clone(), HeaderValue::from_static("secret"));
                request.append(name, HeaderValue::from_static("secret"));
            }
            let capacity = request.capacity();
            let response = reply(&mut request, Body::empty());
            assert_eq!(response.headers().len(), 0, "{headers}");
            assert_eq!(response.headers().capacity() == capacity, is_reused, "{headers}");
        }
    }

    #[test]
    fn a_warning_is_quoted_and_bounded() {
        let mut headers = HeaderMap::new();
        warn(&mut headers, "say \"no\"");
        assert_eq!(headers["warning"], "299 - \"say 'no'\"");
        let mut headers = HeaderMap::new();
        warn(&mut headers, &"ü".repeat(5000));
        assert!(headers["warning"].len() <= 4096);
    }

    #[test]
    fn invalid_characters_are_replaced_in_header_values() {
        assert_eq!(text("a\r\nb"), "a??b");
        assert_eq!(text("Zürich").as_bytes(), "Zürich".as_bytes());
    }

    #[test]
    fn content_is_named_by_its_digest_and_the_quoted_digest() {
        let (mut headers, digest) = (HeaderMap::new(), Digest::sha256_of(b"x"));
        content(&mut headers, &digest);
        assert_eq!(headers["docker-content-digest"], digest.to_string());
        assert_eq!(headers["etag"], format!("\"{digest}\""));
    }

    #[test]
    fn an_etag_matches_in_all_forms_that_clients_send() {
        let digest = Digest::sha256_of(b"x");
        for (value, expected) in [
            (format!("\"{digest}\""), true),
            (format!("W/\"{digest}\""), true),
            (format!("{digest}"), true),
            (format!("\"other\", \"{digest}\""), true),
            ("*".to_owned(), true),
            ("\"other\"".to_owned(), false),
            (String::new(), false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(IF_NONE_MATCH, HeaderValue::from_str(&value).unwrap());
            assert_eq!(is_not_modified(&headers, &digest), expected, "{value}");
        }
    }
}
