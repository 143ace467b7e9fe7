//! The members and the voters in requests and responses.

use portolan_meta::codec::encode;
use portolan_meta::limits::POLICY_REGIONS;
use portolan_meta::row::{MemberIntent, NodeRole, NodeState, VotePreference};
use portolan_oci::Digest;
use portolan_registry_base::open_enum::OpenEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The members of the cluster and its voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Members")]
pub struct MembersReport {
    /// Members, ordered by id.
    pub nodes: Vec<MemberReport>,
    /// The voters.
    pub voters: VotersReport,
}

/// A member of the cluster, and what an operator has requested for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Member")]
pub struct MemberReport {
    /// Id of the node. Ids are never reused.
    #[schemars(range(min = 1))]
    pub id: u64,
    /// Name of the node.
    pub name: String,
    /// Region of the node.
    pub region: String,
    /// Zone within the region; empty if there is none.
    pub zone: String,
    /// Role of the node. `full`: it stores blobs. `witness`: it votes and stores only metadata. `edge`: it caches
    /// blobs.
    pub role: OpenEnum<NodeRole>,
    /// Peer address of the node.
    pub address: String,
    /// Whether the node answers. `down`: silent for a while, or never started. `out`: silent for so long that other
    /// nodes create its copies again. `draining` does not occur here.
    pub state: OpenEnum<NodeState>,
    /// What an operator has requested for the node. `member`: it stays. `draining`: it gives away its copies and its
    /// vote, and stays. `removing`: the same, and then it leaves the cluster. `lost`: it will not return; its copies
    /// are written off, and then it leaves the cluster.
    pub intent: OpenEnum<MemberIntent>,
    /// Whether the node is a voter.
    pub voter: bool,
    /// Whether the node should vote. `auto`: the cluster decides. `always`: it votes before others. `never`: it votes
    /// only while no other member can.
    pub vote: OpenEnum<VotePreference>,
    /// Number of copies of blobs that the node still has; `null` if it stays, or if they are not counted yet.
    pub copies_left: Option<u64>,
    /// Identity that last changed `intent` or `vote`; `null` before the first change.
    pub changed_by: Option<String>,
    /// Time of this change by the cluster's clock, in UTC, in the format of RFC 3339 with milliseconds.
    #[schemars(extend("format" = "date-time"))]
    pub changed_at: Option<String>,
}

/// Who selects the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VoterMode {
    /// The cluster.
    Auto,
    /// An operator.
    Manual,
}

/// The voters, the next change of them, and the failures that they survive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Voters")]
pub struct VotersReport {
    /// Who selects the voters. `auto`: the cluster. `manual`: an operator, by promotions and demotions.
    pub mode: OpenEnum<VoterMode>,
    /// Requested number of voters; `null` if the cluster derives it from the members and their regions.
    pub count: Option<u32>,
    /// Regions that get free votes and the leadership first, in this order.
    pub preferred_regions: Vec<String>,
    /// Names of the members that an operator has promoted.
    pub promoted: Vec<String>,
    /// Names of the members that an operator has demoted.
    pub demoted: Vec<String>,
    /// Names of the voters.
    pub voters: Vec<String>,
    /// Names of the voters after the next change; `null` if none is planned.
    pub next: Option<Vec<String>>,
    /// Why the voters change or stay.
    pub plan: String,
    /// Number of further voters that may fail before pushes fail.
    pub failures_tolerated: usize,
    /// Number of voters that may fail after the next change; `null` if none is planned.
    pub next_failures_tolerated: Option<usize>,
    /// Regions whose failure would stop pushes, in lexical order.
    pub critical_regions: Vec<String>,
}

impl VotersReport {
    /// Digest of the settings: `mode`, `count` and `preferred_regions`. Reports with the same settings have the same
    /// digest, also if the voters differ.
    #[must_use]
    pub fn settings_digest(&self) -> Digest {
        Digest::sha256_of(&encode(&(&self.mode, self.count, &self.preferred_regions)))
    }
}

/// Settings for the selection of the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("example" = { "mode": "auto", "count": 5 }))]
pub struct VoterSettings {
    /// Who selects the voters. `auto`: the cluster. `manual`: an operator, by promotions and demotions; the cluster
    /// only takes votes from nodes that leave.
    #[schemars(with = "OpenEnum<VoterMode>")]
    pub mode: VoterMode,
    /// Number of voters in the mode `auto`. Absent or `null`: derived from the members and their regions.
    #[serde(default)]
    #[schemars(extend("enum" = [1, 3, 5, 7, 9, null]))]
    pub count: Option<u32>,
    /// Regions that get free votes and the leadership first, in this order. The others get votes in the order of their
    /// oldest members.
    #[serde(default)]
    #[schemars(length(max = POLICY_REGIONS))]
    pub preferred_regions: Vec<String>,
}

/// Highest number of voters that an operator may request. More would only slow down writes.
pub(crate) const MAX_VOTERS: u32 = 9;

/// A change of a member, or its preview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberChange {
    /// Whether this is only a preview. Then nothing has changed.
    pub dry_run: bool,
    /// The member after the change.
    pub node: MemberReport,
    /// The current voters, and the next ones after the change.
    pub voters: VotersReport,
    /// Number of blobs that are lost with the node, because no other node has a copy. 0 unless the node is written off.
    pub lost_blobs: u64,
    /// Images with these blobs.
    pub lost_images: Vec<String>,
    /// Whether `lost_images` has all of these images.
    pub all_lost_named: bool,
    /// Consequences that an operator may not expect.
    pub warnings: Vec<String>,
}
