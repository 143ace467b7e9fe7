//! The state that all blob files and parts of a disk share.

use super::checks::RunningChecks;
use super::file_ids::FileIdSource;
use super::forms::FileForms;
use super::health::WriteHealth;
use super::layout::{BlobLayout, PartKind};
use super::name_cache::NameCache;
use super::protection::ProtectedFiles;
use super::read_ahead::ReadAheadSlots;
use super::recent_files::RecentFiles;
use super::space::DiskSpace;
use super::spare::SpareFolders;
use crate::config::StoreConfig;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::Notify;

#[derive(Debug)]
pub(super) struct BlobsContext {
    pub(super) layout: BlobLayout,
    pub(super) forms: FileForms,
    pub(super) space: DiskSpace,
    pub(super) health: WriteHealth,
    pub(super) config: StoreConfig,
    pub(super) open: OpenParts,
    pub(super) spare: SpareFolders,
    pub(super) protected: Arc<ProtectedFiles>,
    pub(super) file_ids: FileIdSource,
    /// See [`super::unsynced`].
    pub(super) boot_id: Vec<u8>,
    /// Number of running calls of [`super::BlobReader::load`].
    pub(super) loads: Arc<AtomicUsize>,
    pub(super) read_ahead: ReadAheadSlots,
    pub(super) checks: RunningChecks,
    pub(super) recent: RecentFiles,
    pub(super) names: Option<NameCache>,
}

/// The parts that are open in this process. Each has one user at a time, because two writers would mix their bytes.
#[derive(Debug, Default)]
pub(super) struct OpenParts {
    claimed: Mutex<HashSet<(PartKind, String)>>,
    pub(super) freed: Notify,
    /// See [`super::Parts::request_conversion`].
    pub(super) outdated: Notify,
    pub(super) conversion_failure: Mutex<Option<String>>,
}

impl OpenParts {
    pub(super) fn claimed(&self) -> MutexGuard<'_, HashSet<(PartKind, String)>> {
        self.claimed.lock()
    }
}
