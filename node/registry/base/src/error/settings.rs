//! The reasons why settings are refused.

use portolan_meta::limits::{POLICY_BOUND_MS, POLICY_COPIES, POLICY_REGIONS};
use portolan_meta::policy::RepoPrefix;

/// Upper limit of a bandwidth limit, in bytes per second: no link is faster.
pub(crate) const MAX_BYTES_PER_SECOND: u64 = 1_000_000_000_000;

/// The reason why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// No full node of the cluster is in the region.
    #[error("{setting}: unknown region {region:?}; known regions: {}", .known.join(", "))]
    UnknownRegion {
        /// The setting with the region: `regions` of a repository, or `from` or `to` of a bandwidth limit.
        setting: &'static str,
        /// The region in the settings.
        region: String,
        /// All regions that can store blobs.
        known: Vec<String>,
    },
    /// The list of regions is empty or too long.
    #[error("regions: the list has {count} regions; give 1 to {POLICY_REGIONS} regions, or \"all\"")]
    RegionCount {
        /// Length of the list.
        count: usize,
    },
    /// The number of copies is 0 or above the limit.
    #[error("copies: {copies} is out of range; give 1 to {POLICY_COPIES}")]
    Copies {
        /// The requested number.
        copies: u32,
    },
    /// The ack policy requires no copy.
    #[error("ack: regions is {regions} and copies is {copies}; both must be at least 1")]
    AckOfNothing {
        /// Number of regions.
        regions: u32,
        /// Copies per region.
        copies: u32,
    },
    /// A push would wait for more regions than get copies.
    #[error(
        "ack: pushes {} would wait for copies in {regions} regions, but the settings place copies in {wanted}; lower \
         ack.regions, or add regions",
        below(prefix)
    )]
    AckRegions {
        /// The repositories that it affects.
        prefix: RepoPrefix,
        /// Regions that a push waits for.
        regions: u32,
        /// Regions that get copies.
        wanted: u32,
    },
    /// A push would wait for more copies per region than the settings place there.
    #[error(
        "ack: pushes {} would wait for {copies} copies per region, but copies is {wanted}; lower ack.copies, or raise \
         copies",
        below(prefix)
    )]
    AckCopies {
        /// The repositories that it affects.
        prefix: RepoPrefix,
        /// Copies per region that a push waits for.
        copies: u32,
        /// Copies per region that the settings place.
        wanted: u32,
    },
    /// A push that waits for several regions must survive the loss of one, but the loss of this region would destroy
    /// the metadata.
    #[error(
        "ack: a push that waits for {regions} regions must survive the loss of one, but {voters} of the {of} voters \
         are in {region}: the loss of this majority would destroy the metadata. Distribute the voters over three \
         regions first"
    )]
    VotersInOneRegion {
        /// Regions that a push waits for.
        regions: u32,
        /// The region with a majority of the voters.
        region: String,
        /// Number of voters in that region.
        voters: usize,
        /// Number of all voters.
        of: usize,
    },
    /// The bound of tag reads is 0 or above the limit.
    #[error("tag_reads: a bound of {ms} ms is out of range; give 1 to {POLICY_BOUND_MS} ms, or \"linearizable\"")]
    Bound {
        /// The requested bound in milliseconds.
        ms: u64,
    },
    /// The bandwidth limit is 0 or above the fastest link.
    #[error(
        "bytes_per_second: {bytes_per_second} is out of range; give 1 to {MAX_BYTES_PER_SECOND}, or omit the limit"
    )]
    Rate {
        /// The requested limit.
        bytes_per_second: u64,
    },
    /// Too many prefixes have settings.
    #[error(
        "limit of {limit} prefixes with settings reached; remove the settings of another prefix, or use a shorter \
         prefix"
    )]
    Prefixes {
        /// The maximum number.
        limit: usize,
    },
    /// Too many bandwidth limits.
    #[error("limits: the list has {count} limits; the maximum is {limit}")]
    Limits {
        /// Number of limits in the request.
        count: usize,
        /// The maximum number.
        limit: usize,
    },
    /// The state machine refused settings that passed this validation.
    #[error("{0}")]
    Refused(String),
}

pub fn shown_prefix(prefix: &RepoPrefix) -> String {
    if prefix.as_str().is_empty() { "all repositories".to_owned() } else { format!("{:?}", prefix.as_str()) }
}

fn below(prefix: &RepoPrefix) -> String {
    if prefix.as_str().is_empty() { "to all repositories".to_owned() } else { format!("to {}", prefix.as_str()) }
}
