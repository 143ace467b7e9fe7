//! Query parameters, and percent-decoding of paths.

use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;

/// Characters that are escaped in a query value. `form_urlencoded` would also escape `/` and `:`, which makes names and
/// digests in links and logs unreadable, and encode a space as `+`, which not every client decodes.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/')
    .remove(b':')
    .remove(b'@')
    .remove(b',');

/// Keys and values, percent-decoded, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses the text after the question mark. Malformed escapes remain, and the types of the parameters reject them.
    pub fn parse(text: &str) -> Self {
        Self::of_form(text.as_bytes())
    }

    /// Parses a form of the type `application/x-www-form-urlencoded`.
    pub fn of_form(bytes: &[u8]) -> Self {
        Self(form_urlencoded::parse(bytes).into_owned().collect())
    }

    pub fn of(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default())
    }

    /// Adds the values that another query has for these keys.
    pub(crate) fn add(&mut self, other: &Self, keys: &[&str]) {
        self.0.extend(other.0.iter().filter(|(key, _)| keys.contains(&key.as_str())).cloned());
    }

    /// Replaces the start of the first value of a key, if that is `old`.
    pub(crate) fn replace_start(&mut self, key: &str, old: &str, new: &str) {
        if let Some((_, value)) = self.0.iter_mut().find(|(found, _)| found == key)
            && value.starts_with(old)
        {
            value.replace_range(..old.len(), new);
        }
    }

    /// The first value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| found == key).map(|(_, value)| value.as_str())
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub fn all<'q>(&'q self, key: &'q str) -> impl Iterator<Item = &'q str> {
        self.0.iter().filter(move |(found, _)| found == key).map(|(_, value)| value.as_str())
    }
}

/// Percent-decodes text. Invalid UTF-8 becomes a replacement character, which is invalid in every name, tag and digest.
pub fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// Splits a path into decoded segments. An escaped slash stays inside its segment (RFC 3986, section 2.2); the route
/// decides where that is allowed.
pub fn segments(path: &str) -> Vec<Cow<'_, str>> {
    path.split('/').map(decode).collect()
}

/// Percent-encodes a value for a query.
#[must_use]
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::{Query, decode, encode, segments};

    #[test]
    fn percent_escapes_are_decoded_once_and_never_refused() {
        let cases = [
            ("plain", "plain"),
            ("sha256%3Aab", "sha256:ab"),
            ("a%2Fb", "a/b"),
            ("a%252Fb", "a%2Fb"),
            ("%", "%"),
            ("%2", "%2"),
            ("%zz", "%zz"),
            ("%%41", "%A"),
            ("%ff", "\u{fffd}"),
            ("%C3%A9", "é"),
        ];
        for (text, expected) in cases {
            assert_eq!(decode(text), expected, "{text}");
        }
    }

    #[test]
    fn an_escaped_slash_stays_within_its_segment() {
        let cases: [(&str, &[&str]); 8] = [
            ("a/b", &["a", "b"]),
            ("a%2Fb/c", &["a/b", "c"]),
            ("a%2fb", &["a/b"]),
            ("%2e%2e%2Fb", &["../b"]),
            ("sha256%3Aab/", &["sha256:ab", ""]),
            ("a%252Fb", &["a%2Fb"]),
            ("", &[""]),
            ("/", &["", ""]),
        ];
        for (path, expected) in cases {
            assert_eq!(segments(path), expected, "{path}");
        }
    }

    #[test]
    fn encoded_text_decodes_to_the_original() {
        for text in ["a/b", "v1.0", "a b&c=d", "é%", "application/vnd.a+json"] {
            assert_eq!(decode(&encode(text)), text);
        }
        assert_eq!(encode("team/app@sha256:12,b"), "team/app@sha256:12,b");
        assert_eq!(encode("a b+c&d=e#é%"), "a%20b%2Bc%26d%3De%23%C3%A9%25");
    }

    #[test]
    fn a_query_keeps_order_and_repetitions() {
        let query = Query::parse("tag=a&n=&tag=b+c&flag&&x=1=2&t%61g=%2B%zz%ff");
        assert_eq!(query.all("tag").collect::<Vec<_>>(), ["a", "b c", "+%zz\u{fffd}"]);
        assert_eq!(query.get("n"), Some(""));
        assert_eq!(query.get("flag"), Some(""));
        assert_eq!(query.get("x"), Some("1=2"));
        assert_eq!(query.get("y"), None);
    }
}
