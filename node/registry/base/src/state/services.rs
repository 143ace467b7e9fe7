//! Assembles the access of one node to the state.

use super::fence::ChangeFence;
use super::intents::IntentWaits;
use super::long_reads::LongReads;
use super::reader::StateReader;
use super::regional::RegionalChecks;
use super::writer::StateWriter;
use crate::config::RegistryConfig;
use crate::layers::LowerLayers;
use crate::tasks::RequestTasks;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use tokio_util::task::TaskTracker;

/// Each use case takes those that it needs.
#[derive(Clone)]
pub struct StateServices {
    pub reader: Arc<StateReader>,
    pub long_reads: Arc<LongReads>,
    pub regional: Arc<RegionalChecks>,
    pub writer: StateWriter,
    pub fence: ChangeFence,
    pub intents: Arc<IntentWaits>,
}

impl StateServices {
    pub fn start(config: &RegistryConfig, layers: &LowerLayers, tasks: &TaskTracker, workers: &WorkerSet) -> Self {
        let LowerLayers { consensus, peers, .. } = layers;
        let reader = Arc::new(StateReader::new(Arc::clone(consensus), config));
        reader.keep_fresh(workers);
        let fence = ChangeFence::new(Arc::clone(consensus), Arc::clone(peers), config.deletes.fence_timeout_ms);
        let intents = IntentWaits::start(consensus, &fence, workers);
        let writes = RequestTasks::new(tasks.clone(), workers.stop().clone());
        Self {
            long_reads: Arc::new(LongReads::new(config.limits.reports, tasks.clone())),
            regional: RegionalChecks::new(layers, &reader),
            writer: StateWriter::new(
                Arc::clone(consensus),
                Arc::clone(&intents),
                writes,
                config.uploads.commit_timeout_ms,
            ),
            reader,
            fence,
            intents,
        }
    }
}
