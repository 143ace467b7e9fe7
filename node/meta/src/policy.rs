//! Policies per repository prefix: regions and number of copies, ack policy, freshness of tag reads.
//!
//! Policies are inherited field by field: the longest prefix that covers the repository and sets the field wins. The
//! last fallback is [`Policy::default`]. A policy is desired state: after each change, the nodes compute placement
//! again.

use crate::row::AckPolicy;
use portolan_oci::{ParseError, RepoName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Default number of copies of each blob per region. A region with fewer stores has one copy in each.
pub const COPIES_PER_REGION: u32 = 2;

/// Whole path components of a repository name: `team/prod` covers `team/prod` and `team/prod/app`, but not
/// `team/production`. The empty prefix covers all repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct RepoPrefix(String);

impl RepoPrefix {
    /// Parses a prefix. A trailing `/` is ignored, but `/` alone is invalid.
    ///
    /// # Errors
    /// The text is neither empty nor a valid repository name.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let text = if text.len() > 1 { text.strip_suffix('/').unwrap_or(text) } else { text };
        if text.is_empty() {
            return Ok(Self::default());
        }
        let name: RepoName = text.parse()?;
        Ok(Self(name.as_str().to_owned()))
    }

    /// Returns all prefixes that cover a repository, the shortest one first.
    #[must_use]
    pub fn covering(name: &RepoName) -> Vec<Self> {
        let text = name.as_str();
        let ends = text.match_indices('/').map(|(end, _)| end).chain([text.len()]);
        std::iter::once(Self::default()).chain(ends.map(|end| Self(text[..end].to_owned()))).collect()
    }

    /// Returns the next shorter prefix; `None` for the empty one.
    #[must_use]
    pub fn parent(&self) -> Option<Self> {
        (!self.0.is_empty()).then(|| Self(self.0.rsplit_once('/').unwrap_or_default().0.to_owned()))
    }

    /// Returns the prefixes that contain this one, from the empty one to itself.
    #[must_use]
    pub fn with_ancestors(&self) -> Vec<Self> {
        let mut all: Vec<Self> = std::iter::successors(Some(self.clone()), Self::parent).collect();
        all.reverse();
        all
    }

    /// Returns the prefix without a trailing `/`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the prefix covers a repository.
    #[must_use]
    pub fn covers(&self, name: &RepoName) -> bool {
        self.is_prefix_of(name.as_str())
    }

    /// Whether the other prefix is equal to this one or below it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        self.is_prefix_of(&other.0)
    }

    /// Whether a repository can be below both prefixes.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other) || other.contains(self)
    }

    /// The prefix as an argument in a shell.
    #[must_use]
    pub fn as_argument(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }

    fn is_prefix_of(&self, text: &str) -> bool {
        match text.strip_prefix(self.0.as_str()) {
            Some(rest) => self.0.is_empty() || rest.is_empty() || rest.starts_with('/'),
            None => false,
        }
    }
}

impl std::fmt::Display for RepoPrefix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The repository and those below it.
impl From<&RepoName> for RepoPrefix {
    fn from(name: &RepoName) -> Self {
        Self(name.as_str().to_owned())
    }
}

impl TryFrom<String> for RepoPrefix {
    type Error = ParseError;

    fn try_from(text: String) -> Result<Self, ParseError> {
        Self::parse(&text)
    }
}

impl From<RepoPrefix> for String {
    fn from(prefix: RepoPrefix) -> Self {
        prefix.0
    }
}

/// Regions with copies of blobs. Every region can stream all blobs and has all manifests, whatever this field says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Regions {
    /// Copies are in all regions.
    #[default]
    All,
    /// Copies are in these regions. Other regions keep pulled blobs for a limited time.
    Only(BTreeSet<String>),
    /// Copies are in these regions, and other regions must not store the blobs.
    NeverOutside(BTreeSet<String>),
}

impl Regions {
    /// Whether the policy places copies in a region.
    #[must_use]
    pub fn places_copies_in(&self, region: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(regions) | Self::NeverOutside(regions) => regions.contains(region),
        }
    }

    /// Whether a region may store copies.
    #[must_use]
    pub fn allow(&self, region: &str) -> bool {
        match self {
            Self::All | Self::Only(_) => true,
            Self::NeverOutside(regions) => regions.contains(region),
        }
    }

    /// The regions that the policy names.
    #[must_use]
    pub fn named(&self) -> Option<&BTreeSet<String>> {
        match self {
            Self::All => None,
            Self::Only(regions) | Self::NeverOutside(regions) => Some(regions),
        }
    }
}

