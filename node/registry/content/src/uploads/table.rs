//! The upload sessions of this node, limited in number.

use super::session::{UploadId, UploadSession};
use parking_lot::{Mutex, MutexGuard};
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::telemetry;
use std::collections::HashMap;
use std::sync::Arc;

pub(crate) struct UploadSessions {
    limit: usize,
    table: Mutex<SessionTable>,
}

#[derive(Default)]
struct SessionTable {
    by_id: HashMap<UploadId, Arc<UploadSession>>,
    /// Slots of sessions that are being created.
    reserved: usize,
}

/// A reserved slot for a new session. Dropping it releases the slot.
pub(crate) struct SessionSlot(Option<Arc<UploadSessions>>);

impl SessionSlot {
    pub(crate) fn fill(mut self, session: UploadSession) -> Arc<UploadSession> {
        let session = Arc::new(session);
        if let Some(sessions) = self.0.take() {
            let mut table = sessions.lock();
            table.reserved -= 1;
            table.by_id.insert(session.id, Arc::clone(&session));
            table.measure();
        }
        session
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        if let Some(sessions) = &self.0 {
            sessions.lock().reserved -= 1;
        }
    }
}

impl SessionTable {
    fn measure(&self) {
        telemetry::upload_sessions().set(gauge(self.by_id.len()));
    }
}

impl UploadSessions {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, table: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, SessionTable> {
        self.table.lock()
    }

    /// Reserves a slot for a new session. Callers reserve before they write to the disk, so that the limit applies to
    /// the parts on disk too.
    pub(crate) fn reserve(self: &Arc<Self>) -> Result<SessionSlot, RegistryError> {
        let mut table = self.lock();
        if table.by_id.len() + table.reserved >= self.limit {
            return Err(RegistryError::TooManySessions { limit: self.limit });
        }
        table.reserved += 1;
        Ok(SessionSlot(Some(Arc::clone(self))))
    }

    /// A session by its id. A session of another repository counts as unknown.
    pub(crate) fn get(&self, id: UploadId, repo: &RepoName) -> Option<Arc<UploadSession>> {
        self.lock().by_id.get(&id).filter(|session| session.repo == *repo).cloned()
    }

    pub(crate) fn remove(&self, id: UploadId) {
        let mut table = self.lock();
        table.by_id.remove(&id);
        table.measure();
    }

    pub(crate) fn len(&self) -> usize {
        self.lock().by_id.len()
    }

    pub(crate) fn all(&self) -> Vec<Arc<UploadSession>> {
        self.lock().by_id.values().cloned().collect()
    }
}

#[expect(clippy::cast_precision_loss, reason = "no count here comes near 2^53")]
fn gauge(count: usize) -> f64 {
    count as f64
}
