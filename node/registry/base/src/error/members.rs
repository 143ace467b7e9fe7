//! The reasons why a change of the members is refused.

use super::settings::shown_prefix;
use portolan_meta::outcome::MembershipRefusal;
use portolan_meta::policy::RepoPrefix;
use portolan_units::{rounded, time};

/// Why a change of the members or of the voters was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberChangeError {
    /// The node is not a member.
    #[error("unknown node {node:?}; known nodes: {}", known.join(", "))]
    Unknown {
        /// The requested name.
        node: String,
        /// Names of all members.
        known: Vec<String>,
    },
    /// The node was a member once.
    #[error("{node} is no longer a member: {by} removed it on {}", removal_date(*.at_ms))]
    Removed {
        /// The requested name.
        node: String,
        /// Identity of the client that requested the removal.
        by: String,
        /// Time of the removal by the cluster's clock, in milliseconds since 1970.
        at_ms: u64,
    },
    /// The cluster does not know members yet, because its upgrade is not finished.
    #[error(
        "the members cannot be changed before the upgrade of the cluster is finished; run `portolan cluster upgrade \
         finish`"
    )]
    UpgradeFirst,
    /// The change would lose something, or something is missing. The message omits the reasons, because clients show
    /// each of them on its own line.
    #[error("cannot {action} {node}")]
    Objections {
        /// The change, for example `drain`.
        action: &'static str,
        /// Name of the node.
        node: String,
        /// All reasons; at least one.
        objections: Vec<MemberObjection>,
    },
    /// The members changed after the check.
    #[error("cannot {action} {node}: {reason}")]
    Outdated {
        /// The change, for example `drain`.
        action: &'static str,
        /// Name of the node.
        node: String,
        /// The reason of the state machine.
        reason: MembershipRefusal,
    },
    /// The number of voters is even, 0 or too high.
    #[error("count: {count} voters are not possible; give an odd number up to {max}")]
    VoterCount {
        /// The requested number.
        count: u32,
        /// The maximum.
        max: u32,
    },
    /// The request prefers too many regions.
    #[error("preferred_regions: {count} regions are not possible; give at most {max}")]
    RegionCount {
        /// The requested number.
        count: usize,
        /// The maximum.
        max: usize,
    },
    /// No member is in the preferred region.
    #[error("preferred_regions: unknown region {region:?}; known regions: {}", .known.join(", "))]
    UnknownRegion {
        /// The requested region.
        region: String,
        /// The regions of all members.
        known: Vec<String>,
    },
    /// Another client has changed the settings of the voters.
    #[error("the settings of the voters have changed since you read them; read them again, then repeat the change")]
    SettingsChanged,
}

