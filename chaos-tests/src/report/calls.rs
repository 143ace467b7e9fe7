//! Classifies calls and their failures from the perspective of a client, and describes them.

use crate::history::{Call, Outcome, Record};
use portolan_test_kit::report::text_format;
use serde::{Deserialize, Serialize};

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// GET of a manifest or a blob.
    Pull,
    /// PUT of a manifest, or the upload of a blob.
    Push,
    /// A delete, or a restore from the trash.
    Delete,
    /// A list of tags, repositories or referrers, or HEAD of a blob.
    Listing,
}

impl Kind {
    #[must_use]
    pub fn of(call: &Call) -> Self {
        match call {
            Call::PutTag { .. } | Call::PutManifest { .. } | Call::PutBlob { .. } => Self::Push,
            Call::DeleteTag { .. } | Call::DeleteManifest { .. } | Call::Restore { .. } => Self::Delete,
            Call::GetTag { .. } | Call::GetManifest { .. } | Call::GetBlob { .. } => Self::Pull,
            Call::HeadBlob { .. } | Call::ListTags { .. } | Call::Catalog { .. } | Call::Referrers { .. } => {
                Self::Listing
            }
        }
    }
}

/// A failure of a call. A 404 is not a failure here, because the invariants check whether it is correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    NoAnswer,
    Unavailable,
    ServerError,
    TooMany,
    CutShort,
    /// A push that the registry refused as invalid: 4xx.
    Refused,
    WrongBytes,
}

impl Failure {
    /// All failures, in the order of the drawings.
    pub const ALL: [Self; 7] = [
        Self::NoAnswer,
        Self::Unavailable,
        Self::ServerError,
        Self::TooMany,
        Self::CutShort,
        Self::Refused,
        Self::WrongBytes,
    ];

    /// The failure of a call, if any.
    #[must_use]
    pub fn of(record: &Record) -> Option<Self> {
        let kind = Kind::of(&record.call);
        let reads = matches!(kind, Kind::Pull | Kind::Listing);
        match record.seen.status {
            None => Some(Self::NoAnswer),
            Some(503) => Some(Self::Unavailable),
            Some(429) => Some(Self::TooMany),
            Some(500..) => Some(Self::ServerError),
            Some(200..300) if reads && !record.seen.complete => Some(Self::CutShort),
            Some(200..300) if record.seen.correct == Some(false) => Some(Self::WrongBytes),
            Some(400..500) if kind == Kind::Push && !is_expected_refusal(record) => Some(Self::Refused),
            Some(_) => None,
        }
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NoAnswer => "no response",
            Self::Unavailable => "503",
            Self::ServerError => "other 5xx",
            Self::TooMany => "429",
            Self::CutShort => "cut short",
            Self::Refused => "push refused (4xx)",
            Self::WrongBytes => "wrong bytes",
        }
    }
}

/// Whether a client has provoked the refusal of its push. Clients overwrite immutable tags on purpose, and refer to
/// content that another client may have deleted. The invariants check whether these refusals are right.
#[must_use]
pub fn is_expected_refusal(record: &Record) -> bool {
    let overwrites = matches!(&record.call, Call::PutTag { repo, .. } if repo.starts_with("fixed/"));
    (overwrites && record.seen.status == Some(403)) || record.seen.error.as_deref() == Some("MANIFEST_BLOB_UNKNOWN")
}

/// Whether the client got the requested result with correct bytes.
#[must_use]
pub fn is_acknowledged(record: &Record) -> bool {
    record.is_ok() && record.seen.correct != Some(false)
}

/// CSS class for the response of a call.
#[must_use]
pub fn tone(record: &Record) -> &'static str {
    match (Failure::of(record), record.outcome()) {
        (Some(Failure::WrongBytes | Failure::CutShort), _) => "wrong",
        (_, Outcome::Unknown) => "open",
        (None, _) if record.is_absent() => "absent",
        (None, _) if record.is_marked() => "stale",
        (None, Outcome::Ok) => "good",
        (Some(_), _) | (None, Outcome::Failed) => "failed",
    }
}

/// CSS classes and their meanings, in the order of the legend.
pub const TONES: [(&str, &str); 6] = [
    ("good", "acknowledged"),
    ("stale", "marked as stale"),
    ("absent", "404"),
    ("failed", "failed or refused"),
    ("open", "outcome unknown"),
    ("wrong", "wrong or cut short"),
];

