//! The nodes of the cluster. This file has the static member list from the configuration.
//!
//! - `member_list`: combines that list with the members in the state.
//! - `voters`: selects the voters and the leader among the members.

pub(crate) mod member_list;
pub mod voters;

use crate::error::MembersError;
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use std::collections::BTreeSet;

/// Identity of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    pub cluster_id: String,
    /// Epoch of the cluster, which changes with each recovery from a lost majority.
    pub epoch: u64,
    pub id: NodeId,
    /// Id of its data folder.
    pub storage_uuid: String,
    /// Incarnation of the node, which counts its starts.
    pub incarnation: u64,
    /// Version of its software.
    pub version: String,
    /// Name of this start.
    pub start: String,
    /// Names of the earlier starts on this data folder, the latest first. A start without a name is empty.
    pub starts_before: Vec<String>,
}

/// An entry of the static member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticMember {
    /// Id of the node: its position in the list, from 1.
    pub id: NodeId,
    pub name: String,
    pub region: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    pub role: NodeRole,
    /// Address of its peer port, `host:port`.
    pub peer: String,
    /// Whether it votes.
    pub voter: bool,
}

/// An entry of the static member list that differs from the committed member. This node would use it at its next start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedEntry {
    /// Name in the list.
    pub name: String,
    /// Peer address in the list.
    pub address: String,
}

/// Checks that the members can form a group, and that this node is one of them.
pub(crate) fn check(members: &[StaticMember], local: NodeId) -> Result<(), MembersError> {
    if members.is_empty() {
        return Err(MembersError::Empty);
    }
    let mut seen = BTreeSet::new();
    for member in members {
        if !seen.insert(member.id) {
            return Err(MembersError::Duplicate(member.id.0));
        }
    }
    if !seen.contains(&local) {
        return Err(MembersError::SelfMissing(local.0));
    }
    if !members.iter().any(|member| member.voter) {
        return Err(MembersError::NoVoter);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{MembersError, NodeId, NodeRole, StaticMember, check};

    fn member(id: u64, voter: bool) -> StaticMember {
        StaticMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: "r".into(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: format!("n{id}:7000"),
            voter,
        }
    }

    #[test]
    fn an_invalid_member_list_is_refused() {
        let cases = [
            (vec![], Err(MembersError::Empty)),
            (vec![member(1, false)], Err(MembersError::NoVoter)),
            (vec![member(2, true)], Err(MembersError::SelfMissing(1))),
            (vec![member(1, true), member(1, true)], Err(MembersError::Duplicate(1))),
            (vec![member(1, false), member(2, true)], Ok(())),
        ];
        for (list, expected) in cases {
            assert_eq!(check(&list, NodeId(1)), expected, "{list:?}");
        }
    }
}
