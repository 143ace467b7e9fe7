//! The history of a run: every call of the clients, with its start, end and response. The invariants check only this
//! history and the state after the run.

use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::time::Duration;

/// Microseconds since the start of the run. All clients run in one process with one clock, so that time stamps are
/// comparable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Micros(pub u64);

impl From<Micros> for Duration {
    fn from(micros: Micros) -> Self {
        Self::from_micros(micros.0)
    }
}

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum Call {
    /// PUT of a manifest under a tag.
    PutTag { repo: String, tag: String, digest: String },
    /// PUT of a manifest under its digest.
    PutManifest { repo: String, digest: String },
    /// The complete upload of a blob. `hops` has the nodes that received its requests.
    PutBlob { repo: String, digest: String, size: u64, hops: Vec<usize> },
    /// DELETE of a tag.
    DeleteTag { repo: String, tag: String },
    /// DELETE of a manifest, which also removes its tags.
    DeleteManifest { repo: String, digest: String },
    /// Restores a deleted manifest from the trash.
    Restore { repo: String, digest: String },
    /// GET of a manifest by tag.
    GetTag { repo: String, tag: String },
    /// GET of a manifest by digest.
    GetManifest { repo: String, digest: String },
    /// HEAD of a blob. A client that gets 200 does not upload the blob.
    HeadBlob { repo: String, digest: String },
    /// GET of a blob or of a part of it.
    GetBlob { repo: String, digest: String, range: Option<Range<u64>> },
    /// One page of tags, after the name `last`.
    ListTags { repo: String, last: Option<String> },
    /// One page of the catalog, after the name `last`.
    Catalog { last: Option<String> },
    /// The referrers of a manifest.
    Referrers { repo: String, subject: String },
}

impl Call {
    /// Whether the call changes the registry.
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Self::PutTag { .. }
            | Self::PutManifest { .. }
            | Self::PutBlob { .. }
            | Self::DeleteTag { .. }
            | Self::DeleteManifest { .. }
            | Self::Restore { .. } => true,
            Self::GetTag { .. }
            | Self::GetManifest { .. }
            | Self::HeadBlob { .. }
            | Self::GetBlob { .. }
            | Self::ListTags { .. }
            | Self::Catalog { .. }
            | Self::Referrers { .. } => false,
        }
    }

    /// The repository; `None` for the catalog.
    #[must_use]
    pub fn repo(&self) -> Option<&str> {
        match self {
            Self::PutTag { repo, .. }
            | Self::PutManifest { repo, .. }
            | Self::PutBlob { repo, .. }
            | Self::DeleteTag { repo, .. }
            | Self::DeleteManifest { repo, .. }
            | Self::Restore { repo, .. }
            | Self::GetTag { repo, .. }
            | Self::GetManifest { repo, .. }
            | Self::HeadBlob { repo, .. }
            | Self::GetBlob { repo, .. }
            | Self::ListTags { repo, .. }
            | Self::Referrers { repo, .. } => Some(repo),
            Self::Catalog { .. } => None,
        }
    }

    /// The digest in the request.
    #[must_use]
    pub fn digest(&self) -> Option<&str> {
        match self {
            Self::PutTag { digest, .. }
            | Self::PutManifest { digest, .. }
            | Self::PutBlob { digest, .. }
            | Self::DeleteManifest { digest, .. }
            | Self::Restore { digest, .. }
            | Self::GetManifest { digest, .. }
            | Self::HeadBlob { digest, .. }
            | Self::GetBlob { digest, .. } => Some(digest),
            Self::Referrers { subject, .. } => Some(subject),
            Self::DeleteTag { .. } | Self::GetTag { .. } | Self::ListTags { .. } | Self::Catalog { .. } => None,
        }
    }
}

