//! The upload sessions of this node, limited in number.

use super::session::{SessionFile, UploadId, UploadSession};
use parking_lot::{Mutex, MutexGuard};
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::telemetry;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which a node that stops checks its sessions.
const STOP_POLL: Duration = Duration::from_millis(100);

pub(crate) struct UploadSessions {
    limit: usize,
    /// Number of sessions that may keep their file open between two requests.
    max_idle_files: usize,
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
    pub(crate) fn new(limit: usize, max_idle_files: usize) -> Arc<Self> {
        Arc::new(Self { limit, max_idle_files, table: Mutex::default() })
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

    /// Whether another session may keep its file open until its next request.
    pub(crate) fn may_keep_file(&self) -> bool {
        let table = self.lock();
        let idle = table.by_id.values().filter_map(|session| session.try_lock());
        table.by_id.len() < self.max_idle_files
            || idle.filter(|slot| matches!(**slot, SessionFile::Open(_))).count() < self.max_idle_files
    }

    /// Waits until each of the current sessions has ended or is silent. Later ones do not prolong the wait.
    pub(crate) async fn wait_for_all(&self, max_silence: Duration) {
        let ids: Vec<UploadId> = self.lock().by_id.keys().copied().collect();
        let advances =
            |id: &UploadId| self.lock().by_id.get(id).is_some_and(|session| session.touched().elapsed() < max_silence);
        while ids.iter().any(advances) {
            tokio::time::sleep(STOP_POLL).await;
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<UploadSession>> {
        self.lock().by_id.values().cloned().collect()
    }
}

#[expect(clippy::cast_precision_loss, reason = "no count here comes near 2^53")]
fn gauge(count: usize) -> f64 {
    count as f64
}
