//! Errors of buckets. Nodes commit their texts, so a repeated failure has the same text, and none has a secret.

use portolan_meta::keyring::DataKeyId;
use portolan_meta::storage::MarkerObjection;
use std::error::Error as StdError;
use std::{io, iter};
use thiserror::Error;

/// Most characters of a text from a server.
const MAX_CHARS: usize = 200;

/// The reason why a bucket cannot be used.
#[derive(Debug, Error)]
pub enum BucketError {
    /// Does not quote the URL, which may contain a key.
    #[error("invalid bucket URL: {0}; use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX")]
    Url(&'static str),
    /// An option, and its problem.
    #[error("invalid {0} of the bucket: {1}")]
    Setting(&'static str, String),
    #[error("no credentials for the bucket; use --credentials-file or --machine-credentials")]
    NoCredentials,
    /// A variable, and its problem.
    #[error("invalid credentials file: {0} {1}")]
    Credentials(&'static str, &'static str),
    #[error("the node lacks the data key for the credentials of the bucket")]
    CredentialsUnreadable,
    #[error("the node lacks the data key {} for an object; check `portolan cluster encryption status`", .0.0)]
    UnknownKey(DataKeyId),
    #[error("the node lacks the master key {0}; check `portolan cluster encryption status`")]
    NoMaster(String),
    #[error("an object is damaged: {0}")]
    Damaged(Box<dyn StdError + Send + Sync>),
    #[error("the cluster no longer uses the bucket")]
    Removed,
    /// The content of a write failed, not the bucket.
    #[error("cannot read the blob: {0}")]
    Source(io::Error),
    #[error("{operation} failed: {failure}")]
    Request { operation: &'static str, failure: BucketFailure },
    #[error("the marker portolan-bucket.json is missing")]
    MarkerMissing,
    #[error("the marker portolan-bucket.json is damaged")]
    MarkerDamaged,
    #[error(transparent)]
    NotOwner(#[from] MarkerObjection),
    #[error(
        "the bucket has objects that another copy of this cluster has written; stop one of them, and give the bucket \
         to the other one with `portolan storage set --take-over`"
    )]
    ForeignObjects,
    #[error("the node cannot confirm that it owns the bucket, because it reaches no leader")]
    OwnerUnconfirmed,
    #[error("the container keeps versions of deleted blobs; turn versioning off, and delete them at the provider")]
    KeepsVersions,
    #[error(
        "versions of deleted objects may remain, because versioning is unknown ({0}); permit s3:GetBucketVersioning"
    )]
    VersionsUnknown(Box<Self>),
}

impl BucketError {
    /// Whether the object does not exist. Some servers give the same answer if the whole bucket is missing.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Request { failure, .. } if failure.is_not_found)
    }

    /// Whether the prefix has no owner or another one.
    #[must_use]
    pub const fn is_not_owner(&self) -> bool {
        matches!(self, Self::MarkerMissing | Self::NotOwner(_) | Self::ForeignObjects)
    }

    /// Whether the same request may succeed a moment later.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Request { failure, .. } if failure.is_transient())
    }

    /// Whether the server asks for fewer requests.
    #[must_use]
    pub fn is_throttled(&self) -> bool {
        matches!(self, Self::Request { failure, .. } if failure.is_throttled())
    }
}

/// The answer of the server to a failed request, or the reason why there is none.
#[derive(Clone, Debug, Default, Error)]
#[error("{text}")]
pub struct BucketFailure {
    /// 0 without an answer.
    pub(crate) status: u16,
    pub(crate) code: String,
    pub(crate) is_not_found: bool,
    text: String,
}

impl BucketFailure {
    pub(crate) fn new(text: &str) -> Self {
        // Azure puts the request id and the time on further lines.
        let text = text.chars().take_while(|character| !character.is_control()).take(MAX_CHARS).collect();
        Self { text, ..Self::default() }
    }

    /// Reads an error document. Its other elements have request ids, and may repeat the signature.
    pub(crate) fn of_response(status: u16, reason: &str, body: &str) -> Self {
        let element = |name: &str| body.split_once(&format!("<{name}>"))?.1.split('<').next().map(str::trim);
        let code = element("Code").unwrap_or(reason);
        let message = element("Message").map(|message| format!(": {message}")).unwrap_or_default();
        let message = message.replace("&#39;", "'").replace("&apos;", "'").replace("&quot;", "\"");
        let is_not_found = status == 404 && !matches!(code, "NoSuchBucket" | "ContainerNotFound" | "NoSuchUpload");
        Self { status, code: code.to_owned(), is_not_found, ..Self::new(&format!("{status} {code}{message}")) }
    }

    /// Reads an error of OAuth, with which the token service at `host` refuses the identity of the machine.
    pub(crate) fn of_token_service(host: &str, status: u16, body: &str) -> Option<Self> {
        let error: serde_json::Value = serde_json::from_str(body).ok()?;
        let code = error["error"].as_str()?;
        // Azure appends ids and the time, which differ for each request.
        let description = error["error_description"].as_str().unwrap_or("no reason").split(" Trace ID:").next()?;
        let text = format!("the token service {host} answers {status} {code}: {description}");
        Some(Self { status, code: code.to_owned(), ..Self::new(&text) })
    }

    /// Takes the innermost cause, because the outer ones have URLs and durations.
    pub(crate) fn of_error(error: &(dyn StdError + 'static)) -> Self {
        let cause = iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
        cause.downcast_ref().cloned().unwrap_or_else(|| match cause.to_string() {
            // S3 can fail after it has sent its status.
            text if text.contains("<Code>") => Self::of_response(200, "", &text),
            // Garage reports a missing key of a bulk delete as an error.
            text => Self { is_not_found: text.ends_with("(code: NoSuchKey)"), ..Self::new(&text) },
        })
    }

    pub(crate) fn is_throttled(&self) -> bool {
        self.status == 429 || matches!(self.code.as_str(), "SlowDown" | "ServerBusy")
    }

    /// Whether the same request may succeed a moment later.
    pub(crate) fn is_transient(&self) -> bool {
        self.is_throttled()
            || matches!(self.status, 0 | 408 | 500 | 502..=504)
            || matches!(self.code.as_str(), "RequestTimeout" | "InternalError")
    }

    pub(crate) const fn during(self, operation: &'static str) -> BucketError {
        BucketError::Request { operation, failure: self }
    }
}

#[cfg(test)]
mod tests {
    use super::BucketFailure;

    #[test]
    fn a_refused_identity_names_the_token_service_and_its_reason() {
        let read = |body| BucketFailure::of_token_service("login.example", 400, body).map(|failure| failure.text);
        let refusal = r#"{"error": "invalid_client", "error_description": "AADSTS70021: No match. Trace ID: 7"}"#;
        let expected = "the token service login.example answers 400 invalid_client: AADSTS70021: No match.";

        assert_eq!(read(refusal).as_deref(), Some(expected));
        assert_eq!(read("<Error><Code>AccessDenied</Code></Error>"), None);
    }
}
