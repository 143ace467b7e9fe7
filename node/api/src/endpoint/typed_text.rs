//! The one check of all texts in a change: they have no control characters, because the terminals, logs and chats of
//! other people show them later.

use crate::errors::ApiError;
use crate::protocol::query::Query;
use portolan_units::text::is_control;
use serde::de::Error;
use serde_json::Value;

/// Fields with the content of a file or with a secret of another system. They may have tabs and line breaks.
pub(crate) const FILE_FIELDS: [&str; 11] = [
    "bind_password",
    "ca",
    "certificates",
    "client_secret",
    "credentials",
    "headers",
    "key",
    "keys",
    "secrets",
    "timestamp_ca",
    "trusted_root",
];
/// Does not quote the text, which may be a secret.
const PROBLEM: &str = "has a control character; give printable text in one line";

pub(crate) fn check_parameter(query: &Query, key: &'static str) -> Result<(), ApiError> {
    if query.all(key).any(|value| value.contains(is_control)) {
        return Err(ApiError::Query { key, reason: PROBLEM.to_owned() });
    }
    Ok(())
}

pub(crate) fn check_body(body: &Value) -> Result<(), ApiError> {
    match refused_field("body", body) {
        Some(field) => Err(serde_json::Error::custom(format_args!("{field:.64} {PROBLEM}")).into()),
        None => Ok(()),
    }
}

fn refused_field<'v>(field: &'v str, value: &'v Value) -> Option<&'v str> {
    match value {
        Value::String(text) => {
            let is_layout = |character| matches!(character, '\n' | '\r' | '\t') && FILE_FIELDS.contains(&field);
            text.contains(|character| is_control(character) && !is_layout(character)).then_some(field)
        }
        Value::Array(values) => values.iter().find_map(|value| refused_field(field, value)),
        Value::Object(fields) if fields.keys().any(|name| name.contains(is_control)) => Some(field),
        Value::Object(fields) => fields.iter().find_map(|(name, value)| refused_field(name, value)),
        Value::Null | Value::Bool(_) | Value::Number(_) => None,
    }
}
