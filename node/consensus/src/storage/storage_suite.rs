//! Runs openraft's test suite for log and state machine on the real stores.

use crate::encoding::types::RaftTypes;
use crate::quorum::early_commit::SyncedLog;
use crate::storage::log_store::LogStore;
use crate::storage::state_machine::{ApplyNotifier, BatchLimits, StateMachine};
use crate::storage::traces::EntryTraces;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use portolan_meta::id::NodeId;
use portolan_store::{RaftLog, StateDatabase, StoreConfig};
use std::sync::Arc;
use tempfile::TempDir;

/// Opens both stores in a temporary folder.
struct TemporaryStores;

impl StoreBuilder<RaftTypes, LogStore, StateMachine, TempDir> for TemporaryStores {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<RaftTypes>> {
        let folder = tempfile::tempdir().expect("creating a temporary folder");
        let config = StoreConfig::default();
        let log = RaftLog::open(folder.path(), &config).expect("cannot open the Raft log");
        let state = StateDatabase::open(folder.path(), &config).expect("cannot open the state");
        let limits = BatchLimits { entries: 2, bytes: 1 << 20 };
        let traces = Arc::new(EntryTraces::new(16));
        let notifier = ApplyNotifier::new((NodeId(1), 1), 16);
        let machine = StateMachine::open(state, notifier, limits, Arc::clone(&traces)).expect("cannot read the state");
        Ok((folder, LogStore::new(log, 1 << 20, traces, SyncedLog::default()), machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stores_pass_the_openraft_suite() {
    Suite::test_all(TemporaryStores).await.expect("the storage suite failed");
}
