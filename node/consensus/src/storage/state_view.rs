//! Read access to the state.

use portolan_meta::view::View;
use portolan_store::{Stamp, StateDatabase};
use std::sync::Arc;
use tokio::time::Instant;

/// How current a view must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The state that this node has applied. It is sufficient for content that is addressed by digest, unless the
    /// answer is "unknown".
    Local,
    /// Includes all entries that were committed when the view was requested.
    Linearizable {
        /// Deadline for the leader to confirm the index, and for this node to apply it.
        deadline: Instant,
    },
}

/// Read access to the state, which is at least as current as requested.
#[derive(Clone)]
pub struct StateView {
    state: Arc<StateDatabase>,
}

impl StateView {
    pub(crate) fn new(state: Arc<StateDatabase>) -> Self {
        Self { state }
    }

    /// Reads one consistent snapshot of the state. A later call may see a newer snapshot, never an older one. `read`
    /// must not block for long, because an open snapshot holds back compaction.
    pub fn read<R>(&self, read: impl FnOnce(&dyn View) -> R) -> R {
        self.state.read(read)
    }

    /// Like [`Self::read`]. Also returns a stamp, with which the caller can keep the result: a later read would return
    /// the same as long as [`Self::holds`] accepts the stamp.
    pub fn read_stamped<R>(&self, read: impl FnOnce(&dyn View) -> R) -> (R, Stamp) {
        self.state.read_stamped(read)
    }

    /// Whether a kept result is what this view would return now. So it is as current as the view, also if an older view
    /// has read it.
    #[must_use]
    pub fn holds(&self, stamp: &Stamp) -> bool {
        self.state.holds(stamp)
    }
}
