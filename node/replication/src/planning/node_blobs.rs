//! Finds the blobs with a copy on some nodes, page by page.

use portolan_meta::id::NodeId;
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::BTreeSet;

/// A search through the copies of one node after the other. Each page may use a newer state.
pub(crate) struct NodeBlobSearch {
    nodes: BTreeSet<NodeId>,
    /// The last copy of the previous page, if that is on the first node.
    after: Option<StoredCopy>,
}

impl NodeBlobSearch {
    pub(crate) const fn new(nodes: BTreeSet<NodeId>) -> Self {
        Self { nodes, after: None }
    }

    /// Returns up to `limit` blobs, and the search unless it is complete.
    pub(crate) fn next_page(mut self, view: &dyn View, limit: usize) -> Result<(Vec<Digest>, Option<Self>), ViewError> {
        while let Some(node) = self.nodes.first().copied() {
            let after = self.after.as_ref().map(|copy| (&copy.digest, copy.file));
            let copies = query::copies_in(view, node.into(), after, limit)?;
            self.after = copies.last().copied();
            if !copies.is_empty() {
                return Ok((copies.iter().map(|copy| copy.digest).collect(), Some(self)));
            }
            self.nodes.pop_first();
        }
        Ok((Vec::new(), None))
    }
}