/// Freshness of tag reads and lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TagReads {
    /// The leader confirms the response after the request has arrived.
    #[default]
    Linearizable,
    /// The leader has confirmed the response within this time.
    Bounded {
        /// Maximum staleness in milliseconds.
        ms: u64,
    },
    /// Linearizable, and existing tags are read under a [lease](crate::lease). Requires level 3.
    Local,
}

/// Response to tag reads while there is no leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionContract {
    /// The last known tag, marked with the headers `Warning` and `Age`.
    #[default]
    ServeStale,
    /// Status 503.
    Fail,
}

/// Which nodes a `HEAD` request consults before it reports a blob as missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlobChecks {
    /// A majority of the voters.
    Linearizable,
    /// The nodes of its region.
    Regional,
}

/// Policy of one prefix. A field without a value is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyRow {
    /// Regions with copies.
    pub regions: Option<Regions>,
    /// Number of copies in each of these regions.
    pub copies: Option<u32>,
    /// Number of copies that a push waits for.
    pub ack: Option<AckPolicy>,
    /// Freshness of tag reads.
    pub tag_reads: Option<TagReads>,
    /// Response to tag reads without a leader.
    pub partition: Option<PartitionContract>,
    /// Freshness of checks for blobs. Requires level 3, at which no version runs that would drop the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blob_checks: Option<BlobChecks>,
}

impl PolicyRow {
    /// Whether all fields are inherited.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Effective policy of a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Regions with copies.
    pub regions: Regions,
    /// Number of copies in each of these regions. A region with fewer stores has one copy in each.
    pub copies: u32,
    /// Number of copies that a push waits for. `None` means the default of [`crate::placement::ack_policy`].
    pub ack: Option<AckPolicy>,
    /// Freshness of tag reads.
    pub tag_reads: TagReads,
    /// Response to tag reads without a leader. `None` means the setting of the node that gets the request.
    pub partition: Option<PartitionContract>,
    /// Freshness of checks for blobs. `None` means linearizable.
    pub blob_checks: Option<BlobChecks>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            regions: Regions::All,
            copies: COPIES_PER_REGION,
            ack: None,
            tag_reads: TagReads::Linearizable,
            partition: None,
            blob_checks: None,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Regions, RepoPrefix};
    use proptest::proptest;

    #[test]
    fn a_prefix_covers_whole_components_only() {
        let cases = [
            ("", "anything/at/all", true),
            ("team", "team", true),
            ("team", "team/app", true),
            ("team/", "team/app", true),
            ("team", "teams", false),
            ("team/prod", "team/production", false),
            ("team/prod", "team", false),
        ];
        for (prefix, name, covered) in cases {
            assert_eq!(RepoPrefix::parse(prefix).unwrap().covers(&name.parse().unwrap()), covered, "{prefix} {name}");
        }
        for invalid in ["/", "/team", "Team", "team//x", "team/*", "a b"] {
            assert!(RepoPrefix::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn regions_distinguish_wanted_from_allowed_copies() {
        let eu = || ["eu".to_owned()].into();
        let cases = [
            (Regions::All, "us", true, true),
            (Regions::Only(eu()), "eu", true, true),
            (Regions::Only(eu()), "us", false, true),
            (Regions::NeverOutside(eu()), "eu", true, true),
            (Regions::NeverOutside(eu()), "us", false, false),
        ];
        for (regions, region, want, allow) in cases {
            assert_eq!(
                (regions.places_copies_in(region), regions.allow(region)),
                (want, allow),
                "{regions:?} {region}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_prefix_covers_the_repository_of_the_same_name(name in "[a-z]{1,5}(/[a-z]{1,5}){0,3}") {
            let prefix = RepoPrefix::parse(&name).unwrap();
            assert!(prefix.covers(&name.parse().unwrap()));
            assert_eq!(RepoPrefix::from(&name.parse::<portolan_oci::RepoName>().unwrap()), prefix);
            assert!(prefix.covers(&format!("{name}/below").parse().unwrap()));
            assert!(!prefix.covers(&format!("{name}x").parse().unwrap()));
            let name = name.parse().unwrap();
            let covering = RepoPrefix::covering(&name);
            assert!(covering.is_sorted() && covering.iter().all(|prefix| prefix.covers(&name)));
            assert_eq!(covering.len(), name.components().count() + 1);
        }
    }
}
