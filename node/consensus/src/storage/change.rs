//! Notifications about applied entries. A receiver that lags behind rescans the state, so a lost notification costs
//! only time.

use portolan_oci::Digest;
use std::sync::Arc;

/// A change that this node applied.
#[derive(Clone, Debug)]
pub enum AppliedChange {
    /// The rows or the locations of these blobs changed.
    Blobs(Arc<[Digest]>),
    /// A node or a policy changed, which may change the placement of blobs.
    Topology,
    /// A snapshot replaced the whole state.
    Reset,
}
