//! The files that make an empty data folder that of a new node.
//!
//! `setup.json` comes first, and `identity.json` last. Without the latter the folder belongs to no node, so an
//! interrupted setup can be repeated.

use portolan_meta::id::NodeId;
use portolan_process::error::SetupError;
use portolan_process::setup::{NodeSetup, SetupTask};
use portolan_store::{DataDir, FolderIdentity};
use std::path::Path;

/// File with the identity of a node, in its data folder.
pub const IDENTITY: &str = "identity.json";

/// The data folder of a new node. It stays locked.
pub struct NewNodeFolder(DataDir);

impl NewNodeFolder {
    /// Uses a locked folder. The caller has checked that it belongs to no node.
    pub fn new(folder: DataDir) -> Self {
        Self(folder)
    }

    /// Path of the folder.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Begins to write the files. A repetition may replace the file `config`; an empty path stands for none.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn begin(&self, config: &Path, task: SetupTask) -> Result<(), SetupError> {
        // The certificates of an earlier attempt are about to change.
        portolan_durable::remove(&self.path().join(IDENTITY)).map_err(SetupError::file(self.path()))?;
        let setup = NodeSetup { config: config.to_owned(), task };
        setup.save(self.path()).map_err(SetupError::file(self.path()))
    }

    /// Writes the identity. Everything else has to be there already.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn finish(&self, cluster_id: &str, node_id: NodeId) -> Result<(), SetupError> {
        let identity = FolderIdentity {
            upgraded: None,
            cluster_id: cluster_id.to_owned(),
            node_id,
            storage_uuid: FolderIdentity::fresh_storage_uuid(),
            incarnation: 0,
        };
        Ok(identity.save(self.path())?)
    }
}
