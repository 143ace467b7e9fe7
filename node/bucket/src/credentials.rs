//! The file with the keys of a bucket. No error quotes it.

use crate::error::BucketError;
use crate::names::{BucketProvider, is_plain};
use serde_json::{Map, Value};

/// Has no `Debug`, so that no log shows it.
#[derive(PartialEq, Eq)]
pub(crate) struct BucketKeys {
    /// The id of the key, or the name of the account.
    pub(crate) id: String,
    /// For Google, the key as JSON.
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

impl BucketKeys {
    pub(crate) fn parse(provider: BucketProvider, text: &str) -> Result<Self, BucketError> {
        let text = text.trim_start_matches('\u{feff}');
        let (id_name, secret_name) = match provider {
            BucketProvider::S3 => ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
            BucketProvider::Azure => ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"),
            BucketProvider::Google => return Self::of_service_account(text),
        };
        let required =
            |name| variable(text, name)?.ok_or(BucketError::Credentials(name, "is missing; add a line NAME=value"));
        let (id, secret) = (required(id_name)?, required(secret_name)?);
        // The account becomes a part of the host name.
        if provider == BucketProvider::Azure && !is_plain(&id) {
            return Err(BucketError::Credentials(id_name, "is not the name of an account"));
        }
        Ok(Self { id, secret, token: variable(text, "AWS_SESSION_TOKEN")? })
    }

    /// Omits the other fields, because `object_store` would read another endpoint from them.
    fn of_service_account(text: &str) -> Result<Self, BucketError> {
        let (file, mut key) = (serde_json::from_str::<Value>(text).unwrap_or_default(), Map::new());
        for name in ["private_key", "private_key_id", "client_email"] {
            let missing = BucketError::Credentials(name, "is missing; use the JSON key of a service account");
            key.insert(name.to_owned(), file[name].as_str().filter(|value| !value.is_empty()).ok_or(missing)?.into());
        }
        Ok(Self { id: String::new(), secret: Value::Object(key).to_string(), token: None })
    }
}

/// Ignores other lines and the case of names, so a shell script or `~/.aws/credentials` with one profile also works.
fn variable(text: &str, wanted: &'static str) -> Result<Option<String>, BucketError> {
    let (mut found, invalid) = (None, |problem| BucketError::Credentials(wanted, problem));
    for (name, value) in text.split(['\r', '\n']).filter_map(|line| line.split_once('=')) {
        if !name.trim().trim_start_matches("export").trim().eq_ignore_ascii_case(wanted) {
            continue;
        }
        let value = unquoted(value).ok_or_else(|| invalid("has an unmatched quote"))?;
        // `object_store` panics if a header is invalid.
        if !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return Err(invalid("has a character that is not printable ASCII"));
        }
        if found.replace(value).is_some_and(|earlier| earlier != value) {
            return Err(invalid("has two values; keep one"));
        }
    }
    Ok(found.filter(|value| !value.is_empty()).map(str::to_owned))
}

/// Removes quotes, surrounding spaces and a comment.
fn unquoted(value: &str) -> Option<&str> {
    let trimmed = value.trim();
    if let Some(quote) = trimmed.chars().next().filter(|first| matches!(first, '"' | '\'')) {
        let (inner, rest) = trimmed[1..].split_once(quote)?;
        return (rest.is_empty() || rest.trim_start().starts_with(['#', ';'])).then_some(inner);
    }
    Some(value.split(" #").next()?.split("\t#").next()?.trim())
}
