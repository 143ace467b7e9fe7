//! Opens the content of the data folder.

use crate::members::check_member_order;
use portolan_config::config::NodeConfig;
use portolan_keyring::Keyring;
use portolan_meta::query;
use portolan_process::error::CommandError;
use portolan_store::{Blobs, DataDir, RaftLog, StateDatabase};
use std::sync::Arc;

/// The open databases and blob files.
pub(crate) struct NodeStorage {
    pub(crate) log: Arc<RaftLog>,
    pub(crate) state: Arc<StateDatabase>,
    pub(crate) blobs: Arc<Blobs>,
}

impl NodeStorage {
    pub(crate) async fn open(folder: &DataDir, config: &NodeConfig, keys: Arc<Keyring>) -> Result<Self, CommandError> {
        let (path, storage) = (folder.path().to_owned(), config.storage.clone());
        folder.check_complete().map_err(CommandError::start("checking the data folder"))?;
        let opened = tokio::task::spawn_blocking(move || {
            Ok::<_, CommandError>(Self {
                log: RaftLog::open(&path, &storage).map_err(CommandError::start("opening the log"))?,
                state: StateDatabase::open(&path, &storage).map_err(CommandError::start("opening the state"))?,
                blobs: Blobs::open_with_keys(&path, &storage, keys)
                    .map_err(CommandError::start("opening the blobs"))?,
            })
        });
        let storage: Self = opened.await.map_err(CommandError::start("opening the data folder"))??;
        let committed = storage.state.read(query::nodes).map_err(CommandError::start("reading the nodes"))?;
        check_member_order(&config.members, &committed)?;
        Ok(storage)
    }
}
