//! Why a page cannot be shown, or why a change was refused.

use http::StatusCode;
use portolan_oci::{ErrorBody, ErrorEntry};
use serde_json::Value;

/// The refusal of a request, in the words of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageRefusal {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// Further reasons, and what to do.
    pub(crate) reasons: Vec<String>,
}

impl PageRefusal {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), reasons: Vec::new() }
    }

    /// Reads an error response of the API.
    pub(crate) fn of_response(status: StatusCode, body: &[u8]) -> Self {
        let entries = serde_json::from_slice::<ErrorBody>(body).map(|body| body.errors).unwrap_or_default();
        let mut texts: Vec<String> = Vec::new();
        for ErrorEntry { message, detail, .. } in entries {
            let detail = detail.unwrap_or_default();
            let reasons = detail["reasons"].as_array().into_iter().flatten().filter_map(Value::as_str);
            for text in std::iter::once(message.as_str()).chain(reasons) {
                if !text.is_empty() && !texts.iter().any(|known| known == text) {
                    texts.push(text.to_owned());
                }
            }
        }
        let mut texts = texts.into_iter();
        let message = texts.next().unwrap_or_else(|| status.to_string());
        Self { status, message, reasons: texts.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::PageRefusal;
    use http::StatusCode;

    #[test]
    fn a_refusal_has_each_reason_of_the_api_once() {
        let body = br#"{"errors":[
            {"code":"NODE_UNFIT","message":"no","detail":{"reasons":["one","two"]}},
            {"code":"NODE_UNFIT","message":"no","detail":{"digest":"x"}}
        ]}"#;
        let refusal = PageRefusal::of_response(StatusCode::CONFLICT, body);
        let expected = PageRefusal { reasons: vec!["one".to_owned(), "two".to_owned()], ..refusal.clone() };
        assert_eq!((refusal.message.as_str(), &refusal), ("no", &expected));
        let refusal = PageRefusal::of_response(StatusCode::BAD_GATEWAY, b"<html>");
        assert_eq!(refusal, PageRefusal::new(StatusCode::BAD_GATEWAY, "502 Bad Gateway"));
    }
}
