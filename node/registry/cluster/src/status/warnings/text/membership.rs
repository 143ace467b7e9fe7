//! The texts of warnings about nodes that cannot join the cluster, and about outdated member lists.

use super::super::{JoinMethod, NamedNode};

/// A node that the other nodes have not added.
pub(super) fn not_admitted(node: &NamedNode, joins: JoinMethod, command: &str) -> String {
    match joins {
        JoinMethod::MemberList => {
            not_listed(node, "the other nodes do", "every node", "the other nodes one by one", command)
        }
        JoinMethod::Token => format!(
            "{node} waits until the leader adds it to the cluster, which takes seconds. If this lasts, ask another \
             node for the reason: `{command}`"
        ),
    }
}

/// A node that calls this one, which does not know it as a member.
pub(super) fn unlisted(node: &NamedNode, joins: JoinMethod, command: &str) -> String {
    match joins {
        JoinMethod::MemberList => not_listed(node, "this node does", "this node", "this node", command),
        JoinMethod::Token => format!(
            "{node} calls this node, but is not a member of the cluster as far as this node knows. After a join with a \
             token, this lasts seconds. Otherwise create a token with `{command}`, and run the printed command on the \
             machine of {}",
            node.name
        ),
    }
}

/// A member that the leader has not added to the Raft group.
pub(super) fn not_in_group(node: &NamedNode, leader: &NamedNode, joins: JoinMethod, command: &str) -> String {
    match joins {
        JoinMethod::MemberList => {
            not_listed(node, &format!("the leader {leader} does"), "the leader", "the leader", command)
        }
        JoinMethod::Token => format!(
            "{node} waits until the leader {leader} adds it to the Raft group, which takes seconds. If this lasts, \
             another change of the voters is in progress: `{command}` shows it"
        ),
    }
}

/// A member whose entry in the list of this node is outdated.
pub(super) fn list_outdated(node: &NamedNode, listed: &NamedNode, command: &str) -> String {
    format!(
        "cluster.members of this node has the entry {listed} for {node}. Correct it in the configuration, then restart \
         this node, with systemd by `{command}`; with the old entry, its next start may fail. A new node needs an \
         entry of its own at the end of the list"
    )
}

fn not_listed(node: &NamedNode, who_does: &str, at: &str, restarted: &str, command: &str) -> String {
    format!(
        "{node} cannot join the cluster: {who_does} not list it. Append it to cluster.members of {at}, in the same \
         order on every node, then restart {restarted}, with systemd by `{command}`"
    )
}
