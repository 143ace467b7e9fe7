//! The members that a node knows from its configuration or its data folder, for the lower crates.

use portolan_config::config::{MemberTable, NodeConfig};
use portolan_consensus::StaticMember;
use portolan_meta::id::NodeId;
use portolan_meta::membership::members;
use portolan_meta::placement;
use portolan_meta::row::{NodeRole, NodeRow};
use portolan_meta::view::{View, ViewError};
use portolan_peer::Member;
use portolan_process::error::CommandError;
use portolan_process::setup::{KnownMember, NodeSetup};

/// Names of the members (name, region) that are voters in a new cluster with this list.
pub fn voters(members: &[(String, String)]) -> Vec<&str> {
    let pairs: Vec<(&str, &str)> = members.iter().map(|(name, region)| (name.as_str(), region.as_str())).collect();
    let votes = placement::voters(&pairs);
    pairs.iter().zip(votes).filter(|(_, votes)| *votes).map(|((name, _), _)| *name).collect()
}

/// The members that the node knows before it has read the state: those of the list, or else only itself.
pub(crate) fn static_members(config: &NodeConfig, own: NodeId) -> Vec<StaticMember> {
    if config.members.is_empty() {
        return vec![StaticMember {
            id: own,
            name: config.node.name.clone(),
            region: config.node.region.clone(),
            zone: config.node.zone.clone(),
            role: config.node.role,
            peer: config.peer.advertise.clone(),
            // Only the first node of a cluster uses this.
            voter: true,
        }];
    }
    listed_members(config)
}

/// The member list with its voters.
fn listed_members(config: &NodeConfig) -> Vec<StaticMember> {
    let pairs: Vec<(String, String)> =
        config.members.iter().map(|member| (member.name.clone(), member.region.clone())).collect();
    let voters = voters(&pairs);
    (1..)
        .zip(&config.members)
        .map(|(id, member)| {
            let is_own = member.name == config.node.name;
            StaticMember {
                id: NodeId(id),
                name: member.name.clone(),
                region: member.region.clone(),
                // The other nodes commit their zone and role when they start.
                zone: if is_own { config.node.zone.clone() } else { String::new() },
                role: if is_own { config.node.role } else { NodeRole::Full },
                peer: if is_own { config.peer.advertise.clone() } else { member.peer.clone() },
                voter: voters.contains(&member.name.as_str()),
            }
        })
        .collect()
}

/// All members of the list except this node.
pub(crate) fn peer_members(config: &NodeConfig) -> Vec<Member> {
    listed_members(config)
        .into_iter()
        .filter(|member| member.name != config.node.name)
        .map(|member| Member {
            node: member.id,
            name: member.name,
            region: member.region,
            zone: member.zone,
            address: member.peer,
        })
        .collect()
}

/// The other members that the node `own` knows without the state: those of the list, or else those that the cluster has
/// named when it admitted the node.
pub(crate) fn known_members(listed: &[MemberTable], own: &str, setup: Option<&NodeSetup>) -> Vec<KnownMember> {
    if listed.is_empty() {
        return setup.map(|setup| setup.members().to_vec()).unwrap_or_default();
    }
    let others = listed.iter().filter(|member| member.name != own);
    others.map(|member| KnownMember { name: member.name.clone(), address: member.peer.clone() }).collect()
}

/// The other members whom a starting node asks about its earlier starts. Without a list they come from the state and
/// from `peer.seeds`, and at the first start from the cluster that has admitted the node.
///
/// # Errors
/// Fails if the state cannot be read.
pub(crate) fn other_members(
    config: &NodeConfig,
    own: NodeId,
    view: &dyn View,
    setup: Option<&NodeSetup>,
) -> Result<Vec<KnownMember>, ViewError> {
    let known = || known_members(&config.members, &config.node.name, setup);
    if !config.members.is_empty() {
        return Ok(known());
    }
    let others = members(view)?.into_iter().filter(|(id, _)| *id != own);
    let others: Vec<_> = others.map(|(_, row)| KnownMember { name: row.name, address: row.peer }).collect();
    if others.is_empty() {
        return Ok(known());
    }
    let seeds = config.peer.limits.seeds.iter().map(|seed| KnownMember { name: seed.clone(), address: seed.clone() });
    Ok(others.into_iter().chain(seeds).collect())
}

/// Compares the list with the committed nodes. The position in the list is the id of a node. If members had moved, this
/// node would add them to the cluster a second time, under the ids of others.
///
/// # Errors
/// [`CommandError::MemberMoved`] for the first member that has moved. A new name at the same position is no error.
/// Neither is a node that has joined with a token and has taken over the name.
pub(crate) fn check_member_order(members: &[MemberTable], committed: &[NodeRow]) -> Result<(), CommandError> {
    for (position, member) in (1..).zip(members) {
        let mut listed = committed.iter().filter(|row| portolan_meta::membership::is_list_position(row.id));
        if let Some(row) = listed.find(|row| row.name == member.name && row.id != NodeId(position)) {
            return Err(CommandError::MemberMoved { name: member.name.clone(), position, committed: row.id.0 });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{check_member_order, known_members};
    use portolan_config::config::MemberTable;
    use portolan_meta::id::NodeId;
    use portolan_meta::row::{NodeRole, NodeRow, NodeState};
    use portolan_process::setup::{KnownMember, NodeSetup, SetupTask};

    #[test]
    fn a_node_without_a_list_begins_with_the_members_that_its_cluster_has_named() {
        let address = |name: &str| format!("{name}:7000");
        let listed = |name: &str| MemberTable { name: name.to_owned(), region: String::new(), peer: address(name) };
        let known = |name: &str| KnownMember { name: name.to_owned(), address: address(name) };
        let setup = NodeSetup { config: "/c".into(), task: SetupTask::Join { epoch: 3, members: vec![known("c")] } };
        assert_eq!(known_members(&["a", "b"].map(listed), "a", Some(&setup)), [known("b")]);
        assert_eq!(known_members(&[], "a", Some(&setup)), [known("c")]);
        assert_eq!(known_members(&[], "a", None), []);
    }

    #[test]
    fn a_reordered_member_list_is_refused() {
        let text = String::new;
        let row = |(id, name): (u64, &str)| NodeRow {
            id: NodeId(id),
            name: name.to_owned(),
            region: text(),
            zone: text(),
            role: NodeRole::Full,
            peer: text(),
            storage_uuid: text(),
            incarnation: 1,
            state: NodeState::Up,
            version: text(),
        };
        let committed = [(1, "a"), (2, "b"), (3, "c"), (1_025, "d")].map(row);
        for (list, expected) in [
            (&["a", "b", "c"][..], None),
            (&["a", "b", "c", "d"], None),
            (&["a", "renamed", "c"], None),
            (&["a", "b", "d", "c"], Some("c is number 4 in cluster.members, but has id 3 in the cluster")),
            (&["a", "c"], Some("c is number 2")),
        ] {
            let member = |name: &&str| MemberTable { name: (*name).to_owned(), region: text(), peer: text() };
            let list: Vec<_> = list.iter().map(member).collect();
            let error = check_member_order(&list, &committed).err().map(|error| error.to_string());
            assert_eq!(error.is_some(), expected.is_some(), "{error:?}");
            assert!(error.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{list:?}");
        }
    }
}
