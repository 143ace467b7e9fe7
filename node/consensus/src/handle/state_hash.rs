//! Hash of the applied state. If two nodes at the same index have different hashes, one of them is wrong.

use crate::encoding::types::index_of;
use crate::error::StateHashError;
use crate::group::RaftGroup;
use crate::storage::markers::{self, LAST_APPLIED, MEMBERSHIP};
use portolan_oci::Digest;
use std::io;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// A hash of the state, and the index at which it was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// Index of the newest applied entry; 0 before the first.
    pub applied: u64,
    /// SHA-256 over all rows that the log determines; see [`portolan_store::DatabaseHash`].
    pub digest: Digest,
    /// Number of these rows.
    pub rows: u64,
}

/// Computes hashes, one at a time.
#[derive(Default)]
pub(crate) struct StateHasher {
    busy: Arc<Mutex<()>>,
}

impl StateHasher {
    /// Reads the whole state on the blocking thread pool. Stops soon after the caller drops the future.
    pub(crate) async fn hash(&self, group: &RaftGroup) -> Result<StateHash, StateHashError> {
        let guard = Arc::clone(&self.busy).try_lock_owned().map_err(|_| StateHashError::Busy)?;
        let token = group.stopping.child_token();
        let _cancel_on_drop = token.clone().drop_guard();
        let state = Arc::clone(&group.state);
        let hashed = spawn_blocking(move || {
            let _guard = guard;
            // These markers depend only on the log, so they are the same on each node. The others do not count.
            state.hash(&[LAST_APPLIED, MEMBERSHIP], || !token.is_cancelled())
        });
        let hash = hashed.await.map_err(io::Error::other)?.map_err(io::Error::other)?.ok_or(StateHashError::Stopped)?;
        let last_applied = markers::of_received(&hash.markers)?;
        Ok(StateHash { applied: index_of(last_applied), digest: hash.digest, rows: hash.rows })
    }
}
