//! Warnings and staleness of a response.

use http::header::{AGE, HeaderMap, WARNING};
use portolan_api::ReportAge;
use std::time::Duration;

/// Warning about a stale response that has no warning of its own.
const UNCONFIRMED_WARNING: &str = "no leader confirmed this answer; it may be out of date";

/// Warnings and staleness of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResponseWarnings {
    /// Texts for the user.
    texts: Vec<String>,
    /// Time since a leader confirmed the content; `None` if it is current.
    pub(crate) stale: Option<Duration>,
}

impl ResponseWarnings {
    /// Reads the headers of a response. An `Age` without a `Warning` comes from a cache, not from a node.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let values = headers.get_all(WARNING).iter().filter_map(|value| value.to_str().ok());
        let texts: Vec<String> = values.map(|value| warning(value).to_owned()).collect();
        let age = headers.get(AGE).and_then(|age| age.to_str().ok()?.parse().ok());
        let stale = age.filter(|_| !texts.is_empty()).map(Duration::from_secs);
        Self { texts, stale }
    }

    /// Adds the staleness in the JSON body. Responses of waits have no such headers, and `Age` counts in whole seconds.
    pub(crate) fn with_json(self, json: &str) -> Self {
        let mark = serde_json::from_str::<ReportAge>(json).ok().and_then(|age| age.stale_ms);
        Self { stale: mark.map(Duration::from_millis).or(self.stale), ..self }
    }

    /// Merges the warnings of several responses that are shown as one.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        let new = other.texts.into_iter().filter(|warning| !self.texts.contains(warning));
        let new: Vec<String> = new.collect();
        self.texts.extend(new);
        Self { stale: self.stale.max(other.stale), ..self }
    }

    /// Staleness in milliseconds, as in reports.
    pub(crate) fn stale_ms(&self) -> Option<u64> {
        self.stale.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
    }

    /// Warnings for the user, one line each.
    pub fn lines(&self) -> Vec<&str> {
        let mut lines: Vec<&str> = self.texts.iter().map(String::as_str).collect();
        if self.stale.is_some() && lines.is_empty() {
            lines.push(UNCONFIRMED_WARNING);
        }
        lines
    }
}

/// The text in a header value such as `299 - "text"`.
fn warning(value: &str) -> &str {
    let text = value.splitn(3, ' ').nth(2).unwrap_or(value);
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ResponseWarnings, UNCONFIRMED_WARNING};
    use http::header::{AGE, HeaderMap, WARNING};
    use std::time::Duration;

    fn headers(warnings: &[&'static str], age: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for warning in warnings {
            headers.append(WARNING, warning.parse().unwrap());
        }
        if let Some(age) = age {
            headers.insert(AGE, age.parse().unwrap());
        }
        headers
    }

    #[test]
    fn an_age_header_without_a_warning_does_not_mark_a_stale_response() {
        let node_warning = "299 - \"no leader: old\"";
        for (warnings, age, want, expected_lines) in [
            (&[][..], None, None, &[][..]),
            (&[], Some("7"), None, &[]),
            (&[node_warning], Some("7"), Some(7), &["no leader: old"]),
            (&[node_warning], None, None, &["no leader: old"]),
            (&["299 - \"a\"", "odd"], Some("0"), Some(0), &["a", "odd"]),
        ] {
            let response_warnings = ResponseWarnings::from_headers(&headers(warnings, age));
            assert_eq!(response_warnings.stale, want.map(Duration::from_secs), "{warnings:?} {age:?}");
            assert_eq!(response_warnings.lines(), expected_lines);
        }
    }

    #[test]
    fn stale_ms_in_the_body_marks_a_stale_report() {
        for (json, want, expected_lines) in [
            (r#"{"done":true,"stale_ms":1500}"#, Some(1_500), &[UNCONFIRMED_WARNING][..]),
            (r#"{"done":true,"stale_ms":null}"#, None, &[]),
            (r#"{"done":true}"#, None, &[]),
        ] {
            let response_warnings = ResponseWarnings::default().with_json(json);
            assert_eq!(response_warnings.stale, want.map(Duration::from_millis), "{json}");
            assert_eq!(response_warnings.lines(), expected_lines, "{json}");
        }
    }

    #[test]
    fn merged_responses_keep_the_highest_age_and_distinct_warnings() {
        let newer = ResponseWarnings::from_headers(&headers(&["299 - \"old\""], Some("3")));
        let older = ResponseWarnings::from_headers(&headers(&["299 - \"old\""], Some("5")));
        let merged = ResponseWarnings::default().merge(newer).merge(older).merge(ResponseWarnings::default());
        assert_eq!((merged.stale, merged.lines()), (Some(Duration::from_secs(5)), vec!["old"]));
    }
}