/// The response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// `None`: no response.
    pub status: Option<u16>,
    /// Whether the body was complete.
    #[serde(rename = "whole")]
    pub complete: bool,
    /// Whether the bytes are those of the push. `None`: no bytes arrived, or the correct ones are unknown.
    #[serde(rename = "right")]
    pub correct: Option<bool>,
    /// Number of received bytes of the body.
    pub bytes: u64,
    /// The header `Docker-Content-Digest`.
    pub digest: Option<String>,
    /// The header `Warning`.
    pub warning: Option<String>,
    /// The header `Age`, in seconds.
    pub age: Option<u64>,
    /// Whether the response had a `Retry-After` header.
    pub retry_after: bool,
    /// Names or digests of a list, at most [`MAX_NAMES`].
    pub names: Vec<String>,
    /// Whether the list has further names.
    #[serde(default)]
    pub more: bool,
    /// Arrival of the first byte of the body.
    pub first_byte: Option<Micros>,
    /// The failure or the error code, with at most [`MAX_ERROR_BYTES`] bytes.
    pub error: Option<String>,
}

/// Maximum number of names in a record. Omitted names set `more`.
pub const MAX_NAMES: usize = 200;

/// Maximum length of an error in a record, in bytes.
pub const MAX_ERROR_BYTES: usize = 200;

impl Response {
    /// Truncates lists and errors, so that the history of a long run fits into memory.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.more |= self.names.len() > MAX_NAMES;
        self.names.truncate(MAX_NAMES);
        if let Some(error) = &mut self.error {
            let end = (0..=MAX_ERROR_BYTES).rev().find(|end| error.is_char_boundary(*end));
            error.truncate(end.unwrap_or(0));
        }
        self
    }
}

/// A call with its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Position in the order of the ends of all calls.
    pub id: u64,
    /// The client. It makes one call at a time.
    pub client: u32,
    /// Region of the client.
    pub region: String,
    /// The node that received the request.
    pub node: usize,
    pub start: Micros,
    /// Arrival of the response, or detection of its loss.
    pub end: Micros,
    #[serde(flatten)]
    pub call: Call,
    pub seen: Response,
}

/// The known effect of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The call succeeded.
    Ok,
    /// The call had no effect.
    Failed,
    /// The call may have taken effect, or may take effect at any later time.
    Unknown,
}

impl Record {
    /// Whether the client sent any request of the call to this node.
    #[must_use]
    pub fn is_sent_to(&self, node: usize) -> bool {
        node == self.node || matches!(&self.call, Call::PutBlob { hops, .. } if hops.contains(&node))
    }

    /// The effect according to the response. A write certainly had no effect only if the registry itself refused it. A
    /// failed read never has one.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self.seen.status {
            Some(200..300) if self.call.is_write() || self.seen.complete => Outcome::Ok,
            Some(400..500) => Outcome::Failed,
            _ if !self.call.is_write() => Outcome::Failed,
            _ => Outcome::Unknown,
        }
    }

    /// Whether the call succeeded.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.outcome() == Outcome::Ok
    }

    /// Whether the response was 404.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.seen.status == Some(404)
    }

    /// Whether the response is marked as possibly stale.
    #[must_use]
    pub fn is_marked(&self) -> bool {
        self.seen.warning.as_deref().is_some_and(|warning| warning.starts_with("299"))
    }
}

/// All calls of a run, ordered by their ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub Vec<Record>);

impl History {
    /// Writes one record per line, as JSON.
    ///
    /// # Errors
    /// Those of the writer.
    pub fn write(&self, mut to: impl Write) -> crate::Result<()> {
        for record in &self.0 {
            serde_json::to_writer(&mut to, record)?;
            to.write_all(b"\n")?;
        }
        Ok(())
    }

    /// Reads the format of [`History::write`].
    ///
    /// # Errors
    /// When a line is invalid.
    pub fn read(from: impl Read) -> crate::Result<Self> {
        let mut records = Vec::new();
        for (number, line) in BufReader::new(from).lines().enumerate() {
            let record = serde_json::from_str(&line?).map_err(|error| format!("line {}: {error}", number + 1))?;
            records.push(record);
        }
        Ok(Self(records))
    }

    pub fn filter<'a>(&'a self, test: impl Fn(&Record) -> bool + 'a) -> impl Iterator<Item = &'a Record> {
        self.0.iter().filter(move |record| test(record))
    }
}
