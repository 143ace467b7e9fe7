//! Chooses the connection for the calls of a mirror.
//!
//! A mirror sends a growing file in calls that grow too. Over the connections in turn, each call would begin with TCP's
//! slow start, and look like a slow link. So a mirror keeps one connection. It takes the first that no other mirror uses:
//! the previous mirror has opened its congestion window, and concurrent ones do not share a send buffer.

use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_peer::ConnectionClass;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The numbers of the connections that mirrors use, for each node.
#[derive(Clone, Default)]
pub(crate) struct MirrorConnections(Arc<Mutex<BTreeSet<(NodeId, usize)>>>);

impl MirrorConnections {
    pub(crate) fn reserve(&self, node: NodeId) -> ReservedConnection {
        let mut used = self.0.lock();
        let mut number = 0;
        while !used.insert((node, number)) {
            number += 1;
        }
        ReservedConnection { all: self.clone(), node, number }
    }
}

/// Dropping this frees the connection for the next mirror.
pub(crate) struct ReservedConnection {
    all: MirrorConnections,
    node: NodeId,
    number: usize,
}

impl ReservedConnection {
    pub(crate) const fn class(&self) -> ConnectionClass {
        ConnectionClass::Pinned(self.number)
    }
}

impl Drop for ReservedConnection {
    fn drop(&mut self) {
        self.all.0.lock().remove(&(self.node, self.number));
    }
}

#[cfg(test)]
mod tests {
    use super::{ConnectionClass::Pinned, MirrorConnections, NodeId};

    #[test]
    fn a_mirror_takes_the_first_free_connection_to_its_node() {
        let connections = MirrorConnections::default();
        let [first, second, elsewhere] = [1, 1, 2].map(|node| connections.reserve(NodeId(node)));
        assert_eq!([first.class(), second.class(), elsewhere.class()], [Pinned(0), Pinned(1), Pinned(0)]);

        drop(first);
        assert_eq!(connections.reserve(NodeId(1)).class(), Pinned(0));
    }
}
