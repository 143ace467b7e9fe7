//! Why a node rejects the identity of another one.

use portolan_meta::id::NodeId;
use std::fmt;
use strum::{IntoStaticStr, VariantArray};

/// The side of a call that refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallSide {
    ThisNode,
    Peer,
}

impl fmt::Display for CallSide {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ThisNode => "this node",
            Self::Peer => "the peer",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum RejectionKind {
    /// The message has no identity, or an invalid one.
    Missing,
    /// The two nodes have no protocol version in common.
    Protocol,
    /// The peer belongs to another cluster.
    Cluster,
    /// The peer has another epoch: one side missed a recovery from a lost majority.
    Epoch,
    /// An address leads to another node than expected.
    Node,
    /// The node has another data folder than the one known under its id.
    Storage,
    /// The node runs an older start than the newest known one, or an outdated copy of its data folder.
    Incarnation,
    /// The node was removed from the cluster.
    Removed,
    /// The peer has the certificate of another node, or none of the cluster's CA.
    Certificate,
}

impl RejectionKind {
    /// Returns the name on the wire and in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|kind| kind.as_str() == name)
    }
}

/// Why an identity is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub kind: RejectionKind,
    /// A sentence for the logs of both sides, with the expected and the actual value.
    pub reason: String,
}

impl Rejection {
    /// Creates a rejection with its sentence.
    #[must_use]
    pub fn new(kind: RejectionKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }

    /// Creates the rejection of a node that was removed from the cluster. `details` say by whom and when.
    #[must_use]
    pub fn removed(node: NodeId, details: &str) -> Self {
        Self::new(RejectionKind::Removed, format!("node {node} was removed from the cluster {details}"))
    }

    /// Whether the rejection excludes `node` permanently: the node was removed, or runs on an outdated copy of its data
    /// folder. Either side of a call may find this about either node. Only the reason names the node, also in answers
    /// of the first release.
    pub(crate) fn excludes(&self, node: NodeId) -> bool {
        matches!(self.kind, RejectionKind::Incarnation | RejectionKind::Removed)
            && self.reason.starts_with(&format!("node {node} "))
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::{RejectionKind, VariantArray};

    #[test]
    fn the_names_on_the_wire_are_those_of_the_released_versions() {
        let names: Vec<_> = RejectionKind::VARIANTS.iter().map(|kind| kind.as_str()).collect();
        assert_eq!(names.join(" "), "missing protocol cluster epoch node storage incarnation removed certificate");
    }
}
