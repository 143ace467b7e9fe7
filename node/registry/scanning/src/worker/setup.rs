//! What the parts of the worker share.

use portolan_meta::id::NodeId;
use portolan_meta::keyring::{EncryptionScope, keyring};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::config::{ScanSettings, ms};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateServices;
use portolan_registry_content::pull::Pulls;
use portolan_registry_content::uploads::Uploads;
use portolan_scan::{JobLimits, Trivy, TrivyError, free_bytes};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

/// Space that a scan leaves free on a disk.
pub(super) const RESERVE_BYTES: u64 = 32 << 20;
/// The place of jobs in the data folder.
pub(super) const JOBS: &str = "scan/jobs";

/// The node, for the scanner.
pub struct WorkerSetup {
    pub config: ScanSettings,
    pub data_dir: PathBuf,
    pub name: String,
    pub region: String,
    pub layers: LowerLayers,
    pub state: StateServices,
    pub pulls: Arc<Pulls>,
    pub uploads: Arc<Uploads>,
}

impl WorkerSetup {
    /// The space that has to stay free on a disk. In the data folder, it includes the reserve of the store.
    fn reserve_bytes(&self, is_data: bool) -> u64 {
        RESERVE_BYTES.max(if is_data { self.layers.blobs.reserve_bytes() } else { 0 })
    }
}

/// Why a step of the worker has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkError {
    /// It counts as an attempt.
    #[error(transparent)]
    Trivy(#[from] TrivyError),
    /// A blob or the leader is out of reach, or the state has changed. The worker retries.
    #[error(transparent)]
    Cluster(#[from] RegistryError),
}

impl From<ViewError> for WorkError {
    fn from(error: ViewError) -> Self {
        Self::Cluster(error.into())
    }
}

pub(super) struct ScanningNode {
    pub(super) id: NodeId,
    pub(super) setup: WorkerSetup,
    pub(super) trivy: Trivy,
    /// Has a folder for each database.
    pub(super) databases: PathBuf,
    /// Has a folder for each running job.
    pub(super) jobs: PathBuf,
    /// Number of images that have failed since the last report.
    pub(super) failures: AtomicU32,
}

impl ScanningNode {
    pub(super) fn new(setup: WorkerSetup, program: PathBuf) -> Self {
        // Trivy has another working folder.
        let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
        let ScanSettings { work_dir, timeout_ms, memory_bytes, image_bytes, .. } = setup.config.clone();
        // Trivy unpacks the layers into the folder of its job, which may share a disk with the Raft log.
        let reserve_bytes = setup.reserve_bytes(work_dir.is_none());
        let limits = JobLimits { timeout: ms(timeout_ms), memory_bytes, image_bytes, reserve_bytes };
        // The node empties its folder at each start, and other nodes or programs may use the same parent.
        let own = work_dir.map(|parent| parent.join(format!("portolan-scan-{}", setup.name)));
        Self {
            id: setup.layers.consensus.node(),
            trivy: Trivy { program: absolute(program), limits },
            databases: absolute(setup.data_dir.join("scan/databases")),
            jobs: absolute(own.unwrap_or_else(|| setup.data_dir.join(JOBS))),
            failures: AtomicU32::new(0),
            setup,
        }
    }

    /// Reads the state outside the async threads. `read` also gets the cluster time.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, u64) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let StateServices { reader, long_reads, .. } = &self.setup.state;
        let (state, now_ms) = (reader.local(), reader.now_ms());
        Ok(long_reads.run(move || state.read(|view| read(view, now_ms))).await??)
    }

    /// Whether a job would write plain layers into a data folder whose blobs are encrypted.
    pub(super) fn needs_work_dir(&self) -> Result<bool, ViewError> {
        let encryption = self.setup.state.reader.local().read(keyring)?.encryption;
        let is_encrypted = encryption.is_some_and(|row| row.scopes.contains(&EncryptionScope::Disks));
        Ok(is_encrypted && self.setup.config.work_dir.is_none())
    }

    /// Fails unless some bytes fit into a folder.
    pub(super) fn check_space(&self, folder: &Path, bytes: u64) -> Result<(), TrivyError> {
        let free = free_bytes(folder).map_err(TrivyError::io("read the free space"))?;
        let is_data = self.setup.config.work_dir.is_none() || folder.starts_with(&self.databases);
        if free.saturating_sub(self.setup.reserve_bytes(is_data)) > bytes { Ok(()) } else { Err(TrivyError::Disk) }
    }
}
