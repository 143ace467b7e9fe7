//! The effect of a fault.

use crate::invariants::RightHistory;

/// The effect of a fault, except for its effect on links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect {
    pub description: String,
    /// Nodes that the fault stopped, or may stop at any time.
    pub nodes: Vec<usize>,
    /// Nodes that answer their clients, but reach no other node.
    pub isolated: Vec<usize>,
    /// Nodes that lost their disk.
    pub wiped: Vec<usize>,
    /// Nodes with damaged files, or without the files that they had.
    pub damaged: Vec<usize>,
    /// Nodes that drain or leave the cluster.
    pub leaving: Vec<usize>,
    /// Whether some damage remains after the end of the fault.
    pub damage_remains: bool,
    /// Forbidden behavior of nodes during the fault.
    pub node_errors: Vec<(usize, String)>,
    /// What robots tried while their rights changed. Times count from the beginning of the fault.
    pub rights: Vec<RightHistory>,
}

impl Effect {
    /// An effect that stops no node.
    pub(super) fn new(description: String) -> Self {
        Self::stops(description, Vec::new())
    }

    /// An effect that stops these nodes, or may stop them.
    pub(super) fn stops(description: String, nodes: Vec<usize>) -> Self {
        Self { description, nodes, ..Self::default() }
    }
}