/// A reason against a change of a member, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberObjection {
    /// The settings of a prefix name a region in which no node would be left for the copies.
    #[error(
        "the settings of {} require copies in {region}, where no other node stores blobs: add a node there, or change \
         the regions with `portolan repo set`", shown_prefix(.prefix)
    )]
    NoPlace {
        /// The prefix with the settings.
        prefix: RepoPrefix,
        region: String,
    },
    /// No node would be left for the copies.
    #[error("no other node stores blobs: add a node first")]
    LastStore,
    /// No node would be left to reach the bucket of this region.
    #[error(
        "it is the last full node of {0}, and only those reach the region's bucket: add a node there, or leave the \
         bucket with `portolan storage set {0} --disks`"
    )]
    LastBucketNode(String),
    /// Every push to these repositories would fail.
    #[error(
        "pushes to {} wait for {}, but {} would have enough nodes: add a node, or change the settings with \
         `portolan repo set`", shown_prefix(.prefix), awaited_copies(*.copies, *.regions), at_most(*.capable)
    )]
    AckImpossible {
        /// The prefix with the settings.
        prefix: RepoPrefix,
        /// Copies per region that a push waits for.
        copies: u32,
        /// Regions that a push waits for.
        regions: u32,
        /// Regions that would have enough nodes.
        capable: usize,
    },
    /// Another node lacks space for the copies that it would get.
    #[error(
        "{node} would need {} for the copies, but has {} free: free space there, or add a node",
        rounded::size(*.needed_bytes as f64), rounded::size(*.free_bytes as f64)
    )]
    NoRoom {
        /// Name of the other node.
        node: String,
        /// Space that the copies need; an estimate for a node with many copies.
        needed_bytes: u64,
        /// Free space without the reserve for metadata.
        free_bytes: u64,
    },
    /// The node does not answer, and has the only copies of some blobs.
    #[error(
        "it does not answer and has the only copy of {} of these images: {}. Start it, or write its copies off with \
         `portolan cluster remove {node} --lost`", count(*.blobs, "blob", "blobs"), image_list(.images, *.all_named)
    )]
    LastCopies {
        /// Name of the node.
        node: String,
        /// Number of these blobs.
        blobs: u64,
        /// Images with these blobs.
        images: Vec<String>,
        /// Whether `images` has all of them.
        all_named: bool,
    },
    /// The vote of the node is necessary, and no member can take it over.
    #[error("no other member can take over its vote: add a node first")]
    NoSuccessor,
    /// The members that could take over the vote do not answer.
    #[error("the members that can take over its vote do not answer: start {}", .0.join(" or "))]
    SilentSuccessors(Vec<String>),
    /// The change of the voters is unsafe now.
    #[error("the votes cannot move now: {0}; `portolan cluster voters` shows who votes")]
    VoteBlocked(String),
    /// The node is not lost.
    #[error("it is not down, so its copies are not lost: remove it without --lost")]
    NotLost,
    /// The node has stopped answering only now.
    #[error("the cluster has not recorded it as down yet: try again in a few seconds")]
    NotDownYet,
    /// A silent node cannot get a vote.
    #[error("it does not answer: start it first")]
    Silent,
    /// The role of the node excludes a vote.
    #[error("it is an edge node, and these do not vote")]
    Edge,
    /// A node that drains or leaves cannot vote.
    #[error("it drains or leaves the cluster: cancel that first with `portolan cluster drain {0} --cancel`")]
    Leaving(String),
}

fn removal_date(at_ms: u64) -> String {
    time::date(i64::try_from(at_ms / 1_000).unwrap_or(i64::MAX))
}

/// The copies that a push waits for.
fn awaited_copies(copies: u32, regions: u32) -> String {
    format!("{} in each of {}", count(copies.into(), "copy", "copies"), count(regions.into(), "region", "regions"))
}

fn at_most(number: usize) -> String {
    if number == 0 { "none".to_owned() } else { format!("only {number}") }
}

/// A number with its noun.
fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// Number of images in a message. The details of the error have all of them.
const IMAGES_SHOWN: usize = 10;

/// The names of images for a message.
fn image_list(images: &[String], all_named: bool) -> String {
    let shown = images.iter().take(IMAGES_SHOWN).map(String::as_str).collect::<Vec<_>>().join(", ");
    match images.len().saturating_sub(IMAGES_SHOWN) {
        _ if images.is_empty() => "unknown".to_owned(),
        0 if all_named => shown,
        0 => format!("{shown} and others"),
        more => format!("{shown} and {}{more} others", if all_named { "" } else { "at least " }),
    }
}

#[cfg(test)]
mod tests {
    use super::{MemberChangeError, MemberObjection, RepoPrefix};

    #[test]
    fn messages_have_the_values_and_the_remedy() {
        let ack = |copies, regions, capable| {
            let Ok(prefix) = RepoPrefix::parse("team") else { panic!("a valid prefix") };
            MemberObjection::AckImpossible { prefix, copies, regions, capable }.to_string()
        };
        assert!(
            ack(1, 3, 2).starts_with("pushes to \"team\" wait for 1 copy in each of 3 regions, but only 2 would have")
        );
        assert!(
            ack(2, 1, 0).starts_with("pushes to \"team\" wait for 2 copies in each of 1 region, but none would have")
        );
        let images = (1..=12).map(|number| format!("app:v{number}")).collect();
        let last =
            MemberObjection::LastCopies { node: "eu-2".to_owned(), blobs: 1, images, all_named: false }.to_string();
        assert!(last.contains("the only copy of 1 blob of these images: app:v1, "), "{last}");
        assert!(last.contains("app:v10 and at least 2 others. Start it"), "{last}");
        assert!(last.ends_with("`portolan cluster remove eu-2 --lost`"), "{last}");
        let removed =
            MemberChangeError::Removed { node: "eu-2".to_owned(), by: "admin".to_owned(), at_ms: 1_763_724_031_999 };
        assert_eq!(removed.to_string(), "eu-2 is no longer a member: admin removed it on 21 November 2025");
    }
}
