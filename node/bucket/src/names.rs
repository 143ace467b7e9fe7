//! URLs of buckets, and keys of objects.

use crate::error::BucketError;
use portolan_meta::id::FileId;
use portolan_oci::Digest;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

pub(crate) const MARKER: &str = "portolan-bucket.json";
pub(crate) const BLOBS: &str = "blobs";
pub(crate) const KEYS: &str = "keys";
pub(crate) const UPLOADS: &str = "uploads";
pub(crate) const PROBES: &str = "probe";
/// Leaves room for the longest key within the 1,024 bytes that the providers permit.
const MAX_URL_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BucketProvider {
    S3,
    Azure,
    Google,
}

impl BucketProvider {
    pub(crate) const ALL: [Self; 3] = [Self::S3, Self::Azure, Self::Google];

    const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Azure => "az",
            Self::Google => "gs",
        }
    }
}

/// A bucket and a prefix in it. `Display` omits a final slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketUrl {
    pub(crate) provider: BucketProvider,
    pub(crate) name: String,
    pub(crate) prefix: String,
}

/// Whether a text can be a part of a URL without escapes.
pub(crate) fn is_plain(text: &str) -> bool {
    !matches!(text, "" | "." | "..") && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

impl FromStr for BucketUrl {
    type Err = BucketError;

    fn from_str(text: &str) -> Result<Self, BucketError> {
        let (scheme, path) = text.trim().split_once("://").unwrap_or_default();
        let provider = BucketProvider::ALL.into_iter().find(|known| known.scheme().eq_ignore_ascii_case(scheme));
        let provider = provider.ok_or(BucketError::Url("its scheme is unknown (a server belongs in --endpoint)"))?;
        let path = path.trim_end_matches('/');
        if text.len() > MAX_URL_BYTES {
            return Err(BucketError::Url("it is longer than 512 bytes"));
        }
        if !path.split('/').all(is_plain) {
            return Err(BucketError::Url("each part must be a name of letters, digits, `-`, `_` and `.`"));
        }
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        Ok(Self { provider, name: name.to_owned(), prefix: prefix.to_owned() })
    }
}

impl Display for BucketUrl {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{}://{}{slash}{}", self.provider.scheme(), self.name, self.prefix)
    }
}

/// Names a copy of a blob, or its checksum table. `Display` is the key below the prefix, which sorts in the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectKey {
    pub digest: Digest,
    pub id: FileId,
    pub is_table: bool,
}

impl ObjectKey {
    #[must_use]
    pub const fn blob(digest: Digest, id: FileId) -> Self {
        Self { digest, id, is_table: false }
    }

    #[must_use]
    pub const fn table(digest: Digest, id: FileId) -> Self {
        Self { digest, id, is_table: true }
    }

    /// Accepts only the spelling of `Display`, because a deletion would miss any other.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (folder, name) = text.split_once('/')?.1.rsplit_once('/')?;
        let id = FileId(u128::from_str_radix(name.get(..32)?, 16).ok()?);
        let key = Self { digest: folder.replace('/', ":").parse().ok()?, id, is_table: name.len() > 32 };
        (key.to_string() == text).then_some(key)
    }
}

pub(crate) fn folder_of(digest: &Digest) -> String {
    format!("{BLOBS}/{}/{}", digest.algorithm().name(), digest.hex())
}

impl Display for ObjectKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:032x}{}", folder_of(&self.digest), self.id.0, if self.is_table { ".sum" } else { "" })
    }
}
