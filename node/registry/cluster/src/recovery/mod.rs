//! Use cases for disasters, and for their rehearsal.

mod backup;
mod cluster;
mod decisions;
mod drill;
mod past;
mod restart;
mod scrub;
mod writer;

pub use backup::{BackupNote, BackupSource, BackupTargetsReport};
use cluster::ClusterRecovery;
pub use cluster::{RecoveryReport, RecoveryStarted, SilentVoterReport, SurvivorReport};
pub use decisions::{DecisionAdmin, DecisionReport, DecisionsReport, DecisionsRequest, repeat_order};
pub use drill::{DrillAdmin, DrillReport, DrillRequest};
pub use past::{PastTagReport, PastTags, PastTagsReport};
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateServices;
use portolan_workers::WorkerSet;
pub use restart::{NodeRestart, RestartRequests};
pub use scrub::{ScrubAdmin, ScrubReport};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use writer::RecoveryWriter;

/// The use cases.
pub struct RecoveryServices {
    /// The state and the log, for backups.
    pub backup: BackupSource,
    /// Protective decisions that older data has undone.
    pub decisions: DecisionAdmin,
    /// The tags of the past.
    pub past: PastTags,
    pub scrub: Arc<ScrubAdmin>,
    /// Recoveries from a lost majority.
    pub cluster: Arc<ClusterRecovery>,
    pub drills: Arc<DrillAdmin>,
    /// Restarts of this node that the others require.
    pub restarts: Arc<RestartRequests>,
}

impl RecoveryServices {
    /// Also starts the background work, which ends with `stop`.
    pub fn new(layers: &LowerLayers, state: &StateServices, workers: &WorkerSet, stop: &CancellationToken) -> Self {
        let StateServices { reader, long_reads, writer, .. } = state;
        let restarts = Arc::new(RestartRequests::new());
        let drills = DrillAdmin::new(&layers.consensus, writer, &restarts);
        let writer = &RecoveryWriter { reader: Arc::clone(reader), writer: writer.clone() };
        let cluster = ClusterRecovery::new(layers, long_reads, &restarts, writer);
        workers.spawn("drills", Arc::clone(&drills).run_until(stop.clone()));
        workers.spawn("recovery", Arc::clone(&cluster).run_until(stop.clone()));
        Self {
            backup: BackupSource::new(&layers.consensus, writer),
            decisions: DecisionAdmin {
                reader: Arc::clone(reader),
                long_reads: Arc::clone(long_reads),
                writer: writer.clone(),
            },
            cluster,
            past: PastTags::new(reader, long_reads),
            scrub: Arc::new(ScrubAdmin::new(layers, writer)),
            drills,
            restarts,
        }
    }
}