#[must_use]
pub fn describe_request(call: &Call) -> String {
    let short = text_format::digest;
    let text = match call {
        Call::PutTag { repo, tag, digest } => format!("PUT {repo}:{tag} = {}", short(digest)),
        Call::PutManifest { repo, digest } => format!("PUT {repo}@{}", short(digest)),
        Call::PutBlob { repo, digest, size, hops } => {
            let nodes = hops.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
            let over = if hops.is_empty() { String::new() } else { format!(" over {nodes}") };
            format!("upload {repo} {} ({} bytes{over})", short(digest), text_format::count(*size as usize))
        }
        Call::DeleteTag { repo, tag } => format!("DELETE {repo}:{tag}"),
        Call::DeleteManifest { repo, digest } => format!("DELETE {repo}@{}", short(digest)),
        Call::Restore { repo, digest } => format!("restore {repo}@{}", short(digest)),
        Call::GetTag { repo, tag } => format!("GET {repo}:{tag}"),
        Call::GetManifest { repo, digest } => format!("GET {repo}@{}", short(digest)),
        Call::HeadBlob { repo, digest } => format!("HEAD {repo} blob {}", short(digest)),
        Call::GetBlob { repo, digest, range: None } => format!("GET {repo} blob {}", short(digest)),
        Call::GetBlob { repo, digest, range: Some(range) } => {
            format!("GET {repo} blob {} [{}..{}]", short(digest), range.start, range.end)
        }
        Call::ListTags { repo, last } => format!("list tags of {repo}{}", page_start(last.as_deref())),
        Call::Catalog { last } => format!("list repositories{}", page_start(last.as_deref())),
        Call::Referrers { repo, subject } => format!("list referrers of {repo}@{}", short(subject)),
    };
    text_format::clean(&text)
}

fn page_start(last: Option<&str>) -> String {
    last.map_or_else(String::new, |last| format!(" after {last}"))
}

#[must_use]
pub fn describe_response(record: &Record) -> String {
    let seen = &record.seen;
    let mut parts = vec![seen.status.map_or_else(|| "no response".to_owned(), |status| status.to_string())];
    if let (true, Some(digest)) = (record.is_ok(), &seen.digest) {
        parts.push(format!("= {}", text_format::digest(digest)));
    }
    match Failure::of(record) {
        Some(Failure::CutShort) => parts.push("cut short".to_owned()),
        Some(Failure::WrongBytes) => parts.push("wrong bytes".to_owned()),
        _ => {}
    }
    if record.is_marked() {
        let age = seen.age.map_or_else(String::new, |age| format!(", {age} s old"));
        parts.push(format!("marked stale{age}"));
    }
    let is_list = Kind::of(&record.call) == Kind::Listing && !matches!(record.call, Call::HeadBlob { .. });
    if is_list && record.is_ok() {
        parts.push(text_format::plural(seen.names.len(), "name", "names"));
    }
    parts.extend(seen.error.clone());
    text_format::clean(&parts.join(" "))
}

/// Describes the request and the response very briefly, for a drawing.
#[must_use]
pub fn brief(record: &Record) -> String {
    let short = |digest: &str| text_format::digest(digest).chars().take(6).collect::<String>();
    let request = match &record.call {
        Call::PutTag { tag, digest, .. } => format!("{tag} := {}", short(digest)),
        Call::GetTag { tag, .. } => match (&record.seen.digest, record.is_ok()) {
            (Some(digest), true) => format!("{tag} is {}", short(digest)),
            _ => tag.clone(),
        },
        Call::DeleteTag { tag, .. } => format!("delete {tag}"),
        Call::DeleteManifest { digest, .. } => format!("delete {}", short(digest)),
        Call::Restore { digest, .. } => format!("restore {}", short(digest)),
        Call::PutManifest { digest, .. } | Call::PutBlob { digest, .. } => format!("push {}", short(digest)),
        Call::GetManifest { digest, .. } | Call::GetBlob { digest, .. } => format!("pull {}", short(digest)),
        Call::HeadBlob { digest, .. } => format!("has {}", short(digest)),
        Call::ListTags { .. } | Call::Catalog { .. } | Call::Referrers { .. } => "list".to_owned(),
    };
    let response = match (record.seen.status, Failure::of(record)) {
        (_, Some(failure @ (Failure::NoAnswer | Failure::CutShort | Failure::WrongBytes))) => {
            format!(", {}", failure.name())
        }
        (Some(200..300) | None, _) => String::new(),
        (Some(status), _) => format!(", {status}"),
    };
    text_format::clean(&format!("{request}{response}"))
}
